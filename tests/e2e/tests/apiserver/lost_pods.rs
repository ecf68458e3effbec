//! The addresses of deleted Pods whose containers may still be running.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_e2e::clock::Clock;
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Harness, Kind, PATIENCE, PAUSE, entries, node, pool, range, ready, run_of, set,
};
use holdfast_test_support::{free_addresses, http_get};
use serde_json::{Value, json};

/// Changes the condition Ready of the Node to which all Pods are given, and waits until the ledger
/// knows.
async fn answers(harness: &Harness, status: &str) {
    let patch = json!({"status": {"conditions": [ready(status)]}});
    harness
        .api
        .patch_status(Kind::Node, "", "node", "kubelet", &patch)
        .await;
    let is_ready = status == "True";
    harness
        .ledger("the Node's condition", |rows| {
            rows.nodes
                .get("node")
                .is_some_and(|row| row.ready == is_ready)
        })
        .await;
}

/// Restarts a follower with metrics enabled. Returns their address.
async fn serve_metrics(harness: &mut Harness) -> String {
    let follower = (harness.leader().await + 1) % 3;
    let at = free_addresses(1).remove(0);
    harness.group.kill(follower);
    harness
        .group
        .start_replica_with(follower, &["--metrics-listen", &at]);
    at
}

/// Waits until the metrics count so many addresses of lost Pods. A follower may be behind.
async fn metrics_count(at: &str, addresses: u32) {
    let wanted = format!("holdfast_lost_pod_addresses {addresses}.0");
    let deadline = Instant::now() + PATIENCE;
    while !http_get(at, "/metrics").lines().any(|line| line == wanted) {
        assert!(
            Instant::now() < deadline,
            "the metrics do not come to say {wanted}"
        );
        tokio::time::sleep(PAUSE).await;
    }
}

/// The StatefulSet `first` runs with all addresses of the pool `lost`, and its Node stops
/// answering. Returns its Namespace.
async fn four_pods_on_a_silent_node(harness: &Harness) -> String {
    let space = harness.namespace("lost").await;
    harness.api.create(Kind::Node, &node("node")).await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("lost", &[range("10.3.3.10", "10.3.3.13")], "10.3.3.1", 24),
        )
        .await;
    let mut first = set(&space, "first", 4, "lost");
    first["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    first["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 0.into();
    harness.api.create(Kind::StatefulSet, &first).await;
    harness.runs(&space, "first", 0..4).await;
    harness
        .holds("lost", (&space, "first"), 0, &run_of("10.3.3.10", 4))
        .await;
    answers(harness, "Unknown").await;
    space
}

/// Deletes the last Pod of `first` by force and gives up its ordinal. Returns its address.
async fn lose(harness: &Harness, space: &str, ordinal: u32) -> IpAddr {
    harness
        .api
        .delete_now(Kind::Pod, space, &format!("first-{ordinal}"))
        .await;
    harness.scale(space, "first", ordinal).await;
    format!("10.3.3.{}", 10 + ordinal)
        .parse()
        .expect("an address")
}

/// Loses the last Pod of `first`. A new StatefulSet `next` waits for the address.
async fn give_up(harness: &Harness, space: &str, ordinal: u32, next: &str) {
    let address = lose(harness, space, ordinal).await;
    harness
        .ledger("an address that is kept", |rows| {
            rows.kept.contains(&address)
        })
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(space, next, 1, "lost"))
        .await;
    let note = harness.event(Kind::StatefulSet, next, "Waiting").await;
    assert!(note.contains("1 needed, 0 free"), "{note}");
}

