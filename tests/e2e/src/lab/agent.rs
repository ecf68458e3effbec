//! The agent of one Node.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_test_support::{Process, Ran, binary, http_get, run};

use super::host::{Host, MEMORY};
use super::metrics::metric;
use super::replicas::ENDPOINTS;
use super::wait::{as_soon_as, until};

const METRICS: &str = "127.0.0.1:7681";

pub struct Agent {
    /// The build that it runs when it is next started.
    pub binary: PathBuf,
    node: Host,
    process: Option<Process>,
    /// Whether it was started without further options and variables.
    is_plain: bool,
    /// What its previous processes have printed.
    log: Vec<String>,
}

impl Agent {
    /// An agent that does not run yet.
    pub fn of(node: u8) -> Agent {
        Agent {
            binary: binary(),
            node: Host::Node(node),
            process: None,
            is_plain: false,
            log: Vec::new(),
        }
    }

    pub fn path(&self, name: &str) -> String {
        format!("{MEMORY}/{}/{name}", self.node)
    }

    fn command(&self, environment: &[(&str, &str)]) -> Command {
        let mut command = self.node.command("env");
        let user_namespace = format!("{MEMORY}/{}.userns", self.node);
        if Path::new(&user_namespace).exists() {
            command.args(["nsenter", &format!("--user={user_namespace}"), "env"]);
        }

        command.arg("-i").args(
            environment
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        // An earlier release has no such option.
        command
            .arg(format!(
                "HOLDFAST_CNI_RESULTS_DIR={}",
                self.path("cni-results")
            ))
            .arg(&self.binary)
            .args(["agent", "--run-dir", &self.path("run")]);
        command
    }

    /// Starts it, in the place of one that runs.
    pub fn start(&mut self, options: &[&str], environment: &[(&str, &str)]) {
        self.kill();
        let mut agent = self.command(environment);
        agent.args([
            "--egress-gateway",
            "--node-name",
            &self.node.to_string(),
            "--endpoints",
            &ENDPOINTS.join(","),
        ]);
        for directory in ["agent-dir", "cni-bin-dir", "cni-conf-dir"] {
            fs::create_dir_all(self.path(directory)).expect("a directory");
            agent.args([format!("--{directory}"), self.path(directory)]);
        }
        fs::create_dir_all(self.path("cni-results")).expect("a directory");
        self.process = Some(Process::start(
            agent.args(["--metrics-listen", METRICS]).args(options),
        ));
        self.is_plain = options.is_empty() && environment.is_empty();
    }

    /// Starts it without further options, unless it runs like that.
    pub fn heal(&mut self) {
        if self.process.is_none() || !self.is_plain {
            self.start(&[], &[]);
        }
    }

    #[track_caller]
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("the agent runs")
    }

    pub fn kill(&mut self) {
        if self.process.is_some() {
            self.end(Process::kill);
        }
    }

    /// Sends SIGTERM, and waits for a clean exit.
    #[track_caller]
    pub fn terminate(&mut self) {
        self.process().terminate();
        self.expect_exit();
    }

    /// Waits for a clean exit.
    #[track_caller]
    pub fn expect_exit(&mut self) {
        let code = self.end(|_| ());
        assert_eq!(code, 0, "the exit code of the agent of {}", self.node);
    }

    fn end(&mut self, signal: fn(&Process)) -> i32 {
        let mut process = self.process.take().expect("the agent runs");
        signal(&process);
        let code = process.end();
        self.log.extend_from_slice(process.output());
        self.node
            .shell(&format!("rm -f {}", self.path("run/stop-at-*")));
        code
    }

    /// Runs `holdfast agent --cleanup`.
    pub fn clean_up(&self) -> Ran {
        self.clean_up_with("agent-dir")
    }

    fn clean_up_with(&self, directory: &str) -> Ran {
        run(self
            .command(&[])
            .args(["--cleanup", "--agent-dir", &self.path(directory)]))
    }

    /// Kills it, and removes all of it that a reboot would.
    pub fn power_off(&mut self) {
        self.kill();
        // Its disk stays as it is.
        self.clean_up_with("no-disk").expect(0);
        fs::remove_dir_all(self.path("run")).expect("removes");
    }

    /// Makes its next start look like a new boot, and returns the present ID.
    pub fn remove_boot_id(&self) -> String {
        let id = fs::read_to_string(self.path("run/boot")).expect("it has one");
        fs::remove_file(self.path("run/boot")).expect("removes");
        id
    }

    /// Makes it stop itself when it next reaches a step.
    pub fn stop_at(&self, step: &str) {
        fs::write(self.path(&format!("run/stop-at-{step}")), "").expect("writes");
    }

    #[track_caller]
    pub fn expect_stopped(&self) {
        let stat = format!("/proc/{}/stat", self.process().id());
        as_soon_as("the agent stops at its step", || {
            fs::read_to_string(&stat).is_ok_and(|it| it.contains(") T "))
        });
    }

    /// The answer of its HTTP server. It is empty while that does not listen.
    pub fn get(&self, path: &str) -> String {
        self.node.enter(|| {
            if TcpStream::connect(METRICS).is_ok() {
                http_get(METRICS, path)
            } else {
                String::new()
            }
        })
    }

    #[track_caller]
    pub fn expect_ready(&self) {
        let what = format!("the agent of {} is ready", self.node);
        until(
            &what,
            || self.get("/readyz"),
            |answer| answer.starts_with("HTTP/1.1 200"),
        );
    }

    /// The value of `holdfast_agent_<name>`.
    pub fn metric(&self, name: &str, label: &str) -> Option<u64> {
        metric(
            &self.get("/metrics"),
            &format!("holdfast_agent_{name}"),
            label,
        )
    }

    /// The value of the counter `holdfast_agent_<name>_total`.
    #[track_caller]
    pub fn count(&self, name: &str, label: &str) -> u64 {
        let count = self.metric(&format!("{name}_total"), label);
        count.unwrap_or_else(|| panic!("the agent of {} has no counter {name} {label}", self.node))
    }

    /// Waits until it has renewed its lease this many more times without a leader.
    #[track_caller]
    pub fn expect_extensions(&self, count: u64) {
        let extensions = || self.count("lease_extensions", "");
        let last = extensions() + count;
        until(
            &format!("the lease of {} is renewed without a leader", self.node),
            extensions,
            |it| *it >= last,
        );
    }

    /// Waits until a leader has renewed its lease this many more times. At rest that happens twice
    /// a second.
    #[track_caller]
    pub fn expect_renewals(&self, count: u64) {
        let renewals = || self.metric("lease_renewals_total", "");
        let last = renewals().expect("it counts its renewals") + count;
        until(
            &format!("the lease of {} is renewed", self.node),
            renewals,
            |it| *it >= Some(last),
        );
    }

    /// All that its processes have printed.
    pub fn log(&mut self) -> Vec<String> {
        [
            self.log.as_slice(),
            self.process.as_mut().map_or_default(Process::output),
        ]
        .concat()
    }
}
