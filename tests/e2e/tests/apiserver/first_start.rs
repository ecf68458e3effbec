//! Adoption: the first start imports the allocations that Antrea made.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;

use holdfast_api::v1::{Change, WatchRequest};
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{
    Api, Fixture, Harness, Held, Kind, PATIENCE, PAUSE, Recorder, Rows, World, egress,
    external_pool, node, pool, range, reserved, run_of, set, set_up,
};
use holdfast_test_support::LocalCluster;
use serde_json::{Value, json};

/// An entry of a Pod that belongs to no reservation.
fn of_pod(address: &str, namespace: &str, pod: &str) -> Value {
    let mut entry = json!({"ipAddress": address, "owner": {}});
    set_up(&mut entry, namespace, pod, &format!("c-{pod}"));
    entry
}

/// An entry of an ordinal whose Pod runs.
fn of_ordinal(address: &str, namespace: &str, set: &str, index: u32) -> Value {
    let mut entry = reserved(address, namespace, set, index);
    set_up(
        &mut entry,
        namespace,
        &format!("{set}-{index}"),
        &format!("c-{set}-{index}"),
    );
    entry
}

/// The entries of successive ordinals.
fn each(
    first: &str,
    ordinals: Range<u32>,
    (namespace, set): (&str, &str),
    entry: fn(&str, &str, &str, u32) -> Value,
) -> Vec<Value> {
    let addresses = run_of(first, ordinals.len().try_into().expect("few"));
    ordinals
        .zip(addresses)
        .map(|(ordinal, address)| entry(&address, namespace, set, ordinal))
        .collect()
}

/// Writes what Antrea's controller and agents would.
#[easy_ext::ext(FirstStartSteps)]
pub impl Fixture {
    /// Writes the list of the pool `pods`.
    async fn lists(&self, entries: &[Value]) {
        let status = json!({"status": {"ipAddresses": entries, "usage": {"total": 51, "used": entries.len()}}});
        self.api
            .patch_status(Kind::IpPool, "", "pods", "antrea-agent", &status)
            .await;
    }

    /// Waits until these Pods of a StatefulSet have an address.
    async fn has_run(&self, namespace: &str, set: &str, ordinals: Range<u32>) {
        for ordinal in ordinals {
            let has =
                |pod: Option<&Value>| pod.is_some_and(|pod| pod["status"]["podIP"].is_string());
            self.api
                .until(
                    Kind::Pod,
                    namespace,
                    &format!("{set}-{ordinal}"),
                    "an address",
                    has,
                )
                .await;
        }
    }

