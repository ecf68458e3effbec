//! Running Pods that no watch has reported, because the Pod watch lags behind the StatefulSet
//! watch.

use axum::http::request::Parts;
use futures::FutureExt;
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Fixture, Kind, Rows, entries, pool, range, run_of, set};
use serde_json::{Value, json};
use tokio::sync::watch;

/// Holds back all watches of Pods until the returned value is true. Lists still show Pods.
async fn hold_back_pod_watches(fixture: &Fixture) -> watch::Sender<bool> {
    let (shown, show) = watch::channel(false);
    let intercept = move |asked: &Parts| {
        let of_pods = asked.uri.path().ends_with("/pods");
        let watches = asked
            .uri
            .query()
            .is_some_and(|query| query.contains("watch="));
        let mut show = show.clone();
        async move {
            if of_pods && watches {
                // The test may be over already.
                drop(show.wait_for(|show| *show).await);
            }
            None
        }
        .boxed()
    };
    fixture.route_through(intercept).await;
    shown
}

/// The ordinals of a StatefulSet that have a Pod.
fn bound(rows: &Rows, set: &str) -> Vec<u32> {
    let of = rows
        .ordinals
        .iter()
        .filter(|((_, name, _), row)| name == set && row.pod.is_some());
    of.map(|((.., ordinal), _)| *ordinal).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_no_watch_has_shown_keep_their_addresses() {
    let fixture = Fixture::empty().await;
    let shown = hold_back_pod_watches(&fixture).await;
    let harness = fixture.start_group(&[]);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("unobserved").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "unobserved",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    // Once a status is written, everything is listed.
    harness.used("unobserved", 0, 21).await;
    let orphans = run_of("10.2.2.100", 3);
    let scaled = run_of("10.2.2.103", 3);
    for (name, addresses) in [("orphans", &orphans), ("scaled", &scaled)] {
        harness
            .api
            .create(Kind::StatefulSet, &set(&space, name, 3, "unobserved"))
            .await;
        harness
            .holds("unobserved", (&space, name), 0, addresses)
            .await;
        harness.runs(&space, name, 0..3).await;
    }
    let rows = harness.rows().await;
    assert_eq!(
        (bound(&rows, "orphans"), bound(&rows, "scaled")),
        (vec![], vec![]),
        "no Pod was shown"
    );

    // A Pod still runs when its StatefulSet no longer wants it.
    let held = json!({"metadata": {"finalizers": ["harness.test/held"]}});
    harness
        .api
        .patch(Kind::Pod, &space, "scaled-2", &held)
        .await;
    harness.scale(&space, "scaled", 2).await;
    harness
        .ledger("the Pod's address", |rows| bound(rows, "scaled") == [2])
        .await;
    // Pods run on without their StatefulSet.
    harness
        .api
        .orphan(Kind::StatefulSet, &space, "orphans")
        .await;
    harness
        .ledger("the Pods' addresses", |rows| {
            bound(rows, "orphans") == [0, 1, 2]
        })
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "taker", 2, "unobserved"))
        .await;
    harness
        .holds("unobserved", (&space, "taker"), 0, &run_of("10.2.2.106", 2))
        .await;
    harness
        .holds("unobserved", (&space, "orphans"), 0, &orphans)
        .await;

    // A Pod is deleted before any watch has shown it. Only the API server itself knows of it.
    harness.api.delete(Kind::Pod, &space, "orphans-2").await;
    harness
        .holds("unobserved", (&space, "orphans"), 0, &orphans[..2])
        .await;
    shown.send_replace(true);
    harness
        .api
        .patch(
            Kind::Pod,
            &space,
            "scaled-2",
            &json!({"metadata": {"finalizers": null}}),
        )
        .await;
    let world = harness.quiescent().await;
    assert_eq!(
        entries(&world.pools["unobserved"], &space, "orphans").len(),
        2
    );
    harness.end().await;
}

/// The previous leader had seen the StatefulSet and not its Pods. The next one finds the
/// StatefulSet gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_no_leader_has_observed_keep_their_addresses() {
    let fixture = Fixture::empty().await;
    let shown = hold_back_pod_watches(&fixture).await;
    let mut harness = fixture.start_group(&[]);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("unobserved").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "unobserved",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    // Once a status is written, everything is listed.
    harness.used("unobserved", 0, 21).await;
    let addresses = run_of("10.2.2.100", 3);
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "unobserved"))
        .await;
    harness
        .holds("unobserved", (&space, "web"), 0, &addresses)
        .await;
    harness.runs(&space, "web", 0..3).await;
    for replica in 0..3 {
        harness.group.kill(replica);
    }
    harness.api.orphan(Kind::StatefulSet, &space, "web").await;
    harness
        .api
        .until(Kind::StatefulSet, &space, "web", "no StatefulSet", |it| {
            it.is_none()
        })
        .await;
    for replica in 0..3 {
        harness.group.start_replica(replica);
    }
    harness
        .ledger("the Pods' addresses", |rows| {
            bound(rows, "web") == [0, 1, 2]
        })
        .await;
    shown.send_replace(true);
    harness.seen().await;
    harness.quiescent().await;
    harness
        .holds("unobserved", (&space, "web"), 0, &addresses)
        .await;
    harness.end().await;
}

/// A Pod that was observed is deleted, its successor runs, and their StatefulSet is deleted. Only
/// the last of these is shown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_successor_of_an_observed_pod_keeps_its_address() {
    let fixture = Fixture::empty().await;
    let shown = hold_back_pod_watches(&fixture).await;
    shown.send_replace(true);
    let mut harness = fixture.start_group(&[]);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("unobserved").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "unobserved",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    let addresses = run_of("10.2.2.100", 3);
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "unobserved"))
        .await;
    let pods = harness.runs(&space, "web", 0..3).await;
    harness
        .ledger("the Pods", |rows| bound(rows, "web") == [0, 1, 2])
        .await;
    for replica in 0..3 {
        harness.group.kill(replica);
    }
    shown.send_replace(false);
    for replica in 0..3 {
        harness.group.start_replica(replica);
    }
    // Once the bridge writes, all Pods are listed.
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "later",
                &[range("10.2.3.100", "10.2.3.120")],
                "10.2.3.1",
                24,
            ),
        )
        .await;
    harness.used("later", 0, 21).await;
    harness.api.delete(Kind::Pod, &space, "web-2").await;
    let former = &pods[&2]["metadata"]["uid"];
    let another = |pod: Option<&Value>| {
        pod.is_some_and(|pod| {
            pod["metadata"]["uid"] != *former && pod["status"]["podIP"] == "10.2.2.102"
        })
    };
    harness
        .api
        .until(
            Kind::Pod,
            &space,
            "web-2",
            "another UID and the same address",
            another,
        )
        .await;
    harness.api.orphan(Kind::StatefulSet, &space, "web").await;
    harness
        .ledger("no StatefulSet", |rows| {
            rows.reservations.values().all(|row| row.spec.is_none())
        })
        .await;
    shown.send_replace(true);
    harness.seen().await;
    harness.quiescent().await;
    harness
        .holds("unobserved", (&space, "web"), 0, &addresses)
        .await;
    harness.end().await;
}
