//! Tests of the byte rate limit on status writes. The clock is paused, and advances when all tasks
//! are idle.

use std::time::Duration;

use holdfast_fake_api::Made;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_status::left_out;
use holdfast_statemachine::Action;
use holdfast_statemachine::command::{ReleaseReservation, ReservationId};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::fixture::{Fixture, asked};
use crate::ledger::Ledger;

/// Ordinals of each StatefulSet. The status of their pool has about 20 KiB, which is not small.
const REPLICAS: u32 = 180;
/// Bytes a second.
const RATE: u64 = 64 << 10;

fn pool(number: usize) -> Value {
    json!({
        "metadata": {"name": format!("p{number}"), "uid": format!("pool-{number}"), "generation": 1},
        "spec": {
            "ipRanges": [{"start": format!("10.0.{number}.10"), "end": format!("10.0.{number}.250")}],
            "subnetInfo": {"gateway": format!("10.0.{number}.1"), "prefixLength": 24},
        },
    })
}

fn stateful_set(name: &str, replicas: u32, pool: usize) -> Value {
    stateful_set_in("db", name, replicas, pool)
}

fn stateful_set_in(namespace: &str, name: &str, replicas: u32, pool: usize) -> Value {
    let annotations = json!({"ipam.antrea.io/ippools": format!("p{pool}")});
    json!({
        "metadata": {"namespace": namespace, "name": name, "uid": name, "generation": 1},
        "spec": {"replicas": replicas, "template": {"metadata": {"annotations": annotations}}},
    })
}

fn pod(set: &str, ordinal: u32, pool: usize) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": set, "uid": set, "controller": true});
    let name = format!("{set}-{ordinal}");
    let annotations = json!({"ipam.antrea.io/ippools": format!("p{pool}")});
    json!({"metadata": {
        "namespace": "db", "name": name, "uid": name, "ownerReferences": [owner], "annotations": annotations,
    }})
}

/// So many pools, each with a StatefulSet `setN` whose addresses it shows.
async fn reserved(pools: usize) -> Fixture {
    reserved_in(Fixture::new(), pools).await
}

async fn reserved_in(mut fixture: Fixture, pools: usize) -> Fixture {
    fixture.status_rate = RATE;
    for number in 0..pools {
        fixture.create(&format!("ippools/p{number}"), &pool(number));
        let set = stateful_set(&format!("set{number}"), REPLICAS, number);
        fixture.ledger.apply(vec![asked(Kind::StatefulSet, &set)]);
    }
    fixture.start();
    fixture.rest().await;
    fixture
}

/// A Pod of `setN` comes.
fn run_pod(fixture: &Fixture, number: usize, ordinal: u32) {
    let pod = pod(&format!("set{number}"), ordinal, number);
    fixture.ledger.apply(vec![asked(Kind::Pod, &pod)]);
}

/// The statuses of an object that were written, in order.
fn written<'a>(made: &'a [Made], path: &str) -> Vec<&'a Value> {
    let path = format!("{path}/status");
    made.iter()
        .filter(|made| made.path == path && made.code == 200)
        .map(|made| &made.body["status"])
        .collect()
}

fn in_use(status: &Value) -> usize {
    let entries = status["ipAddresses"].as_array().into_iter().flatten();
    entries
        .filter(|entry| entry["phase"] == "Allocated")
        .count()
}

