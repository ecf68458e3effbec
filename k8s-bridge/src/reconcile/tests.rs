//! Tests that addresses stay allocated until the API server confirms that their owners were
//! deleted.

mod attachments;

use std::sync::Arc;

use holdfast_fake_api::Api;
use holdfast_k8s_client::{
    Egresses, ExternalIpPools, IpPools, Nodes, Pods, StatefulSets, Watchable,
};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_translate::annotations::{FIXED, POOLS, WHEN_SCALED};
use holdfast_statemachine::Tables;
use holdfast_statemachine::command::Kubelet;
use serde_json::{Value, json};

use super::absence::MIRROR_POD_GRACE;
use super::{Readiness, Reconciler};
use crate::diagnostics::report::{Phase, Report};
use crate::events::feedback::Feedback;
use crate::events::{EventReceivers, Recorder};
use crate::in_memory::{InMemory, to_cached};
use crate::ledger::Ledger;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::Objects;

/// A proxy's error page.
const PAGE: &str = "<html><body>404 Not Found</body></html>";

/// A reconciler between a ledger and an API server that has no objects yet.
struct Fixture {
    api: Api,
    ledger: InMemory,
    reconciler: Reconciler,
    events: EventReceivers,
}

impl Fixture {
    /// The ledger and the cache know an IPPool.
    fn new() -> Fixture {
        let api = Api::new();
        let ledger = InMemory::new();
        let report = Arc::new(Report::default());
        let (recorder, events) = Recorder::new(report.clone());
        let reconciler = Reconciler::new(
            TermLedger::new(AnyLedger::new(ledger.clone()), 1, "c"),
            Arc::new(Objects::new(api.client())),
            Arc::default(),
            Arc::new(Feedback::new(recorder, report)),
            Readiness::default(),
        );
        let fixture = Fixture {
            api,
            ledger,
            reconciler,
            events,
        };
        let ranges = json!([{"start": "10.0.0.10", "end": "10.0.0.99"}]);
        let pool = json!({
            "metadata": {"name": "p", "uid": "pool-1"},
            "spec": {"ipRanges": ranges, "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24}},
        });
        fixture.declare::<IpPools>(&pool);
        fixture.show::<IpPools>(&pool);
        fixture
    }

    /// The ledger learns of an object.
    fn declare<T: Watchable>(&self, object: &Value) {
        let (_, live) = to_cached::<T>(object);
        self.ledger
            .apply(live.desired_action().into_iter().collect());
    }

    /// An informer shows an object.
    fn show<T: Watchable>(&self, object: &Value) -> Key {
        let (key, live) = to_cached::<T>(object);
        self.reconciler
            .objects
            .cache
            .apply(key.clone(), Arc::new(live));
        key
    }

    /// Runs the deletion check of all unlisted objects.
    async fn sweep(&self) {
        for lane in Lane::ALL {
            self.reconciler.queue_deletion_checks(lane);
            let unproven = self.reconciler.deletion_checks.for_lane(lane);
            if unproven.due_count() > 0 {
                self.reconciler
                    .release_if_gone(unproven.take_due().await)
                    .await
                    .expect("it leads");
            }
        }
    }

    async fn pass(&self, key: &Key) {
        self.reconciler
            .reconcile_keys(vec![key.clone()])
            .await
            .expect("it leads");
    }

    /// Reconciles a key, and again after any Pod lookup.
    async fn reconcile(&self, key: &Key) {
        self.pass(key).await;
        if let Some(check) = self.reconciler.pod_checks.take_due() {
            self.reconciler.check_pods(check).await;
            self.pass(key).await;
        }
    }

    fn held(&self) -> usize {
        self.ledger.read(|ledger| ledger.tables().grants().len())
    }

    /// The last error that `holdfast status` shows.
    fn last_error(&self) -> String {
        self.reconciler
            .feedback
            .report
            .state()
            .last_error
            .map_or_default(|(_, why)| why)
    }
}

fn set(replicas: u32) -> Value {
    json!({
        "metadata": {"namespace": "db", "name": "pg", "uid": "set-1", "annotations": {WHEN_SCALED: "release"}},
        "spec": {"replicas": replicas, "template": {"metadata": {"annotations": {POOLS: "p"}}}},
    })
}

fn pod(ordinal: u32) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "pg", "uid": "set-1", "controller": true});
    json!({
        "metadata": {
            "namespace": "db", "name": format!("pg-{ordinal}"), "uid": format!("pod-{ordinal}"),
            "annotations": {POOLS: "p"}, "ownerReferences": [owner],
        },
        "spec": {},
    })
}