    /// Gives an existing Pod this address.
    async fn runs_with(&self, namespace: &str, pod: &str, address: &str) {
        self.api
            .until(Kind::Pod, namespace, pod, "a Pod", |pod| pod.is_some())
            .await;
        let status = json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]});
        self.api
            .patch_status(
                Kind::Pod,
                namespace,
                pod,
                "kubelet",
                &json!({"status": status}),
            )
            .await;
    }

    /// Creates a Pod of no StatefulSet that runs with this address.
    async fn loose(&self, namespace: &str, name: &str, address: &str) {
        let metadata = json!({"namespace": namespace, "name": name, "annotations": {"ipam.antrea.io/ippools": "pods"}});
        let pod = json!({"metadata": metadata, "spec": {"containers": [{"name": "only", "image": "none"}]}});
        self.api.create(Kind::Pod, &pod).await;
        self.runs_with(namespace, name, address).await;
    }

    /// Creates an Egress with an address that this writer wrote. If `node` is not empty, an agent
    /// says that this Node hosts it.
    async fn egress(&self, name: &str, writer: &str, address: &str, node: &str) {
        self.api
            .create(
                Kind::Egress,
                &egress(name, &json!({"externalIPPool": "external"})),
            )
            .await;
        self.api
            .patch_as(
                Kind::Egress,
                name,
                writer,
                &json!({"spec": {"egressIP": address}}),
            )
            .await;
        if !node.is_empty() {
            let status = json!({"status": {"egressNode": node, "egressIP": address}});
            self.api
                .patch_status(Kind::Egress, "", name, "antrea-agent", &status)
                .await;
        }
    }

    /// Creates a Service with this load-balancer address of the pool `external`.
    async fn service(&self, namespace: &str, name: &str, address: &str) {
        let annotations = json!({"service.antrea.io/external-ip-pool": "external"});
        let service = json!({
            "metadata": {"namespace": namespace, "name": name, "annotations": annotations},
            "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]},
        });
        self.api.create(Kind::Service, &service).await;
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}});
        self.api
            .patch_status(Kind::Service, namespace, name, "antrea-controller", &status)
            .await;
    }

    /// Creates Nodes, the pool `pods` from 10.9.0.10 to `last`, and the pool `external`.
    async fn pools(&self, last: &str) {
        for name in ["node1", "node2", "node3"] {
            self.api.create(Kind::Node, &node(name)).await;
        }
        self.api
            .create(
                Kind::IpPool,
                &pool("pods", &[range("10.9.0.10", last)], "10.9.0.1", 24),
            )
            .await;
        self.api
            .create(
                Kind::ExternalIpPool,
                &external_pool("external", &[range("1.1.1.1", "1.1.1.30")]),
            )
            .await;
    }
}

/// Leaves StatefulSets and Pods behind: a whole StatefulSet, one that was scaled down, one whose
/// Pods have addresses of no reservation, one without anything, and a Pod of no StatefulSet.
/// Returns the entries.
async fn leave_pods(fixture: &Fixture, space: &str) -> Vec<Value> {
    let mut list = each("10.9.0.20", 0..3, (space, "web"), reserved);
    list.extend(each("10.9.0.30", 0..3, (space, "scaled"), reserved));
    fixture.lists(&list).await;
    for (name, replicas) in [("web", 3), ("scaled", 3), ("flying", 2), ("late", 2)] {
        fixture
            .api
            .create(Kind::StatefulSet, &set(space, name, replicas, "pods"))
            .await;
    }
    fixture.has_run(space, "web", 0..3).await;
    fixture.has_run(space, "scaled", 0..3).await;
    fixture
        .api
        .patch(
            Kind::StatefulSet,
            space,
            "scaled",
            &json!({"spec": {"replicas": 1}}),
        )
        .await;
    for pod in ["scaled-1", "scaled-2"] {
        fixture
            .api
            .until(Kind::Pod, space, pod, "no Pod", |pod| pod.is_none())
            .await;
    }
    fixture.runs_with(space, "flying-0", "10.9.0.40").await;
    fixture.runs_with(space, "flying-1", "10.9.0.41").await;
    fixture.loose(space, "loose", "10.9.0.45").await;
    let mut list = each("10.9.0.20", 0..3, (space, "web"), of_ordinal);
    list.extend(each("10.9.0.30", 0..1, (space, "scaled"), of_ordinal));
    list.extend(each("10.9.0.31", 1..3, (space, "scaled"), reserved));
    list.push(of_pod("10.9.0.40", space, "flying-0"));
    list.push(of_pod("10.9.0.41", space, "flying-1"));
    list.push(of_pod("10.9.0.45", space, "loose"));
    fixture.lists(&list).await;
    list
}

/// Each Egress with its address and its Node. The ring would choose node1, node3 and node1.
const PLACED: [(&str, &str, &str); 3] = [
    ("chosen", "1.1.1.1", "node2"),
    ("asked", "1.1.1.11", "node2"),
    ("second", "1.1.1.21", "node3"),
];

