//! Measures what status writes cost etcd and the API server under Pod churn, with and without their
//! rate limit.
//!
//! `cargo xtask bench status_bytes --seconds 600`
//!
//! Four pools have 2,000 addresses in use each. Pods are deleted one after the other, and
//! kube-controller-manager recreates them. etcd, kube-apiserver, kube-controller-manager, three
//! replicas and this program share the machine. Before each rate, etcd is compacted and all
//! replicas restart. kube-apiserver compacts etcd every 5 minutes, so only a run of 10 minutes
//! shows how much etcd keeps in the end.

use std::path::Path;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use clap::Parser;
use holdfast_e2e::harness::{Api, Fixture, Harness, Kind, PAUSE, pool, range, set};
use kube::api::{DeleteParams, DynamicObject, ListParams};
use kube::runtime::wait::await_condition;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

const POOLS: u32 = 4;
/// How long 8,000 Pods may take to be created, and each of them to be known.
const PATIENCE: Duration = Duration::from_mins(20);
/// A reservation is waited for at most this long.
const LIMIT: Duration = Duration::from_mins(1);
/// The time between two StatefulSets that get an address while Pods change.
const BETWEEN_SETS: Duration = Duration::from_secs(5);

#[derive(Parser)]
#[command(about = "What writes of status cost etcd and the API server while Pods change")]
struct Options {
    /// How long Pods change, with each rate.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Pods that end or begin in a second.
    #[arg(long, default_value_t = 20)]
    changes: u32,
    /// Addresses in use of each pool, at most 4000.
    #[arg(long, default_value_t = 2_000)]
    addresses: u32,
    /// The rates to compare (`--status-rate`). With 1GiB nothing is held back.
    #[arg(long, value_delimiter = ',', default_value = "512KiB,1GiB")]
    rates: Vec<ByteSize>,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// What is measured at one moment. An overloaded server may not answer.
struct Sample {
    /// Bytes of status that the bridge has written.
    written: Option<u64>,
    /// Bytes that etcd has in use.
    etcd: u64,
    /// The resident size of the API server, in bytes.
    api_server: Option<u64>,
}

impl Sample {
    fn take(harness: &Harness) -> Sample {
        let status = harness.group.holdfast(&["status", "-o", "json"]).out;
        let status: Value = serde_json::from_str(&status).unwrap_or_default();
        let leader = status["items"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|replica| replica["role"] == "Leader");
        let metrics = harness
            .control_plane()
            .kubectl(&["get", "--raw", "/metrics", "--request-timeout=60s"])
            .out;
        let resident = metrics
            .lines()
            .find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is a number of bytes"
        )]
        let api_server = resident.map(|bytes| bytes.parse::<f64>().expect("a number") as u64);
        let written = leader.and_then(|leader| leader["kubernetes"]["statusBytes"].as_u64());
        Sample {
            written,
            etcd: harness.control_plane().etcd_in_use(),
            api_server,
        }
    }
}

#[tokio::main]
async fn main() {
    let options = Options::parse();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let config = directory.path().join("holdfast.toml");
    configure(&config, options.rates[0]);

    let fixture = Fixture::empty().await;
    let mut harness = fixture.start_group(&["--config", config.to_str().expect("text")]);
    let namespace = harness.namespace("bench").await;
    fill(&harness, &namespace, options.addresses).await;

    println!(
        "{:<10} {:>14} {:>28} {:>10} {:>28} {:>22}",
        "rate",
        "bridge writes",
        "etcd in use",
        "peak",
        "API server's memory",
        "reservation p50, max"
    );

    for rate in &options.rates {
        configure(&config, *rate);
        (0..3).for_each(|replica| harness.group.kill(replica));
        // A token lasts an hour, and all rates together may take longer.
        harness.rotate_token().await;
        (0..3).for_each(|replica| harness.group.start_replica(replica));
        harness.seen().await;

        // The revisions that were written earlier must not count towards this rate's size.
        harness.control_plane().compact_etcd();
        let sessions = harness.leader_sessions();
        let before = Sample::take(&harness);

        let api = harness.api.clone();
        let reserving = tokio::spawn(reserve(
            api,
            namespace.clone(),
            Duration::from_secs(options.seconds),
        ));
        let Changed {
            peak,
            deleted,
            missing,
        } = change_pods(&harness, &namespace, &options).await;

        let after = Sample::take(&harness);
        let mut waits = reserving.await.expect("it ends");
        waits.sort_unstable();

        let size = |bytes: Option<u64>| {
            bytes.map_or_else(|| "unknown".to_owned(), |bytes| ByteSize(bytes).to_string())
        };
        let change = |before, after| format!("{} -> {}", size(before), size(after));
        println!(
            "{:<10} {:>14} {:>28} {:>10} {:>28} {:>22}",
            rate.to_string(),
            size(
                after
                    .written
                    .zip(before.written)
                    .map(|(after, before)| after.saturating_sub(before))
            ),
            change(Some(before.etcd), Some(after.etcd)),
            ByteSize(peak.max(after.etcd)).to_string(),
            change(before.api_server, after.api_server),
            format!(
                "{} ms, {} ms",
                waits[waits.len() / 2].as_millis(),
                waits[waits.len() - 1].as_millis()
            ),
        );

        let asked = options.seconds * u64::from(options.changes) / 2;
        println!(
            "({deleted} of {asked} Pods were deleted in time, and {missing} were not recreated by the end.)"
        );
        if harness.leader_sessions() != sessions {
            println!(
                "(Another leader session began meanwhile, which counts the bridge's bytes from 0.)"
            );
        }
    }
}