#[tokio::test]
async fn objects_that_a_proxy_does_not_find_keep_what_they_hold() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(3));
    fixture.declare::<ExternalIpPools>(&json!({
        "metadata": {"name": "e", "uid": "pool-2"},
        "spec": {"ipRanges": [{"cidr": "1.1.1.0/28"}], "nodeSelector": {}},
    }));
    let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    fixture.declare::<Nodes>(&json!({"metadata": {"name": "n", "uid": "node-1"}, "status": ready}));
    fixture.declare::<Egresses>(&json!({
        "metadata": {"name": "web", "uid": "egress-1"},
        "spec": {"appliedTo": {}, "externalIPPool": "e"},
    }));
    let count = |tables: &Tables| {
        [
            tables.pools().len(),
            tables.nodes().len(),
            tables.egresses().len(),
            tables.reservations().len(),
        ]
    };
    let known = || fixture.ledger.read(|ledger| count(ledger.tables()));
    assert_eq!((known(), fixture.held()), ([2, 1, 1, 1], 4));
    fixture.api.hide("", PAGE);
    fixture.sweep().await;
    assert_eq!((known(), fixture.held()), ([2, 1, 1, 1], 4));
    assert!(
        fixture.last_error().contains("404"),
        "{}",
        fixture.last_error()
    );
    fixture.api.unhide();
    // Addresses that others still use may be released one sweep later.
    for _ in 0..3 {
        fixture.sweep().await;
    }
    assert_eq!((known(), fixture.held()), ([1, 0, 0, 0], 0));
}

#[tokio::test]
async fn a_running_pod_that_a_proxy_does_not_find_keeps_its_address() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(1));
    fixture.declare::<Pods>(&pod(0));
    fixture.declare::<StatefulSets>(&set(0));
    fixture.show::<StatefulSets>(&set(0));
    fixture.api.hide("/pods/", "");
    fixture.sweep().await;
    assert_eq!(fixture.held(), 1);
    fixture.api.unhide();
    fixture.sweep().await;
    assert_eq!(fixture.held(), 0);
}

#[tokio::test]
async fn a_stateful_set_that_is_gone_keeps_addresses_while_its_pods_are_not_known() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(3));
    fixture.api.hide("/pods/", PAGE);
    fixture.sweep().await;
    assert_eq!(fixture.held(), 3);
    fixture.api.unhide();
    fixture.sweep().await;
    assert_eq!(fixture.held(), 0);
}

#[tokio::test]
async fn a_stateful_set_that_shrinks_keeps_addresses_while_its_pods_are_not_known() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(3));
    let key = fixture.show::<StatefulSets>(&set(0));
    fixture.api.hide("/pods/", PAGE);
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 3);
    assert!(
        fixture.last_error().contains("404"),
        "{}",
        fixture.last_error()
    );
    fixture.api.unhide();
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 0);
}

/// The version of a Pod that ran on Node `n`.
fn on_node(ordinal: u32, uid: &str, phase: &str) -> Value {
    let mut pod = pod(ordinal);
    pod["metadata"]["uid"] = uid.into();
    pod["spec"] = json!({"nodeName": "n", "terminationGracePeriodSeconds": 5});
    pod["status"] = json!({"phase": phase});
    pod
}

/// The Nodes of the Pods that may still run, as far as the ledger knows.
fn lost_on(fixture: &Fixture) -> Vec<Option<String>> {
    fixture.ledger.read(|ledger| {
        let pods = ledger
            .list_ips_of_lost_pods()
            .flat_map(|address| ledger.lost_pods(address));
        pods.map(|pod| pod.node.as_ref().map(ToString::to_string))
            .collect()
    })
}

/// A StatefulSet's Pod runs on a Node that does not answer.
fn beside_a_silent_node() -> Fixture {
    let fixture = Fixture::new();
    let silent = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
    let node = json!({"metadata": {"name": "n", "uid": "node-1"}, "status": silent});
    fixture.declare::<Nodes>(&node);
    fixture.show::<Nodes>(&node);
    fixture.declare::<StatefulSets>(&set(1));
    fixture.declare::<Pods>(&on_node(0, "pod-0", "Running"));
    fixture
}

