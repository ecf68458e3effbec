//! Egress failover latency while thousands of IPs are freed: a Node fails repeatedly.
//!
//! The bridge cannot act before a watch shows the Node, so times are given both from that watch
//! event and from the API server's response to the Node's update. The second includes the API
//! server's own delay.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt};
use holdfast_api::client::Watch;
use holdfast_api::v1::{ListPoolsRequest, Reference, WatchRequest};
use holdfast_api::{Client, ClientError};
use holdfast_e2e::harness::{
    Harness, Kind, egress, external_pool, name_of, node, pool, range, ready, set,
};
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{PATIENCE, catch_up, harness, placements, seen, stub_pods, within};

/// StatefulSets that shrink to 0.
const LARGE: usize = 2;
const REPLICAS: u32 = 10_000;
/// StatefulSets that are deleted.
const SMALL: usize = 1_000;
/// So many of them are created or deleted at the same time.
const AT_ONCE: usize = 16;
/// Decisions that are measured before anything is freed.
const ALONE: usize = 20;
/// The mass is measured for at most this long.
const LIMIT: Duration = Duration::from_mins(10);
/// The goal for the longest wait.
const GOAL: Duration = Duration::from_millis(250);

/// Prints how long a decision about an Egress waits, alone and beside the mass.
pub async fn measure() {
    let mut harness = harness().await;
    let node = place(&harness).await;
    let large = harness.namespace("large").await;
    let small = harness.namespace("small").await;
    create(&harness, &large, &small).await;
    let mut egress = Placed::watch(&harness, node).await;
    print(
        "alone",
        &egress.lose_nodes(&harness, |times| times == ALONE).await,
    );
    let sessions = harness.leader_sessions();
    let begun = Instant::now();
    for at in 0..LARGE {
        harness.scale(&large, &format!("large-{at}"), 0).await;
    }
    let is_over = Cell::new(false);
    let freeing = async {
        delete(&harness, &small).await;
        println!(
            "{SMALL} StatefulSets were deleted after {:.0} s",
            begun.elapsed().as_secs_f64()
        );
        delete_overlooked(&harness, &large).await;
        let is_free = comes_to_hold(&harness, 0, LIMIT).await;
        is_over.set(true);
        (is_free, begun.elapsed())
    };
    let ((is_free, took), beside) =
        tokio::join!(freeing, egress.lose_nodes(&harness, |_| is_over.get()));
    print("beside the mass", &beside);
    let how = if is_free {
        "all addresses were released after"
    } else {
        "some were still held after"
    };
    println!("  {how} {:.0} s", took.as_secs_f64());
    let others = harness.leader_sessions() - sessions;
    if others > 0 {
        println!(
            "  (the machine was so busy that {others} other leader sessions began; waits include elections)"
        );
    }
    for namespace in [&large, &small] {
        stub_pods::remove(harness.control_plane(), namespace);
    }
}

/// Deletes the small StatefulSets one by one, because one request for all of them times out on a
/// small machine.
async fn delete(harness: &Harness, namespace: &str) {
    let delete = async |at| {
        harness
            .api
            .delete(Kind::StatefulSet, namespace, &small_set(at))
            .await;
    };
    stream::iter(0..SMALL)
        .for_each_concurrent(AT_ONCE, delete)
        .await;
}

/// Waits until the controller has deleted the Pods of the large StatefulSets, and deletes the few
/// that it has overlooked. Stubs share their versions by the hundred, so a watch that resumes among
/// them misses some.
async fn delete_overlooked(harness: &Harness, namespace: &str) {
    let has_none = |set: &Value| set["status"]["replicas"] == 0;
    within(LIMIT, async || {
        harness
            .api
            .list_in(Kind::StatefulSet, namespace)
            .await
            .iter()
            .all(has_none)
    })
    .await;
    for pod in harness.api.list_in(Kind::Pod, namespace).await {
        harness
            .api
            .delete(Kind::Pod, namespace, name_of(&pod))
            .await;
    }
}

fn small_set(at: usize) -> String {
    format!("small-{at:04}")
}

/// Whether the ledger comes to hold so many addresses of the pool within this time. The pool's
/// status is paced. Addresses that are kept for Pods whose end the bridge has missed do not count.
async fn comes_to_hold(harness: &Harness, addresses: usize, limit: Duration) -> bool {
    let client = harness.ledger_client();
    let holds = async || {
        let request = ListPoolsRequest {
            name: "mass".to_owned(),
            ..ListPoolsRequest::default()
        };
        let pools = client.list_pools(request).await;
        pools.is_ok_and(|pools| {
            pools
                .items
                .iter()
                .any(|it| it.used - it.kept == addresses as u64)
        })
    };
    within(limit, holds).await
}

/// How long it took until the ledger had placed the Egress elsewhere.
struct Wait {
    /// Since the API server answered the request that takes Ready from the Node.
    since_answer: Duration,
    /// Measured from when this benchmark's own watch saw it. A busy API server delays watch events,
    /// the bridge's too.
    since_shown: Duration,
}

fn print(when: &str, waits: &[Wait]) {
    println!(
        "a Node is lost, until its Egress is placed elsewhere, {when}: {} times",
        waits.len()
    );
    let line = |since: &str, of: fn(&Wait) -> Duration| {
        let mut waits: Vec<Duration> = waits.iter().map(of).collect();
        waits.sort();
        let [median, p99, longest] =
            [50, 99, 100].map(|percent| waits[(waits.len() * percent).div_ceil(100) - 1]);
        println!(
            "  since {since}: median {median:.0?}, p99 {p99:.0?}, longest {longest:.0?} (goal: {GOAL:?})"
        );
    };
    line("the API server's answer", |wait| wait.since_answer);
    line("its watch showed the Node", |wait| wait.since_shown);
}

