//! Events about Pods.

use std::time::Instant;

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Harness, Kind, PATIENCE, PAUSE, pool, range, set};
use serde_json::{Value, json};

use crate::kubectl::another_leader_finds_again;
use crate::writers::WritersSteps;

/// Each Pod that runs without its address gets one Event, however often the Pod is seen, and by how
/// many leaders. So does one that ran before it had an address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_runs_without_its_address_gets_one_event() {
    let mut harness = Harness::start().await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Others);
    let space = harness.namespace("pods").await;
    // The Pod runs before there is a pool.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "early", 1, "pods"))
        .await;
    let runs = |pod: Option<&Value>| pod.is_some_and(|pod| pod["status"]["podIP"].is_string());
    harness
        .api
        .until(Kind::Pod, &space, "early-0", "an address", runs)
        .await;
    harness.event(Kind::StatefulSet, "early", "Waiting").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &[range("10.9.0.10", "10.9.0.19")], "10.9.0.1", 24),
        )
        .await;
    let note = harness.event(Kind::Pod, "early-0", "AddressNotUsed").await;
    assert!(
        note.contains("10.9.0.10") && note.contains("10.244."),
        "{note}"
    );
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "late", 1, "pods"))
        .await;
    let note = harness.event(Kind::Pod, "late-0", "AddressNotUsed").await;
    assert!(note.contains("10.9.0.11"), "{note}");
    // The Pod changes, and there is no other Event.
    for step in 0..3 {
        let label = json!({"metadata": {"annotations": {"step": step.to_string()}}});
        harness.api.patch(Kind::Pod, &space, "late-0", &label).await;
    }
    // The count of a repeated Event is written a while later. Once there is one for later Events,
    // there would be one for these, too.
    harness.quiescent().await;
    for times in 1..=2 {
        harness
            .edited_and_repaired("pods", &json!({"usage": {"used": 6 + times}}), times)
            .await;
    }
    let deadline = Instant::now() + PATIENCE;
    while harness
        .events(Kind::IpPool, "pods", "StatusRestored")
        .await
        .iter()
        .all(|it| it["series"]["count"] != 2)
    {
        assert!(Instant::now() < deadline, "a repeat is not counted");
        tokio::time::sleep(PAUSE).await;
    }
    let first = another_leader_finds_again(&mut harness, &space, 2).await;
    harness.group.start_replica(first);
    harness.seen().await;
    for name in ["early-0", "late-0"] {
        let events = harness.events(Kind::Pod, name, "AddressNotUsed").await;
        assert_eq!(events.len(), 1, "{events:#?}");
        assert!(events[0]["series"].is_null(), "{events:#?}");
    }
    harness.quiescent().await;
    harness.end().await;
}