#[tokio::test]
async fn a_node_without_a_ready_condition_is_unready_and_its_kubelet_silent() {
    let fixture = Fixture::new();
    let node = json!({"metadata": {"name": "new", "uid": "node-1"}, "status": {"conditions": []}});
    let key = fixture.show::<Nodes>(&node);
    fixture.reconcile(&key).await;

    let row = fixture
        .ledger
        .read(|ledger| ledger.tables().nodes()["new"].clone());
    assert_eq!((row.ready, row.kubelet), (false, Kubelet::Silent));
}

#[tokio::test]
async fn a_pod_that_is_deleted_by_force_may_still_run() {
    for (phase, lost) in [
        ("Running", vec![Some("n".to_owned())]),
        ("Failed", vec![]),
        ("Succeeded", vec![]),
    ] {
        let fixture = beside_a_silent_node();
        let (key, last) = to_cached::<Pods>(&on_node(0, "pod-0", phase));
        fixture.reconciler.objects.cache.delete(key.clone(), &last);
        fixture.reconcile(&key).await;
        assert_eq!(lost_on(&fixture), lost, "{phase}");
        let is_bound = |ledger: &holdfast_statemachine::Ledger| {
            ledger.bound_to(&"db".into(), &"pg-0".into()).is_some()
        };
        assert!(!fixture.ledger.read(is_bound), "{phase}");
    }
}

#[tokio::test]
async fn a_pod_whose_successor_is_cached_may_still_run() {
    let fixture = beside_a_silent_node();
    fixture.show::<Pods>(&on_node(0, "pod-0", "Running"));
    let key = fixture.show::<Pods>(&on_node(0, "pod-0-again", "Pending"));
    fixture.reconcile(&key).await;
    assert_eq!(lost_on(&fixture), [Some("n".to_owned())]);
    // The Node of a Pod that was never cached is unknown.
    let fixture = beside_a_silent_node();
    let key = fixture.show::<Pods>(&on_node(0, "pod-0-again", "Pending"));
    fixture.reconcile(&key).await;
    assert_eq!(lost_on(&fixture), [None]);
}

#[tokio::test]
async fn a_pod_that_no_list_shows_may_still_run() {
    let fixture = beside_a_silent_node();
    fixture.sweep().await;
    assert_eq!(lost_on(&fixture), [None]);
}

#[tokio::test(start_paused = true)]
async fn a_list_of_pods_without_its_last_page_frees_nothing() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(30));
    let key = fixture.show::<StatefulSets>(&set(0));
    // The Pod of the last ordinal is on the second page.
    for name in (0..500).map(|n| format!("a-{n}")) {
        let object =
            json!({"metadata": {"namespace": "db", "name": name, "uid": name}, "spec": {}});
        fixture
            .api
            .put(&format!("/api/v1/namespaces/db/pods/{name}"), |it| {
                *it = object;
            });
    }
    fixture
        .api
        .put("/api/v1/namespaces/db/pods/pg-29", |it| *it = pod(29));
    fixture.api.answer_lists("pods", &[200, 404, 404, 404, 404]);
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 30);
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 1);
}

/// The fixed address of a template was changed, and its Pod was made again, while no replica
/// looked.
#[tokio::test]
async fn a_pod_of_a_newer_template_does_not_keep_the_address_of_the_older_one() {
    let annotations = |address: &str| json!({POOLS: "p", FIXED: address});
    let set = |address: &str| {
        let mut set = set(1);
        set["spec"]["template"]["metadata"]["annotations"] = annotations(address);
        set
    };
    let pod = |uid: &str, address: &str| {
        let mut pod = pod(0);
        pod["metadata"]["uid"] = uid.into();
        pod["metadata"]["annotations"] = annotations(address);
        pod
    };
    // The end of the previous Pod was seen, or was not.
    for was_seen in [false, true] {
        let fixture = Fixture::new();
        fixture.declare::<StatefulSets>(&set("10.0.0.15"));
        fixture.declare::<Pods>(&pod("former", "10.0.0.15"));
        if was_seen {
            let mut ended = pod("former", "10.0.0.15");
            ended["status"] = json!({"phase": "Failed"});
            fixture.declare::<Pods>(&ended);
        }
        let again = pod("again", "10.0.0.16");
        fixture
            .api
            .put("/api/v1/namespaces/db/pods/pg-0", |it| *it = again.clone());
        let pod = fixture.show::<Pods>(&again);
        let set = fixture.show::<StatefulSets>(&set("10.0.0.16"));
        fixture
            .reconciler
            .reconcile_keys(vec![pod.clone(), set.clone()])
            .await
            .expect("it leads");
        // The previous address may be in use, so a Pod lookup comes first, then the StatefulSet,
        // and then the Pod.
        fixture.reconcile(&set).await;
        fixture.pass(&pod).await;
        fixture.ledger.read(|ledger| {
            let held: Vec<String> = ledger
                .tables()
                .grants()
                .keys()
                .map(|address| address.to_string())
                .collect();
            assert_eq!(held, ["10.0.0.16"], "{was_seen}");
            let user = ledger
                .pod_using([10, 0, 0, 16].into())
                .map(|pod| pod.uid.to_string());
            assert_eq!(user.as_deref(), Some("again"), "{was_seen}");
        });
    }
}

