//! Tests that the addresses allocated by an Attach are released with their Pod, and only then.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_client::{IpPools, Networks, Nodes, Pods, StatefulSets};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_objects::network::{NETWORK_STATUS, NETWORKS};
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_translate::annotations::IMPORT;
use holdfast_statemachine::Action;
use holdfast_statemachine::adopt::{Adopt, Mode};
use holdfast_statemachine::attachment::{AttachmentId, Detach};
use holdfast_statemachine::command::Fence;
use serde_json::{Value, json};
use tokio::time::{advance, timeout};

use super::{Fixture, on_node, set, to_cached};
use crate::ledger::Ledger;
use crate::mirror::Feed;
use crate::reconcile::absence::MIRROR_POD_GRACE;

const PATH: &str = "/api/v1/namespaces/db/pods/web";

/// A Pod without annotations and owners.
fn web(uid: &str, phase: &str) -> Value {
    let metadata = json!({"namespace": "db", "name": "web", "uid": uid});
    json!({"metadata": metadata, "spec": {"nodeName": "n"}, "status": {"phase": phase}})
}

fn key() -> Key {
    Key::pod(&"db".into(), &"web".into())
}

/// Runs the pending deletion checks.
async fn prove(fixture: &Fixture) {
    let unproven = fixture.reconciler.deletion_checks.for_lane(Lane::Addresses);
    if unproven.due_count() > 0 {
        fixture
            .reconciler
            .release_if_gone(unproven.take_due().await)
            .await
            .expect("it leads");
    }
}

/// Reconciles what the feed queues for the changes so far.
async fn follow(fixture: &Fixture) {
    let it = &fixture.reconciler;
    let feed = Feed::new(
        it.ledger.clone(),
        it.objects.clone(),
        it.queues.clone(),
        it.feedback.clone(),
    );
    let running = tokio::spawn(feed.run());
    let queued = timeout(
        Duration::from_secs(20),
        it.queues.reconcile.for_lane(Lane::Addresses).take_due(),
    )
    .await;
    running.abort();
    it.reconcile_keys(queued.expect("the feed queues the Pod"))
        .await
        .expect("it leads");
    prove(fixture).await;
}

/// A watch shows the end of the Pod `web`: its deletion, or this object under its name.
async fn end(fixture: &Fixture, next: Option<&Value>) {
    if let Some(next) = next {
        fixture.api.put(PATH, |it| it.clone_from(next));
        fixture.show::<Pods>(next);
    } else {
        fixture
            .reconciler
            .objects
            .cache
            .delete(key(), &to_cached::<Pods>(&web("first", "Running")).1);
    }
    fixture.reconcile(&key()).await;
    prove(fixture).await;
}

fn ends() -> [Option<Value>; 4] {
    [
        None,
        Some(web("first", "Succeeded")),
        Some(web("second", "Pending")),
        Some(web("second", "Failed")),
    ]
}

#[tokio::test]
async fn every_end_of_a_pod_releases_its_address() {
    for next in ends() {
        let fixture = Fixture::new();
        fixture.show::<Pods>(&web("first", "Running"));
        fixture.ledger.attach("web", "first", "eth0");
        follow(&fixture).await;
        assert_eq!(fixture.held(), 1);
        end(&fixture, next.as_ref()).await;
        assert_eq!(fixture.held(), 0, "{next:?}");
    }
}

#[tokio::test]
async fn an_address_that_is_granted_after_the_end_of_its_pod_is_released() {
    for next in ends() {
        let fixture = Fixture::new();
        fixture.show::<Pods>(&web("first", "Running"));
        end(&fixture, next.as_ref()).await;
        fixture.ledger.attach("web", "first", "eth0");
        follow(&fixture).await;
        assert_eq!(fixture.held(), 0, "{next:?}");
    }
}

