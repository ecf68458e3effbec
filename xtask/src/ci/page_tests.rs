//! The tests of the first tier that read Markdown pages.
//!
//! They also run as a short step of their own, so that an edit of a page repeats only them.

use anyhow::Result;
use xshell::Cmd;

/// Their modules.
pub const MODULES: [&str; 10] = [
    "ci",
    "citations",
    "documented_commands",
    "generated",
    "help",
    "kind",
    "limits",
    "reference",
    "surface",
    "verbs",
];

/// Runs only these tests with the first tier's command, including the slow ones.
pub fn run(first_tier: Cmd<'_>) -> Result<()> {
    let filters = MODULES.map(|module| format!("{module}::"));
    Ok(first_tier
        .args(["--", "--include-ignored"])
        .args(filters)
        .run()?)
}