#[tokio::test(start_paused = true)]
async fn the_use_of_addresses_is_held_back_and_a_reservation_is_not() {
    let mut fixture = reserved(1).await;
    let begin = Instant::now();
    let before = written(&fixture.requests(|_| true).await, "ippools/p0").len();
    for ordinal in 0..5 {
        run_pod(&fixture, 0, ordinal);
        sleep(Duration::from_millis(100)).await;
    }
    let state = fixture.report(|state| state.held_back == 1).await;
    assert!(state.held_back_since.is_some() && state.unwritten == 1);
    // The next write shows what is newest then.
    let made = fixture
        .requests(|made| written(made, "ippools/p0").len() > before)
        .await;
    assert_eq!(in_use(written(&made, "ippools/p0")[before]), 5);
    let waited = begin.elapsed();
    assert!(
        waited > Duration::from_secs(2) && waited < Duration::from_secs(4),
        "{waited:?}"
    );
    assert_eq!(fixture.rest().await.held_back, 0);
    // While another change is held back, a StatefulSet gets its addresses.
    run_pod(&fixture, 0, 5);
    fixture.report(|state| state.held_back == 1).await;
    let begin = Instant::now();
    fixture
        .ledger
        .apply(vec![asked(Kind::StatefulSet, &stateful_set("late", 3, 0))]);
    let made = fixture
        .requests(|made| written(made, "ippools/p0").len() > before + 1)
        .await;
    let status = written(&made, "ippools/p0")[before + 1];
    assert_eq!(
        (
            in_use(status),
            status["ipAddresses"].as_array().map(Vec::len)
        ),
        (6, Some(183))
    );
    assert!(
        begin.elapsed() <= Duration::from_millis(200),
        "{:?}",
        begin.elapsed()
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn all_statuses_keep_to_the_rate_limit_and_small_ones_pass_large_ones() {
    const POOLS: usize = 12;
    let mut fixture = reserved(POOLS).await;
    let external = json!({
        "metadata": {"name": "e", "uid": "e", "generation": 1},
        "spec": {"ipRanges": [{"cidr": "192.0.2.0/24"}], "nodeSelector": {}},
    });
    fixture.create("externalippools/e", &external);
    fixture.rest().await;
    let bytes = |fixture: &Fixture| fixture.feedback.report.state().status_bytes;
    let begin = Instant::now();
    let before = bytes(&fixture);
    for ordinal in 0..30 {
        for number in 0..POOLS {
            run_pod(&fixture, number, ordinal);
        }
        sleep(Duration::from_secs(1)).await;
    }
    let most = RATE * begin.elapsed().as_secs() + 8 * RATE;
    let written_bytes = bytes(&fixture) - before;
    assert!(
        written_bytes <= most && written_bytes > most / 2,
        "{written_bytes} of {most}"
    );
    assert!(fixture.feedback.report.state().held_back > POOLS / 2);
    // Neither an address nor the usage of its pool waits for the lists.
    let begin = Instant::now();
    let egress = json!({
        "metadata": {"name": "web", "uid": "web", "generation": 1},
        "spec": {"appliedTo": {}, "externalIPPool": "e"},
    });
    fixture.create("egresses/web", &egress);
    fixture
        .requests(|made| {
            made.iter()
                .any(|made| made.path == "egresses/web" && made.code == 200)
        })
        .await;
    assert!(
        begin.elapsed() <= Duration::from_millis(10),
        "{:?}",
        begin.elapsed()
    );
    let used = |status: &&Value| status["usage"]["used"] == 1;
    fixture
        .requests(|made| written(made, "externalippools/e").iter().any(used))
        .await;
    assert!(
        begin.elapsed() <= Duration::from_millis(100),
        "{:?}",
        begin.elapsed()
    );
    // Every list is written in its turn.
    let state = fixture.rest().await;
    assert_eq!(state.held_back, 0);
    let made = fixture.requests(|_| true).await;
    for number in 0..POOLS {
        let statuses = written(&made, &format!("ippools/p{number}"));
        assert_eq!(
            statuses.last().map(|status| in_use(status)),
            Some(30),
            "p{number}"
        );
    }
}

/// A user in the Namespace `loop` makes ten StatefulSets a second, and deletes them again. Returns
/// the bytes of status that are written meanwhile.
async fn make_sets_in_a_loop(fixture: &Fixture, seconds: u64) -> u64 {
    let before = fixture.feedback.report.state().status_bytes;
    for number in 0..seconds * 10 {
        let name = format!("x{number}");
        fixture.ledger.apply(vec![asked(
            Kind::StatefulSet,
            &stateful_set_in("loop", &name, 1, 0),
        )]);
        sleep(Duration::from_millis(100)).await;
        let id = ReservationId::for_stateful_set("loop", name.as_str());
        fixture
            .ledger
            .apply(vec![Action::ReleaseReservation(ReleaseReservation {
                id,
                uid: name.into(),
            })]);
    }
    fixture.feedback.report.state().status_bytes - before
}

/// Makes a StatefulSet, and returns how long it takes until the pool shows its address.
async fn time_to_show(fixture: &mut Fixture, namespace: &str, name: &str) -> Duration {
    let begin = Instant::now();
    fixture.ledger.apply(vec![asked(
        Kind::StatefulSet,
        &stateful_set_in(namespace, name, 1, 0),
    )]);
    let is_shown = |made: &[Made]| {
        let newest = written(made, "ippools/p0")
            .last()
            .copied()
            .cloned()
            .unwrap_or_default();
        let mut entries = newest["ipAddresses"].as_array().into_iter().flatten();
        entries.any(|entry| entry["owner"]["statefulSet"]["name"] == name)
    };
    fixture.requests(is_shown).await;
    begin.elapsed()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn without_pacing_a_first_reservation_is_never_held_back() {
    let mut fixture = Fixture::new();
    fixture.pace_tenants = false;
    let mut fixture = reserved_in(fixture, 1).await;
    let written_bytes = make_sets_in_a_loop(&fixture, 60).await;
    assert!(
        written_bytes > 2 * 64 * RATE,
        "{written_bytes} is too little to show anything"
    );
    for name in ["one", "two", "three"] {
        let waited = time_to_show(&mut fixture, "loop", name).await;
        assert!(waited <= Duration::from_millis(200), "{waited:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn a_rate_limited_tenant_cannot_fill_etcd_and_delays_only_itself() {
    const SECONDS: u64 = 150;
    let mut fixture = reserved(1).await;
    let written_bytes = make_sets_in_a_loop(&fixture, SECONDS).await;
    // A burst of 64 s, half of the rate, and the budget of all other writes with its burst.
    let most = 64 * RATE + (RATE / 2 + RATE) * SECONDS + 8 * RATE;
    assert!(
        written_bytes <= most && written_bytes > 64 * RATE,
        "{written_bytes} of {most}"
    );
    let waited = time_to_show(&mut fixture, "other", "first").await;
    assert!(waited <= Duration::from_millis(300), "{waited:?}");
    let waited = time_to_show(&mut fixture, "loop", "last").await;
    assert!(waited <= Duration::from_secs(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "slow: .ci/run runs it"]
async fn one_stateful_set_of_any_size_shows_as_soon_as_the_ledger_has_granted_it() {
    // The second nearly fills a status. The third is the largest, and its list is truncated.
    for replicas in [1, 7_000, 10_000] {
        let mut fixture = Fixture::new();
        fixture.status_rate = RATE;
        let mut large = pool(0);
        large["spec"]["ipRanges"][0]["end"] = "10.0.63.250".into();
        large["spec"]["subnetInfo"]["prefixLength"] = 16.into();
        fixture.create("ippools/p0", &large);
        fixture.start();
        fixture.rest().await;

        // The ledger is slow enough for a status write after each of its steps.
        let set = stateful_set("pg", replicas, 0);
        fixture.ledger.apply(vec![asked(Kind::StatefulSet, &set)]);
        while fixture.ledger.read(|rows| {
            let mut reservations = rows.tables().reservations().values();
            reservations.any(|row| row.pending.is_some())
        }) {
            sleep(Duration::from_millis(100)).await;
            fixture.ledger.pass_time(100);
        }

        sleep(Duration::from_millis(300)).await;
        let made = fixture.requests(|_| true).await;
        let shown = *written(&made, "ippools/p0").last().expect("a status");
        let used = &shown["usage"]["used"];
        assert!(
            *used == replicas || left_out(shown) > 0,
            "{used} of {replicas}"
        );
    }
}
