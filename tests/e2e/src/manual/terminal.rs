//! Runs the steps of pages against a cluster.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_test_support::{Process, Ran};

use super::{Mode, Page, Step, output};
use crate::control_plane::ControlPlane;

/// Some commands, such as `kubectl rollout status`, would wait forever.
const COMMAND_TIMEOUT: &str = "5m";
/// A reader takes a moment between two commands, and repeats one whose output lags. Longer waits
/// must be in the page.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A reader has none of the tests' variables, such as a longer timeout.
const UNSET_VARIABLES: &str = "unset ${!HOLDFAST_@}";

/// A reader's shell. It goes on after a step has failed, so that one run reports all of them.
#[must_use = "only `finish` reports the failures"]
pub struct Terminal<'a> {
    control_plane: &'a ControlPlane,
    checkout: &'a Path,
    background: Vec<Process>,
    failures: Vec<String>,
}

impl<'a> Terminal<'a> {
    pub fn new(control_plane: &'a ControlPlane, checkout: &'a Path) -> Terminal<'a> {
        Terminal {
            control_plane,
            checkout,
            background: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Runs the steps of a page, and prints each with its output.
    pub fn follow(&mut self, page: &Page) {
        for step in &page.steps {
            match step.mode {
                Mode::Run => self.check(step),
                Mode::KeepsRunning => self.start(step),
                Mode::NotRun => {}
            }
        }
    }

    /// Stops the commands that keep running, and asserts that no step has failed.
    #[track_caller]
    pub fn finish(self) {
        assert!(
            self.failures.is_empty(),
            "the manual is wrong:\n\n{}",
            self.failures.join("\n")
        );
    }

    fn check(&mut self, step: &Step) {
        let began = Instant::now();
        let mut ran = self.run(&step.command);
        while !step.shown.is_empty() && !is_as_shown(step, &ran) && began.elapsed() < OUTPUT_TIMEOUT
        {
            std::thread::sleep(RETRY_INTERVAL);
            ran = self.run(&step.command);
        }

        let command = step.command.lines().next().unwrap_or_default();
        let transcript = format!(
            "{} ({:.0?}) $ {command}\n{}",
            step.location,
            began.elapsed(),
            ran.out.trim_end()
        );
        println!("{transcript}");

        if !is_as_shown(step, &ran) {
            let shown = step.shown.join("\n");
            self.failures.push(format!(
                "{transcript}\nIt exited with {}. The page shows:\n{shown}\n",
                ran.code
            ));
        }
    }

    /// As in a terminal, errors are part of the output, and a pipeline has the exit code of its
    /// last command.
    fn run(&self, command: &str) -> Ran {
        let quoted = command.replace('\'', r"'\''");
        let script =
            format!("{UNSET_VARIABLES}; timeout {COMMAND_TIMEOUT} bash -c '{quoted}' 2>&1");

        self.control_plane.shell(self.checkout, &script)
    }

    fn start(&mut self, step: &Step) {
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{UNSET_VARIABLES}; exec {}", step.command)])
            .current_dir(self.checkout);
        // The process is killed, so its temporary files must go with the checkout.
        shell
            .env("PATH", self.control_plane.search_path())
            .env("TMPDIR", self.checkout);

        self.background.push(Process::start(&mut shell));
    }
}

/// A command must succeed, unless the page shows its error.
fn is_as_shown(step: &Step, ran: &Ran) -> bool {
    let shows_error = step
        .shown
        .first()
        .is_some_and(|line| line.starts_with("Error"));
    let has_failed = ran.code != 0;

    has_failed == shows_error && (step.shown.is_empty() || output::matches(&step.shown, &ran.out))
}