/// Two fixed addresses were exchanged, and the Pods were made again with what they name, while no
/// replica looked.
#[tokio::test]
async fn an_address_that_another_ordinals_pod_runs_with_is_not_freed() {
    let fixture = Fixture::new();
    let set = |replicas: u32, addresses: &str| {
        let mut set = set(replicas);
        set["spec"]["template"]["metadata"]["annotations"] = json!({POOLS: "p", FIXED: addresses});
        set
    };
    let pod = |ordinal: u32, uid: &str, addresses: &str, runs_with: &str| {
        let mut pod = pod(ordinal);
        pod["metadata"]["uid"] = uid.into();
        pod["metadata"]["annotations"] = json!({POOLS: "p", FIXED: addresses});
        pod["status"] = json!({"phase": "Running", "podIPs": [{"ip": runs_with}]});
        pod
    };
    let former = "10.0.0.15,10.0.0.16";
    let exchanged = "10.0.0.16,10.0.0.15";
    fixture.declare::<StatefulSets>(&set(2, former));
    fixture.declare::<Pods>(&pod(0, "a", former, "10.0.0.15"));
    fixture.declare::<Pods>(&pod(1, "b", former, "10.0.0.16"));
    let first = pod(0, "c", exchanged, "10.0.0.16");
    fixture
        .api
        .put("/api/v1/namespaces/db/pods/pg-0", |it| *it = first.clone());
    let first = fixture.show::<Pods>(&first);
    let key = fixture.show::<StatefulSets>(&set(1, exchanged));
    // The second Pod is gone, and nothing is left of it.
    let mut second = pod(1, "b", former, "10.0.0.16");
    second["status"]["phase"] = "Succeeded".into();
    let (second, last) = to_cached::<Pods>(&second);
    fixture
        .reconciler
        .objects
        .cache
        .delete(second.clone(), &last);
    for key in [&first, &key, &second, &key] {
        fixture.reconcile(key).await;
    }
    assert_eq!(fixture.held(), 2);
    assert!(
        fixture
            .last_error()
            .contains("cannot release 10.0.0.16: Pod db/pg-0"),
        "{}",
        fixture.last_error()
    );
    // Once that Pod is gone, too, the remaining ordinal gets its own address.
    fixture.api.remove("/api/v1/namespaces/db/pods/pg-0");
    let mut ended = pod(0, "c", exchanged, "10.0.0.16");
    ended["status"]["phase"] = "Succeeded".into();
    fixture
        .reconciler
        .objects
        .cache
        .delete(first.clone(), &to_cached::<Pods>(&ended).1);
    for key in [&first, &second, &key] {
        fixture.reconcile(key).await;
    }
    fixture.ledger.read(|ledger| {
        let held: Vec<String> = ledger
            .tables()
            .grants()
            .keys()
            .map(|address| address.to_string())
            .collect();
        assert_eq!(held, ["10.0.0.16"]);
    });
}

#[tokio::test]
async fn many_unlisted_pods_are_looked_up_together() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(30));
    for ordinal in 0..30 {
        fixture.declare::<Pods>(&pod(ordinal));
    }
    fixture.declare::<StatefulSets>(&set(0));
    fixture.show::<StatefulSets>(&set(0));
    fixture
        .api
        .put("/api/v1/namespaces/db/pods/pg-7", |it| *it = pod(7));
    fixture.sweep().await;
    assert_eq!(fixture.held(), 1);
    let paths: Vec<String> = fixture
        .api
        .made()
        .borrow()
        .iter()
        .map(|made| made.path.clone())
        .collect();
    assert_eq!(paths, ["/api/v1/namespaces/db/pods"]);
}

