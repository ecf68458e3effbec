//! A local Raft cluster of `holdfast serve` processes.

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use tempfile::TempDir;

use crate::{Process, Ran, binary, command, command_of, run};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Replicas in processes and directories of their own.
pub struct LocalCluster {
    /// The processes in the order of the initial members; `None` for one that is down.
    pub replicas: Vec<Option<Process>>,
    /// The address of each replica.
    pub endpoints: Vec<String>,
    /// The build that a replica runs when it is next started.
    pub binary: PathBuf,
    /// The variables that it gets then.
    pub environment: Vec<(String, String)>,
    directory: TempDir,
    options: Vec<String>,
}

impl LocalCluster {
    /// Starts this many replicas with these options, and waits until they are ready.
    #[track_caller]
    pub fn start(size: usize, options: &[&str]) -> LocalCluster {
        LocalCluster::start_with(size, options, &[])
    }

    /// Starts them with these environment variables, too.
    #[track_caller]
    pub fn start_with(size: usize, options: &[&str], environment: &[(&str, &str)]) -> LocalCluster {
        LocalCluster::start_at(free_addresses(size), options, environment)
    }

    /// Starts one replica at each of these addresses.
    #[track_caller]
    pub fn start_at(
        endpoints: Vec<String>,
        options: &[&str],
        environment: &[(&str, &str)],
    ) -> LocalCluster {
        let text = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let size = endpoints.len();
        let mut group = LocalCluster {
            replicas: (0..size).map(|_| None).collect(),
            endpoints,
            binary: binary(),
            environment: environment.iter().map(text).collect(),
            directory: tempfile::tempdir().expect("a temporary directory"),
            options: options.iter().map(ToString::to_string).collect(),
        };
        for at in 0..size {
            group.start_replica(at);
        }
        for process in group.replicas.iter_mut().flatten() {
            process.line(|line| line.contains("\"ready\""));
        }
        group
    }

    /// The name of a replica.
    pub fn name(at: usize) -> &'static str {
        NAMES[at]
    }

    /// A replica's data directory.
    pub fn data(&self, at: usize) -> PathBuf {
        self.directory.path().join(NAMES[at])
    }

    /// Starts a replica that is down, and waits until it listens.
    #[track_caller]
    pub fn start_replica(&mut self, at: usize) {
        self.start_replica_with(at, &[]);
    }

    /// Starts it with these options besides those of the cluster.
    #[track_caller]
    pub fn start_replica_with(&mut self, at: usize, options: &[&str]) {
        let members: Vec<String> = NAMES
            .iter()
            .zip(&self.endpoints)
            .map(|(name, endpoint)| format!("{name}={endpoint}"))
            .collect();
        let mut serve = command_of(&self.binary);
        serve.args([
            "serve",
            "--name",
            NAMES[at],
            "--listen",
            &self.endpoints[at],
            "--cluster-token",
            "test",
        ]);
        serve
            .arg("--data-dir")
            .arg(self.data(at))
            .args(["--initial-members", &members.join(",")]);
        serve
            .args(["--log-format", "json"])
            .env("HOLDFAST_DISK_WATERMARK", "0")
            .args(&self.options)
            .args(options);
        serve.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let mut process = Process::start(&mut serve);
        process.line(|line| line.contains("\"started\""));
        self.replicas[at] = Some(process);
    }

    /// Runs a client subcommand against all replicas.
    #[track_caller]
    pub fn holdfast(&self, args: &[&str]) -> Ran {
        run(command()
            .args(args)
            .env("HOLDFAST_ENDPOINTS", self.endpoints.join(",")))
    }

    /// The replica that leads.
    #[track_caller]
    pub fn leader(&self) -> usize {
        let name = self.holdfast(&["leader", "show"]).expect(0).out;
        NAMES
            .iter()
            .position(|known| *known == name.trim())
            .expect("a member leads")
    }

    /// Kills a replica as a crash would.
    pub fn kill(&mut self, at: usize) {
        if let Some(mut process) = self.replicas[at].take() {
            process.kill();
            process.end();
        }
    }
}

/// Addresses at which nobody listens. Each call gets a loopback address of its own, in every test
/// process. On 127.0.0.1, another test could take a free port at any moment.
pub fn free_addresses(count: usize) -> Vec<String> {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let call = 10 + CALLS.fetch_add(1, Ordering::Relaxed) % 240;
    let [.., high, low] = std::process::id().to_be_bytes();
    (0..count)
        .map(|at| format!("127.{call}.{high}.{low}:{}", 7601 + at))
        .collect()
}
