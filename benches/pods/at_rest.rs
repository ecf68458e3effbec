//! The CPU and memory of the replicas and the agents on three Nodes, while nothing happens.
//!
//! The chart is installed with both features, and the cluster has one StatefulSet and one Egress.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::Replicas;

use crate::process_usage::{read_cpu_time, read_resident_mib};

/// One period of the controller's slowest recurring work.
const PERIOD: Duration = Duration::from_mins(1);
/// The tests' values of these would send fewer heartbeats than the defaults do.
const TIMING_VARIABLES: [&str; 3] = [
    "HOLDFAST_ELECTION_MIN",
    "HOLDFAST_ELECTION_MAX",
    "HOLDFAST_EGRESS_LEASE",
];

pub async fn measure(directory: PathBuf) {
    let replicas =
        Replicas::deploy_with_helm(Cluster::without_nodes(directory).with_ordinary_nodes()).await;
    let removals = TIMING_VARIABLES.map(|name| format!("{name}-")).join(" ");
    replicas.cluster.kube(&format!(
        "--namespace=holdfast set env statefulset/holdfast {removals}"
    ));
    replicas.all_ready();
    tokio::time::sleep(PERIOD).await;

    let processes =
        ["serve", "agent"].map(|name| find_processes(name).into_iter().map(move |pid| (name, pid)));
    let processes: Vec<(&str, u32)> = processes.into_iter().flatten().collect();
    assert_eq!(processes.len(), 6, "each Node has a replica and an agent");

    let before: Vec<Duration> = processes
        .iter()
        .map(|(_, pid)| read_cpu_time(*pid).expect("it runs"))
        .collect();
    let began = Instant::now();
    tokio::time::sleep(PERIOD).await;

    for ((subcommand, pid), before) in processes.into_iter().zip(before) {
        let cores = read_cpu_time(pid)
            .expect("it runs")
            .saturating_sub(before)
            .div_duration_f64(began.elapsed());
        let mib = read_resident_mib(pid).expect("it runs");
        println!(
            "holdfast {subcommand}: {:.0} millicores, {mib:.0} MiB",
            cores * 1e3
        );
    }
}

/// The benchmark has a PID namespace of its own, which contains those of the Nodes.
fn find_processes(subcommand: &str) -> Vec<u32> {
    let read = |pid: u32, file: &str| {
        fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
    };

    let entries = fs::read_dir("/proc").expect("it is mounted").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found: Vec<u32> = pids
        .filter(|pid| read(*pid, "cmdline").contains(&format!("holdfast\0{subcommand}\0")))
        .collect();

    for pid in &found {
        let environment = read(*pid, "environ");
        assert!(
            !TIMING_VARIABLES
                .iter()
                .any(|name| environment.contains(name)),
            "it must run with the defaults"
        );
    }
    found
}