async fn leave_egresses(fixture: &Fixture, space: &str) {
    // This Egress comes first in every order, and has no address. It must not get one of the
    // others.
    fixture
        .api
        .create(
            Kind::Egress,
            &egress("a-new-one", &json!({"externalIPPool": "external"})),
        )
        .await;
    for (name, address, node) in PLACED {
        let writer = if name == "asked" {
            "kubectl"
        } else {
            "antrea-controller"
        };
        fixture.egress(name, writer, address, node).await;
    }
    fixture.service(space, "balanced", "1.1.1.2").await;
}

/// The Pod that an entry is for. An ordinal takes over what its Pod holds, so both count as the
/// same owner.
fn owner(entry: &Value) -> String {
    let set = &entry["owner"]["statefulSet"];
    let pod = &entry["owner"]["pod"];
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    if set.is_object() {
        format!(
            "{}/{}-{}",
            text(&set["namespace"]),
            text(&set["name"]),
            set["index"].as_u64().unwrap_or(0)
        )
    } else {
        format!(
            "{}/{}",
            pod["namespace"].as_str().unwrap_or_default(),
            pod["name"].as_str().unwrap_or_default()
        )
    }
}

fn owners(list: &[Value]) -> BTreeMap<String, String> {
    list.iter()
        .map(|entry| {
            (
                entry["ipAddress"].as_str().expect("an address").to_owned(),
                owner(entry),
            )
        })
        .collect()
}

/// Checks that no version of any object has ever shown something else than what was left.
fn nothing_moved(recorder: &Recorder, left: &[Value]) {
    let left = owners(left);
    for version in recorder.of(Kind::IpPool, "pods") {
        let now = owners(version["status"]["ipAddresses"].as_array().expect("a list"));
        let lost: Vec<_> = left
            .iter()
            .filter(|(address, owner)| now.get(*address) != Some(owner))
            .collect();
        assert!(lost.is_empty(), "{lost:?} of {version:#?}");
    }
    for (name, address, node) in PLACED {
        let versions = recorder.of(Kind::Egress, name);
        for version in &versions {
            let spec = &version["spec"];
            let status = &version["status"];
            let now = (
                &spec["egressIP"],
                &status["egressIP"],
                &status["egressNode"],
            );
            assert_eq!(
                now,
                (&json!(address), &json!(address), &json!(node)),
                "{name}"
            );
        }
        assert!(
            versions
                .iter()
                .any(|it| it["status"]["holdfast"].is_object()),
            "{name} was never written"
        );
    }
}

/// All changes of the ledger, in order.
async fn feed(harness: &Harness) -> Vec<Change> {
    let last = harness.rows().await.revision;
    let mut watch = harness.ledger_client().watch(WatchRequest {
        after_revision: Some(0),
        ..WatchRequest::default()
    });
    let mut changes = Vec::new();
    loop {
        let next = tokio::time::timeout(PATIENCE, watch.next())
            .await
            .expect("goes on")
            .expect("goes on");
        let reached = next
            .changes
            .last()
            .is_some_and(|change| change.revision >= last);
        changes.extend(next.changes);
        if reached {
            return changes;
        }
    }
}

/// The addresses that were granted before the adoption began, during it, and since.
async fn granted(harness: &Harness) -> [BTreeSet<String>; 3] {
    let mut granted = [BTreeSet::new(), BTreeSet::new(), BTreeSet::new()];
    let mut at = 0;
    for change in feed(harness).await {
        match change.event.as_str() {
            "AdoptionBegun" => at += 1,
            "AdoptionEnded" => {
                assert!(change.text.ends_with("with 0 conflicts"), "{change:?}");
                at += 1;
            }
            "Granted" => granted[at].extend(change.address),
            _ => {}
        }
    }
    assert_eq!(at, 2, "it began and ended once");
    granted
}

/// What must be the same under each leader.
#[derive(Debug, PartialEq, Eq)]
struct Kept {
    held: BTreeMap<IpAddr, Held>,
    /// The Node of each address, and the revision since which it is there.
    placed: BTreeMap<IpAddr, (String, u64)>,
    adoption: String,
}