/// The only Egress.
struct Placed {
    /// Its Node.
    node: String,
    /// The ledger's changes of it.
    changes: Watch,
    /// The Nodes, as a watch shows them.
    nodes: UnboundedReceiver<(Instant, Value)>,
}

/// Creates the Egress and its Nodes. Returns the Node that hosts it.
async fn place(harness: &Harness) -> String {
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("bench", &[range("10.96.0.1", "10.96.0.250")]),
        )
        .await;
    for at in 0..10 {
        harness
            .api
            .create(Kind::Node, &node(&format!("node-{at}")))
            .await;
    }
    harness
        .api
        .create(
            Kind::Egress,
            &egress("bench", &json!({"externalIPPool": "bench"})),
        )
        .await;
    placements(harness, 1)
        .await
        .remove("bench")
        .expect("it is the only one")
}

/// Creates the StatefulSets, and waits until each has its addresses.
async fn create(harness: &Harness, large: &str, small: &str) {
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "mass",
                &[range("10.64.0.10", "10.64.127.250")],
                "10.64.0.1",
                17,
            ),
        )
        .await;
    for at in 0..LARGE {
        let name = format!("large-{at}");
        let mut object = set(large, &name, REPLICAS, "mass");
        object["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
        // The controller leaves the Pods below as they are.
        object["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
        let created = harness.api.create(Kind::StatefulSet, &object).await;
        let pods: Vec<Value> = (0..REPLICAS)
            .rev()
            .map(|ordinal| member(&created, ordinal, at))
            .collect();
        stub_pods::put(harness.control_plane(), &pods);
    }
    let sets = (0..SMALL).map(|at| {
        let mut object = set(small, &small_set(at), 1, "mass");
        object["metadata"]["annotations"] = json!({"holdfast.dev/when-deleted": "release"});
        async move { harness.api.create(Kind::StatefulSet, &object).await }
    });
    stream::iter(sets.collect::<Vec<_>>())
        .buffer_unordered(AT_ONCE)
        .collect::<Vec<_>>()
        .await;
    let held = LARGE * REPLICAS as usize + SMALL;
    if !comes_to_hold(harness, held, PATIENCE).await {
        println!(
            "(Not all addresses were held after {PATIENCE:?}. The measurement begins anyway.)"
        );
    }
    catch_up(harness).await;
}

/// A Pod of a StatefulSet, as its controller creates it.
fn member(set: &Value, ordinal: u32, at: usize) -> Value {
    let namespace = &set["metadata"]["namespace"];
    let name = &set["metadata"]["name"];
    let namespace = namespace.as_str().expect("text");
    let name = name.as_str().expect("text");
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
    stub_pods::pod(
        namespace,
        &pod,
        (at + 1) * 1_000_000 + ordinal as usize,
        &more,
    )
}

impl Placed {
    /// Follows the Egress from now on. The watch is open before anything is measured.
    async fn watch(harness: &Harness, node: String) -> Placed {
        let egress = Reference {
            kind: "Egress".to_owned(),
            name: "bench".to_owned(),
            ..Reference::default()
        };
        let request = WatchRequest {
            after_revision: None,
            of: vec![egress],
        };
        // The leader decides. The other replicas apply its decisions later, and that is not
        // measured.
        let leader = &harness.group.endpoints[harness.leader().await];
        let mut changes = Client::new([leader])
            .expect("an endpoint")
            .with_timeout(PATIENCE)
            .watch(request);
        changes
            .next()
            .await
            .expect("the first message comes at once");
        let (mut nodes, _) = seen(&harness.api, Kind::Node);
        nodes.recv().await.expect("the Nodes are listed");
        Placed {
            node,
            changes,
            nodes,
        }
    }

    /// Marks the Node that hosts the Egress not ready and then ready again, at least once and until
    /// there are enough samples.
    async fn lose_nodes(
        &mut self,
        harness: &Harness,
        is_enough: impl Fn(usize) -> bool,
    ) -> Vec<Wait> {
        let is_ready = |status: &str| json!({"status": {"conditions": [ready(status)]}});
        let mut waits = Vec::new();
        while waits.is_empty() || !is_enough(waits.len()) {
            harness
                .api
                .patch_status(Kind::Node, "", &self.node, "bench", &is_ready("False"))
                .await;
            let lost = Instant::now();
            let next = tokio::time::timeout(PATIENCE, self.next_node()).await;
            let placed = Instant::now();
            let shown = self.shown_as_lost().await.max(lost);
            waits.push(Wait {
                since_answer: placed - lost,
                since_shown: placed.saturating_duration_since(shown),
            });
            harness
                .api
                .patch_status(Kind::Node, "", &self.node, "bench", &is_ready("True"))
                .await;
            let Ok(Ok(node)) = next else {
                println!(
                    "(The last decision was not seen, so its wait is a lower bound: {next:?})"
                );
                break;
            };
            self.node = node;
        }
        waits
    }

    /// When the watch showed that the Egress's Node is not ready.
    async fn shown_as_lost(&mut self) -> Instant {
        loop {
            let (at, node) = self.nodes.recv().await.expect("the watch goes on");
            if node["name"] == self.node && node["status"]["conditions"][0]["status"] == "False" {
                return at;
            }
        }
    }

    /// Waits until the ledger places the Egress on another Node.
    async fn next_node(&mut self) -> Result<String, ClientError> {
        loop {
            let changes = self.changes.next().await?.changes;
            let mut placed = changes
                .into_iter()
                .filter(|change| change.event == "Placed")
                .filter_map(|change| change.to);
            if let Some(next) = placed.next_back().filter(|next| *next != self.node) {
                return Ok(next);
            }
        }
    }
}
