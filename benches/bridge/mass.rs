//! A Node is lost again and again, while thousands of addresses are freed.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt};
use holdfast_api::client::Watch;
use holdfast_api::v1::{ListPoolsRequest, Reference, WatchRequest};
use holdfast_api::{Client, ClientError};
use kube::api::{DeleteParams, ListParams, PropagationPolicy};
use serde_json::{Value, json};

use crate::kubernetes::harness::{Harness, Kind, egress, external_pool, node, pool, range, ready, set};
use crate::{PATIENCE, catch_up, harness, placements, stub_pods, within};

/// StatefulSets that shrink to 0.
const LARGE: usize = 2;
const REPLICAS: u32 = 10_000;
/// StatefulSets that are deleted.
const SMALL: usize = 1_000;
/// Decisions that are measured before anything is freed.
const ALONE: usize = 20;
/// The mass is measured for at most this long.
const LIMIT: Duration = Duration::from_secs(75);
/// The goal for the longest wait.
const GOAL: Duration = Duration::from_millis(250);

/// Prints how long a decision about an Egress waits, alone and beside the mass.
pub async fn measure() {
    let mut harness = harness().await;
    let mut egress = place(&harness).await;
    let (large, small) = (harness.namespace("large").await, harness.namespace("small").await);
    create(&harness, &large, &small).await;
    print("alone", egress.lose_nodes(&harness, |times| times == ALONE).await);
    let sessions = harness.leader_sessions();
    let begun = Instant::now();
    for at in 0..LARGE {
        harness.scale(&large, &format!("large-{at}"), 0).await;
    }
    let background =
        DeleteParams { propagation_policy: Some(PropagationPolicy::Background), ..DeleteParams::default() };
    let sets = harness.api.of(Kind::StatefulSet, &small);
    let deleted = tokio::spawn(async move { sets.delete_collection(&background, &ListParams::default()).await });
    let is_over = Cell::new(false);
    let freeing = async {
        let is_free = comes_to_hold(&harness, 0, LIMIT).await;
        is_over.set(true);
        (is_free, begun.elapsed())
    };
    let ((is_free, took), beside) = tokio::join!(freeing, egress.lose_nodes(&harness, |_| is_over.get()));
    print("beside the mass", beside);
    let how = if is_free { "all addresses were free after" } else { "some were still held after" };
    println!("  {how} {:.0} s", took.as_secs_f64());
    let others = harness.leader_sessions() - sessions;
    if others > 0 {
        println!("  (the machine was so busy that {others} other leader sessions began; waits include elections)");
    }
    if let Err(error) = deleted.await.expect("it ends") {
        println!("  (the API server may not have deleted all StatefulSets: {error})");
    }
    for namespace in [&large, &small] {
        stub_pods::remove(harness.control_plane(), namespace);
    }
}

/// Whether the ledger comes to hold so many addresses of the pool within this time. The pool's status is paced.
async fn comes_to_hold(harness: &Harness, addresses: usize, limit: Duration) -> bool {
    let client = harness.ledger_client();
    let holds = async || {
        let request = ListPoolsRequest { name: "mass".to_owned(), ..ListPoolsRequest::default() };
        client.list_pools(request).await.is_ok_and(|pools| pools.items.iter().any(|it| it.used == addresses as u64))
    };
    within(limit, holds).await
}

fn print(when: &str, mut waits: Vec<Duration>) {
    waits.sort();
    let millis = |wait: Duration| wait.as_secs_f64() * 1e3;
    let (median, longest) = (waits[waits.len() / 2], waits[waits.len() - 1]);
    println!(
        "a Node is lost, until its Egress is placed elsewhere, {when}: {} times, median {:.0} ms, longest {:.0} ms \
         (goal: {:.0} ms)",
        waits.len(),
        millis(median),
        millis(longest),
        millis(GOAL)
    );
}

/// The only Egress.
struct Placed {
    /// Its Node.
    node: String,
    /// The ledger's changes of it.
    changes: Watch,
}

