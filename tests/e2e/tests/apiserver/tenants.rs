//! Multi-tenancy: Namespace selectors on pools, quotas, and addresses that are retained for too
//! long.

use holdfast_e2e::harness::{Harness, Kind, pool, range, run_of, set};
use serde_json::{Value, json};

/// IPPool `pods` with ten addresses and these annotations.
fn pods(annotations: &Value) -> Value {
    let mut pool = pool("pods", &[range("10.9.0.10", "10.9.0.19")], "10.9.0.1", 24);
    pool["metadata"]["annotations"] = annotations.clone();
    pool
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_is_told_why_a_pool_is_not_for_it_and_is_served_once_it_is() {
    let harness = Harness::start().await;
    let space = harness.namespace("tenants").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pods(&json!({"holdfast.dev/namespaces": "team=web"})),
        )
        .await;
    harness
        .ledger("the pool", |rows| !rows.pools.is_empty())
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "pods"))
        .await;
    let told = harness.event(Kind::StatefulSet, "web", "Waiting").await;
    let expected = format!(
        "IPPool pods is restricted to Namespaces that match team=web, and Namespace {space} does not"
    );
    assert!(told.contains(&expected), "{told}");

    let labelled = json!({"metadata": {"labels": {"team": "web"}}});
    harness
        .api
        .patch(Kind::Namespace, "", &space, &labelled)
        .await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;

    // The label goes, and with it only what is new.
    harness
        .api
        .patch(
            Kind::Namespace,
            "",
            &space,
            &json!({"metadata": {"labels": {"team": null}}}),
        )
        .await;
    harness
        .api
        .patch(
            Kind::StatefulSet,
            &space,
            "web",
            &json!({"spec": {"replicas": 3}}),
        )
        .await;
    let waits = |row: &holdfast_statemachine::row::ReservationRow| row.waiting.is_some();
    harness
        .ledger("a third replica that waits", |rows| {
            rows.reservations.values().any(waits)
        })
        .await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;
    harness
        .api
        .patch(
            Kind::StatefulSet,
            &space,
            "web",
            &json!({"spec": {"replicas": 2}}),
        )
        .await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_counts_all_sets_of_a_namespace_and_a_higher_one_lets_them_go_on() {
    let harness = Harness::start().await;
    let one = harness.namespace("quota").await;
    let other = harness.namespace("quota").await;
    harness
        .api
        .create(Kind::IpPool, &pods(&json!({"holdfast.dev/quota": "3"})))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&one, "first", 2, "pods"))
        .await;
    harness
        .holds("pods", (&one, "first"), 0, &run_of("10.9.0.10", 2))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&one, "second", 2, "pods"))
        .await;
    let told = harness.event(Kind::StatefulSet, "second", "Waiting").await;
    let expected =
        format!("IPPool pods has a quota of 3 for each Namespace: {one} has 2, and needs 2 more");
    assert!(told.contains(&expected), "{told}");
    harness
        .api
        .create(Kind::StatefulSet, &set(&other, "third", 3, "pods"))
        .await;
    harness
        .holds("pods", (&other, "third"), 0, &run_of("10.9.0.12", 3))
        .await;

    let more = json!({"metadata": {"annotations": {"holdfast.dev/quota": "4"}}});
    harness.api.patch(Kind::IpPool, "", "pods", &more).await;
    harness
        .holds("pods", (&one, "second"), 0, &run_of("10.9.0.15", 2))
        .await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_outlives_its_namespace_is_freed_by_an_operator() {
    let harness = Harness::start().await;
    let space = harness.namespace("retained").await;
    harness.api.create(Kind::IpPool, &pods(&json!({}))).await;
    let mut kept = set(&space, "kept", 2, "pods");
    kept["metadata"]["annotations"] = json!({"holdfast.dev/when-deleted": "36500d"});
    harness.api.create(Kind::StatefulSet, &kept).await;
    harness
        .holds("pods", (&space, "kept"), 0, &run_of("10.9.0.10", 2))
        .await;
    harness
        .ledger("two Pods", |rows| {
            rows.ordinals
                .values()
                .filter(|row| row.pod.is_some())
                .count()
                == 2
        })
        .await;
    let name = format!("{space}/kept");
    let release = || harness.group.holdfast(&["reservation", "release", &name]);
    let refused = release();
    assert!(
        refused.code == 1
            && refused
                .err
                .contains(&format!("is used by Pod {space}/kept-0")),
        "{refused:#?}"
    );

    harness.api.delete(Kind::StatefulSet, &space, "kept").await;
    harness
        .ledger("two retentions", |rows| {
            rows.ordinals
                .values()
                .filter(|row| row.retained.is_some())
                .count()
                == 2
        })
        .await;
    harness.api.delete(Kind::Namespace, "", &space).await;
    release().expect(0);
    harness
        .ledger("nothing", |rows| {
            rows.grants.is_empty() && rows.reservations.is_empty()
        })
        .await;
    harness.quiescent().await;
    harness.end().await;
}
