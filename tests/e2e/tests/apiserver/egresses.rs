//! Egress IP allocation from ExternalIPPools, and assignment to Nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_e2e::harness::{
    Harness, Kind, Rows, World, cidr, egress, external_pool, node, range, ready,
};
use holdfast_statemachine::row::PlacementRow;
use serde_json::{Value, json};

/// Each Egress with its Node. An empty name is no Node.
type Placed<'a> = &'a [(&'a str, &'a str)];

#[easy_ext::ext(EgressesSteps)]
impl Harness {
    /// Waits until these Egresses are on these Nodes.
    async fn placed(&self, wanted: Placed<'_>) {
        for (name, node) in wanted {
            let on = |egress: Option<&Value>| {
                egress.is_some_and(|egress| egress["status"]["egressNode"].as_str() == Some(node))
            };
            self.api
                .until(Kind::Egress, "", name, &format!("the Node {node:?}"), on)
                .await;
        }
    }

    /// Creates Nodes that are Ready.
    async fn nodes(&self, names: &[&str]) {
        for name in names {
            self.api.create(Kind::Node, &node(name)).await;
        }
    }

    /// Changes a Node, and waits until the ledger knows the change. `change` is a merge patch of
    /// its metadata.
    async fn change_node(&self, name: &str, mut change: Value) {
        let version = self.rows().await.revision.to_string();
        change["labels"]["changed"] = version.as_str().into();
        self.api
            .patch(Kind::Node, "", name, &json!({"metadata": change}))
            .await;
        let known = |rows: &Rows| {
            rows.nodes
                .get(name)
                .and_then(|row| row.labels.get("changed"))
                .map(|it| &**it)
                == Some(&*version)
        };
        self.ledger(&format!("the change of {name}"), known).await;
    }

    /// Sets how many addresses a Node may host. `null` stands for the default.
    async fn capacity(&self, name: &str, capacity: impl Into<Value>) {
        let capacity: Value = capacity.into();
        self.change_node(
            name,
            json!({"annotations": {"node.antrea.io/max-egress-ips": capacity}}),
        )
        .await;
    }

    /// Sets the condition Ready of a Node.
    async fn ready(&self, name: &str, status: &str) {
        let patch = json!({"status": {"conditions": [ready(status)]}});
        self.api
            .patch_status(Kind::Node, "", name, "kubelet", &patch)
            .await;
    }

    /// Waits until an Egress has this address in its spec. `null` stands for none.
    async fn address(&self, name: &str, address: impl Into<Value>) {
        let address: Value = address.into();
        let has = |egress: Option<&Value>| {
            egress.is_some_and(|egress| egress["spec"]["egressIP"] == address)
        };
        self.api
            .until(
                Kind::Egress,
                "",
                name,
                &format!("spec.egressIP {address}"),
                has,
            )
            .await;
    }
}

/// The Node of every egress IP, and the revision since which it is there.
fn epochs(world: &World) -> BTreeMap<String, (String, String, u64)> {
    let placed = world.rows.placements.iter();
    let epoch = |(address, row): (&IpAddr, &PlacementRow)| {
        (
            row.egress.to_string(),
            (
                address.to_string(),
                row.node.to_string(),
                row.stamp.revision,
            ),
        )
    };
    placed.map(epoch).collect()
}

/// The Egresses that have another Node or another address than before.
fn moved(before: &World, after: &World) -> Vec<String> {
    let before = epochs(before);
    let after = epochs(after);
    let mut names: Vec<_> = before.keys().chain(after.keys()).cloned().collect();
    names.sort();
    names.dedup();
    names
        .into_iter()
        .filter(|name| before.get(name) != after.get(name))
        .collect()
}

/// The Egresses of Antrea's own test vectors, each with its address.
const ABC: [(&str, &str); 3] = [("a", "1.1.1.1"), ("b", "1.1.1.11"), ("c", "1.1.1.21")];

async fn abc(harness: &Harness) {
    for (name, address) in ABC {
        let fields = json!({"externalIPPool": "external", "egressIP": address});
        harness
            .api
            .create(Kind::Egress, &egress(name, &fields))
            .await;
    }
}

