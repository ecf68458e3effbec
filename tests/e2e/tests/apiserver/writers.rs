//! Other writers of the same objects. The Kubernetes bridge repairs its own fields, and makes no
//! redundant writes.

use std::time::Instant;

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PATIENCE, PAUSE, Recorder, Rows, cidr, egress, external_pool, node,
    now, pool, range, run_of, set,
};
use holdfast_k8s_objects as objects;
use serde_json::{Value, json};

/// Another writer of the bridge's objects.
const INTRUDER: &str = "intruder";

#[easy_ext::ext(WritersSteps)]
pub impl Harness {
    /// Changes the status of an IPPool as another writer, and waits until the bridge has repaired
    /// it.
    async fn edited_and_repaired(&self, name: &str, edit: &Value, times: u64) {
        let right = self
            .api
            .get(Kind::IpPool, "", name)
            .await
            .expect("is there")["status"]
            .clone();
        self.api
            .patch_status(Kind::IpPool, "", name, INTRUDER, &json!({"status": edit}))
            .await;
        let restored = |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"] == right);
        self.api
            .until(Kind::IpPool, "", name, "its former status", restored)
            .await;
        self.bridge(&format!("{times} repairs"), |bridge| {
            bridge["repairs"] == times
        })
        .await;
    }

    /// Creates and deletes a StatefulSet with a pool of its own. Once there is an Event about it,
    /// all earlier Events are written.
    async fn marker(&self, space: &str, name: &str) {
        self.api
            .create(
                Kind::IpPool,
                &pool(name, &[range("10.9.9.10", "10.9.9.10")], "10.9.9.1", 24),
            )
            .await;
        self.api
            .create(Kind::StatefulSet, &set(space, name, 1, name))
            .await;
        self.event(Kind::StatefulSet, name, "Reserved").await;
        self.runs(space, name, 0..1).await;
        self.api.delete(Kind::StatefulSet, space, name).await;
        self.used(name, 0, 1).await;
        self.event(Kind::StatefulSet, name, "Released").await;
        self.api.delete(Kind::IpPool, "", name).await;
    }
}

/// Waits until so many Pods are bound. From then on the status of their pools does not change.
async fn pods_are_known(harness: &Harness, pods: usize) {
    let all = |rows: &Rows| {
        rows.ordinals
            .values()
            .filter(|row| row.pod.is_some())
            .count()
            == pods
    };
    harness.ledger(&format!("{pods} Pods"), all).await;
}