fn kept(rows: &Rows) -> Kept {
    Kept {
        held: rows
            .grants
            .iter()
            .map(|(address, grant)| (*address, grant.held.clone()))
            .collect(),
        placed: rows
            .placements
            .iter()
            .map(|(address, row)| (*address, (row.node.to_string(), row.stamp.revision)))
            .collect(),
        adoption: format!("{:?}", rows.adoption),
    }
}

fn holder<'a>(rows: &'a Rows, address: &str) -> &'a Held {
    &rows.grants[&address.parse::<IpAddr>().expect("an address")].held
}

/// What each replica says about its bridge, by the replica's name.
fn bridges(harness: &Harness) -> BTreeMap<String, Value> {
    let status = harness
        .group
        .holdfast(&["status", "-o", "json"])
        .expect(0)
        .json();
    let replicas = status["items"].as_array().expect("replicas").iter();
    let bridges: BTreeMap<String, Value> = replicas
        .map(|it| {
            (
                it["name"].as_str().expect("a name").to_owned(),
                it["kubernetes"].clone(),
            )
        })
        .collect();
    assert_eq!(bridges.len(), 3, "{status:#?}");
    bridges
}

/// The claims that were skipped, and the one replica that lists them. It is the one that adopted.
fn passed_over(harness: &Harness) -> (String, Vec<(String, String)>) {
    let bridges = bridges(harness);
    let mut listing = bridges
        .iter()
        .filter(|(_, bridge)| bridge["passedOver"] != json!([]));
    let (name, bridge) = listing.next().unwrap_or_else(|| panic!("{bridges:#?}"));
    assert!(listing.next().is_none(), "{bridges:#?}");
    let listed = bridge["passedOver"].as_array().expect("a list").iter();
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let listed: Vec<_> = listed
        .map(|it| (text(&it["object"]), text(&it["why"])))
        .collect();
    assert_eq!(bridge["passedOverTotal"], listed.len());
    (name.clone(), listed)
}

