//! `cargo xtask kind`: runs the README's own commands in real kind.
//!
//! | module | has |
//! |---|---|
//! | `section` | reads the commands of a Markdown section |
//! | `output` | compares shown output with the real one |

mod output;
mod section;

use std::process::Command;

use anyhow::{Result, ensure};
use xshell::{Shell, cmd};

use self::section::Step;

const HEADING: &str = "Try it in kind";

pub fn run(sh: &Shell) -> Result<()> {
    let steps = section::read_steps(&sh.read_file("README.md")?, HEADING)?;
    steps.iter().try_for_each(|step| run_step(sh, step))
}

/// As in a terminal, errors are part of the output, and a pipeline has the exit code of its last
/// command.
fn run_step(sh: &Shell, Step { command, shown }: &Step) -> Result<()> {
    println!("$ {command}");
    let script = format!("exec 2>&1 < /dev/null\n{command}");
    // A reader has none of xtask's variables, and the README's `cargo xtask` would obey them.
    let bash = cmd!(sh, "bash -c {script}")
        .env_remove("HOLDFAST_TEST_BINARY")
        .env_remove("HOLDFAST_TOOLS");
    let mut bash = Command::from(bash);

    // A build takes minutes, so output that is not compared appears at once.
    if shown.is_empty() {
        let status = bash.status()?;
        ensure!(status.success(), "`{command}` failed with {status}");
        return Ok(());
    }

    let ran = bash.output()?;
    let printed = String::from_utf8_lossy(&ran.stdout);
    print!("{printed}");
    ensure!(
        ran.status.success(),
        "`{command}` failed with {}",
        ran.status
    );
    ensure!(
        output::matches_shown(shown, &printed),
        "`{command}` printed {printed:?}: expected {:?}, as the README shows",
        shown.join("\n")
    );
    Ok(())
}

#[cfg(test)]
mod tests;
