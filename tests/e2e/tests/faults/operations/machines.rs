//! The three machines of the page on systemd, as one directory and three loopback addresses.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use holdfast_test_support::{PATIENCE, Ran, SLOW_ELECTIONS, binary, http_get, run};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../../../docs/operations/systemd.md");
/// The directories that the page names.
const DIRECTORIES: [&str; 4] = [
    "/etc/holdfast",
    "/var/lib/holdfast",
    "/mnt/archive",
    "/mnt/backup",
];

/// The machines, and the blocks of the page that were not run yet. Dropping it kills the replicas.
pub struct Machines {
    root: TempDir,
    pub left: Vec<&'static str>,
}

/// Each block of commands in the page, with the heading above it.
fn blocks() -> Vec<(&'static str, &'static str)> {
    let mut found = Vec::new();
    for section in PAGE.split("\n##") {
        let heading = section
            .lines()
            .next()
            .unwrap_or_default()
            .trim_start_matches(['#', ' ']);
        let scripts = section
            .split("```sh\n")
            .skip(1)
            .filter_map(|rest| rest.split("```").next());
        found.extend(scripts.map(|script| (heading, script)));
    }
    found
}

/// What stands for `10.0.0.` of the page.
fn network() -> String {
    format!("127.3.{}.", std::process::id() % 256)
}

/// The metrics of the replica at `10.0.0.HOST`, which has to run.
pub fn metrics(host: u8) -> String {
    http_get(&format!("{}{host}:7680", network()), "/metrics")
}

impl Machines {
    pub fn new() -> Machines {
        let left = blocks().into_iter().map(|(_, script)| script).collect();
        let machines = Machines {
            root: tempfile::tempdir().expect("a directory"),
            left,
        };
        for directory in DIRECTORIES {
            fs::create_dir_all(machines.path(directory)).expect("creates");
        }
        std::os::unix::fs::symlink(binary(), machines.path("/holdfast")).expect("a link");
        machines
    }

    /// Where a path of the page is.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(&path[1..])
    }

    /// The command that runs a block under a heading of the page.
    pub fn step(&mut self, heading: &str, number: usize) -> Command {
        let (_, script) = blocks()
            .into_iter()
            .filter(|(of, _)| *of == heading)
            .nth(number)
            .expect(heading);
        self.left.retain(|left| *left != script);
        self.shell(script)
    }

    /// Runs all blocks under a heading, which must succeed.
    pub fn follow(&mut self, heading: &str) {
        for number in 0..blocks().iter().filter(|(of, _)| *of == heading).count() {
            let ran = run(&mut self.step(heading, number));
            assert_eq!(ran.code, 0, "{heading}: {ran:#?}");
        }
    }

    /// Runs commands of the test's own.
    pub fn run(&self, script: &str) -> Ran {
        run(&mut self.shell(script))
    }

    /// A shell with the variables that the page exports. Loops of the page that never end are
    /// ended.
    fn shell(&self, script: &str) -> Command {
        let lines = PAGE.lines();
        let exports: Vec<&str> = lines.filter(|line| line.starts_with("export ")).collect();
        let mut script = format!("{}\n{script}", exports.join("\n")).replace("10.0.0.", &network());
        for directory in DIRECTORIES {
            script = script.replace(directory, self.path(directory).to_str().expect("text"));
        }
        let root = self.root.path();
        let here = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/faults/operations");
        let path = format!(
            "{}:{here}:{}",
            root.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let mut shell = Command::new("timeout");
        shell
            .args(["5m", "bash", "-euc", &script])
            .current_dir(root)
            .env_clear();
        shell
            .env("PATH", path)
            .env("MACHINE", root)
            .envs([PATIENCE])
            .envs(SLOW_ELECTIONS);
        shell
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        self.run("systemctl kill holdfast@a holdfast@b holdfast@c");
        if std::thread::panicking() {
            eprintln!("{}", self.run("tail -n 20 ./*.log").out);
        }
    }
}