/// A Pod is gone, and its successor may run unseen. While the API server is asked, the StatefulSet
/// wants the ordinal again.
#[tokio::test]
async fn an_object_that_changes_during_a_pod_lookup_is_reconciled_in_its_latest_version() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(3));
    let key = fixture.show::<StatefulSets>(&set(0));
    fixture.pass(&key).await;
    let check = fixture
        .reconciler
        .pod_checks
        .take_due()
        .expect("Pods are to be asked for");
    fixture.show::<StatefulSets>(&set(2));
    fixture.pass(&key).await;
    assert_eq!(fixture.held(), 3, "nothing is known yet");
    fixture.reconciler.check_pods(check).await;
    fixture.pass(&key).await;
    assert_eq!(fixture.held(), 2);
}

#[tokio::test]
async fn a_delete_event_frees_nothing_before_the_successor_is_looked_up() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(1));
    fixture.declare::<Pods>(&pod(0));
    fixture.declare::<StatefulSets>(&set(0));
    let key = fixture.show::<Pods>(&pod(0));
    fixture
        .reconciler
        .objects
        .cache
        .delete(key.clone(), &to_cached::<Pods>(&pod(0)).1);
    fixture.api.hide("/pods/", PAGE);
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 1);
    fixture.api.unhide();
    fixture.reconcile(&key).await;
    assert_eq!(fixture.held(), 0);
}

#[tokio::test]
async fn a_refused_command_is_not_proposed() {
    let fixture = Fixture::new();
    // The ledger allows at most 10,000 replicas.
    let key = fixture.show::<StatefulSets>(&set(10_001));
    let entries = fixture.ledger.entries();
    fixture.pass(&key).await;
    assert!(fixture.reconciler.feedback.refusal(&key).is_some());
    assert_eq!(fixture.ledger.entries(), entries);
}

#[tokio::test]
async fn a_refusal_that_a_new_leader_finds_is_emitted_as_a_repetition() {
    let mut fixture = Fixture::new();
    let mut malformed = set(1);
    malformed["metadata"]["creationTimestamp"] = "2026-01-01T00:00:00Z".into();
    malformed["spec"]["template"]["metadata"]["annotations"][FIXED] = "ten".into();
    let key = fixture.show::<StatefulSets>(&malformed);
    fixture.reconcile(&key).await;
    let (_, found) = fixture
        .events
        .repetitions
        .try_recv()
        .expect("it is told as something that may be known");
    assert!(
        found.reason == EventReason::Refused && found.due.is_some(),
        "{found:?}"
    );
    fixture.reconciler.feedback.report.enter(Phase::Working);
    fixture.show::<StatefulSets>(&set(1));
    fixture.reconcile(&key).await;
    assert_eq!(
        fixture
            .events
            .informational
            .try_recv()
            .map(|(_, event)| event.reason),
        Ok(EventReason::Accepted)
    );
    fixture.show::<StatefulSets>(&malformed);
    fixture.reconcile(&key).await;
    assert_eq!(
        fixture
            .events
            .action_required
            .try_recv()
            .map(|(_, event)| event.reason),
        Ok(EventReason::Refused)
    );
}

#[tokio::test(start_paused = true)]
async fn a_static_pod_that_no_list_shows_is_gone_only_if_it_stays_missing() {
    let fixture = Fixture::new();
    fixture.declare::<StatefulSets>(&set(1));
    fixture.show::<StatefulSets>(&set(1));
    let mut mirror = on_node(0, "pod-0", "Running");
    mirror["metadata"]["annotations"]["kubernetes.io/config.mirror"] = "hash".into();
    fixture.declare::<Pods>(&mirror);
    let (key, _) = to_cached::<Pods>(&mirror);
    let object = key.object().expect("the ledger records Pods");
    for _ in 0..2 {
        fixture.sweep().await;
        assert!(fixture.reconciler.ledger.recorded_uid(&object).is_some());
        tokio::time::advance(MIRROR_POD_GRACE / 2).await;
    }
    let due = tokio::time::timeout(
        MIRROR_POD_GRACE,
        fixture
            .reconciler
            .queues
            .reconcile
            .for_lane(Lane::Addresses)
            .take_due(),
    )
    .await;
    assert_eq!(due.expect("it is looked for again"), [key]);
    fixture.sweep().await;
    assert_eq!(fixture.reconciler.ledger.recorded_uid(&object), None);
}