/// The conflicts, which every replica lists.
fn conflicts(harness: &Harness) -> Vec<String> {
    let bridges: Vec<Value> = bridges(harness).into_values().collect();
    assert!(
        bridges
            .iter()
            .all(|it| it["conflicts"] == bridges[0]["conflicts"]),
        "{bridges:#?}"
    );
    let conflicts: Vec<String> =
        serde_json::from_value(bridges[0]["conflicts"].clone()).expect("texts");
    assert_eq!(bridges[0]["conflictsTotal"], conflicts.len());
    conflicts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_that_antrea_left_is_adopted() {
    let fixture = Fixture::empty().await;
    let _kubelet = Kubelet::of_harnesses(fixture.api.client.clone(), Addresses::Reserved);
    let space = fixture.namespace("left").await;
    fixture.pools("10.9.0.60").await;
    let left = leave_pods(&fixture, &space).await;
    leave_egresses(&fixture, &space).await;
    let mut recorder = Recorder::start(&fixture.api).await;
    let mut harness = fixture.start_group(&[]);
    let world = harness.quiescent().await;
    assert_eq!(conflicts(&harness), Vec::<String>::new());
    nothing_moved(&recorder, &left);
    for (name, address, node) in PLACED {
        assert_eq!(*holder(&world.rows, address), Held::Egress(name.into()));
        assert_eq!(
            world.rows.placements[&address.parse::<IpAddr>().expect("an address")].node,
            node
        );
        let item = &world.rows.egresses[name].items[0];
        let (asked, chosen) = if name == "asked" {
            (Some(address), None)
        } else {
            (None, Some(address))
        };
        let text = |address: Option<IpAddr>| address.map(|address| address.to_string());
        assert_eq!(
            (text(item.asked).as_deref(), text(item.chosen).as_deref()),
            (asked, chosen),
            "{name}"
        );
    }
    assert_eq!(
        *holder(&world.rows, "1.1.1.2"),
        Held::Other(format!("Service {space}/balanced"))
    );
    assert_eq!(
        *holder(&world.rows, "10.9.0.45"),
        Held::Other(format!("{space}/loose"))
    );

    // Addresses that were not there before are chosen only once the adoption is complete.
    let [before, adopted, since] = granted(&harness).await;
    let all: BTreeSet<String> = owners(&left)
        .into_keys()
        .chain(PLACED.map(|it| it.1.to_owned()))
        .chain(["1.1.1.2".to_owned()])
        .collect();
    assert_eq!((before, adopted), (BTreeSet::new(), all));
    let new = run_of("10.9.0.10", 2)
        .into_iter()
        .chain(["1.1.1.3".to_owned()])
        .collect();
    assert_eq!(since, new);
    harness
        .holds("pods", (&space, "flying"), 0, &run_of("10.9.0.40", 2))
        .await;
    harness
        .holds("pods", (&space, "late"), 0, &run_of("10.9.0.10", 2))
        .await;
    goes_on(&harness, &space).await;
    same_under_others(&mut harness, &space).await;
    recorder.never_fell();
    external_pool_goes(&harness, &space).await;
    harness.end().await;
}

/// Work continues where Antrea left it: new Pods get free addresses, and existing reservations are
/// used.
async fn goes_on(harness: &Harness, space: &str) {
    harness
        .api
        .create(Kind::StatefulSet, &set(space, "new", 2, "pods"))
        .await;
    harness
        .holds("pods", (space, "new"), 0, &run_of("10.9.0.12", 2))
        .await;
    harness.scale(space, "scaled", 3).await;
    let pods = harness.runs(space, "scaled", 0..3).await;
    let addresses: Vec<_> = pods
        .values()
        .map(|pod| pod["status"]["podIP"].as_str().expect("an address"))
        .collect();
    assert_eq!(addresses, run_of("10.9.0.30", 3));
    // The next Pod gets the address that its ordinal has taken over.
    let previous = harness
        .api
        .get(Kind::Pod, space, "flying-0")
        .await
        .expect("it runs")["metadata"]["uid"]
        .take();
    harness.api.delete(Kind::Pod, space, "flying-0").await;
    let is_next =
        |pod: &Value| pod["metadata"]["uid"] != previous && pod["status"]["podIP"] == "10.9.0.40";
    harness
        .api
        .until(Kind::Pod, space, "flying-0", "the same address", |pod| {
            pod.is_some_and(is_next)
        })
        .await;
    harness
        .api
        .create(
            Kind::Egress,
            &egress("new", &json!({"externalIPPool": "external"})),
        )
        .await;
    let fourth =
        |egress: Option<&Value>| egress.is_some_and(|it| it["spec"]["egressIP"] == "1.1.1.4");
    harness
        .api
        .until(Kind::Egress, "", "new", "an address", fourth)
        .await;
}

/// A new leader adopts nothing, and neither does a later start. What the ledger says is restored.
async fn same_under_others(harness: &mut Harness, space: &str) {
    let before = kept(&harness.quiescent().await.rows);
    let leader = harness.leader().await;
    harness.group.kill(leader);
    harness.leader_but(Some(leader)).await;
    harness.group.start_replica(leader);
    harness.seen().await;
    assert_eq!(kept(&harness.quiescent().await.rows), before);

    (0..3).for_each(|at| harness.group.kill(at));
    let pool = harness
        .api
        .get(Kind::IpPool, "", "pods")
        .await
        .expect("is there");
    let mut list = pool["status"]["ipAddresses"]
        .as_array()
        .expect("a list")
        .clone();
    list.push(reserved("10.9.0.50", space, "web", 3));
    harness.lists(&list).await;
    let status = json!({"status": {"egressNode": "node1", "egressIP": "1.1.1.1"}});
    harness
        .api
        .patch_status(Kind::Egress, "", "chosen", "antrea-agent", &status)
        .await;
    (0..3).for_each(|at| harness.group.start_replica(at));
    harness.leader().await;
    let after = harness.quiescent().await;
    assert_eq!(kept(&after.rows), before);
    assert_eq!(after.egresses["chosen"]["status"]["egressNode"], "node2");
}

/// The external pool is deleted. The chosen addresses disappear, a user's stays in its spec, and a
/// Service's is still held.
async fn external_pool_goes(harness: &Harness, space: &str) {
    harness
        .api
        .delete(Kind::ExternalIpPool, "", "external")
        .await;
    let has = |address: Value| {
        move |egress: Option<&Value>| egress.is_some_and(|it| it["spec"]["egressIP"] == address)
    };
    for name in ["chosen", "second"] {
        harness
            .api
            .until(Kind::Egress, "", name, "no address", has(Value::Null))
            .await;
    }
    harness
        .condition(
            Kind::Egress,
            "asked",
            "IPAllocated",
            "False",
            "AllocationError",
        )
        .await;
    let world = harness.quiescent().await;
    assert_eq!(world.egresses["asked"]["spec"]["egressIP"], "1.1.1.11");
    assert_eq!(
        *holder(&world.rows, "1.1.1.2"),
        Held::Other(format!("Service {space}/balanced"))
    );
}

/// Leaves objects behind that contradict each other. Of each pair the claim that must fail is
/// listed first.
async fn leave_contradictions(fixture: &Fixture, space: &str) {
    let kubelet = Kubelet::of_harnesses(fixture.api.client.clone(), Addresses::Reserved);
    fixture
        .lists(&each("10.9.0.10", 0..2, (space, "web"), reserved))
        .await;
    for (name, replicas) in [("web", 2), ("rival", 1)] {
        fixture
            .api
            .create(Kind::StatefulSet, &set(space, name, replicas, "pods"))
            .await;
    }
    fixture.has_run(space, "web", 0..2).await;
    // The kubelet must not give the rival's Pod the address that its entry names.
    drop(kubelet);
    for (name, address) in [
        ("loose", "10.9.0.12"),
        ("holder", "10.9.0.13"),
        ("other", "10.9.0.14"),
    ] {
        fixture.loose(space, name, address).await;
    }
    let rival = |address: &str, index| reserved(address, space, "rival", index);
    fixture
        .lists(&[
            rival("10.9.0.10", 0),
            rival("10.9.0.11", 1),
            rival("10.9.0.12", 2),
            of_pod("10.9.0.13", space, "other"),
            of_pod("10.9.0.13", space, "holder"),
            rival("10.9.0.200", 3),
            of_ordinal("10.9.0.10", space, "web", 0),
            // The agent has not written yet that the Pod runs.
            reserved("10.9.0.11", space, "web", 1),
            of_ordinal("10.9.0.15", space, "gone", 0),
            reserved("10.9.0.300", space, "web", 1),
            json!({"ipAddress": "10.9.0.16", "owner": {"name": ""}}),
        ])
        .await;
    // Antrea allows pools to overlap. In the ledger the addresses belong to the first pool.
    fixture
        .api
        .create(
            Kind::IpPool,
            &pool("wide", &[range("10.9.0.14", "10.9.0.99")], "10.9.0.1", 24),
        )
        .await;
    let list = json!({"status": {"ipAddresses": [of_pod("10.9.0.14", space, "other")]}});
    fixture
        .api
        .patch_status(Kind::IpPool, "", "wide", "antrea-agent", &list)
        .await;

    fixture.egress("first", "kubectl", "1.1.1.1", "node1").await;
    fixture.egress("second", "kubectl", "1.1.1.1", "").await;
    fixture.egress("third", "kubectl", "1.1.1.2", "node1").await;
    fixture
        .egress("fourth", "antrea-controller", "1.1.1.1", "")
        .await;
    fixture.service(space, "balanced", "1.1.1.2").await;
}

/// Waits for one Event about an object for each of these addresses.
async fn has_events(harness: &Harness, kind: Kind, name: &str, reason: &str, addresses: &[&str]) {
    let deadline = std::time::Instant::now() + PATIENCE;
    loop {
        let events = harness.events(kind, name, reason).await;
        let notes: Vec<_> = events
            .iter()
            .map(|event| event["note"].as_str().expect("text"))
            .collect();
        if notes.len() >= addresses.len() {
            assert_eq!(notes.len(), addresses.len(), "{notes:#?}");
            for address in addresses {
                let of: Vec<_> = notes.iter().filter(|note| note.contains(address)).collect();
                assert_eq!(of.len(), 1, "{address}: {notes:#?}");
            }
            assert!(
                events.iter().all(|event| event["series"].is_null()),
                "{events:#?}"
            );
            return;
        }
        assert!(
            std::time::Instant::now() < deadline,
            "{kind:?} {name} {reason}: {notes:#?}"
        );
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_claims_are_reported_and_take_nothing_from_running_pods() {
    let fixture = Fixture::empty().await;
    let space = fixture.namespace("contradict").await;
    fixture.pools("10.9.0.29").await;
    leave_contradictions(&fixture, &space).await;
    let mut harness = fixture.start_group(&[]);
    harness
        .ledger("what was left", |rows| {
            rows.adoption.as_ref().is_some_and(|row| row.complete)
        })
        .await;
    // The list is now the ledger's, so the claims can no longer be read there.
    let written =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["holdfast"].is_object());
    harness
        .api
        .until(Kind::IpPool, "", "pods", "the ledger's word", written)
        .await;
    keeps_what_runs(&harness.quiescent().await, &space);

    let rival = ["10.9.0.10 ", "10.9.0.11 ", "10.9.0.12 ", "10.9.0.200 "];
    has_events(
        &harness,
        Kind::StatefulSet,
        "rival",
        "AdoptConflict",
        &rival,
    )
    .await;
    has_events(
        &harness,
        Kind::Pod,
        "other",
        "AdoptConflict",
        &["10.9.0.13 ", "10.9.0.14 "],
    )
    .await;
    for (name, address) in [
        ("second", "1.1.1.1 "),
        ("third", "1.1.1.2 "),
        ("fourth", "1.1.1.1 "),
    ] {
        has_events(&harness, Kind::Egress, name, "AdoptConflict", &[address]).await;
    }
    let nobodys = ["10.9.0.15", "10.9.0.16", "10.9.0.300"];
    has_events(&harness, Kind::IpPool, "pods", "NotAdopted", &nobodys).await;
    let listed = conflicts(&harness);
    assert_eq!(listed.len(), 9, "{listed:#?}");
    let log = harness.log();
    let warned = |text: &str| {
        log.iter()
            .filter(|line| line.contains("WARN") && line.contains(text))
            .count()
    };
    for conflict in &listed {
        assert_eq!(warned(conflict), 1, "{conflict}: {log:#?}");
    }
    for address in nobodys {
        assert_eq!(warned(address), 1, "{address}: {log:#?}");
    }
    tells_what_nobody_has(&mut harness, nobodys, &listed).await;

    // All free addresses are given away. None of them is that of a running Pod.
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    harness
        .holds("pods", (&space, "rival"), 0, &run_of("10.9.0.15", 1))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "fill", 14, "pods"))
        .await;
    harness
        .holds("pods", (&space, "fill"), 0, &run_of("10.9.0.16", 14))
        .await;
    harness.runs(&space, "fill", 0..14).await;
    harness.runs(&space, "rival", 0..1).await;
    let world = harness.quiescent().await;
    keeps_what_runs(&world, &space);
    assert_eq!(world.pools["pods"]["status"]["usage"]["free"], 0);
    no_address_twice(&harness.api).await;
    harness.end().await;
}

