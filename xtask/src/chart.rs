//! The chart's copies of the kustomize manifests. Helm reads nothing outside a chart, and Flux
//! drops symlinks.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

const FILES: &str = "deploy/chart/files";
/// The files of `deploy` that the templates read, as git pathspecs.
const SOURCES: [&str; 14] = [
    "agent/daemonset.yaml",
    "agent/host-network.yaml",
    "agent/replica-services.yaml",
    "agent/roles.yaml",
    "*/rbac.yaml",
    "crds",
    "group",
    "options/cert-manager/certificates.yaml",
    "options/egress-gateway",
    "options/prometheus",
    "options/readiness-gate/policy.yaml",
    ":!crds*/kustomization.yaml",
    ":!group/kustomization.yaml",
    ":!options/*/kustomization.yaml",
];

/// The path and the text of each copy.
fn render_copies(sh: &Shell) -> Result<Vec<(String, String)>> {
    let sources = cmd!(
        sh,
        "git -C deploy ls-files --cached --others --exclude-standard"
    )
    .args(SOURCES)
    .read()?;
    let render = |source: &str| {
        let text = sh.read_file(format!("deploy/{source}"))?;
        let path = format!("{FILES}/{}", source.replace("/rbac.yaml", ".yaml"));
        Ok((
            path,
            format!("# `cargo xtask generate` copies this from deploy/{source}.\n{text}"),
        ))
    };
    sources
        .lines()
        .map(render)
        .chain([render_variables(sh)])
        .collect()
}

/// The variables that each value of the chart can set, so that it can warn of a misplaced one.
fn render_variables(sh: &Shell) -> Result<(String, String)> {
    let source = "docs/reference/options.md";
    let page = sh.read_file(source)?;

    let mut lines = vec![format!(
        "# `cargo xtask generate` takes these from {source}."
    )];
    for (value, title) in [("options", "Controller\n"), ("agent.options", "Agent\n")] {
        let section = page
            .split("\n## ")
            .filter(|section| section.starts_with(title));
        let cells = section
            .flat_map(str::lines)
            .filter_map(|row| row.split(" | ").nth(1));
        let variables = cells
            .map(|cell| cell.trim_matches('`'))
            .filter(|name| name.starts_with("HOLDFAST_"));
        lines.push(format!("{value}:"));
        lines.extend(variables.map(|name| format!("  - {name}")));
    }
    Ok((format!("{FILES}/variables.yaml"), lines.join("\n") + "\n"))
}

/// Writes the copies.
pub fn copy_manifests(sh: &Shell) -> Result<()> {
    let copies = render_copies(sh)?;
    sh.remove_path(FILES)?;
    Ok(copies
        .iter()
        .try_for_each(|(path, text)| sh.write_file(path, text))?)
}

/// Fails if a copy is stale, missing or left over, or if `deploy` has a symlink.
pub fn check_copies(sh: &Shell) -> Result<()> {
    let links = cmd!(sh, "find deploy -type l").read()?;
    ensure!(links.is_empty(), "Flux would drop these symlinks:\n{links}");
    let found = cmd!(sh, "find {FILES} -type f").read()?;
    let mut found: BTreeSet<&str> = found.lines().collect();
    for (path, text) in render_copies(sh)? {
        ensure!(
            found.remove(&*path) && sh.read_file(&path)? == text,
            "{path} is stale: run `cargo xtask generate`"
        );
    }
    ensure!(
        found.is_empty(),
        "{found:?} have no source: run `cargo xtask generate`"
    );
    Ok(())
}
