//! Leader failover while hundreds of objects are being created. The new leader continues, and no
//! object reverts to an older state.

use std::collections::BTreeMap;

use holdfast_e2e::harness::{
    Api, Harness, Kind, Recorder, World, cidr, egress, entries, external_pool, name_of,
    namespace_of, node, pool, set,
};
use serde_json::{Value, json};
use tokio::sync::watch;

/// The number of StatefulSets, and of Egresses.
const COUNT: usize = 300;

/// Creates the objects one after the other, and counts them in `made`.
async fn make(api: Api, namespace: String, made: watch::Sender<usize>) {
    for number in 0..COUNT {
        let replicas = u32::try_from(number % 5 + 1).expect("small");
        api.create(
            Kind::StatefulSet,
            &set(&namespace, &format!("s{number:03}"), replicas, "pods"),
        )
        .await;
        let fields = json!({"externalIPPool": "external"});
        api.create(Kind::Egress, &egress(&format!("e{number:03}"), &fields))
            .await;
        made.send_modify(|made| *made += 1);
    }
}

async fn prepared() -> (Harness, String) {
    let harness = Harness::start().await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &[cidr("10.64.0.0/20")], "10.64.0.1", 16),
        )
        .await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("external", &[cidr("192.0.2.0/23")]),
        )
        .await;
    for number in 0..10 {
        harness
            .api
            .create(Kind::Node, &node(&format!("node{number}")))
            .await;
    }
    let namespace = harness.namespace("failover").await;
    (harness, namespace)
}

/// Checks that every reservation is one block, and that every Egress is placed.
fn whole(world: &World, sets: usize) {
    let pool = &world.pools["pods"];
    let mut wanted = 0;
    for set in world.sets.values().filter(|set| name_of(set) != "holdfast") {
        let replicas = set["spec"]["replicas"].as_u64().expect("a number");
        wanted += replicas;
        let held = entries(pool, namespace_of(set), name_of(set));
        let addresses: Vec<u32> = held
            .iter()
            .map(|it| {
                it.1.parse::<std::net::Ipv4Addr>()
                    .expect("an address")
                    .to_bits()
            })
            .collect();
        assert_eq!(addresses.len() as u64, replicas, "{}", name_of(set));
        assert!(
            addresses.windows(2).all(|pair| pair[0] + 1 == pair[1]),
            "{}: {held:?}",
            name_of(set)
        );
    }
    assert_eq!(pool["status"]["usage"]["used"], wanted);
    assert_eq!(world.sets.len() - 1, sets);
    let nodes: BTreeMap<_, _> = world
        .egresses
        .iter()
        .map(|(name, it)| (name, it["status"]["egressNode"].as_str()))
        .collect();
    assert!(
        nodes
            .values()
            .all(|node| node.is_some_and(|node| !node.is_empty())),
        "{nodes:?}"
    );
    assert_eq!(world.rows.placements.len(), world.egresses.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_killed_three_times_while_600_objects_are_made() {
    let (mut harness, namespace) = prepared().await;
    let mut recorder = Recorder::start(&harness.api).await;
    let (sender, mut made) = watch::channel(0);
    let making = tokio::spawn(make(harness.api.clone(), namespace, sender));
    for part in 1..=3 {
        made.wait_for(|made| *made >= COUNT / 4 * part)
            .await
            .expect("they are being made");
        let leader = harness.leader().await;
        harness.group.kill(leader);
        harness.group.start_replica(leader);
    }
    making.await.expect("all are made");
    let world = harness.quiescent().await;
    whole(&world, COUNT);
    harness.reservations_are_shown().await;
    let versions = recorder.never_fell();
    assert!(versions > 2 * COUNT, "{versions}");
    let memory = harness.control_plane().most_memory();
    println!(
        "{versions} versions; the control plane had at most {} MiB resident",
        memory >> 20
    );
    assert!(memory < 4 << 30, "{memory}");
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_stopped_past_its_lease_changes_nothing() {
    let (harness, namespace) = prepared().await;
    let mut recorder = Recorder::start(&harness.api).await;
    let first = harness.leader().await;
    let process = |harness: &Harness| {
        harness.group.replicas[first]
            .as_ref()
            .expect("it runs")
            .id()
    };
    let id = process(&harness);
    // The leader is stopped in the middle of its work, with commands and writes on their way.
    let (sender, mut made) = watch::channel(0);
    let making = tokio::spawn(make(harness.api.clone(), namespace.clone(), sender));
    made.wait_for(|made| *made >= 20)
        .await
        .expect("they are being made");
    harness.group.replicas[first]
        .as_ref()
        .expect("it runs")
        .stop();
    harness.leader_but(Some(first)).await;
    // Its successor decides things that it does not know.
    made.wait_for(|made| *made >= 60)
        .await
        .expect("they are being made");
    for number in 0..20 {
        harness
            .api
            .delete(Kind::Egress, "", &format!("e{number:03}"))
            .await;
        let pool = json!({"spec": {"template": {"metadata": {"labels": {"seen": "1"}}}}});
        harness
            .api
            .patch(
                Kind::StatefulSet,
                &namespace,
                &format!("s{number:03}"),
                &pool,
            )
            .await;
        harness.scale(&namespace, &format!("s{number:03}"), 7).await;
    }
    making.abort();
    drop(making.await);
    let before = harness.quiescent().await;
    harness.group.replicas[first]
        .as_ref()
        .expect("it runs")
        .go_on();
    // It takes part again as a follower.
    let takes_part = |rows: &holdfast_e2e::harness::Rows| rows.index >= before.rows.index;
    harness.ledger("all that was decided", takes_part).await;
    harness.group.holdfast(&["check"]).expect(0);
    let after = harness.quiescent().await;
    assert_eq!(process(&harness), id, "it was not started anew");
    let held = |world: &World| -> Vec<(String, Value)> {
        let status = |(name, it): (&String, &Value)| (name.clone(), it["status"].clone());
        world
            .egresses
            .iter()
            .map(status)
            .chain(world.pools.iter().map(status))
            .collect()
    };
    assert_eq!(held(&after), held(&before));
    recorder.never_fell();
    harness.end().await;
}