/// Writes the configuration that the replicas read when they start.
fn configure(file: &Path, rate: ByteSize) {
    std::fs::write(file, format!("status-rate = {}\n", rate.0)).expect("writes");
}

/// Creates the pools, each with a StatefulSet, and waits until all Pods are known.
async fn fill(harness: &Harness, namespace: &str, addresses: u32) {
    for number in 0..POOLS {
        let name = format!("pool-{number}");
        let ranges = [range(
            &format!("10.{}.0.10", 64 + number),
            &format!("10.{}.15.250", 64 + number),
        )];
        let gateway = format!("10.{}.0.1", 64 + number);
        harness
            .api
            .create(Kind::IpPool, &pool(&name, &ranges, &gateway, 20))
            .await;
        harness
            .api
            .create(
                Kind::StatefulSet,
                &set(namespace, &format!("set-{number}"), addresses, &name),
            )
            .await;
    }
    let all_run = |pool: Option<&Value>| {
        let entries = pool
            .and_then(|pool| pool["status"]["ipAddresses"].as_array())
            .into_iter()
            .flatten();
        entries
            .filter(|entry| entry["phase"] == "Allocated")
            .count()
            == addresses as usize
    };
    for number in 0..POOLS {
        let name = format!("pool-{number}");
        harness
            .api
            .until_within(
                PATIENCE,
                (Kind::IpPool, "", &name),
                "all addresses in use",
                all_run,
            )
            .await;
    }
}

/// What came of changing Pods.
struct Changed {
    /// The most bytes that etcd had in use.
    peak: u64,
    /// How many Pods went.
    deleted: usize,
    /// How many of them had no successor in the end.
    missing: usize,
}

/// Deletes Pods of each StatefulSet in turn. No deletion waits for another, so a slow server does
/// not lower the rate.
async fn change_pods(harness: &Harness, namespace: &str, options: &Options) -> Changed {
    let end = Instant::now() + Duration::from_secs(options.seconds);
    // Each deletion leads to another Pod.
    let mut ticks = interval(Duration::from_secs(2) / options.changes.max(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut peak = 0;
    let mut sampled = Instant::now();
    let pods = harness.api.of(Kind::Pod, namespace);
    let mut deletions = JoinSet::new();
    for number in 0.. {
        ticks.tick().await;
        if Instant::now() >= end {
            break;
        }
        let pods = pods.clone();
        let pod = format!(
            "set-{}-{}",
            number % POOLS,
            number / POOLS % options.addresses
        );
        deletions.spawn(async move {
            pods.delete(&pod, &DeleteParams::default()).await.is_ok() && Instant::now() < end
        });
        if sampled.elapsed() > Duration::from_secs(1) {
            sampled = Instant::now();
            peak = peak.max(harness.control_plane().etcd_in_use());
        }
    }
    let deleted = deletions
        .join_all()
        .await
        .into_iter()
        .filter(|in_time| *in_time)
        .count();
    let listed = pods
        .list_metadata(&ListParams::default())
        .await
        .expect("the API server answers");
    let there = listed.iter().filter(|pod| {
        pod.metadata
            .name
            .as_ref()
            .is_some_and(|name| name.starts_with("set-"))
    });
    Changed {
        peak,
        deleted,
        missing: (POOLS * options.addresses) as usize - there.count(),
    }
}

/// Creates a StatefulSet now and then. Returns how long each took until its pool showed its
/// address. One that fails counts as [`LIMIT`].
async fn reserve(api: Api, namespace: String, span: Duration) -> Vec<Duration> {
    let end = Instant::now() + span;
    let mut waits = Vec::new();
    let mut sets = interval(BETWEEN_SETS);
    sets.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while waits.is_empty() || Instant::now() < end {
        sets.tick().await;
        let name = format!("late-{}", waits.len());
        let begin = Instant::now();
        let is_shown = |pool: Option<&DynamicObject>| {
            let mut entries = pool
                .and_then(|pool| pool.data["status"]["ipAddresses"].as_array())
                .into_iter()
                .flatten();
            entries.any(|entry| entry["owner"]["statefulSet"]["name"] == *name)
        };
        let shown = async {
            // The API server ends a watch that falls behind.
            while await_condition(api.of(Kind::IpPool, ""), "pool-0", is_shown)
                .await
                .is_err()
            {
                tokio::time::sleep(PAUSE).await;
            }
        };
        let is_created = api
            .try_create(Kind::StatefulSet, &set(&namespace, &name, 1, "pool-0"))
            .await
            .is_ok();
        waits.push(if is_created && timeout(LIMIT, shown).await.is_ok() {
            begin.elapsed()
        } else {
            LIMIT
        });
        if let Err(error) = api
            .of(Kind::StatefulSet, &namespace)
            .delete(&name, &DeleteParams::background())
            .await
        {
            eprintln!("StatefulSet {name} is not deleted: {error}");
        }
    }
    waits
}