/// Waits until the clock shows a later second. Objects have times in whole seconds.
async fn after(second: &str) {
    while now().as_str() <= second {
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edits_by_hand_are_repaired_and_requests_of_users_are_not() {
    let harness = Harness::start().await;
    let api = harness.api.clone();
    let space = harness.namespace("edited").await;
    let mut recorder = Recorder::start(&api).await;
    api.create(Kind::Node, &node("node1")).await;
    api.create(
        Kind::IpPool,
        &pool(
            "edited",
            &[range("10.2.2.100", "10.2.2.110")],
            "10.2.2.1",
            24,
        ),
    )
    .await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("edited", &[range("192.0.2.10", "192.0.2.30")]),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&space, "web", 3, "edited"))
        .await;
    api.create(
        Kind::Egress,
        &egress("chosen", &json!({"externalIPPool": "edited"})),
    )
    .await;
    let asked = json!({"externalIPPool": "edited", "egressIP": "192.0.2.20"});
    api.create(Kind::Egress, &egress("asked", &asked)).await;
    pods_are_known(&harness, 3).await;
    let before = harness.quiescent().await;

    let entries = before.pools["edited"]["status"]["ipAddresses"]
        .as_array()
        .expect("a list")
        .clone();
    assert_eq!(entries.len(), 3);
    let edit = json!({"ipAddresses": entries[1..], "usage": {"used": 9}});
    harness.edited_and_repaired("edited", &edit, 1).await;
    let note = harness
        .event(Kind::IpPool, "edited", "StatusRestored")
        .await;
    assert!(note.starts_with("intruder changed the status"), "{note}");

    let is = |path: &'static str, value: Value| {
        move |object: Option<&Value>| {
            object.is_some_and(|object| object.pointer(path) == Some(&value))
        }
    };
    let elsewhere = json!({"status": {"egressNode": "elsewhere"}});
    api.patch_status(Kind::Egress, "", "chosen", INTRUDER, &elsewhere)
        .await;
    api.until(
        Kind::Egress,
        "",
        "chosen",
        "its Node",
        is("/status/egressNode", json!("node1")),
    )
    .await;
    let note = harness
        .event(Kind::Egress, "chosen", "StatusRestored")
        .await;
    assert!(note.starts_with("intruder changed the status"), "{note}");

    let chosen = before.egresses["chosen"]["spec"]["egressIP"].clone();
    after(&now()).await;
    let taken_away = json!({"metadata": {"labels": {"edited": "yes"}}, "spec": {"egressIP": null}});
    api.patch_as(Kind::Egress, "chosen", INTRUDER, &taken_away)
        .await;
    api.until(
        Kind::Egress,
        "",
        "chosen",
        "its address",
        is("/spec/egressIP", chosen.clone()),
    )
    .await;
    let note = harness.event(Kind::Egress, "chosen", "SpecRestored").await;
    assert!(
        note.starts_with("intruder removed the allocated IP"),
        "{note}"
    );

    // An address that a user writes is asked for, whoever the user is, and whether it is free or
    // not.
    for address in [json!("192.0.2.21"), chosen.clone()] {
        api.patch_as(
            Kind::Egress,
            "asked",
            INTRUDER,
            &json!({"spec": {"egressIP": address}}),
        )
        .await;
        harness.seen().await;
    }
    harness.quiescent().await;
    let versions = recorder.of(Kind::Egress, "asked");
    let mut shown: Vec<_> = versions
        .iter()
        .map(|version| version["spec"]["egressIP"].clone())
        .collect();
    shown.dedup();
    assert_eq!(shown, [json!("192.0.2.20"), json!("192.0.2.21"), chosen]);
    let ours = |it: &&Value| it["manager"] == "holdfast" && !it["fieldsV1"]["f:spec"].is_null();
    let managers = versions
        .iter()
        .flat_map(|it| it["metadata"]["managedFields"].as_array().expect("a list"));
    assert_eq!(managers.filter(ours).collect::<Vec<_>>(), [] as [&Value; 0]);
    assert!(
        harness
            .events(Kind::Egress, "asked", "SpecRestored")
            .await
            .is_empty()
    );
    let bridge = harness.bridge("anything", |_| true).await;
    // (The number of repairs is counted since the last election, so it is not compared.)
    assert_eq!(bridge["contested"], json!([]));
    recorder.never_fell();
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_conflict_is_reported_and_repaired_once_a_minute() {
    let harness = Harness::start().await;
    let space = harness.namespace("contested").await;
    for (name, third) in [("contested", 2), ("quiet", 3)] {
        let ranges = [range(
            &format!("10.2.{third}.100"),
            &format!("10.2.{third}.110"),
        )];
        harness
            .api
            .create(
                Kind::IpPool,
                &pool(name, &ranges, &format!("10.2.{third}.1"), 24),
            )
            .await;
        harness
            .api
            .create(Kind::StatefulSet, &set(&space, name, 2, name))
            .await;
        harness.used(name, 2, 11).await;
    }
    pods_are_known(&harness, 4).await;
    harness.quiescent().await;
    for times in 1..=5 {
        let bridge = harness.bridge("anything", |_| true).await;
        assert_eq!(bridge["contested"], json!([]), "before {times}");
        harness
            .edited_and_repaired("contested", &json!({"usage": {"used": 6 + times}}), times)
            .await;
    }
    let note = harness.event(Kind::IpPool, "contested", "Contested").await;
    assert!(note.starts_with("intruder keeps overwriting"), "{note}");
    let bridge = harness
        .bridge("an alarm", |bridge| bridge["contested"] != json!([]))
        .await;
    assert_eq!(
        bridge["contested"],
        json!([{"object": "IPPool contested", "why": INTRUDER}])
    );
    assert_eq!(bridge["contestedTotal"], 1);

    // The next change is not repaired yet. Other objects are repaired as before.
    let edit = json!({"status": {"usage": {"used": 99}}});
    let edited = harness
        .api
        .patch_status(Kind::IpPool, "", "contested", INTRUDER, &edit)
        .await;
    harness.seen().await;
    harness
        .edited_and_repaired("quiet", &json!({"usage": {"used": 7}}), 6)
        .await;
    harness.scale(&space, "quiet", 4).await;
    harness
        .holds("quiet", (&space, "quiet"), 0, &run_of("10.2.3.100", 4))
        .await;
    let bridge = harness
        .bridge("one object to write", |bridge| bridge["unwritten"] == 1)
        .await;
    assert_eq!(bridge["repairs"], 6);
    let there = harness
        .api
        .get(Kind::IpPool, "", "contested")
        .await
        .expect("is there");
    assert_eq!(
        there["metadata"]["resourceVersion"],
        edited["metadata"]["resourceVersion"]
    );
    assert_eq!(there["status"]["usage"]["used"], 99);
    assert_eq!(
        harness
            .events(Kind::IpPool, "contested", "Contested")
            .await
            .len(),
        1
    );
    harness.end().await;
}

