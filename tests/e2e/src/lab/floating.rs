//! The StatefulSet `db`, whose one Pod has floating IPs.

use std::time::Duration;

use serde_json::{Value, json};

use super::Lab;
use super::flows::Flows;
use super::host::Host::{self, Node, Outside, Pod};
use super::host::{Dual, V4, V6, ip, of_pools};
use super::objects::{POOLS, condition, denies};
use super::route::{PORT, Route, expect_sources};
use super::wait::{until, until_within};
use crate::harness::{self, Kind};

const GATE: &str = "holdfast.dev/floating-ip";

pub const FLOATING: Dual = of_pools(50);
/// One is behind a bridge, and the other on a link of its own.
pub const HOMES: [Host; 2] = [Pod(1, 'b'), Pod(2, 'b')];
/// Floating pools whose gateway is the neighbour. The Nodes' own router has no way there.
pub const APART: [&str; 2] = ["apart-four", "apart-six"];

pub fn open_pools(lab: &Lab, value: &str) {
    for pool in POOLS {
        lab.objects.patch(
            Kind::ExternalIpPool,
            pool,
            &json!({"metadata": {"annotations": {"holdfast.dev/floating": value}}}),
        );
    }
}

fn build_annotations() -> Value {
    json!({
        "holdfast.dev/floating-ip-pools": POOLS.join(","),
        "ipam.antrea.io/pod-ips": FLOATING.map(|it| it.to_string()).join(","),
    })
}

/// Creates the StatefulSet `db`, and makes room for its Pod.
pub fn create_set(lab: &Lab) {
    for home in HOMES {
        lab.objects.delete(Kind::Pod, &home.to_string());
    }
    open_pools(lab, "true");
    let mut set = harness::set("default", "db", 1, "");
    set["spec"]["template"]["metadata"]["annotations"] = build_annotations();
    lab.objects.create(Kind::StatefulSet, &set);
}

pub fn schedule_pod(lab: &Lab, home: Host, metadata: Value) {
    create_pod(lab, home, metadata, false);
}

fn create_pod(lab: &Lab, home: Host, mut metadata: Value, has_gate: bool) {
    let Pod(node, _) = home else {
        panic!("{home} is no Pod")
    };
    lab.floating_nodes.lock().push(node);
    metadata["namespace"] = json!("default");
    metadata["labels"] = json!({"app": "db"});
    let mut spec = json!({"nodeName": Node(node).to_string(), "containers": [{"name": "only", "image": "none"}]});
    if has_gate {
        spec["readinessGates"] = json!([{"conditionType": GATE}]);
    }
    lab.objects
        .create(Kind::Pod, &json!({"metadata": metadata, "spec": spec}));
}

/// Starts a Pod without an owner that asks for these floating IPs.
pub fn start_pod(lab: &Lab, name: &str, home: Host, pools: [&str; 2], addresses: Dual) {
    let annotations = json!({
        "holdfast.dev/floating-ip-pools": pools.join(","),
        "ipam.antrea.io/pod-ips": addresses.map(|it| it.to_string()).join(","),
    });
    schedule_pod(lab, home, json!({"name": name, "annotations": annotations}));
    lab.objects.report_addresses(name, &home.addresses());
}

/// Creates [`APART`], and returns two addresses of each.
pub fn create_pools_apart(lab: &Lab) -> [Dual; 2] {
    let first = ["172.30.0.10", "fd30::10"];
    let last = ["172.30.0.11", "fd30::11"];
    for (family, gateway, length) in [(V4, "172.30.0.1", 24), (V6, "fd30::1", 64)] {
        let subnet = json!({"gateway": gateway, "prefixLength": length});
        let opt_in = json!({"metadata": {"annotations": {"holdfast.dev/floating": "true"}}});
        lab.objects
            .create_pool(APART[family], first[family], last[family], Some(subnet));
        lab.objects
            .patch(Kind::ExternalIpPool, APART[family], &opt_in);
    }
    [first.map(ip), last.map(ip)]
}

fn build_ordinal_metadata(lab: &Lab) -> Value {
    let uid = &lab.objects.get(Kind::StatefulSet, "db")["metadata"]["uid"];
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": uid, "controller": true});
    json!({"name": "db-0", "annotations": build_annotations(), "ownerReferences": [owner]})
}

pub fn schedule_ordinal(lab: &Lab, home: Host) {
    schedule_pod(lab, home, build_ordinal_metadata(lab));
}

/// Starts `db-0`, with or without the readiness gate.
pub fn start_ordinal_with_gate(lab: &Lab, home: Host, has_gate: bool) {
    create_pod(lab, home, build_ordinal_metadata(lab), has_gate);
    lab.objects.report_addresses("db-0", &home.addresses());
}

pub fn is_gate_open(lab: &Lab) -> bool {
    condition(&lab.objects.get(Kind::Pod, "db-0"), GATE)["status"] == "True"
}

pub fn start_ordinal(lab: &Lab, home: Host) {
    start_ordinal_with_gate(lab, home, false);
}

pub fn list_inbound(client: Host, home: Host) -> [Route; 2] {
    [V4, V6].map(|family| Route::new(client, home, family).dialling(FLOATING[family], PORT))
}

#[track_caller]
pub fn expect_inbound(client: Host, home: Host, sources: Dual) {
    for (route, source) in list_inbound(client, home).into_iter().zip(sources) {
        route.expect_source(source);
    }
}

#[track_caller]
pub fn expect_working(lab: &Lab, home: Host) {
    expect_inbound(Outside, home, Outside.addresses());
    expect_sources(&[home], FLOATING);
    until(
        "the Reservation is Hosted",
        || read_hosted(lab),
        |it| it["status"] == "True",
    );
}

/// Waits until a Node's kernel has both IPs under the long lease.
#[track_caller]
pub fn expect_long_lease(node: u8) {
    let script = "for set in long4 long6; do nft list set netdev holdfast-fence $set; done";
    until(
        "the IPs have the long lease",
        || Node(node).shell(script),
        |sets| FLOATING.iter().all(|ip| sets.contains(&ip.to_string())),
    );
}

/// Waits until the IPs are hosted, for as long as that takes behind a silent Node's long lease.
#[track_caller]
pub fn await_long_lease(lab: &Lab) {
    until_within(
        Duration::from_mins(1),
        "the long lease has ended",
        || read_hosted(lab),
        |hosted| hosted["status"] == "True",
    );
}

/// Starts flows of both families to and from the Pod.
pub fn start_flows(home: Host) -> Flows {
    let routes = [
        &list_inbound(Outside, home)[..],
        &Route::to_partner(&[home]),
    ];
    Flows::start(&routes.concat(), Flows::PAUSE)
}

pub fn read_hosted(lab: &Lab) -> Value {
    condition(&lab.objects.get(Kind::Reservation, "db"), "Hosted")
}

#[track_caller]
pub fn expect_reason(lab: &Lab, words: &str) {
    until(
        &format!("the Reservation says {words:?}"),
        || read_hosted(lab),
        |it| denies(it, words),
    );
    lab.expect_event("FloatingIPNotHosted", words);
}
