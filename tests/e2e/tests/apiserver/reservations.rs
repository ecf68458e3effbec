//! StatefulSets and IPPools: the cases of Antrea's own tests, and what the ledger does beyond them.

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Harness, Kind, cidr, entries, node, pool, range, run_of, set};
use serde_json::{Value, json};

/// A harness with kubelets that give Pods their reserved addresses.
async fn harness() -> (Harness, Kubelet) {
    let harness = Harness::start().await;
    let kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    (harness, kubelet)
}

/// A pool from 10.2.2.100 to this last byte.
fn pool_to(name: &str, last: u8) -> Value {
    pool(
        name,
        &[range("10.2.2.100", &format!("10.2.2.{last}"))],
        "10.2.2.1",
        24,
    )
}

fn ranges(ranges: &[Value]) -> Value {
    json!({"spec": {"ipRanges": ranges}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn antreas_own_flow_of_5_11_7_and_20() {
    let (harness, _kubelet) = harness().await;
    let api = &harness.api;
    let space = harness.namespace("flow").await;
    api.create(Kind::IpPool, &pool_to("flow", 110)).await;
    harness.used("flow", 0, 11).await;
    for replicas in [5, 11] {
        api.create(Kind::StatefulSet, &set(&space, "web", replicas, "flow"))
            .await;
        harness
            .holds("flow", (&space, "web"), 0, &run_of("10.2.2.100", replicas))
            .await;
        let pods = harness.runs(&space, "web", 0..replicas).await;
        for (ordinal, pod) in pods {
            assert_eq!(
                pod["status"]["podIP"],
                run_of("10.2.2.100", replicas)[ordinal as usize]
            );
        }
        let world = harness.quiescent().await;
        assert!(
            entries(&world.pools["flow"], &space, "web")
                .iter()
                .all(|(_, _, phase)| phase == "Allocated")
        );
        let note = harness.event(Kind::StatefulSet, "web", "Reserved").await;
        assert!(note.contains("10.2.2.100"), "{note}");
        api.delete(Kind::StatefulSet, &space, "web").await;
        harness.used("flow", 0, 11).await;
    }
    api.patch(
        Kind::Namespace,
        "",
        &space,
        &json!({"metadata": {"annotations": {"ipam.antrea.io/ippools": "flow"}}}),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&space, "by-namespace", 7, ""))
        .await;
    harness
        .holds(
            "flow",
            (&space, "by-namespace"),
            0,
            &run_of("10.2.2.100", 7),
        )
        .await;
    harness.used("flow", 7, 11).await;
    let columns = harness
        .control_plane()
        .kubectl(&["get", "ipp", "flow"])
        .expect(0)
        .out;
    let columns: Vec<_> = columns
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .take(3)
        .collect();
    assert_eq!(columns, ["flow", "11", "7"]);
    api.delete(Kind::StatefulSet, &space, "by-namespace").await;
    harness.used("flow", 0, 11).await;
    api.create(Kind::StatefulSet, &set(&space, "large", 20, "flow"))
        .await;
    let note = harness.event(Kind::StatefulSet, "large", "Waiting").await;
    assert!(note.contains("20") && note.contains("11"), "{note}");
    let world = harness.quiescent().await;
    assert_eq!(entries(&world.pools["flow"], &space, "large"), []);
    // The StatefulSet that waits gets its addresses as soon as they exist.
    api.patch(
        Kind::IpPool,
        "",
        "flow",
        &ranges(&[range("10.2.2.100", "10.2.2.110"), cidr("10.2.2.128/26")]),
    )
    .await;
    harness
        .holds("flow", (&space, "large"), 0, &run_of("10.2.2.129", 20))
        .await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scaling() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("scale").await;
    harness
        .api
        .create(Kind::IpPool, &pool_to("scale", 120))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "scale"))
        .await;
    let first = run_of("10.2.2.100", 3);
    harness.holds("scale", (&space, "web"), 0, &first).await;
    harness.scale(&space, "web", 5).await;
    harness
        .holds("scale", (&space, "web"), 0, &run_of("10.2.2.100", 5))
        .await;
    harness.runs(&space, "web", 0..5).await;
    harness.quiescent().await;

    // A StatefulSet that is scaled to 0 keeps its addresses, and another one does not get them.
    harness.scale(&space, "web", 0).await;
    for ordinal in 0..5 {
        harness
            .api
            .until(
                Kind::Pod,
                &space,
                &format!("web-{ordinal}"),
                "no Pod",
                |it| it.is_none(),
            )
            .await;
    }
    let world = harness.quiescent().await;
    let kept = entries(&world.pools["scale"], &space, "web");
    assert_eq!(kept.len(), 5);
    assert!(
        kept.iter().all(|(_, _, phase)| phase == "Reserved"),
        "{kept:?}"
    );
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "other", 2, "scale"))
        .await;
    harness
        .holds("scale", (&space, "other"), 0, &run_of("10.2.2.105", 2))
        .await;
    harness.scale(&space, "web", 5).await;
    let pods = harness.runs(&space, "web", 0..5).await;
    assert_eq!(pods[&4]["status"]["podIP"], "10.2.2.104");
    harness.quiescent().await;

    // A Pod that is killed returns with its address.
    let uid = pods[&2]["metadata"]["uid"].clone();
    harness.api.delete(Kind::Pod, &space, "web-2").await;
    let another = |pod: Option<&Value>| {
        pod.is_some_and(|pod| {
            pod["metadata"]["uid"] != uid && pod["status"]["podIP"] == "10.2.2.102"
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
    harness.quiescent().await;
    released_when_the_pod_is_gone(&harness, &space).await;
    from_another_first_ordinal(&harness, &space).await;
    harness.end().await;
}

/// With `when-scaled: release`, an ordinal's address is freed when its Pod is gone, and not
/// earlier.
async fn released_when_the_pod_is_gone(harness: &Harness, space: &str) {
    let mut released = set(space, "released", 3, "scale");
    released["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    harness.api.create(Kind::StatefulSet, &released).await;
    let addresses = run_of("10.2.2.107", 3);
    harness
        .holds("scale", (space, "released"), 0, &addresses)
        .await;
    harness.runs(space, "released", 0..3).await;
    // The Pod cannot be removed while it has this finalizer.
    let held = json!({"metadata": {"finalizers": ["harness.test/held"]}});
    harness
        .api
        .patch(Kind::Pod, space, "released-2", &held)
        .await;
    harness.scale(space, "released", 1).await;
    let ending = |pod: Option<&Value>| {
        pod.is_some_and(|pod| pod["metadata"]["deletionTimestamp"].is_string())
    };
    harness
        .api
        .until(Kind::Pod, space, "released-2", "an end", ending)
        .await;
    harness.seen().await;
    let pool = harness
        .api
        .get(Kind::IpPool, "", "scale")
        .await
        .expect("is there");
    let left = entries(&pool, space, "released");
    assert!(
        left.contains(&(2, "10.2.2.109".to_owned(), "Allocated".to_owned())),
        "{left:?}"
    );
    harness
        .api
        .patch(
            Kind::Pod,
            space,
            "released-2",
            &json!({"metadata": {"finalizers": null}}),
        )
        .await;
    harness
        .holds("scale", (space, "released"), 0, &addresses[..1])
        .await;
    harness.quiescent().await;
}

/// The first ordinal has the lowest address, whatever its number is. Ordinals behind the last get
/// the addresses behind the block.
async fn from_another_first_ordinal(harness: &Harness, space: &str) {
    let mut numbered = set(space, "numbered", 2, "scale");
    numbered["spec"]["ordinals"] = json!({"start": 7});
    harness.api.create(Kind::StatefulSet, &numbered).await;
    harness
        .holds("scale", (space, "numbered"), 7, &run_of("10.2.2.108", 2))
        .await;
    harness.runs(space, "numbered", 7..9).await;
    harness.scale(space, "numbered", 4).await;
    harness
        .holds("scale", (space, "numbered"), 7, &run_of("10.2.2.108", 4))
        .await;
    harness.quiescent().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stateful_set_that_is_deleted_and_created_again() {
    let (mut harness, _kubelet) = harness().await;
    let space = harness.namespace("again").await;
    harness
        .api
        .create(Kind::IpPool, &pool_to("again", 120))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 4, "again"))
        .await;
    let addresses = run_of("10.2.2.100", 4);
    harness.holds("again", (&space, "web"), 0, &addresses).await;
    let before = harness.runs(&space, "web", 0..4).await;

    // The Pods run on without their StatefulSet, and keep their addresses.
    harness.api.orphan(Kind::StatefulSet, &space, "web").await;
    harness
        .api
        .until(Kind::StatefulSet, &space, "web", "no StatefulSet", |it| {
            it.is_none()
        })
        .await;
    harness.seen().await;
    harness.quiescent().await;
    harness.holds("again", (&space, "web"), 0, &addresses).await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "taker", 2, "again"))
        .await;
    harness
        .holds("again", (&space, "taker"), 0, &run_of("10.2.2.104", 2))
        .await;
    // A new StatefulSet adopts the Pods and their addresses.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 5, "again"))
        .await;
    harness.runs(&space, "web", 0..5).await;
    let world = harness.quiescent().await;
    let held: Vec<_> = entries(&world.pools["again"], &space, "web")
        .into_iter()
        .map(|it| it.1)
        .collect();
    assert_eq!(held[..4], addresses);
    let after = &world.pods[&(space.clone(), "web-3".to_owned())];
    assert_eq!(
        after["metadata"]["uid"], before[&3]["metadata"]["uid"],
        "the Pod was adopted"
    );

    // The StatefulSet is deleted and created again with another size while no replica runs.
    for replica in 0..3 {
        harness.group.kill(replica);
    }
    harness.api.delete(Kind::StatefulSet, &space, "web").await;
    for ordinal in 0..5 {
        harness
            .api
            .until(
                Kind::Pod,
                &space,
                &format!("web-{ordinal}"),
                "no Pod",
                |it| it.is_none(),
            )
            .await;
    }
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "again"))
        .await;
    harness
        .api
        .until(Kind::Pod, &space, "web-1", "a Pod", |it| it.is_some())
        .await;
    for replica in 0..3 {
        harness.group.start_replica(replica);
    }
    // The new StatefulSet takes over the addresses that it wants. The others are released, which is
    // the default after a deletion.
    harness
        .holds("again", (&space, "web"), 0, &addresses[..2])
        .await;
    harness.runs(&space, "web", 0..2).await;
    harness.quiescent().await;

    harness.api.delete(Kind::Namespace, "", &space).await;
    harness.used("again", 0, 21).await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pools_changed_under_a_partition_and_rolled_back() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("rolling").await;
    harness.api.create(Kind::IpPool, &pool_to("old", 120)).await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("new", &[range("10.2.3.100", "10.2.3.120")], "10.2.3.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "old"))
        .await;
    let old = run_of("10.2.2.100", 3);
    let new = run_of("10.2.3.100", 3);
    harness.holds("old", (&space, "web"), 0, &old).await;
    harness.runs(&space, "web", 0..3).await;
    let to = |pools: &str, partition: u32| {
        json!({"spec": {
            "template": {"metadata": {"annotations": {"ipam.antrea.io/ippools": pools}}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}},
        }})
    };
    let address = async |ordinal: usize, address: &str| {
        let has = |pod: Option<&Value>| pod.is_some_and(|pod| pod["status"]["podIP"] == address);
        harness
            .api
            .until(Kind::Pod, &space, &format!("web-{ordinal}"), address, has)
            .await;
    };
    // One Pod is replaced. Both blocks are held.
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &to("new", 2))
        .await;
    harness.holds("new", (&space, "web"), 0, &new).await;
    address(2, "10.2.3.102").await;
    // Without both revisions in its status, the controller would create every Pod from the newest
    // template.
    let two_revisions = |set: Option<&Value>| {
        set.is_some_and(|set| {
            let of = |which: &str| set["status"][which].as_str().map(str::to_owned);
            of("currentRevision").is_some() && of("currentRevision") != of("updateRevision")
        })
    };
    harness
        .api
        .until(
            Kind::StatefulSet,
            &space,
            "web",
            "two revisions",
            two_revisions,
        )
        .await;
    harness.holds("old", (&space, "web"), 0, &old).await;
    harness.quiescent().await;
    // A Pod of the old revision returns with the address that the old template asks for.
    harness.api.delete(Kind::Pod, &space, "web-0").await;
    let world = harness.quiescent().await;
    assert_eq!(entries(&world.pools["old"], &space, "web").len(), 3);
    address(0, "10.2.2.100").await;
    // The update is reverted. The new block is released once no Pod uses it.
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &to("old", 0))
        .await;
    address(2, "10.2.2.102").await;
    harness.holds_none("new", (&space, "web")).await;
    harness.holds("old", (&space, "web"), 0, &old).await;
    harness.quiescent().await;
    // The update is completed.
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &to("new", 0))
        .await;
    for (ordinal, to) in new.iter().enumerate() {
        address(ordinal, to).await;
    }
    harness.holds_none("old", (&space, "web")).await;
    harness.quiescent().await;
    let note = harness.event(Kind::StatefulSet, "web", "Moved").await;
    assert!(note.contains("new"), "{note}");
    the_old_block_waits_for_pods_to_come(&harness, &space).await;
    harness.end().await;
}

