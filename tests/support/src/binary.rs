//! Runs the `holdfast` binary, and reads what it prints.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// How long the calls of client subcommands may take. A machine that runs many tests at once is
/// slower than any user's.
pub const PATIENCE: (&str, &str) = ("HOLDFAST_TIMEOUT", "60s");

/// The election timeouts of replicas, unless a test gives flags. They are longer than the defaults,
/// so that a leader keeps its lease on such a machine.
pub const SLOW_ELECTIONS: [(&str, &str); 2] = [
    ("HOLDFAST_ELECTION_MIN", "1500ms"),
    ("HOLDFAST_ELECTION_MAX", "2500ms"),
];

/// The binary under test. Cargo names it for the root package's tests, and `cargo xtask` for all
/// others.
pub fn binary() -> PathBuf {
    let named = ["HOLDFAST_TEST_BINARY", "CARGO_BIN_EXE_holdfast"]
        .into_iter()
        .find_map(std::env::var_os);
    named
        .expect("the holdfast binary is unknown: run this through `cargo xtask`, which builds it")
        .into()
}

/// The binary, without the `HOLDFAST_...` variables of this environment.
pub fn command() -> Command {
    command_of(&binary())
}

/// The same for another build.
pub fn command_of(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_")) {
        command.env_remove(name);
    }
    command.env(PATIENCE.0, PATIENCE.1).envs(SLOW_ELECTIONS);
    command
}

/// What a process printed, and its exit code.
#[derive(Debug)]
pub struct Ran {
    /// The exit code; -1 if a signal ended it.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Ran {
    /// Asserts that it ended with this exit code.
    #[track_caller]
    #[allow(clippy::return_self_not_must_use, reason = "many tests only assert")]
    pub fn expect(self, code: i32) -> Ran {
        assert_eq!(self.code, code, "{self:#?}");
        self
    }

    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }

    /// The line of standard output that begins with this text.
    #[track_caller]
    pub fn line(&self, start: &str) -> &str {
        let line = self.out.lines().find(|line| line.starts_with(start));
        line.unwrap_or_else(|| panic!("no line begins with {start:?}: {self:#?}"))
    }
}

/// Runs the binary and waits for its end.
pub fn holdfast(args: &[&str]) -> Ran {
    run(command().args(args).stdin(Stdio::null()))
}

/// Runs a command and waits for its end.
pub fn run(command: &mut Command) -> Ran {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()));
    Ran {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout).expect("text"),
        err: String::from_utf8(output.stderr).expect("text"),
    }
}
