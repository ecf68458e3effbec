//! The CPU and memory of the replicas and the agents on three Nodes, while nothing happens.
//!
//! The chart is installed with both features, and the cluster has one StatefulSet and one Egress.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::Replicas;

/// One period of the controller's slowest recurring work.
const PERIOD: Duration = Duration::from_mins(1);
/// The tests' values of these would send fewer heartbeats than the defaults do.
const TIMING_VARIABLES: [&str; 3] = ["HOLDFAST_ELECTION_MIN", "HOLDFAST_ELECTION_MAX", "HOLDFAST_EGRESS_LEASE"];

pub async fn measure(directory: PathBuf) {
    let replicas = Replicas::deploy_with_helm(Cluster::without_nodes(directory).with_ordinary_nodes()).await;
    let removals = TIMING_VARIABLES.map(|name| format!("{name}-")).join(" ");
    replicas.cluster.kube(&format!("--namespace=holdfast set env statefulset/holdfast {removals}"));
    replicas.all_ready();
    tokio::time::sleep(PERIOD).await;

    let processes = [find_processes("serve"), find_processes("agent")].concat();
    assert_eq!(processes.len(), 6, "each Node has a replica and an agent");
    let before: Vec<Duration> = processes.iter().map(Process::read_cpu_time).collect();
    let began = Instant::now();
    tokio::time::sleep(PERIOD).await;

    for (process, before) in processes.iter().zip(before) {
        let cores = process.read_cpu_time().saturating_sub(before).div_duration_f64(began.elapsed());
        println!("holdfast {}: {:.0} millicores, {} MiB", process.subcommand, cores * 1e3, process.read_resident_mib());
    }
}

#[derive(Clone)]
struct Process {
    directory: PathBuf,
    subcommand: &'static str,
}

/// The benchmark has a PID namespace of its own, which contains those of the Nodes.
fn find_processes(subcommand: &'static str) -> Vec<Process> {
    let directories = fs::read_dir("/proc").expect("it is mounted").flatten().map(|entry| entry.path());
    let all = directories.map(|directory| Process { directory, subcommand });
    let found: Vec<Process> =
        all.filter(|it| it.read("cmdline").contains(&format!("holdfast\0{subcommand}\0"))).collect();

    for process in &found {
        let environment = process.read("environ");
        assert!(!TIMING_VARIABLES.iter().any(|name| environment.contains(name)), "it must run with the defaults");
    }
    found
}

impl Process {
    /// Empty for an entry of `/proc` that is no process.
    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.join(file)).unwrap_or_default()
    }

    /// The sum of `utime` and `stime`, as proc(5) calls them.
    fn read_cpu_time(&self) -> Duration {
        let stat = self.read("stat");
        let fields = stat.rsplit_once(") ").expect("the process runs").1.split(' ');
        let ticks: u64 = fields.skip(11).take(2).map(|it| it.parse::<u64>().expect("a number")).sum();
        Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second())
    }

    fn read_resident_mib(&self) -> u64 {
        let status = self.read("status");
        let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
        kib.expect("the process runs").trim().parse::<u64>().expect("a number") / 1_024
    }
}