async fn place(harness: &Harness) -> Placed {
    harness.api.create(Kind::ExternalIpPool, &external_pool("bench", &[range("10.96.0.1", "10.96.0.250")])).await;
    for at in 0..10 {
        harness.api.create(Kind::Node, &node(&format!("node-{at}"))).await;
    }
    harness.api.create(Kind::Egress, &egress("bench", &json!({"externalIPPool": "bench"}))).await;
    let node = placements(harness, 1).await.remove("bench").expect("it is the only one");
    let pools = harness.ledger_client().list_pools(ListPoolsRequest::default()).await.expect("the group answers");
    let revision = pools.header.expect("each answer has one").revision;
    let egress = Reference { kind: "Egress".to_owned(), name: "bench".to_owned(), ..Reference::default() };
    let request = WatchRequest { after_revision: Some(revision), of: vec![egress] };
    // The leader decides. The other replicas apply its decisions later, and that is not measured.
    let leader = &harness.group.endpoints[harness.leader().await];
    Placed { node, changes: Client::new([leader]).expect("an endpoint").with_timeout(PATIENCE).watch(request) }
}

/// Creates the StatefulSets, and waits until each has its addresses.
async fn create(harness: &Harness, large: &str, small: &str) {
    harness.api.create(Kind::IpPool, &pool("mass", &[range("10.64.0.10", "10.64.127.250")], "10.64.0.1", 17)).await;
    for at in 0..LARGE {
        let name = format!("large-{at}");
        let mut object = set(large, &name, REPLICAS, "mass");
        object["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
        // The controller leaves the Pods below as they are.
        object["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
        let created = harness.api.create(Kind::StatefulSet, &object).await;
        let pods: Vec<Value> = (0..REPLICAS).rev().map(|ordinal| member(&created, ordinal, at)).collect();
        stub_pods::put(harness.control_plane(), &pods);
    }
    let sets = (0..SMALL).map(|at| {
        let mut object = set(small, &format!("small-{at:04}"), 1, "mass");
        object["metadata"]["annotations"] = json!({"holdfast.dev/when-deleted": "release"});
        async move { harness.api.create(Kind::StatefulSet, &object).await }
    });
    stream::iter(sets.collect::<Vec<_>>()).buffer_unordered(16).collect::<Vec<_>>().await;
    let held = LARGE * REPLICAS as usize + SMALL;
    if !comes_to_hold(harness, held, PATIENCE).await {
        println!("(Not all addresses were held after {PATIENCE:?}. The measurement begins anyway.)");
    }
    catch_up(harness).await;
}

/// A Pod of a StatefulSet, as its controller creates it.
fn member(set: &Value, ordinal: u32, at: usize) -> Value {
    let (namespace, name) = (&set["metadata"]["namespace"], &set["metadata"]["name"]);
    let (namespace, name) = (namespace.as_str().expect("text"), name.as_str().expect("text"));
    let pod = format!("{name}-{ordinal}");
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": set["metadata"]["uid"],
        "controller": true, "blockOwnerDeletion": true,
    });
    let more = json!({
        "labels": {
            "set": name, "statefulset.kubernetes.io/pod-name": pod, "apps.kubernetes.io/pod-index": ordinal.to_string(),
        },
        "annotations": {"ipam.antrea.io/ippools": "mass"},
        "ownerReferences": [owner],
    });
    stub_pods::pod(namespace, &pod, (at + 1) * 1_000_000 + ordinal as usize, &more)
}

impl Placed {
    /// Takes Ready from the Node that carries the Egress and gives it back, once and then until it was often enough.
    /// Returns each time from the API server's answer to the decision in the ledger.
    async fn lose_nodes(&mut self, harness: &Harness, is_enough: impl Fn(usize) -> bool) -> Vec<Duration> {
        let is_ready = |status: &str| json!({"status": {"conditions": [ready(status)]}});
        let mut waits = Vec::new();
        while waits.is_empty() || !is_enough(waits.len()) {
            harness.api.patch_status(Kind::Node, "", &self.node, "bench", &is_ready("False")).await;
            let lost = Instant::now();
            let next = tokio::time::timeout(PATIENCE, self.next_node()).await;
            waits.push(lost.elapsed());
            harness.api.patch_status(Kind::Node, "", &self.node, "bench", &is_ready("True")).await;
            let Ok(Ok(node)) = next else {
                println!("(The last decision was not seen, so its wait is a lower bound: {next:?})");
                break;
            };
            self.node = node;
        }
        waits
    }

    /// Waits until the ledger places the Egress on another Node.
    async fn next_node(&mut self) -> Result<String, ClientError> {
        loop {
            let changes = self.changes.next().await?.changes;
            let mut placed =
                changes.into_iter().filter(|change| change.event == "Placed").filter_map(|change| change.to);
            if let Some(next) = placed.next_back().filter(|next| *next != self.node) {
                return Ok(next);
            }
        }
    }
}
