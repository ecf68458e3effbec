//! Reservations: what the owner of a StatefulSet sees with kubectl alone.

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Fixture, Harness, Kind, pool, range, run_of, set};
use serde_json::{Value, json};

/// A pool from 10.2.2.100 to this last byte.
fn ranges(last: u8) -> [Value; 1] {
    [range("10.2.2.100", &format!("10.2.2.{last}"))]
}

fn condition<'a>(reservation: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = reservation["status"]["conditions"]
        .as_array()
        .expect("a list")
        .iter();
    conditions
        .find(|it| it["type"] == kind)
        .expect("it is there")
}

fn has_phase(phase: &'static str) -> impl Fn(&Value) -> bool {
    move |it| it["status"]["phase"] == phase
}

/// The words of a StatefulSet's line of `kubectl get reservations`, and the head.
fn columns(harness: &Harness, space: &str, name: &str) -> (String, Vec<String>) {
    let table = harness
        .control_plane()
        .kubectl(&["get", "reservations", "-n", space])
        .expect(0)
        .out;
    let words = |line: &str| {
        line.split_whitespace()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let row = table
        .lines()
        .find(|line| line.starts_with(name))
        .expect("a row");
    (
        words(table.lines().next().expect("a head")).join(" "),
        words(row),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stateful_set_waits_is_met_grows_and_is_kept_for_an_hour() {
    let mut harness = Harness::start().await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("shown").await;
    let web = (space.as_str(), "web");
    harness
        .api
        .create(Kind::IpPool, &pool("shown", &ranges(102), "10.2.2.1", 24))
        .await;
    let mut object = set(&space, "web", 5, "shown");
    object["metadata"]["annotations"] =
        json!({"holdfast.dev/when-deleted": "1h", "holdfast.dev/headroom": "2"});
    harness.api.create(Kind::StatefulSet, &object).await;
    let waits = harness
        .reservation(web, "a wait", has_phase("Pending"))
        .await;
    let granted = condition(&waits, "Granted");
    assert_eq!(
        (&granted["status"], &granted["reason"]),
        (&json!("False"), &json!("Exhausted"))
    );
    let message = granted["message"].as_str().expect("text");
    assert!(
        message.contains("5 needed, 3 free, largest free run 3"),
        "{message}"
    );
    assert_eq!(
        granted["observedGeneration"],
        waits["metadata"]["generation"]
    );
    let (head, row) = columns(&harness, &space, "web");
    assert_eq!(
        head,
        "NAME PHASE REPLICAS ADDRESSES REASON SINCE RETAINED-UNTIL AGE HOSTED"
    );
    assert!(
        row[..3] == ["web", "Pending", "5"] && row.contains(&"Exhausted".to_owned()),
        "{row:?}"
    );

    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "shown",
            &json!({"spec": {"ipRanges": ranges(120)}}),
        )
        .await;
    let met = harness
        .reservation(web, "its addresses", has_phase("Granted"))
        .await;
    let block = json!([{"addresses": "10.2.2.100-10.2.2.104", "pool": "shown", "firstOrdinal": 0}]);
    assert_eq!(
        (&met["status"]["blocks"], &met["status"]["headroom"]),
        (&block, &json!("10.2.2.105-10.2.2.106"))
    );
    assert_eq!(
        columns(&harness, &space, "web").1[..4],
        ["web", "Granted", "5", "10.2.2.100-10.2.2.104"]
    );
    harness.scale(&space, "web", 6).await;
    let has_six = |it: &Value| it["status"]["addresses"] == "10.2.2.100-10.2.2.105";
    let before = harness.reservation(web, "six addresses", has_six).await;
    harness.runs(&space, "web", 0..6).await;
    another_leader_writes_nothing(&mut harness, &space, &before).await;

    // It stays when the StatefulSet is gone, and says until when the addresses are kept.
    harness.api.delete(Kind::StatefulSet, &space, "web").await;
    let has_end = |it: &Value| {
        it["status"]["retained"]["until"].is_string() && it["status"]["phase"] == "Releasing"
    };
    let kept = harness.reservation(web, "an end", has_end).await;
    assert_eq!(
        (
            &kept["status"]["retained"]["ordinals"],
            &kept["metadata"]["uid"]
        ),
        (&json!(6), &before["metadata"]["uid"])
    );
    assert_eq!(kept["metadata"]["ownerReferences"], Value::Null);
    // Whoever deletes it changes nothing.
    harness.api.delete(Kind::Reservation, &space, "web").await;
    let is_another = |it: &Value| it["metadata"]["uid"] != kept["metadata"]["uid"] && has_end(it);
    let restored = harness.reservation(web, "another UID", is_another).await;
    assert_eq!(restored["status"]["retained"], kept["status"]["retained"]);
    harness
        .holds("shown", web, 0, &run_of("10.2.2.100", 6))
        .await;
    harness.end().await;
}

/// Another replica comes to lead. The Reservation stays as it is, though the new leader writes
/// others.
async fn another_leader_writes_nothing(harness: &mut Harness, space: &str, before: &Value) {
    harness.reservations_are_shown().await;
    let name = before["metadata"]["name"].as_str().expect("a name");
    let version = async |harness: &Harness| {
        let there = harness
            .api
            .get(Kind::Reservation, space, name)
            .await
            .expect("is there");
        there["metadata"]["resourceVersion"].clone()
    };
    let was = version(harness).await;
    let first = harness.leader().await;
    harness.group.kill(first);
    harness.leader_but(Some(first)).await;
    harness.group.start_replica(first);
    harness
        .api
        .create(Kind::StatefulSet, &set(space, "zeta", 1, "shown"))
        .await;
    let zeta = harness
        .reservation((space, "zeta"), "its address", has_phase("Granted"))
        .await;
    assert_eq!(zeta["metadata"]["ownerReferences"][0]["name"], "zeta");
    assert_eq!(version(harness).await, was);
    // One that keeps nothing goes with its StatefulSet.
    harness.api.delete(Kind::StatefulSet, space, "zeta").await;
    harness
        .api
        .until(Kind::Reservation, space, "zeta", "no Reservation", |it| {
            it.is_none()
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tenants_read_reservations_and_declare_nothing_with_them() {
    let harness = Harness::start().await;
    let space = harness.namespace("tenant").await;
    harness
        .api
        .create(Kind::IpPool, &pool("tenant", &ranges(110), "10.2.2.1", 24))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "tenant"))
        .await;
    let shown = harness
        .reservation((&space, "web"), "its addresses", has_phase("Granted"))
        .await;
    let plane = harness.control_plane();
    let role = "--clusterrole=holdfast-reservations-reader";
    plane
        .kubectl(&[
            "create",
            "rolebinding",
            "tenant",
            role,
            "--user=tenant",
            "-n",
            &space,
        ])
        .expect(0);
    let as_tenant = |args: &[&str]| plane.kubectl(&[args, &["-n", &space, "--as=tenant"]].concat());
    assert!(
        as_tenant(&["get", "rsv"])
            .expect(0)
            .out
            .contains("10.2.2.100-10.2.2.101")
    );
    assert!(
        as_tenant(&["get", "statefulsets"])
            .err
            .contains("forbidden")
    );
    assert!(
        as_tenant(&["delete", "rsv", "web"])
            .err
            .contains("forbidden")
    );

    // The API server warns whoever writes one that it declares nothing.
    let wish = json!({"metadata": {"name": "wish", "namespace": space}, "spec": {"replicas": 3}});
    let refused = harness
        .api
        .try_create(Kind::Reservation, &wish)
        .await
        .expect_err("is refused")
        .to_string();
    assert!(refused.contains("annotate the StatefulSet"), "{refused}");
    // What an administrator changes all the same is put right.
    let edit = json!({"status": {"phase": "Pending", "blocks": null, "headroom": "10.0.0.1"}});
    harness
        .api
        .patch_status(Kind::Reservation, &space, "web", "kubectl-edit", &edit)
        .await;
    let fields = |it: &Value| {
        ["phase", "blocks", "headroom", "conditions"].map(|field| it["status"][field].clone())
    };
    harness
        .reservation((&space, "web"), "its former status", |it| {
            fields(it) == fields(&shown)
        })
        .await;
    let forged = json!({"metadata": {"name": "forged", "namespace": space}, "madeBy": "holdfast"});
    harness.api.create(Kind::Reservation, &forged).await;
    harness
        .api
        .until(
            Kind::Reservation,
            &space,
            "forged",
            "no Reservation",
            |it| it.is_none(),
        )
        .await;

    // An annotation that cannot be read is reported for as long as it is there.
    let annotation = |value: Value| {
        let metadata = json!({"annotations": {"ipam.antrea.io/pod-ips": value}});
        json!({"spec": {"template": {"metadata": metadata}}})
    };
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &annotation(json!("ten")))
        .await;
    let accepted =
        |status: &'static str| move |it: &Value| condition(it, "Accepted")["status"] == status;
    let refused = harness
        .reservation((&space, "web"), "a refusal", accepted("False"))
        .await;
    let message = condition(&refused, "Accepted")["message"]
        .as_str()
        .expect("text");
    assert!(message.contains("ipam.antrea.io/pod-ips"), "{message}");
    assert_eq!(refused["status"]["addresses"], "10.2.2.100-10.2.2.101");
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &annotation(Value::Null))
        .await;
    harness
        .reservation((&space, "web"), "no refusal", accepted("True"))
        .await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_antrea_the_bridge_works_without_the_definition_and_says_so() {
    let fixture = Fixture::beside_antrea().await;
    // The fixture applies it again when it is dropped.
    let definition = [
        "delete",
        "customresourcedefinition",
        "reservations.holdfast.dev",
        "--timeout=60s",
    ];
    fixture.control_plane().kubectl(&definition).expect(0);
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("undefined").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("undefined", &ranges(110), "10.2.2.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "undefined"))
        .await;
    harness
        .holds("undefined", (&space, "web"), 0, &run_of("10.2.2.100", 2))
        .await;
    let has_reason = |bridge: &Value| {
        bridge["reservationsNotShown"]
            .as_str()
            .is_some_and(|why| why.contains("deploy/crds/holdfast.dev"))
    };
    harness
        .bridge("that there are no Reservations", has_reason)
        .await;
    let status = harness.group.holdfast(&["status"]).expect(0).out;
    assert_eq!(
        status.matches("Reservation objects unavailable").count(),
        1,
        "{status}"
    );
    // The definition comes later, and the bridge finds it by itself.
    let base = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../deploy/crds/holdfast.dev"
    );
    harness
        .control_plane()
        .kubectl(&["apply", "--server-side", "--validate=strict", "-k", base])
        .expect(0);
    harness
        .bridge("nothing more of it", |bridge| {
            bridge["reservationsNotShown"].is_null()
        })
        .await;
    let shown = harness
        .reservation((&space, "web"), "its addresses", has_phase("Granted"))
        .await;
    assert_eq!(shown["status"]["addresses"], "10.2.2.100-10.2.2.101");
    harness.end().await;
}
