//! The byte rate limit on status writes.

use holdfast_e2e::harness::{Fixture, Harness, Kind, pool, range, set};
use holdfast_test_support::{free_addresses, http_get};
use serde_json::{Value, json};

/// The status of a pool with so many held addresses has some 700 KiB. With 64 KiB a second it may
/// be written every 90 s, which is longer than a test waits for anything.
const REPLICAS: u32 = 5_000;

/// A StatefulSet of which only the first Pod is created, because it never becomes Ready.
fn large(space: &str) -> Value {
    let mut large = set(space, "large", REPLICAS, "large");
    large["spec"]["podManagementPolicy"] = "OrderedReady".into();
    large["spec"]["template"]["spec"]["readinessGates"] = json!([{"conditionType": "never"}]);
    large["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    large
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nobody_waits_for_is_held_back_and_a_first_reservation_is_not() {
    let fixture = Fixture::empty().await;
    let harness: Harness = fixture.start_group(&["--status-rate", "64KiB"]);
    let space = harness.namespace("rate").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "large",
                &[range("10.64.0.10", "10.64.63.250")],
                "10.64.0.1",
                17,
            ),
        )
        .await;
    harness.api.create(Kind::StatefulSet, &large(&space)).await;
    let used = |used: u32| {
        move |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["used"] == used)
    };
    harness
        .api
        .until(Kind::IpPool, "", "large", "all addresses", used(REPLICAS))
        .await;
    // Nobody waits for the end of a reservation.
    harness.scale(&space, "large", REPLICAS - 100).await;
    let held =
        |count: u32| move |rows: &holdfast_e2e::harness::Rows| rows.grants.len() == count as usize;
    harness
        .ledger("fewer addresses", held(REPLICAS - 100))
        .await;
    harness
        .bridge("a status that is held back", |bridge| {
            bridge["heldBack"] == 1
        })
        .await;
    let shown = harness.api.get(Kind::IpPool, "", "large").await;
    assert!(used(REPLICAS)(shown.as_ref()), "it is shown already");
    // A Pod waits for its first address. The write shows all else, too.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "late", 1, "large"))
        .await;
    harness
        .api
        .until(
            Kind::IpPool,
            "",
            "large",
            "the first address of another",
            used(REPLICAS - 99),
        )
        .await;
    harness.end().await;
}

/// How that budget holds a Namespace back takes minutes, and is tested in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_reservations_have_a_budget_by_default() {
    let fixture = Fixture::empty().await;
    let mut harness: Harness = fixture.start_group(&["--status-rate", "64KiB"]);
    let metrics = free_addresses(3);
    for (replica, at) in metrics.iter().enumerate() {
        harness.group.kill(replica);
        harness
            .group
            .start_replica_with(replica, &["--metrics-listen", at]);
    }
    let is_used = |at: &String| {
        let used = |line: &str| {
            line.strip_prefix(r#"holdfast_bridge_budget_used_ratio{budget="pods"} "#)?
                .parse()
                .ok()
        };
        http_get(at, "/metrics")
            .lines()
            .filter_map(used)
            .any(|share: f64| share > 0.0)
    };
    let space = harness.namespace("paced").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "large",
                &[range("10.64.0.10", "10.64.63.250")],
                "10.64.0.1",
                17,
            ),
        )
        .await;
    harness.api.create(Kind::StatefulSet, &large(&space)).await;
    // The budget recovers from one write within seconds, so a slow machine may need another one.
    for more in 0.. {
        let is_shown = |pool: Option<&Value>| {
            pool.is_some_and(|it| it["status"]["usage"]["used"] == REPLICAS + more)
        };
        harness
            .api
            .until(Kind::IpPool, "", "large", "all addresses", is_shown)
            .await;
        if metrics.iter().any(is_used) {
            break;
        }
        assert!(more < 5, "no write counts against the budget");
        harness
            .api
            .create(
                Kind::StatefulSet,
                &set(&space, &format!("more-{more}"), 1, "large"),
            )
            .await;
    }
    harness.end().await;
}
