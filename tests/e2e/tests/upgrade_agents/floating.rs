//! Floating IPs during an upgrade from 0.4.0, which has none.

use std::collections::BTreeSet;

use holdfast_e2e::harness::{self, Kind};
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Dual, Host, MAIN, V4, V6, of_pools};
use holdfast_e2e::lab::objects::{POOLS, condition, denies};
use holdfast_e2e::lab::route::{PORT, Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::tools::Release;
use holdfast_test_support::binary;
use serde_json::{Value, json};

use crate::{found_with, replace_agent, replace_replicas};

const FLOATING: Dual = of_pools(50);
const NODE: u8 = 2;
/// The network namespace of `db-0`.
const POD: Host = Host::Pod(NODE, 'b');
const END_WINDOW: &str = "settings set --rules-hold 5";

pub fn the_rollback_window_changes_no_traffic_and_an_event_says_how_to_end_it(lab: &mut Lab) {
    found_with(lab, Release::LAST);
    replace_replicas(lab, &binary());
    lab.objects.delete(Kind::Pod, &POD.to_string());
    let flows = Flows::start(&list_outbound(), Flows::PAUSE);

    start_floating_pod(lab);
    for reason in ["AnnotationIgnored", "FloatingIPNotHosted"] {
        lab.expect_event(reason, &format!("holdfast {END_WINDOW}"));
    }
    expect_not_hosted();
    expect_usual_sources(&[POD]);
    flows.expect_no_loss();
    assert_eq!(flows.all_sources(), BTreeSet::from(POD.usual_sources()));
    drop(flows);

    lab.replicas.holdfast(END_WINDOW);
    expect_hosted(lab);
}

pub fn an_old_agent_is_reported_and_its_upgrade_brings_the_ip(lab: &mut Lab) {
    replace_agent(lab, NODE, &Release::LAST.binary());
    lab.objects.delete(Kind::Pod, &POD.to_string());
    start_floating_pod(lab);

    let cause = format!("the agent on Node node{NODE} is too old");
    until(
        "the Reservation names the old agent and the leak",
        || read_hosted(lab),
        |hosted| denies(hosted, &cause) && denies(hosted, "leak"),
    );
    lab.expect_event("FloatingIPNotHosted", &cause);
    expect_not_hosted();

    // The old agent takes the Pod for one of an unplaced Egress, until a real Egress selects it.
    for route in list_outbound() {
        route.expect_dropped();
    }
    lab.objects.create_egress("main", &["db"], MAIN);
    expect_sources(&[POD], MAIN);

    replace_agent(lab, NODE, &binary());
    expect_hosted(lab);
}

/// Lets the pools opt in, and creates the StatefulSet `db` with its Pod.
fn start_floating_pod(lab: &Lab) {
    let opt_in = json!({"metadata": {"annotations": {"holdfast.dev/floating": "true"}}});
    for pool in POOLS {
        lab.objects.patch(Kind::ExternalIpPool, pool, &opt_in);
    }

    let annotations = json!({
        "holdfast.dev/floating-ip-pools": POOLS.join(","),
        "ipam.antrea.io/pod-ips": FLOATING.map(|ip| ip.to_string()).join(","),
    });
    let mut set = harness::set("default", "db", 1, "");
    set["spec"]["template"]["metadata"]["annotations"] = annotations.clone();
    lab.objects.create(Kind::StatefulSet, &set);

    let created = lab.objects.get(Kind::StatefulSet, "db");
    let pod = json!({
        "metadata": {
            "namespace": "default",
            "name": "db-0",
            "labels": {"app": "db"},
            "annotations": annotations,
            "ownerReferences": [{
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "name": "db",
                "uid": created["metadata"]["uid"],
                "controller": true,
            }],
        },
        "spec": {
            "nodeName": Host::Node(NODE).to_string(),
            "containers": [{"name": "only", "image": "none"}],
        },
    });
    lab.floating_nodes.lock().push(NODE);
    lab.objects.create(Kind::Pod, &pod);
    lab.objects.report_addresses("db-0", &POD.addresses());
}

fn list_outbound() -> [Route; 2] {
    [V4, V6].map(|family| Route::new(POD, Host::Outside, family))
}

fn list_inbound() -> [Route; 2] {
    [V4, V6].map(|family| Route::new(Host::Outside, POD, family).dialling(FLOATING[family], PORT))
}

fn read_hosted(lab: &Lab) -> Value {
    condition(&lab.objects.get(Kind::Reservation, "db"), "Hosted")
}

#[track_caller]
fn expect_not_hosted() {
    let addresses = Host::Node(NODE).egress_addresses();
    assert!(addresses.is_empty(), "node{NODE} has {addresses:?}");

    for route in list_inbound() {
        route.expect_dropped();
    }
}

#[track_caller]
fn expect_hosted(lab: &Lab) {
    expect_sources(&[POD], FLOATING);
    for (route, source) in list_inbound().into_iter().zip(Host::Outside.addresses()) {
        route.expect_source(source);
    }

    until(
        "the Reservation is Hosted",
        || read_hosted(lab),
        |hosted| hosted["status"] == "True",
    );
}
