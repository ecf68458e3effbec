//! Measures durable grants on three replicas in processes of their own, all on this machine.
//!
//! `cargo xtask bench cluster` prints the cluster's rows of `docs/performance.md` in about four
//! minutes. `table.rs` and `large_ledger.rs` describe their methods.
//!
//! `--clients` runs an experiment instead, such as
//! `cargo xtask bench cluster --clients 1,64,256 --against etcd`.
//!
//! Every client has a connection of its own to the leader. It asks for one address per call, and
//! waits for the answer before it asks for the next. The clusters that are compared take turns, and
//! each run begins with empty directories on the same disk.
//!
//! etcd gets one put for each grant. `--against nothing` calls only the leader's health service,
//! which shows the cost of gRPC alone. `--against` also takes the path of another build. On a
//! shared machine, compare only the ratios within one run. `--failovers` reports the longest call
//! of any client while the leader is killed or stopped.

mod bare;
mod certificates;
mod etcd;
mod large_ledger;
mod load;
mod replicas;
mod rows;
mod table;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use rustix::process::Signal;

use load::{Load, Measured, percentile};
use replicas::Replicas;
use rows::Rows;

#[derive(Parser)]
#[command(about = "Durable grants of three replicas on this machine")]
struct Options {
    /// Append the table's rows to this file, too.
    #[arg(long, value_name = "FILE", conflicts_with = "clients")]
    rows: Option<PathBuf>,
    /// Take one short sample of each row, with a tenth of the Pods.
    #[arg(long, conflicts_with = "clients")]
    quick: bool,
    /// Run an experiment with these numbers of concurrent clients, comma-separated.
    #[arg(long, value_delimiter = ',')]
    clients: Vec<usize>,
    /// Seconds of each run, after one of warm-up.
    #[arg(long, requires = "clients", default_value_t = 5)]
    seconds: u64,
    /// Runs of each group.
    #[arg(long, requires = "clients", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// What to compare with, comma-separated: `etcd`, `tls` for this build with certificates,
    /// `etcd-tls`, `nothing` for calls of this build that do nothing, or the path of another build.
    #[arg(long, requires = "clients", value_delimiter = ',')]
    against: Vec<String>,
    /// Milliseconds that each client waits after an answer.
    #[arg(long, requires = "clients", default_value_t = 0)]
    pause_ms: u64,
    /// Print how much CPU time the threads of each process take for a write, and how long its steps
    /// take.
    #[arg(long, requires = "clients")]
    threads: bool,
    /// Measure instead how long clients wait when the leader ends: so many times by SIGKILL, and as
    /// often by SIGTERM.
    #[arg(long, requires = "clients", value_parser = clap::value_parser!(u32).range(1..))]
    failovers: Option<u32>,
    /// Options for `holdfast serve`, separated by spaces.
    #[arg(
        long,
        requires = "clients",
        default_value = "",
        allow_hyphen_values = true
    )]
    serve: String,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    /// The names of the groups. This build comes first.
    fn groups(&self) -> impl Iterator<Item = &str> {
        std::iter::once("holdfast").chain(self.against.iter().map(String::as_str))
    }

    async fn replicas(&self, name: &str) -> Replicas {
        assert!(
            !name.starts_with("etcd"),
            "only writes are compared with etcd"
        );
        let program = if matches!(name, "holdfast" | "tls" | "nothing") {
            holdfast_test_support::binary()
        } else {
            PathBuf::from(name)
        };
        let serve: Vec<_> = self.serve.split_whitespace().collect();
        Replicas::start(&program, &serve, name == "tls").await
    }
}

#[tokio::main]
async fn main() {
    let options = Options::parse();
    if options.clients.is_empty() {
        table::measure(&Rows::new(options.rows.as_deref()), options.quick).await;
    }
    for clients in options.clients.iter().copied() {
        match options.failovers {
            Some(times) => failovers(&options, clients, times).await,
            None => writes(&options, clients).await,
        }
    }
}

async fn writes(options: &Options, clients: usize) {
    let load = Load {
        clients,
        time: Duration::from_secs(options.seconds),
        pause: Duration::from_millis(options.pause_ms),
    };
    let mut groups: Vec<(&str, Vec<Measured>)> =
        options.groups().map(|name| (name, Vec::new())).collect();
    for _ in 0..options.runs {
        for (name, runs) in &mut groups {
            runs.push(match *name {
                "etcd" | "etcd-tls" => etcd::measure(load, *name == "etcd-tls").await,
                "nothing" => options.replicas(name).await.measure_nothing(load).await,
                name => options.replicas(name).await.measure(load).await,
            });
        }
    }
    println!(
        "{clients} clients, medians of {} runs; a ratio is the first line divided by its own",
        options.runs
    );
    println!("writes/s  ratio   p50 ms  ratio   p99 ms  failed  elections  group");
    let medians = |runs: &[Measured]| {
        let figures: [fn(&Measured) -> f64; 3] =
            [|run| run.per_second, |run| run.p50_ms, |run| run.p99_ms];
        figures.map(|figure| percentile(runs.iter().map(figure).collect(), 50))
    };
    let ours = medians(&groups[0].1);
    for (name, runs) in &groups {
        let [rate, p50, p99] = medians(runs);
        let failed = runs.iter().map(|run| run.failed).sum::<u64>();
        let elections = runs.iter().map(|run| run.elections).sum::<Option<u64>>();
        let elections = elections.map_or_else(|| "-".to_owned(), |elections| elections.to_string());
        let by_rate = ours[0] / rate;
        let by_p50 = ours[1] / p50;
        println!(
            "{rate:8.0} {by_rate:6.2} {p50:8.2} {by_p50:6.2} {p99:8.2} {failed:7} {elections:>10}  {name}"
        );
        if options.threads {
            for (threads, micros) in runs[0].cpu_us.iter().filter(|(_, micros)| **micros >= 0.5) {
                println!("{micros:16.0} µs of CPU a write: {threads}");
            }
            for (step, micros) in &runs[0].steps_us {
                println!("{micros:16.0} µs in the mean: {step}");
            }
        }
    }
}

async fn failovers(options: &Options, clients: usize, times: u32) {
    for (signal, called) in [(Signal::KILL, "SIGKILL"), (Signal::TERM, "SIGTERM")] {
        for name in options.groups() {
            let waits = options
                .replicas(name)
                .await
                .failovers(clients, signal, times)
                .await;
            let [p50, p99] = [50, 99].map(|percent| percentile(waits.clone(), percent));
            println!(
                "{name}, {times} × {called}: longest call of {clients} clients: p50 {p50:.0} ms, p99 {p99:.0} ms"
            );
        }
    }
}