/// Replicas that place like Antrea: they recompute all placements at each change.
async fn as_antrea() -> Harness {
    let harness = Harness::start().await;
    harness
        .group
        .holdfast(&["settings", "set", "--policy", "consistent-hash"])
        .expect(0);
    let external = external_pool("external", &[range("1.1.1.1", "1.1.1.30")]);
    harness.api.create(Kind::ExternalIpPool, &external).await;
    harness
}

fn default_capacity(harness: &Harness, capacity: u32) {
    harness
        .group
        .holdfast(&[
            "settings",
            "set",
            "--default-capacity",
            &capacity.to_string(),
        ])
        .expect(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn placements_of_antreas_vectors() {
    let harness = as_antrea().await;
    let all = ["node1", "node2", "node3"];
    harness.nodes(&all).await;
    abc(&harness).await;
    default_capacity(&harness, 3);
    harness
        .placed(&[("a", "node1"), ("b", "node3"), ("c", "node1")])
        .await;
    harness.quiescent().await;
    for (name, capacity) in [("node1", "0"), ("node2", "2"), ("node3", "0")] {
        harness.capacity(name, capacity).await;
    }
    harness
        .placed(&[("a", "node2"), ("b", "node2"), ("c", "")])
        .await;
    harness.quiescent().await;
    for name in all {
        harness.capacity(name, Value::Null).await;
    }
    default_capacity(&harness, 1);
    harness
        .placed(&[("a", "node1"), ("b", "node3"), ("c", "node2")])
        .await;
    harness.api.delete(Kind::Node, "", "node2").await;
    harness
        .placed(&[("a", "node1"), ("b", "node3"), ("c", "")])
        .await;
    harness.quiescent().await;
    // From here on the ring alone decides.
    for name in ["b", "c"] {
        harness.api.delete(Kind::Egress, "", name).await;
    }
    for name in ["node1", "node3"] {
        harness.api.delete(Kind::Node, "", name).await;
    }
    harness.placed(&[("a", "")]).await;
    let mut there = 0;
    for (count, wanted) in [
        (1, "node-0"),
        (3, "node-1"),
        (10, "node-1"),
        (100, "node-79"),
    ] {
        for number in there..count {
            harness.nodes(&[&format!("node-{number}")]).await;
        }
        there = count;
        harness
            .ledger("all Nodes", |rows| rows.nodes.len() == count)
            .await;
        harness.placed(&[("a", wanted)]).await;
    }
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sequence_of_antreas_own_test() {
    let harness = as_antrea().await;
    default_capacity(&harness, 2);
    harness.nodes(&["node1", "node2"]).await;
    abc(&harness).await;
    harness
        .placed(&[("a", "node1"), ("b", "node2"), ("c", "node1")])
        .await;
    let mut before = harness.quiescent().await;
    let mut step = async |number: u32, placed: Placed<'_>, changed: &[&str]| {
        harness.placed(placed).await;
        let after = harness.quiescent().await;
        assert_eq!(moved(&before, &after), changed, "step {number}");
        before = after;
    };
    harness
        .api
        .patch(
            Kind::Egress,
            "",
            "a",
            &json!({"spec": {"egressIP": "1.1.1.5"}}),
        )
        .await;
    step(2, &[("a", "node2"), ("b", "node2"), ("c", "node1")], &["a"]).await;
    harness.api.delete(Kind::Node, "", "node2").await;
    step(
        3,
        &[("a", "node1"), ("b", "node1"), ("c", "")],
        &["a", "b", "c"],
    )
    .await;
    harness.api.delete(Kind::Egress, "", "a").await;
    step(4, &[("b", "node1"), ("c", "node1")], &["a", "c"]).await;
    let fields = json!({"externalIPPool": "external", "egressIP": "1.1.1.1"});
    harness
        .api
        .create(Kind::Egress, &egress("d", &fields))
        .await;
    step(5, &[("b", "node1"), ("c", "node1"), ("d", "")], &[]).await;
    harness.nodes(&["node2"]).await;
    step(
        6,
        &[("b", "node2"), ("c", "node1"), ("d", "node1")],
        &["b", "d"],
    )
    .await;
    harness.capacity("node1", "invalid-value").await;
    step(7, &[("b", "node2"), ("c", "node1"), ("d", "node1")], &[]).await;
    harness.capacity("node1", "1").await;
    step(8, &[("b", "node2"), ("c", "node1"), ("d", "node2")], &["d"]).await;
    harness.capacity("node1", Value::Null).await;
    step(9, &[("b", "node2"), ("c", "node1"), ("d", "node1")], &["d"]).await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_of_egresses() {
    let harness = Harness::start().await;
    let api = &harness.api;
    harness.nodes(&["node1"]).await;
    let chosen = |name: &str| egress(name, &json!({"externalIPPool": "external"}));
    let asked = |name: &str, address: &str| {
        egress(
            name,
            &json!({"externalIPPool": "external", "egressIP": address}),
        )
    };
    // An Egress may be created before its pool.
    api.create(Kind::Egress, &chosen("first")).await;
    harness
        .condition(
            Kind::Egress,
            "first",
            "IPAllocated",
            "False",
            "AllocationError",
        )
        .await;
    let ranges = [cidr("1.1.1.0/30"), range("1.1.2.10", "1.1.2.12")];
    api.create(Kind::ExternalIpPool, &external_pool("external", &ranges))
        .await;
    harness.address("first", "1.1.1.1").await;
    harness
        .condition(Kind::Egress, "first", "IPAllocated", "True", "Allocated")
        .await;
    let assigned = harness
        .condition(Kind::Egress, "first", "IPAssigned", "True", "Assigned")
        .await;
    assert_eq!(
        assigned["message"],
        "assigned to Node node1, not confirmed by an agent"
    );
    api.create(Kind::Egress, &asked("second", "1.1.1.2")).await;
    api.create(Kind::Egress, &chosen("third")).await;
    harness.address("third", "1.1.2.10").await;
    // One address is outside of the pool, and the other belongs to another Egress.
    for (name, address) in [("outside", "1.1.1.3"), ("taken", "1.1.1.1")] {
        api.create(Kind::Egress, &asked(name, address)).await;
        let why = harness
            .condition(
                Kind::Egress,
                name,
                "IPAllocated",
                "False",
                "AllocationError",
            )
            .await;
        assert!(
            why["message"]
                .as_str()
                .is_some_and(|it| it.contains(address)),
            "{why}"
        );
        harness
            .condition(Kind::Egress, name, "IPAssigned", "False", "AssignmentError")
            .await;
    }
    harness.quiescent().await;
    // There is no address left for the last Egress. It gets the next one that is freed.
    for (name, address) in [("fourth", "1.1.2.11"), ("fifth", "1.1.2.12")] {
        api.create(Kind::Egress, &chosen(name)).await;
        harness.address(name, address).await;
    }
    api.create(Kind::Egress, &chosen("waits")).await;
    harness
        .condition(
            Kind::Egress,
            "waits",
            "IPAllocated",
            "False",
            "AllocationError",
        )
        .await;
    harness
        .condition(
            Kind::ExternalIpPool,
            "external",
            "Exhausted",
            "True",
            "NoneFree",
        )
        .await;
    let columns = harness
        .control_plane()
        .kubectl(&["get", "eip", "external"])
        .expect(0)
        .out;
    let columns: Vec<_> = columns
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .take(3)
        .collect();
    assert_eq!(columns, ["external", "5", "5"]);
    let columns = harness
        .control_plane()
        .kubectl(&["get", "eg", "first"])
        .expect(0)
        .out;
    let columns: Vec<_> = columns
        .lines()
        .nth(1)
        .expect("a row")
        .split_whitespace()
        .collect();
    assert_eq!((columns[1], columns[3]), ("1.1.1.1", "node1"));
    api.delete(Kind::Egress, "", "third").await;
    harness.address("waits", "1.1.2.10").await;
    api.delete(Kind::Egress, "", "first").await;
    harness
        .condition(Kind::Egress, "taken", "IPAllocated", "True", "Allocated")
        .await;
    harness.quiescent().await;
    // Without a pool the Egress is static. Its address is not the ledger's, and others may get it.
    api.patch(
        Kind::Egress,
        "",
        "fifth",
        &json!({"spec": {"externalIPPool": null}}),
    )
    .await;
    let nothing =
        |egress: Option<&Value>| egress.is_some_and(|it| it["status"]["egressNode"] == "");
    api.until(Kind::Egress, "", "fifth", "no Node", nothing)
        .await;
    api.create(Kind::Egress, &chosen("sixth")).await;
    harness.address("sixth", "1.1.2.12").await;
    harness.quiescent().await;
    // An Egress that names another pool gets another address.
    api.create(
        Kind::ExternalIpPool,
        &external_pool("another", &[range("1.1.4.1", "1.1.4.9")]),
    )
    .await;
    api.patch(
        Kind::Egress,
        "",
        "sixth",
        &json!({"spec": {"externalIPPool": "another"}}),
    )
    .await;
    harness.address("sixth", "1.1.4.1").await;
    api.patch(
        Kind::Egress,
        "",
        "sixth",
        &json!({"spec": {"externalIPPool": "external"}}),
    )
    .await;
    harness.address("sixth", "1.1.2.12").await;
    harness.quiescent().await;
    // When the pool is deleted, the addresses that were chosen disappear, and no others.
    api.delete(Kind::ExternalIpPool, "", "external").await;
    for name in ["fourth", "waits", "sixth"] {
        harness.address(name, Value::Null).await;
    }
    harness
        .condition(
            Kind::Egress,
            "second",
            "IPAllocated",
            "False",
            "AllocationError",
        )
        .await;
    harness.address("second", "1.1.1.2").await;
    harness.placed(&[("second", ""), ("fourth", "")]).await;
    harness.quiescent().await;
    // The pool returns with other ranges. New addresses are chosen in the order in which the
    // Egresses began to wait.
    api.create(
        Kind::ExternalIpPool,
        &external_pool("external", &[range("1.1.3.1", "1.1.3.9")]),
    )
    .await;
    for name in ["fourth", "waits", "sixth"] {
        let has = |egress: Option<&Value>| {
            egress.is_some_and(|it| {
                it["spec"]["egressIP"]
                    .as_str()
                    .is_some_and(|ip| ip.starts_with("1.1.3."))
            })
        };
        api.until(Kind::Egress, "", name, "an address of the new ranges", has)
            .await;
    }
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_addresses_of_one_egress() {
    let harness = Harness::start().await;
    harness.nodes(&["node1", "node2", "node3"]).await;
    for (name, start, end) in [
        ("one", "1.1.1.1", "1.1.1.1"),
        ("two", "1.1.2.1", "1.1.2.9"),
        ("six", "2021::1", "2021::1"),
    ] {
        harness
            .api
            .create(
                Kind::ExternalIpPool,
                &external_pool(name, &[range(start, end)]),
            )
            .await;
    }
    let fields =
        json!({"externalIPPools": ["one", "two", "six", "none"], "egressIPs": ["", "1.1.2.5", ""]});
    harness
        .api
        .create(Kind::Egress, &egress("several", &fields))
        .await;
    let filled = |egress: Option<&Value>| {
        egress.is_some_and(|it| {
            it["spec"]["egressIPs"] == json!(["1.1.1.1", "1.1.2.5", "2021::1", ""])
        })
    };
    harness
        .api
        .until(
            Kind::Egress,
            "",
            "several",
            "each address at its index",
            filled,
        )
        .await;
    let why = harness
        .condition(
            Kind::Egress,
            "several",
            "IPAllocated",
            "False",
            "AllocationError",
        )
        .await;
    assert!(
        why["message"]
            .as_str()
            .is_some_and(|it| it.contains("3 of 4")),
        "{why}"
    );
    let world = harness.quiescent().await;
    let status = &world.egresses["several"]["status"];
    let nodes: std::collections::BTreeSet<_> = status["egressIPs"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| it["node"].to_string())
        .collect();
    assert_eq!(nodes.len(), 3, "each on a Node of its own: {status}");
    assert_eq!(status["egressIP"], "1.1.1.1");
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("none", &[range("1.1.4.1", "1.1.4.1")]),
        )
        .await;
    harness
        .condition(Kind::Egress, "several", "IPAllocated", "True", "Allocated")
        .await;
    harness
        .condition(Kind::Egress, "several", "IPAssigned", "True", "Assigned")
        .await;
    // An address that is no longer asked for stays, although lower ones are free.
    harness
        .api
        .patch(
            Kind::Egress,
            "",
            "several",
            &json!({"spec": {"egressIPs": null}}),
        )
        .await;
    let same = |egress: Option<&Value>| {
        egress.is_some_and(|it| {
            it["spec"]["egressIPs"] == json!(["1.1.1.1", "1.1.2.5", "2021::1", "1.1.4.1"])
        })
    };
    harness
        .api
        .until(
            Kind::Egress,
            "",
            "several",
            "the same addresses again",
            same,
        )
        .await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_a_node_moves_only_its_own_addresses() {
    let harness = Harness::start().await;
    let api = &harness.api;
    harness.nodes(&["node1", "node2", "node3", "node4"]).await;
    for name in ["node1", "node2", "node3"] {
        api.patch(
            Kind::Node,
            "",
            name,
            &json!({"metadata": {"labels": {"egress": "yes"}}}),
        )
        .await;
    }
    let mut external = external_pool("external", &[range("1.1.1.1", "1.1.1.40")]);
    external["spec"]["nodeSelector"] = json!({"matchLabels": {"egress": "yes"}});
    api.create(Kind::ExternalIpPool, &external).await;
    for number in 0..20 {
        api.create(
            Kind::Egress,
            &egress(
                &format!("e{number:02}"),
                &json!({"externalIPPool": "external"}),
            ),
        )
        .await;
    }
    harness.placed_somewhere(20).await;
    let carried = |world: &World, node: &str| {
        let on = epochs(world)
            .into_iter()
            .filter(|(_, (_, on, _))| on == node);
        on.map(|(name, _)| name).collect::<Vec<_>>()
    };
    let start = harness.quiescent().await;
    assert_eq!(
        carried(&start, "node4"),
        Vec::<String>::new(),
        "its label does not match"
    );
    // Each change moves only the addresses that it makes impossible.
    harness.ready("node1", "Unknown").await;
    let without = harness.emptied("node1").await;
    assert_eq!(moved(&start, &without), carried(&start, "node1"));
    harness.ready("node1", "True").await;
    harness
        .ledger("node1 again", |rows| rows.nodes["node1"].ready)
        .await;
    let back = harness.quiescent().await;
    assert_eq!(
        moved(&without, &back),
        Vec::<String>::new(),
        "a Node that returns gets nothing back by itself"
    );
    harness
        .change_node("node2", json!({"labels": {"egress": "no"}}))
        .await;
    let relabelled = harness.emptied("node2").await;
    assert_eq!(moved(&back, &relabelled), carried(&back, "node2"));
    let on_three = carried(&relabelled, "node3");
    let kept = on_three.len() - 2;
    harness.capacity("node3", kept.to_string()).await;
    let cut = harness.quiescent().await;
    assert_eq!(
        moved(&relabelled, &cut),
        on_three[kept..],
        "the last in order go"
    );
    api.delete(Kind::Node, "", "node3").await;
    let deleted = harness.emptied("node3").await;
    assert_eq!(moved(&cut, &deleted), carried(&cut, "node3"));
    assert_eq!(carried(&deleted, "node1").len(), 20);
    // A capacity that is too large is clamped, and an Event says so, even if that changes nothing
    // in the ledger.
    harness.capacity("node1", "255").await;
    harness
        .ledger("its capacity", |rows| {
            rows.nodes["node1"].capacity == Some(255)
        })
        .await;
    harness.capacity("node1", "300").await;
    let note = harness.event(Kind::Node, "node1", "CapacityClamped").await;
    assert!(note.contains("300") && note.contains("255"), "{note}");
    assert_eq!(harness.rows().await.nodes["node1"].capacity, Some(255));
    // The Nodes cannot host all addresses. The others have no Node, and each Egress says why.
    harness.capacity("node1", "5").await;
    harness.placed_somewhere(5).await;
    let last = harness
        .condition(
            Kind::Egress,
            "e19",
            "IPAssigned",
            "False",
            "AssignmentError",
        )
        .await;
    assert!(
        last["message"]
            .as_str()
            .is_some_and(|it| it.contains("1 AtCapacity")),
        "{last}"
    );
    harness.quiescent().await;
    harness.end().await;
}

#[easy_ext::ext(EgressesMoreSteps)]
impl Harness {
    /// Waits until so many addresses have a Node.
    async fn placed_somewhere(&self, count: usize) {
        self.ledger("so many placements", |rows| rows.placements.len() == count)
            .await;
    }

    /// Waits until a Node hosts nothing, and everything is quiescent.
    async fn emptied(&self, node: &str) -> World {
        let empty = |rows: &Rows| rows.placements.values().all(|row| *row.node != *node);
        self.ledger(&format!("nothing on {node}"), empty).await;
        self.quiescent().await
    }
}
