//! The cluster's rows of the table in `docs/performance.md`.
//!
//! **Against etcd.** Three replicas and three members of etcd take turns, each time from empty
//! directories on the same disk, with default settings and without TLS. Every client has a
//! connection of its own to the leader, and makes one grant or one put after another. A ratio is
//! the median of the ratios of neighbouring runs, so a machine that changes its speed affects both
//! sides alike. The figures beside it are the medians of each side. CPU is the user and system time
//! of the three servers, without that of the clients.
//!
//! **Failover** is the longest request of 64 clients, retries included, while the leader gets
//! SIGKILL or SIGTERM.
//!
//! `large_ledger.rs` has the method of the other rows.

use std::time::Duration;

use holdfast_test_support::binary;
use rustix::process::Signal;

use crate::load::{Load, Measured, percentile};
use crate::replicas::Replicas;
use crate::rows::Rows;
use crate::{etcd, large_ledger};

const CLIENTS: usize = 64;

/// Measures all rows. A quick run has one short sample of each, and a tenth of the Pods.
pub async fn measure(rows: &Rows, quick: bool) {
    let (samples, seconds, thousands_of_pods) = if quick { (1, 1, 15) } else { (5, 3, 150) };
    let load = |clients| Load {
        clients,
        time: Duration::from_secs(seconds),
        pause: Duration::ZERO,
    };

    let one = Comparison::run(load(1), samples).await;
    rows.add(
        "One client's p50 for a grant ÷ that for a put to etcd",
        &one.ratio(|run| run.p50_ms * 1e3, " µs"),
    );
    let many = Comparison::run(load(CLIENTS), samples).await;
    rows.add(
        &format!("The replicas' CPU for a grant ÷ etcd's for a put, {CLIENTS} clients"),
        &many.ratio(|run| run.servers_cpu_us, " µs"),
    );
    rows.add(
        &format!("Grants per second ÷ etcd's puts per second, {CLIENTS} clients"),
        &many.ratio(|run| run.per_second, ""),
    );

    for (signal, event) in [
        (Signal::KILL, "is killed"),
        (Signal::TERM, "shuts down gracefully"),
    ] {
        let waits = Replicas::start(&binary(), &[], false)
            .await
            .failovers(CLIENTS, signal, samples)
            .await;
        let [median, most] = [50, 100].map(|percent| percentile(waits.clone(), percent));
        rows.add(
            &format!("The leader {event}: the longest request of {CLIENTS} clients"),
            &format!("p50 {median:.0} ms; the worst of {samples} failovers: {most:.0} ms"),
        );
    }

    large_ledger::measure(rows, thousands_of_pods, samples).await;
}

/// Runs of Holdfast, each with the run of etcd that followed it.
struct Comparison(Vec<[Measured; 2]>);

impl Comparison {
    async fn run(load: Load, runs: u32) -> Comparison {
        let mut pairs = Vec::new();
        for _ in 0..runs {
            let ours = Replicas::start(&binary(), &[], false)
                .await
                .measure(load)
                .await;
            pairs.push([ours, etcd::measure(load, false).await]);
        }
        Comparison(pairs)
    }

    fn ratio(&self, figure: fn(&Measured) -> f64, unit: &str) -> String {
        let ratio = percentile(
            self.0
                .iter()
                .map(|[ours, etcd]| figure(ours) / figure(etcd))
                .collect(),
            50,
        );
        let [ours, etcd] = [0, 1]
            .map(|side| percentile(self.0.iter().map(|pair| figure(&pair[side])).collect(), 50));
        let failed: u64 = self.0.iter().flatten().map(|run| run.failed).sum();
        let failed = if failed == 0 {
            String::new()
        } else {
            format!("; {failed} writes failed")
        };
        format!("{ratio:.2} ({ours:.0}{unit} against {etcd:.0}{unit}{failed})")
    }
}
