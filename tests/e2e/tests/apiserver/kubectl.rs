//! What kubectl alone shows: printer columns, and repeated Events.

use std::time::Instant;

use axum::http::Request;
use axum::http::header::ACCEPT;
use holdfast_e2e::clock::Clock;
use holdfast_e2e::harness::{
    Harness, Kind, PATIENCE, PAUSE, egress, external_pool, name_of, node, pool, range, set,
};
use serde_json::{Value, json};

/// The columns of an object as kubectl gets them, without its age. `-o wide` adds the second list.
async fn columns(harness: &Harness, plural: &str, name: &str) -> [Vec<(String, Value)>; 2] {
    let request = Request::get(format!("/apis/crd.antrea.io/v1beta1/{plural}"))
        .header(ACCEPT, "application/json;as=Table;v=v1;g=meta.k8s.io")
        .body(Vec::new())
        .expect("is a request");
    let table: Value = harness
        .api
        .client
        .request(request)
        .await
        .expect("the API server answers");
    assert_eq!(table["kind"], "Table");
    let rows = table["rows"].as_array().expect("rows");
    let row = rows
        .iter()
        .find(|row| name_of(&row["object"]) == name)
        .expect("the object has a row");
    let cells = row["cells"].as_array().expect("cells");
    let heads = table["columnDefinitions"].as_array().expect("columns");
    let all = heads
        .iter()
        .zip(cells)
        .filter(|(head, _)| head["name"] != "Age");
    let (always, wide): (Vec<_>, Vec<_>) = all.partition(|(head, _)| head["priority"] == 0);
    let shown = |(head, cell): (&Value, &Value)| {
        (
            head["name"].as_str().expect("a name").to_owned(),
            cell.clone(),
        )
    };
    [always, wide].map(|columns| columns.into_iter().map(shown).collect())
}