/// `holdfast status` lists the skipped claims beside the conflicts. Only the replica that adopted
/// knows the skipped claims, until its process exits. All replicas know the conflicts permanently.
async fn tells_what_nobody_has(
    harness: &mut Harness,
    addresses: [&str; 3],
    conflicts_listed: &[String],
) {
    let (adopter, listed) = passed_over(harness);
    assert_eq!(listed.len(), addresses.len(), "{listed:#?}");
    for address in addresses {
        let of: Vec<_> = listed
            .iter()
            .filter(|(object, why)| object == "IPPool pods" && why.contains(address))
            .collect();
        assert_eq!(of.len(), 1, "{address}: {listed:#?}");
        assert!(
            !conflicts_listed
                .iter()
                .any(|conflict| conflict.contains(&format!("{address} "))),
            "{conflicts_listed:#?}"
        );
    }
    let in_text = |harness: &Harness| {
        let text = harness.group.holdfast(&["status", "--all"]).expect(0).out;
        let line =
            |(object, why): &(String, String)| format!("  skipped during import: {object}: {why}");
        let count = |wanted: &String| text.lines().filter(|line| *line == wanted.as_str()).count();
        assert!(listed.iter().all(|it| count(&line(it)) == 1), "{text}");
        let conflict = |conflict: &String| format!("  import conflict: {conflict}");
        assert!(
            conflicts_listed.iter().all(|it| count(&conflict(it)) == 1),
            "{text}"
        );
    };
    in_text(harness);
    let at = (0..3)
        .find(|at| LocalCluster::name(*at) == adopter)
        .expect("a replica");
    if harness.leader().await == at {
        harness.group.holdfast(&["leader", "transfer"]).expect(0);
    }
    harness.leader_but(Some(at)).await;
    harness.seen().await;
    assert_eq!(passed_over(harness), (adopter, listed.clone()));
    in_text(harness);
    harness.group.kill(at);
    harness.group.start_replica(at);
    harness.leader().await;
    harness.seen().await;
    assert_eq!(conflicts(harness), conflicts_listed);
    let passed_over: Vec<_> = bridges(harness)
        .into_values()
        .map(|bridge| bridge["passedOver"].clone())
        .collect();
    assert_eq!(passed_over, vec![json!([]); 3]);
}