/// The writes of the bridge after the first so many, without those about markers and
/// `sync_watches`.
fn writes_since(harness: &Harness, first: usize) -> Vec<String> {
    let later = harness.writes().into_iter().skip(first);
    let brief = |it: &Value| {
        format!(
            "{} {} {}",
            it["stageTimestamp"], it["verb"], it["requestURI"]
        )
    };
    let of_others = |it: &Value| {
        // The name of an Event begins with that of its object.
        let name = it["objectRef"]["name"].as_str().unwrap_or_default();
        !["marker-", "sync-"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    later.filter(of_others).map(|it| brief(&it)).collect()
}

/// Creates pools, StatefulSets, Egresses and Nodes, and waits until everything is quiescent. Some
/// objects wait for addresses that do not exist.
async fn at_rest(harness: &Harness, space: &str) {
    let api = &harness.api;
    for number in 0..3 {
        api.create(Kind::Node, &node(&format!("node{number}")))
            .await;
        let name = format!("pool{number}");
        let ranges = [range(
            &format!("10.2.{number}.100"),
            &format!("10.2.{number}.110"),
        )];
        api.create(
            Kind::IpPool,
            &pool(&name, &ranges, &format!("10.2.{number}.1"), 24),
        )
        .await;
        api.create(Kind::StatefulSet, &set(space, &name, 2 + number, &name))
            .await;
    }
    api.create(Kind::StatefulSet, &set(space, "too-large", 12, "pool0"))
        .await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("external", &[range("192.0.2.10", "192.0.2.14")]),
    )
    .await;
    for number in 0..7 {
        api.create(
            Kind::Egress,
            &egress(
                &format!("egress{number}"),
                &json!({"externalIPPool": "external"}),
            ),
        )
        .await;
    }
    for number in 0..3 {
        harness
            .runs(space, &format!("pool{number}"), 0..2 + number)
            .await;
    }
    harness.quiescent().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listing_everything_again_leads_to_no_write() {
    let mut harness = Harness::start().await;
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("quiet").await;
    at_rest(&harness, &space).await;
    harness.seen().await;
    harness.marker(&space, "marker-1").await;
    let world = harness.quiescent().await;
    harness.reservations_are_shown().await;
    let before = harness.writes().len();
    assert!(before > 20, "{before}");
    // The last change is of a kind that is not followed. So all watches are older than what etcd
    // still knows.
    harness
        .api
        .create(
            Kind::Secret,
            &json!({"metadata": {"namespace": space, "name": "last"}}),
        )
        .await;
    harness.log();
    harness.control_plane().stop_api_server();
    harness.control_plane().compact_etcd();
    harness.control_plane().start_api_server();
    let deadline = Instant::now() + PATIENCE * 2;
    loop {
        let log = harness.log();
        let listed = |kind: &objects::Kind| {
            let kind = format!("\"{}\"", kind.name());
            log.iter()
                .any(|line| line.contains("relisted") && line.contains(&kind))
        };
        let optional = [objects::Kind::Network, objects::Kind::IpamClaim];
        let missing: Vec<_> = objects::Kind::ALL
            .into_iter()
            .filter(|kind| !optional.contains(kind) && !listed(kind))
            .collect();
        if missing.is_empty() {
            break;
        }
        assert!(Instant::now() < deadline, "not listed again: {missing:?}");
        tokio::time::sleep(PAUSE).await;
    }
    harness.seen().await;
    harness.marker(&space, "marker-2").await;
    assert_eq!(writes_since(&harness, before), [] as [&str; 0]);
    // Another leader lists everything, too.
    let first = harness.leader().await;
    harness.group.kill(first);
    harness.leader_but(Some(first)).await;
    harness.group.start_replica(first);
    harness.seen().await;
    harness.marker(&space, "marker-3").await;
    assert_eq!(writes_since(&harness, before), [] as [&str; 0]);
    // The writes for the markers were counted.
    assert!(
        harness.writes().len() > before + 10,
        "{}",
        harness.writes().len()
    );
    let after = harness.quiescent().await;
    for (name, was) in world
        .pools
        .iter()
        .chain(&world.externals)
        .chain(&world.egresses)
    {
        let is = after
            .pools
            .get(name)
            .or(after.externals.get(name))
            .or(after.egresses.get(name));
        assert_eq!(
            is.map(|it| &it["metadata"]["resourceVersion"]),
            Some(&was["metadata"]["resourceVersion"])
        );
    }
    harness.end().await;
}

/// The conditions of an object: type, status, time and generation of each.
fn conditions(object: &Value) -> Vec<(String, String, String, u64)> {
    let conditions = object["status"]["conditions"]
        .as_array()
        .expect("a list")
        .iter();
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let conditions = conditions.map(|it| {
        let generation = it["observedGeneration"].as_u64().expect("a number");
        (
            text(&it["type"]),
            text(&it["status"]),
            text(&it["lastTransitionTime"]),
            generation,
        )
    });
    conditions.collect()
}

fn index(object: &Value) -> u64 {
    object["status"]["holdfast"]["index"]
        .as_u64()
        .expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_has_the_index_the_generation_and_the_time_of_each_transition() {
    let harness = Harness::start().await;
    let api = &harness.api;
    let space = harness.namespace("since").await;
    let mut recorder = Recorder::start(api).await;
    api.create(
        Kind::IpPool,
        &pool(
            "since",
            &[range("10.2.2.100", "10.2.2.103")],
            "10.2.2.1",
            24,
        ),
    )
    .await;
    api.create(
        Kind::IpPool,
        &pool(
            "beside",
            &[range("10.2.3.100", "10.2.3.103")],
            "10.2.3.1",
            24,
        ),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&space, "web", 1, "since"))
        .await;
    api.create(Kind::Node, &node("node1")).await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("external", &[range("192.0.2.10", "192.0.2.14")]),
    )
    .await;
    api.create(
        Kind::Egress,
        &egress("egress", &json!({"externalIPPool": "external"})),
    )
    .await;
    let first = harness.quiescent().await;
    let has = |pool: &Value, wanted: [(&str, &str, &str, u64); 2]| {
        let wanted = wanted.map(|(kind, status, since, of)| {
            (kind.to_owned(), status.to_owned(), since.to_owned(), of)
        });
        let mut conditions = conditions(pool);
        conditions.sort();
        assert_eq!(conditions, wanted);
    };
    // The two may be from different seconds.
    let since = |kind: &str| {
        let mut conditions = conditions(&first.pools["since"]).into_iter();
        conditions
            .find(|it| it.0 == kind)
            .expect("the condition is there")
            .2
    };
    let not_exhausted = since("Exhausted");
    let ready = since("Ready");
    let since_egress = conditions(&first.egresses["egress"]);
    after(&now()).await;

    // More addresses are held. The status says so, and no condition flips.
    harness.scale(&space, "web", 3).await;
    harness.used("since", 3, 4).await;
    let second = harness.quiescent().await;
    let pool = &second.pools["since"];
    has(
        pool,
        [
            ("Exhausted", "False", &not_exhausted, 1),
            ("Ready", "True", &ready, 1),
        ],
    );
    // (The rows are read again, because they may have been read before the status.)
    let before = index(&first.pools["since"]);
    let latest = harness.rows().await.index;
    assert!(
        index(pool) > before && index(pool) <= latest,
        "{before} < {} <= {latest}",
        index(pool)
    );
    // Objects that did not change have the same status.
    assert_eq!(second.pools["beside"], first.pools["beside"]);
    assert_eq!(second.egresses["egress"], first.egresses["egress"]);

    // The pool gets another spec.
    let larger = json!({"spec": {"ipRanges": [range("10.2.2.100", "10.2.2.104")]}});
    api.patch(Kind::IpPool, "", "since", &larger).await;
    harness.used("since", 3, 5).await;
    let third = harness.quiescent().await;
    let pool = &third.pools["since"];
    has(
        pool,
        [
            ("Exhausted", "False", &not_exhausted, 2),
            ("Ready", "True", &ready, 2),
        ],
    );
    assert!(index(pool) > index(&second.pools["since"]));

    // One condition flips and gets a new time. The other keeps its own.
    let flipped_after = now();
    harness.scale(&space, "web", 5).await;
    harness.used("since", 5, 5).await;
    let exhausted = harness
        .condition(Kind::IpPool, "since", "Exhausted", "True", "NoneFree")
        .await;
    let flipped = exhausted["lastTransitionTime"]
        .as_str()
        .expect("text")
        .to_owned();
    assert!(
        flipped >= flipped_after && flipped > not_exhausted,
        "{flipped} {flipped_after} {not_exhausted}"
    );
    let fourth = harness.quiescent().await;
    has(
        &fourth.pools["since"],
        [
            ("Exhausted", "True", &flipped, 2),
            ("Ready", "True", &ready, 2),
        ],
    );

    // The same holds for an Egress.
    let other = json!({"metadata": {"labels": {"kubernetes.io/os": "windows"}}});
    api.patch(Kind::Node, "", "node1", &other).await;
    let unplaced = |egress: Option<&Value>| {
        egress.is_some_and(|it| {
            it["status"]["egressNode"]
                .as_str()
                .is_none_or(str::is_empty)
        })
    };
    api.until(Kind::Egress, "", "egress", "no Node", unplaced)
        .await;
    let fifth = harness.quiescent().await;
    let egress = &fifth.egresses["egress"];
    assert!(index(egress) > index(&first.egresses["egress"]));
    let now = conditions(egress);
    let of = |all: &[(String, String, String, u64)], kind: &str| {
        all.iter().find(|it| it.0 == kind).cloned()
    };
    assert_eq!(of(&now, "IPAllocated"), of(&since_egress, "IPAllocated"));
    let was = of(&since_egress, "IPAssigned").expect("a condition");
    let is = of(&now, "IPAssigned").expect("a condition");
    assert!(
        was.1 == "True" && is.1 == "False" && is.2 > was.2,
        "{was:?} {is:?}"
    );
    recorder.never_fell();
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_written_unless_the_flag_turns_them_off() {
    for is_enabled in [true, false] {
        let harness = Fixture::empty()
            .await
            .start_group(&[&format!("--write-records={is_enabled}")]);
        let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
        let space = harness.namespace("records").await;
        let api = &harness.api;

        api.create(
            Kind::IpPool,
            &pool("lan", &[cidr("10.2.2.0/24")], "10.2.2.1", 24),
        )
        .await;
        api.create(Kind::StatefulSet, &set(&space, "db", 1, "lan"))
            .await;
        harness.runs(&space, "db", 0..1).await;
        harness
            .marker(&space, &format!("marker-{is_enabled}"))
            .await;

        for (kind, name) in [(Kind::StatefulSet, "db"), (Kind::Pod, "db-0")] {
            let is_expected = |object: &Value| {
                object["metadata"]["annotations"]["holdfast.dev/recorded-ips"].is_string()
                    == is_enabled
            };
            api.until(kind, &space, name, "a record only if enabled", |object| {
                object.is_some_and(is_expected)
            })
            .await;
        }
        harness.end().await;
    }
}
