//! Which files have changed, and which steps they can affect. A file that no rule here names
//! affects all of them.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use xshell::{Shell, cmd};

use crate::tiers::{self, SIMULATION, Tier};
use crate::tools::Tool;

/// Only the lints and `cargo test --workspace` read these.
const FIRST_TIER_ONLY: &[&str] = &[
    ".git-blame-ignore-revs",
    ".github",
    "clippy.toml",
    "deny.toml",
    "tests/compat",
    "tests/fuzz",
];
/// What the releases have stored, which system tests open too.
const RECORDINGS: &str = "tests/compat/releases";
/// The folders of tests that are not below a `src`, and that no library needs.
const LIBRARY_TESTS: &[&str] = &[
    "agent/announce/tests",
    "agent/cni/tests",
    "common/listener/tests",
    "k8s-bridge/manifests/tests",
    "raft/tests",
    "statemachine/tests",
    "tests/cli",
];
/// The test code that the system tiers share.
const HARNESS: &str = "tests/e2e/src";
/// The simulations run libraries, without the binary or anything around it.
const NOT_SIMULATED: &[&str] = &[
    "build.rs",
    "cli",
    "deploy",
    "server",
    "src",
    "tests/e2e",
    "tests/fake-api",
    "tests/support",
];

/// The hash of a git tree.
#[derive(Deserialize, Serialize)]
pub struct Tree(String);

impl Tree {
    pub fn of_commit(sh: &Shell, commit: &str) -> Result<Tree> {
        let revision = format!("{commit}^{{tree}}");
        let hash = cmd!(
            sh,
            "git rev-parse --verify --quiet --end-of-options {revision}"
        )
        .read()
        .ok();
        hash.map(Tree)
            .with_context(|| format!("{commit:?} is unknown: expected a commit, a branch or a tag"))
    }

    /// Includes changes that are not committed, and new files that are not ignored. It leaves git's
    /// index alone.
    pub fn of_working_tree(sh: &Shell) -> Result<Tree> {
        let directory = sh.create_temp_dir()?;
        let _index = sh.push_env("GIT_INDEX_FILE", directory.path().join("index"));
        cmd!(sh, "git add --all").quiet().run()?;
        Ok(Tree(cmd!(sh, "git write-tree").read()?))
    }
}

impl Display for Tree {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// The files on which a step's result depends.
pub enum Inputs {
    AllFiles,
    /// All files but the documentation.
    Code,
    /// The product, and the tests that `cargo test --workspace` runs.
    FirstTier,
    /// The code without its tests.
    Libraries,
    /// The product, and the tests of these tiers.
    Tiers(Vec<&'static Tier>),
}

impl Inputs {
    pub fn contains_file(&self, sh: &Shell, file: &Path) -> Result<bool> {
        let is_code = !is_documentation(file);
        Ok(match self {
            Inputs::AllFiles => true,
            Inputs::Code => is_code,
            Inputs::FirstTier => is_code && !is_system_test(file),
            Inputs::Libraries => is_code && !is_system_test(file) && !is_library_test(file),
            Inputs::Tiers(tiers) => {
                for tier in tiers {
                    if is_input(sh, file, tier)? {
                        return Ok(true);
                    }
                }
                false
            }
        })
    }
}

/// Whether a step that passes with one tree can fail with another.
pub fn can_affect(
    sh: &Shell,
    Tree(before): &Tree,
    Tree(after): &Tree,
    inputs: &Inputs,
) -> Result<bool> {
    let changed = cmd!(sh, "git diff-tree -r -z --name-only {before} {after}").read()?;
    for file in changed.split_terminator('\0') {
        if inputs.contains_file(sh, Path::new(file))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a tier may depend on a file.
pub fn is_input(sh: &Shell, file: &Path, tier: &Tier) -> Result<bool> {
    if is_manifest(file) || file.starts_with(RECORDINGS) || is_under(file, tier.sources) {
        return Ok(true);
    }
    if is_under(file, FIRST_TIER_ONLY)
        || is_library_test(file)
        || tiers::ALL.iter().any(|other| is_under(file, other.sources))
    {
        return Ok(false);
    }

    if tier.name == SIMULATION.name {
        return Ok(!is_documentation(file) && !is_under(file, NOT_SIMULATED));
    }
    if is_documentation(file) {
        is_named_by_tests(sh, file, tier)
    } else {
        Ok(true)
    }
}

fn is_under(file: &Path, paths: &[&str]) -> bool {
    paths.iter().any(|path| file.starts_with(path))
}

/// Any package can turn on a feature of a dependency for the whole workspace.
fn is_manifest(file: &Path) -> bool {
    file.ends_with("Cargo.toml")
}

fn is_documentation(file: &Path) -> bool {
    file.starts_with("docs") || file.extension().is_some_and(|extension| extension == "md")
}

/// The first tier shares the ledger's tests with the simulation tier, and none with another.
fn is_system_test(file: &Path) -> bool {
    let mut system_tiers = tiers::ALL
        .iter()
        .filter(|tier| tier.name != SIMULATION.name);
    !is_manifest(file) && system_tiers.any(|tier| is_under(file, tier.sources))
}

/// A module called `tests` is compiled only for its crate's own tests.
fn is_library_test(file: &Path) -> bool {
    let mut below_src = file.iter().skip_while(|name| *name != "src");
    is_under(file, LIBRARY_TESTS) || below_src.any(|name| name == "tests" || name == "tests.rs")
}

/// System tests run the commands of the manual's pages, which they name by their whole path.
fn is_named_by_tests(sh: &Shell, page: &Path, tier: &Tier) -> Result<bool> {
    const NO_MATCH: i32 = 1;

    // The harness installs Holdfast by the manual, but only on kubelets.
    let has_kubelets = tier
        .tools
        .iter()
        .any(|tool| matches!(tool, Tool::Containerd));
    let unused = (!has_kubelets).then_some("--exclude-dir=cluster");

    let literal = format!("{}\"", page.display());
    let search = cmd!(
        sh,
        "grep --quiet --recursive --fixed-strings {unused...} -e {literal} -- {HARNESS}"
    );
    let status = search.args(tier.sources).ignore_status().output()?.status;
    Ok(status.code() != Some(NO_MATCH))
}