/// Checks that each running Pod has the address that it ran with, and that the Egresses have the
/// addresses that nobody had before them.
fn keeps_what_runs(world: &World, space: &str) {
    let rows = &world.rows;
    let ordinal = |ordinal| Held::Ordinal {
        namespace: space.to_owned(),
        name: "web".to_owned(),
        ordinal,
        former: false,
    };
    assert_eq!(*holder(rows, "10.9.0.10"), ordinal(0));
    assert_eq!(*holder(rows, "10.9.0.11"), ordinal(1));
    for (name, address) in [
        ("loose", "10.9.0.12"),
        ("holder", "10.9.0.13"),
        ("other", "10.9.0.14"),
    ] {
        assert_eq!(
            *holder(rows, address),
            Held::Other(format!("{space}/{name}"))
        );
    }
    assert_eq!(*holder(rows, "1.1.1.1"), Held::Egress("first".into()));
    assert_eq!(
        *holder(rows, "1.1.1.2"),
        Held::Other(format!("Service {space}/balanced"))
    );
    let spec = |name: &str| world.egresses[name]["spec"]["egressIP"].clone();
    // A user's address stays in the spec. One that was chosen is chosen again.
    assert_eq!(
        (spec("second"), spec("third"), spec("fourth")),
        (json!("1.1.1.1"), json!("1.1.1.2"), json!("1.1.1.3"))
    );
}

/// Checks that no two Pods run with the same address.
async fn no_address_twice(api: &Api) {
    let mut seen = BTreeMap::new();
    for pod in api.list(Kind::Pod).await {
        if let Some(address) = pod["status"]["podIP"].as_str() {
            let twice = seen.insert(address.to_owned(), pod["metadata"]["name"].clone());
            assert_eq!(twice, None, "{address} of {}", pod["metadata"]["name"]);
        }
    }
}