#[tokio::test]
async fn a_pod_that_no_watch_has_shown_yet_keeps_its_address() {
    for shown in [
        None,
        Some(web("first", "Running")),
        Some(web("first", "Failed")),
    ] {
        let fixture = Fixture::new();
        if let Some(former) = &shown {
            fixture.show::<Pods>(former);
        }
        fixture.api.put(PATH, |it| *it = web("second", "Pending"));
        fixture.ledger.attach("web", "second", "eth0");
        follow(&fixture).await;
        assert_eq!(fixture.held(), 1, "{shown:?}");
        end(&fixture, None).await;
        assert_eq!(fixture.held(), 1, "the deletion is that of the former Pod");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_releases_the_addresses_of_pods_that_are_gone_and_waits_for_static_ones() {
    let fixture = Fixture::new();
    fixture.ledger.attach("web", "first", "eth0");
    fixture
        .ledger
        .attach("etcd-n", "static:db/etcd-n/hash", "eth0");
    for held in [1, 0] {
        fixture.reconciler.queue_deletion_checks(Lane::Addresses);
        prove(&fixture).await;
        assert_eq!(fixture.held(), held);
        advance(MIRROR_POD_GRACE).await;
    }
}

#[tokio::test]
async fn the_address_of_a_second_interface_goes_with_a_bound_pod() {
    for next in [
        on_node(0, "pod-0", "Succeeded"),
        on_node(0, "pod-0-again", "Pending"),
    ] {
        let fixture = Fixture::new();
        fixture.declare::<StatefulSets>(&set(1));
        fixture.declare::<Pods>(&on_node(0, "pod-0", "Running"));
        fixture.ledger.attach("pg-0", "pod-0", "eth0");
        fixture.ledger.attach("pg-0", "pod-0", "net1");
        assert_eq!(fixture.held(), 2);
        fixture
            .api
            .put("/api/v1/namespaces/db/pods/pg-0", |it| it.clone_from(&next));
        fixture.reconcile(&fixture.show::<Pods>(&next)).await;
        prove(&fixture).await;
        assert_eq!(fixture.held(), 1, "{next}");
    }
}

#[tokio::test]
async fn a_reserved_address_on_a_second_interface_counts_as_used() {
    for is_attached in [false, true] {
        let mut fixture = Fixture::new();
        let mut pod = on_node(0, "pod-0", "Running");
        pod["status"]["podIPs"] = json!([{"ip": "192.168.0.7"}]);
        fixture.declare::<StatefulSets>(&set(1));
        fixture.declare::<Pods>(&pod);
        let key = fixture.show::<Pods>(&pod);
        if is_attached {
            fixture.ledger.attach("pg-0", "pod-0", "net1");
            fixture.reconcile(&key).await;
            let id = AttachmentId {
                node: "n".into(),
                container: "pod-0".into(),
                interface: "net1".into(),
            };
            fixture.ledger.apply(vec![Action::Detach(Detach {
                id,
                boot: "boot".into(),
            })]);
        }
        fixture.reconcile(&key).await;
        let warned = fixture
            .events
            .repetitions
            .try_recv()
            .ok()
            .map(|(_, event)| event.reason);
        assert_eq!(
            warned,
            (!is_attached).then_some(EventReason::AddressNotUsed)
        );
    }
}

#[tokio::test]
async fn a_fence_frees_the_address_of_a_pod_that_is_being_deleted() {
    for is_deleted in [false, true] {
        let fixture = Fixture::new();
        let mut pod = web("first", "Running");
        pod["metadata"]["deletionTimestamp"] = json!(is_deleted.then_some("2026-01-01T00:00:00Z"));
        fixture.show::<Pods>(&pod);
        fixture.ledger.attach("web", "first", "eth0");
        let status = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
        fixture.declare::<Nodes>(
            &json!({"metadata": {"name": "n", "uid": "node-1"}, "status": status}),
        );
        follow(&fixture).await;
        assert_eq!(fixture.held(), 1, "a silent Node may still run the Pod");
        fixture
            .ledger
            .apply(vec![Action::Fence(Fence { node: "n".into() })]);
        fixture.reconcile(&key()).await;
        assert_eq!(fixture.held(), usize::from(!is_deleted));
    }
}

#[tokio::test]
async fn a_pod_is_warned_that_keeps_the_address_of_a_node() {
    let mut fixture = Fixture::new();
    fixture.ledger.attach("web", "first", "eth0");
    let status = json!({"addresses": [{"type": "Hostname", "address": "m"}, {"type": "InternalIP", "address": "10.0.0.10"}]});
    let node = fixture
        .show::<Nodes>(&json!({"metadata": {"name": "m", "uid": "node-2"}, "status": status}));
    fixture.reconcile(&node).await;
    let (_, event) = fixture.events.repetitions.try_recv().expect("an Event");
    assert_eq!(
        (event.regarding, event.reason),
        (key(), EventReason::AddressWithheld)
    );
    assert!(
        event
            .note
            .contains("10.0.0.10, but it is an address of Node m"),
        "{}",
        event.note
    );
    assert_eq!(fixture.held(), 1);
}

/// With the import annotation on the pool.
fn importing() -> Fixture {
    let fixture = Fixture::new();
    let begin = Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    });
    for action in [begin, Action::Adopt(Adopt::End)] {
        fixture.ledger.apply(vec![action]);
    }
    let ranges = json!([{"start": "10.0.0.10", "end": "10.0.0.99"}]);
    fixture.show::<IpPools>(&json!({
        "metadata": {"name": "p", "uid": "pool-1", "annotations": {IMPORT: "true"}},
        "spec": {"ipRanges": ranges, "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24}},
    }));
    fixture
}

#[tokio::test]
async fn an_address_freed_by_a_fence_is_not_imported_again() {
    let fixture = importing();
    let mut pod = web("first", "Running");
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    pod["status"]["podIPs"] = json!([{"ip": "10.0.0.50"}]);
    let status = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
    fixture
        .declare::<Nodes>(&json!({"metadata": {"name": "n", "uid": "node-1"}, "status": status}));
    fixture.reconcile(&fixture.show::<Pods>(&pod)).await;
    assert_eq!(fixture.held(), 1);
    fixture
        .ledger
        .apply(vec![Action::Fence(Fence { node: "n".into() })]);
    for _ in 0..2 {
        fixture.reconcile(&key()).await;
        assert_eq!(fixture.held(), 0);
    }
}

#[tokio::test]
async fn a_pod_cannot_import_a_whole_pool_by_editing_its_network_status() {
    let fixture = importing();
    for (first, held) in [(10, 30), (40, 32), (70, 32)] {
        let ips: Vec<String> = (first..first + 30)
            .map(|last| format!("10.0.0.{last}"))
            .collect();
        let status = json!([{"name": "db/lan", "interface": "net1", "ips": ips}]).to_string();
        let mut pod = web("first", "Running");
        pod["metadata"]["annotations"] = json!({NETWORK_STATUS: status});
        fixture.reconcile(&fixture.show::<Pods>(&pod)).await;
        assert_eq!(fixture.held(), held);
    }
}

#[tokio::test]
async fn a_network_status_counts_only_for_an_interface_that_another_ipam_has_set_up() {
    for (has_started, is_attached) in [(false, false), (true, true), (true, false)] {
        let fixture = Fixture::new();
        let config = json!({"type": "macvlan", "ipam": {"type": "holdfast-ipam", "pools": ["p"]}})
            .to_string();
        fixture.show::<Networks>(
            &json!({"metadata": {"namespace": "db", "name": "lan"}, "spec": {"config": config}}),
        );
        let mut joining = set(1);
        let mut pod = on_node(0, "pod-0", "Running");
        joining["spec"]["template"]["metadata"]["annotations"] = json!({NETWORKS: "lan"});
        pod["metadata"]["annotations"] = json!({NETWORKS: "lan"});
        fixture
            .reconcile(&fixture.show::<StatefulSets>(&joining))
            .await;
        fixture.reconcile(&fixture.show::<Pods>(&pod)).await;
        if is_attached {
            fixture.ledger.attach("pg-0", "pod-0", "net1");
        }
        if has_started {
            pod["status"]["podIPs"] = json!([{"ip": "192.168.0.7"}]);
        }
        let address = IpAddr::from([10, 0, 0, 50]);
        let status = json!([{"name": "db/lan", "interface": "net1", "ips": [address]}]).to_string();
        pod["metadata"]["annotations"][NETWORK_STATUS] = json!(status);
        fixture.reconcile(&fixture.show::<Pods>(&pod)).await;
        let is_held = fixture
            .ledger
            .read(|ledger| ledger.tables().grants().contains_key(&address));
        assert_eq!(is_held, has_started && !is_attached);
    }
}
