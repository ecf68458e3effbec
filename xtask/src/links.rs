//! Checks the links of all Markdown files, and the Markdown paths that source files and manifests
//! name.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

use crate::build;

/// A path or URL of a Markdown file, with an optional anchor.
const REFERENCE: &str = r"[A-Za-z0-9_./-]*[A-Za-z0-9]\.md\b(\.in)?(#[a-z0-9_-]+)?";

pub fn check(sh: &Shell, lychee: &Path) -> Result<()> {
    let pages = cmd!(sh, "git ls-files --cached --others --exclude-standard *.md").read()?;
    // lychee checks the anchors of the references in sources, as links of one more page.
    let references = build::target_dir().join("references.md");
    sh.write_file(&references, references_as_links(sh, &pages)?)?;
    let root = sh.current_dir();
    let lychee = cmd!(
        sh,
        "{lychee} --offline --include-fragments --no-progress --root-dir {root} {references}"
    );
    Ok(lychee.args(pages.lines()).run()?)
}

/// Lists the references as Markdown links. Fails if one matches none of the pages.
fn references_as_links(sh: &Shell, pages: &str) -> Result<String> {
    // The links of a template are checked in the page that it generates.
    let sources = [
        ":!*.md",
        ":!*.md.in",
        ":!tests/compat/releases",
        ":!xtask/src/links.rs",
    ];
    let found = cmd!(
        sh,
        "git grep -I --line-number --only-matching --extended-regexp {REFERENCE} -- {sources...}"
    );
    let mut links = Vec::new();
    let mut missing = Vec::new();
    for line in found.read()?.lines() {
        let (_, reference) = line
            .rsplit_once(':')
            .context("git grep prints FILE:LINE:MATCH")?;
        let (path, anchor) = reference.split_at(reference.find('#').unwrap_or(reference.len()));
        if path.starts_with("//") || path.contains(".md.in") {
            continue;
        }
        // Code may name a page relative to its own directory or to another page, so a suffix
        // matches too.
        let path = path.trim_start_matches(['.', '/']);
        let exact = pages.lines().find(|page| *page == path);
        match exact.or_else(|| pages.lines().find(|page| Path::new(page).ends_with(path))) {
            Some(page) => links.push(format!("- [{line}](/{page}{anchor})")),
            None => missing.push(line.to_owned()),
        }
    }
    ensure!(
        missing.is_empty(),
        "these Markdown files do not exist:\n{}",
        missing.join("\n")
    );
    Ok(links.join("\n"))
}
