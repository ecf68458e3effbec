//! The leader and a Node are lost at the same time, in a cluster of 100,000 Pods.

use std::time::{Duration, Instant};

use holdfast_e2e::control_plane::most_memory_of;
use holdfast_e2e::harness::{Harness, Kind, egress, external_pool, node, range, ready};
use serde_json::{Value, json};

use crate::{all, catch_up, harness, is_working, placements, seen, stub_pods, within};

const PODS: usize = 100_000;
const EGRESSES: usize = 100;
const NODES: usize = 10;
/// Each wait is measured for at most this long.
const LIMIT: Duration = Duration::from_mins(5);
/// The goal: from the election of the new leader to its first Egress on another Node.
const GOAL: Duration = Duration::from_secs(3);

/// Prints the times from the election on, and the memory of the new leader.
pub async fn measure() {
    let mut harness = harness().await;
    create(&harness).await;
    let before = placements(&harness, EGRESSES).await;
    let carrier = before.values().next().expect("there are some");

    let namespace = harness.namespace("takeover").await;
    let pods: Vec<Value> = (0..PODS)
        .map(|at| {
            stub_pods::pod(
                &namespace,
                &format!("pod-{at:06}"),
                at,
                &json!({"labels": {"app": "stub"}}),
            )
        })
        .collect();
    stub_pods::put(harness.control_plane(), &pods);
    catch_up(&harness).await;

    // The watch must have reported every Egress before the timing begins.
    let (mut told, watching) = seen(&harness.api, Kind::Egress);
    let name = |egress: &Value| vec![egress["name"].as_str().unwrap_or_default().to_owned()];
    all(&mut told, EGRESSES, name).await;

    let former = harness.leader().await;
    harness.group.kill(former);
    let killed = Instant::now();

    // The Node fails after the leader, so that only the new leader can move its IPs.
    let lost = json!({"status": {"conditions": [ready("False")]}});
    harness
        .api
        .patch_status(Kind::Node, "", carrier, "bench", &lost)
        .await;

    let leader = harness.leader_but(Some(former)).await;
    let elected = Instant::now();

    let moved = async {
        loop {
            let (at, egress) = told.recv().await.expect("the watch goes on");
            let was_carried =
                egress["name"].as_str().and_then(|name| before.get(name)) == Some(carrier);
            let node = egress["status"]["egressNode"].as_str().unwrap_or_default();
            if was_carried && !node.is_empty() && node != carrier.as_str() {
                break at;
            }
        }
    };
    let first = tokio::time::timeout(LIMIT, moved).await.ok();

    let millis = |duration: Duration| duration.as_secs_f64() * 1e3;
    println!(
        "{PODS} Pods (stubs in etcd), {EGRESSES} Egresses on {NODES} Nodes; the leader and a Node are lost:"
    );
    println!(
        "  until another leader is elected: {:.0} ms",
        millis(elected - killed)
    );

    let until = |end: Option<Instant>| match end {
        Some(end) => format!("{:.0} ms", millis(end.saturating_duration_since(elected))),
        None => format!("more than {:.0} ms", millis(elected.elapsed())),
    };
    println!(
        "  from then until the first Egress shows another Node: {} (goal: {} ms)",
        until(first),
        millis(GOAL)
    );

    let compared = within(LIMIT, async || is_working(&harness).await)
        .await
        .then(Instant::now);
    println!(
        "  from then until all Pods are listed and compared: {}",
        until(compared)
    );

    let process = harness.group.replicas[leader]
        .as_ref()
        .expect("it runs")
        .id();
    println!(
        "  VmHWM of the new leader: {} MiB",
        most_memory_of(process) >> 20
    );

    watching.abort();
    stub_pods::remove(harness.control_plane(), &namespace);
}

/// Creates the Nodes and the Egresses.
async fn create(harness: &Harness) {
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("bench", &[range("10.96.0.1", "10.96.0.250")]),
        )
        .await;
    for at in 0..NODES {
        harness
            .api
            .create(Kind::Node, &node(&format!("node-{at}")))
            .await;
    }
    for at in 0..EGRESSES {
        harness
            .api
            .create(
                Kind::Egress,
                &egress(
                    &format!("egress-{at:04}"),
                    &json!({"externalIPPool": "bench"}),
                ),
            )
            .await;
    }
}