/// The old block is kept while no Pod uses it, because Pods of the old template are still to come.
async fn the_old_block_waits_for_pods_to_come(harness: &Harness, space: &str) {
    let mut one = set(space, "one", 1, "old");
    one["spec"]["updateStrategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 1}});
    harness.api.create(Kind::StatefulSet, &one).await;
    let old = run_of("10.2.2.100", 1);
    harness.holds("old", (space, "one"), 0, &old).await;
    harness.runs(space, "one", 0..1).await;
    let moved = json!({"spec": {"template": {"metadata": {"annotations": {"ipam.antrea.io/ippools": "new"}}}}});
    harness
        .api
        .patch(Kind::StatefulSet, space, "one", &moved)
        .await;
    harness
        .holds("new", (space, "one"), 0, &run_of("10.2.3.103", 1))
        .await;
    // Between the two Pods nobody uses the old block.
    let uid = harness
        .api
        .get(Kind::Pod, space, "one-0")
        .await
        .expect("is there")["metadata"]["uid"]
        .clone();
    harness.api.delete(Kind::Pod, space, "one-0").await;
    let another = |pod: Option<&Value>| {
        pod.is_some_and(|pod| {
            pod["metadata"]["uid"] != uid && pod["status"]["podIP"] == "10.2.2.100"
        })
    };
    harness
        .api
        .until(
            Kind::Pod,
            space,
            "one-0",
            "another UID and the former address",
            another,
        )
        .await;
    harness.quiescent().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_addresses_and_two_families() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("families").await;
    harness
        .api
        .create(Kind::IpPool, &pool_to("four", 120))
        .await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "six",
                &[range("2001:db8::10", "2001:db8::13")],
                "2001:db8::1",
                64,
            ),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "both", 2, "four, six"))
        .await;
    let six = run_of("2001:db8::10", 2);
    harness
        .holds("four", (&space, "both"), 0, &run_of("10.2.2.100", 2))
        .await;
    harness.holds("six", (&space, "both"), 0, &six).await;
    let pods = harness.runs(&space, "both", 0..2).await;
    assert_eq!(
        pods[&1]["status"]["podIPs"],
        json!([{"ip": "10.2.2.101"}, {"ip": "2001:db8::11"}])
    );
    harness.quiescent().await;
    // A reservation gets all of its addresses or none. There are only two of the second family.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "too-many", 3, "six,four"))
        .await;
    harness
        .event(Kind::StatefulSet, "too-many", "Waiting")
        .await;
    let world = harness.quiescent().await;
    assert_eq!(entries(&world.pools["four"], &space, "too-many"), []);
    harness
        .api
        .delete(Kind::StatefulSet, &space, "too-many")
        .await;

    let mut fixed = set(&space, "fixed", 2, "four,six");
    fixed["spec"]["template"]["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] =
        "10.2.2.115, 2001:db8::13,, 10.2.2.110,2001:db8::12".into();
    harness.api.create(Kind::StatefulSet, &fixed).await;
    harness
        .holds(
            "four",
            (&space, "fixed"),
            0,
            &["10.2.2.115".to_owned(), "10.2.2.110".to_owned()],
        )
        .await;
    harness
        .holds(
            "six",
            (&space, "fixed"),
            0,
            &["2001:db8::13".to_owned(), "2001:db8::12".to_owned()],
        )
        .await;
    harness.runs(&space, "fixed", 0..2).await;
    harness.quiescent().await;
    // The list has no address for the third ordinal, which waits. The others keep theirs.
    harness.scale(&space, "fixed", 3).await;
    let note = harness.event(Kind::StatefulSet, "fixed", "Waiting").await;
    assert!(note.contains("fixed") || note.contains("pod-ips"), "{note}");
    harness.quiescent().await;
    // This address belongs to another StatefulSet.
    let mut taken = set(&space, "taken", 1, "four");
    taken["spec"]["template"]["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] =
        "10.2.2.100".into();
    harness.api.create(Kind::StatefulSet, &taken).await;
    let note = harness.event(Kind::StatefulSet, "taken", "Waiting").await;
    assert!(note.contains("10.2.2.100"), "{note}");
    harness.api.delete(Kind::StatefulSet, &space, "both").await;
    harness
        .holds("four", (&space, "taken"), 0, &["10.2.2.100".to_owned()])
        .await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pools_that_are_created_changed_and_deleted() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("pools").await;
    let of = (space.as_str(), "web");
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 3, "pools"))
        .await;
    let note = harness.event(Kind::StatefulSet, "web", "Waiting").await;
    assert!(note.contains("pools"), "{note}");
    harness
        .api
        .create(Kind::IpPool, &pool_to("pools", 103))
        .await;
    harness
        .holds("pools", of, 0, &run_of("10.2.2.100", 3))
        .await;
    harness.runs(&space, "web", 0..3).await;
    // The pool is extended at its end, and the block grows there.
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "pools",
            &ranges(&[range("10.2.2.100", "10.2.2.109")]),
        )
        .await;
    harness.scale(&space, "web", 6).await;
    harness
        .holds("pools", of, 0, &run_of("10.2.2.100", 6))
        .await;
    harness.runs(&space, "web", 0..6).await;
    harness.quiescent().await;
    // The new ranges lack an address that is held, so the previous ranges stay in effect.
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "pools",
            &ranges(&[range("10.2.2.100", "10.2.2.106")]),
        )
        .await;
    harness.used("pools", 6, 7).await;
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "pools",
            &ranges(&[range("10.2.2.100", "10.2.2.104")]),
        )
        .await;
    let ready = harness
        .condition(Kind::IpPool, "pools", "Ready", "False", "RangeStillHeld")
        .await;
    assert!(
        ready["message"]
            .as_str()
            .is_some_and(|it| it.contains("10.2.2.105")),
        "{ready}"
    );
    harness.used("pools", 6, 7).await;
    harness.quiescent().await;
    // The pool shrinks once the address is free.
    harness
        .api
        .patch(
            Kind::StatefulSet,
            &space,
            "web",
            &json!({"metadata": {"annotations": {"holdfast.dev/when-scaled": "release"}}}),
        )
        .await;
    harness.scale(&space, "web", 4).await;
    harness
        .condition(Kind::IpPool, "pools", "Ready", "True", "InForce")
        .await;
    harness.used("pools", 4, 5).await;
    harness.quiescent().await;

    // The pool is deleted while addresses are held. The Pods keep them, and nobody else gets them.
    harness.api.delete(Kind::IpPool, "", "pools").await;
    harness
        .api
        .until(Kind::IpPool, "", "pools", "no pool", |it| it.is_none())
        .await;
    harness.seen().await;
    let rows = harness.rows().await;
    assert_eq!(rows.addresses(&space, "web").len(), 4);
    let other = pool(
        "other",
        &[range("10.2.2.102", "10.2.2.112")],
        "10.2.2.1",
        24,
    );
    harness.api.create(Kind::IpPool, &other).await;
    harness
        .condition(Kind::IpPool, "other", "Ready", "False", "PoolOverlap")
        .await;
    harness.api.delete(Kind::IpPool, "", "other").await;
    // The pool returns with other ranges. Addresses inside of them stay.
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "pools",
                &[range("10.2.2.102", "10.2.2.112")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    let inside = |pool: Option<&Value>| {
        pool.is_some_and(|pool| {
            let held: Vec<_> = entries(pool, &space, "web")
                .into_iter()
                .map(|it| (it.0, it.1))
                .collect();
            held.contains(&(2, "10.2.2.102".to_owned()))
                && held.contains(&(3, "10.2.2.103".to_owned()))
        })
    };
    harness
        .api
        .until(Kind::IpPool, "", "pools", "what lies inside", inside)
        .await;
    // The other ordinals get new addresses, which their next Pods will use.
    harness.api.delete(Kind::Pod, &space, "web-0").await;
    harness.runs(&space, "web", 0..4).await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_skips_node_ips_and_excluded_ips() {
    let (harness, _kubelet) = harness().await;
    let space = harness.namespace("withheld").await;
    let mut inside = node("inside");
    inside["status"]["addresses"] = json!([{"type": "InternalIP", "address": "10.2.2.101"}]);
    harness.api.create(Kind::Node, &inside).await;
    let mut lan = pool_to("lan", 105);
    lan["metadata"]["annotations"] = json!({"holdfast.dev/exclude": "10.2.2.103"});
    harness.api.create(Kind::IpPool, &lan).await;
    harness.seen().await;

    // Each lower pair has one of the two.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "db", 2, "lan"))
        .await;
    harness
        .holds("lan", (&space, "db"), 0, &run_of("10.2.2.104", 2))
        .await;
    harness.end().await;
}