/// A Pod is deleted by force on a Node that does not answer. Another StatefulSet gets its address
/// only when an operator fences the Node, taints it as out of service, or deletes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_of_a_pod_that_may_still_run_is_kept() {
    let mut harness = Harness::start().await;
    let metrics = serve_metrics(&mut harness).await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = four_pods_on_a_silent_node(&harness).await;
    give_up(&harness, &space, 3, "second").await;
    metrics_count(&metrics, 1).await;
    let status = harness.group.holdfast(&["status"]).expect(0).out;
    assert!(
        status.contains("1 address is set aside for Pods"),
        "{status}"
    );
    let explained = harness
        .group
        .holdfast(&["explain", "10.3.3.13"])
        .expect(0)
        .out;
    assert!(
        explained.contains(&format!(
            "Pod {space}/first-3 on Node node may still be using it"
        )),
        "{explained}"
    );
    let says_so = |it: Option<&Value>| {
        it.is_some_and(|it| {
            it["status"]["conditions"]
                .to_string()
                .contains("1 is set aside")
        })
    };
    harness
        .api
        .until(
            Kind::IpPool,
            "",
            "lost",
            "a condition that tells of the address",
            says_so,
        )
        .await;
    harness.quiescent().await;

    harness.group.holdfast(&["node", "fence", "node"]).expect(0);
    harness
        .holds("lost", (&space, "second"), 0, &run_of("10.3.3.13", 1))
        .await;

    // The fence ends when the Node answers again.
    answers(&harness, "True").await;
    answers(&harness, "Unknown").await;
    give_up(&harness, &space, 2, "third").await;
    let taint = json!({"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"});
    harness
        .api
        .patch(
            Kind::Node,
            "",
            "node",
            &json!({"spec": {"taints": [taint]}}),
        )
        .await;
    harness
        .holds("lost", (&space, "third"), 0, &run_of("10.3.3.12", 1))
        .await;

    harness
        .api
        .patch(Kind::Node, "", "node", &json!({"spec": {"taints": null}}))
        .await;
    answers(&harness, "True").await;
    answers(&harness, "Unknown").await;
    give_up(&harness, &space, 1, "fourth").await;
    harness.api.delete(Kind::Node, "", "node").await;
    harness
        .holds("lost", (&space, "fourth"), 0, &run_of("10.3.3.11", 1))
        .await;
    harness.quiescent().await;

    // No Pod runs on a deleted Node, so only the strict cool-down keeps the last address.
    let strict = json!({"holdfast.dev/cool-down": "1d", "holdfast.dev/strict-cool-down": "true"});
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "lost",
            &json!({"metadata": {"annotations": strict}}),
        )
        .await;
    harness
        .ledger("a strict cool-down", |rows| {
            rows.pools.values().any(|row| row.wanted.strict)
        })
        .await;
    give_up(&harness, &space, 0, "fifth").await;
    metrics_count(&metrics, 0).await;
    let status = harness.group.holdfast(&["status"]).expect(0).out;
    assert!(!status.contains("set aside for Pods"), "{status}");
    harness.end().await;
}

/// A kubelet that answers again ends the containers of a Pod that was deleted meanwhile. It gets a
/// minute beyond the Pod's grace period for that (R19.6).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_is_free_when_the_node_has_been_ready_for_the_grace_period() {
    let harness = Harness::start().await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = four_pods_on_a_silent_node(&harness).await;
    give_up(&harness, &space, 3, "second").await;
    let began = Instant::now();
    answers(&harness, "True").await;
    let is_given =
        |pool: Option<&Value>| pool.is_some_and(|pool| !entries(pool, &space, "second").is_empty());
    harness
        .api
        .until_within(
            PATIENCE * 3,
            (Kind::IpPool, "", "lost"),
            "the address of `second`",
            is_given,
        )
        .await;
    assert!(
        began.elapsed() >= Duration::from_mins(1),
        "the kubelet has not had its time"
    );
    harness
        .holds("lost", (&space, "second"), 0, &run_of("10.3.3.13", 1))
        .await;
    harness.end().await;
}

/// The clock is set ten years ahead and back. A hold of a second ends after that second, and one of
/// a day does not end (R19.6).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_ten_years_off_ends_no_hold_early_and_hangs_none() {
    let clock = Clock::real();
    let harness = Harness::with_clock(&clock, &[]).await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = four_pods_on_a_silent_node(&harness).await;
    harness
        .group
        .holdfast(&["settings", "set", "--lost-pod-age", "1d"])
        .expect(0);
    let for_a_day = lose(&harness, &space, 3).await;
    harness
        .ledger("an address that is kept", |rows| {
            rows.kept.contains(&for_a_day)
        })
        .await;

    harness
        .group
        .holdfast(&["settings", "set", "--lost-pod-age", "1s"])
        .expect(0);
    for (ordinal, offset) in [(2, "+10y"), (1, "-10y"), (0, "+0")] {
        clock.set(offset);
        let began = Instant::now();
        let address = lose(&harness, &space, ordinal).await;
        let rows = harness
            .ledger(&format!("{address} as free at {offset}"), |rows| {
                !rows.is_taken(&address)
            })
            .await;
        assert!(
            began.elapsed() >= Duration::from_secs(1),
            "a second has not passed at {offset}"
        );
        assert!(
            rows.kept.contains(&for_a_day),
            "a day has not passed at {offset}"
        );
    }
    harness.end().await;
}
