//! Reads the variables of the release workflow.

use xshell::Shell;

/// Reads a variable. A workflow passes one that the repository lacks as an empty one.
pub fn read_variable(sh: &Shell, name: &str) -> Option<String> {
    sh.var(name).ok().filter(|value| !value.is_empty())
}