fn row(cells: &[(&str, Value)]) -> Vec<(String, Value)> {
    cells
        .iter()
        .map(|(head, cell)| ((*head).to_owned(), cell.clone()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_show_what_is_free_and_whether_all_is_well() {
    let harness = Harness::start().await;
    let api = &harness.api;
    let space = harness.namespace("columns").await;
    let ranges = [
        range("10.9.0.10", "10.9.0.14"),
        range("10.9.0.20", "10.9.0.29"),
    ];
    api.create(Kind::IpPool, &pool("columns", &ranges, "10.9.0.1", 24))
        .await;
    api.create(Kind::StatefulSet, &set(&space, "web", 3, "columns"))
        .await;
    harness.used("columns", 3, 15).await;
    let [always, wide] = columns(&harness, "ippools", "columns").await;
    let numbers = [
        ("Total", json!(15)),
        ("Used", json!(3)),
        ("Free", json!(12)),
    ];
    let rest = [("Largest-Free-Run", json!(10)), ("Ready", json!("True"))];
    assert_eq!(
        always,
        row(&[&[("Name", json!("columns"))], &numbers[..], &rest[..]].concat())
    );
    assert_eq!(wide, row(&[("Reason", json!("InForce"))]));
    // A pool that has to wait says why.
    api.create(
        Kind::IpPool,
        &pool("overlaps", &ranges[..1], "10.9.0.1", 24),
    )
    .await;
    harness
        .condition(Kind::IpPool, "overlaps", "Ready", "False", "PoolOverlap")
        .await;
    let [always, wide] = columns(&harness, "ippools", "overlaps").await;
    assert_eq!(always.last(), Some(&("Ready".to_owned(), json!("False"))));
    assert_eq!(wide, row(&[("Reason", json!("PoolOverlap"))]));

    api.create(
        Kind::ExternalIpPool,
        &external_pool("columns", &[range("192.0.2.10", "192.0.2.19")]),
    )
    .await;
    api.create(
        Kind::Egress,
        &egress("web", &json!({"externalIPPool": "columns"})),
    )
    .await;
    let why = harness
        .condition(
            Kind::Egress,
            "web",
            "IPAssigned",
            "False",
            "AssignmentError",
        )
        .await;
    let [always, wide] = columns(&harness, "egresses", "web").await;
    let cells = |address: &str, node: &str, ready: &str| {
        let named = |(head, cell): (&'static str, &str)| (head, json!(cell));
        let texts = [
            ("Name", "web"),
            ("EgressIP", address),
            ("Node", node),
            ("Ready", ready),
        ]
        .map(named);
        // Only the Egress gateway counts Pods.
        row(&[&texts[..], &[("Pods", Value::Null)]].concat())
    };
    assert_eq!(always, cells("", "", "False"));
    assert_eq!(
        wide,
        row(&[
            ("EgressIPs", Value::Null),
            ("Message", why["message"].clone())
        ])
    );
    api.create(Kind::Node, &node("node1")).await;
    harness
        .condition(Kind::Egress, "web", "IPAssigned", "True", "Assigned")
        .await;
    harness.quiescent().await;
    // Without the Egress gateway, nothing hosts the IP.
    let why = harness
        .condition(Kind::Egress, "web", "Ready", "False", "NoGateway")
        .await;
    let [always, wide] = columns(&harness, "egresses", "web").await;
    assert_eq!(always, cells("192.0.2.10", "node1", "False"));
    assert_eq!(
        wide,
        row(&[
            ("EgressIPs", Value::Null),
            ("Message", why["message"].clone())
        ])
    );
    let [always, _] = columns(&harness, "externalippools", "columns").await;
    assert_eq!(
        always[3..],
        row(&[
            ("Free", json!(9)),
            ("Largest-Free-Run", json!(9)),
            ("Ready", json!("True"))
        ])
    );
    harness.end().await;
}

/// Kills the leader, and waits until the next one has rediscovered this many Events about objects
/// in this namespace. The API server has these Events, and refuses them. Returns the number of the
/// previous leader.
pub async fn another_leader_finds_again(harness: &mut Harness, space: &str, count: usize) -> usize {
    let first = harness.leader().await;
    harness.group.kill(first);
    harness.leader_but(Some(first)).await;
    let is_refused = |asked: &&Value| {
        asked["verb"] == "create"
            && asked["objectRef"]["resource"] == "events"
            && asked["objectRef"]["namespace"] == space
            && asked["responseStatus"]["code"] == 409
    };
    let deadline = Instant::now() + PATIENCE;
    while harness.asked().iter().filter(is_refused).count() < count {
        assert!(
            Instant::now() < deadline,
            "the new leader does not find them: {:#?}",
            harness.writes()
        );
        tokio::time::sleep(PAUSE).await;
    }
    first
}

/// The types of the Events about a StatefulSet that have this reason.
async fn types(harness: &Harness, name: &str, reason: &str) -> Vec<Value> {
    harness
        .events(Kind::StatefulSet, name, reason)
        .await
        .into_iter()
        .map(|event| event["type"].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_does_not_tell_again_what_its_predecessor_told() {
    let mut harness = Harness::start().await;
    let space = harness.namespace("events").await;
    let small = pool("small", &[range("10.9.0.10", "10.9.0.14")], "10.9.0.1", 24);
    harness.api.create(Kind::IpPool, &small).await;
    let mut odd = set(&space, "odd", 1, "small");
    odd["metadata"]["annotations"] = json!({"holdfast.dev/headrom": "2"});
    harness.api.create(Kind::StatefulSet, &odd).await;
    let mut refused = set(&space, "refused", 1, "small");
    refused["spec"]["template"]["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] = "ten".into();
    harness.api.create(Kind::StatefulSet, &refused).await;
    harness.used("small", 1, 5).await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "waits", 7, "small"))
        .await;
    let told = [
        ("odd", "AnnotationIgnored"),
        ("refused", "Refused"),
        ("waits", "Waiting"),
    ];
    for (name, reason) in told {
        harness.event(Kind::StatefulSet, name, reason).await;
    }
    let note = harness.event(Kind::StatefulSet, "waits", "Waiting").await;
    assert!(
        note.contains("7 needed, 4 free, largest free run 4"),
        "{note}"
    );

    // The wait is not reported again before it is due.
    let first = another_leader_finds_again(&mut harness, &space, 2).await;
    harness.seen().await;
    for (name, reason) in told {
        assert_eq!(
            types(&harness, name, reason).await,
            ["Warning"],
            "{name} {reason}"
        );
    }

    // The end of a state is reported, too.
    let ranges = json!({"spec": {"ipRanges": [range("10.9.0.10", "10.9.0.49")]}});
    harness.api.patch(Kind::IpPool, "", "small", &ranges).await;
    harness
        .event(Kind::StatefulSet, "waits", "NoLongerWaiting")
        .await;
    let annotations = json!({"ipam.antrea.io/pod-ips": null});
    let without = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
    harness
        .api
        .patch(Kind::StatefulSet, &space, "refused", &without)
        .await;
    harness
        .event(Kind::StatefulSet, "refused", "Accepted")
        .await;
    assert_eq!(
        types(&harness, "waits", "NoLongerWaiting").await,
        ["Normal"]
    );
    assert_eq!(types(&harness, "refused", "Accepted").await, ["Normal"]);
    harness.group.start_replica(first);
    harness.quiescent().await;
    harness.end().await;
}

/// Waits until so many Warnings say that a StatefulSet waits. There must be no more.
async fn warned(harness: &Harness, name: &str, times: usize) {
    let deadline = Instant::now() + PATIENCE;
    while types(harness, name, "Waiting").await.len() < times {
        assert!(
            Instant::now() < deadline,
            "{name} does not get {times} Warnings"
        );
        tokio::time::sleep(PAUSE).await;
    }
    assert_eq!(
        types(harness, name, "Waiting").await,
        vec!["Warning"; times],
        "{name}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_warning_is_repeated_until_the_stateful_set_has_its_addresses() {
    let clock = Clock::real();
    let harness = Harness::with_clock(&clock, &["--recheck-period", "1s"]).await;
    let space = harness.namespace("reminders").await;
    for (name, address) in [("met", "10.9.0.10"), ("waits", "10.9.0.20")] {
        harness
            .api
            .create(
                Kind::IpPool,
                &pool(name, &[range(address, address)], "10.9.0.1", 24),
            )
            .await;
        harness.used(name, 0, 1).await;
        harness
            .api
            .create(Kind::StatefulSet, &set(&space, name, 2, name))
            .await;
        warned(&harness, name, 1).await;
    }
    // A wait counts from the last change of its reservation, so all changes come before the clock
    // is set.
    harness
        .ledger("all Pods", |rows| rows.ordinals.len() == 4)
        .await;
    clock.set("+10m");
    warned(&harness, "met", 2).await;
    warned(&harness, "waits", 2).await;

    let ranges = json!({"spec": {"ipRanges": [range("10.9.0.10", "10.9.0.11")]}});
    harness.api.patch(Kind::IpPool, "", "met", &ranges).await;
    harness
        .event(Kind::StatefulSet, "met", "NoLongerWaiting")
        .await;
    clock.set("+30m");
    // Warnings are repeated in the order of the names, so one about `met` would have come first.
    warned(&harness, "waits", 3).await;
    warned(&harness, "met", 2).await;
    harness.end().await;
}
