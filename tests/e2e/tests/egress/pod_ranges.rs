//! The CNI's own ranges, which are exempt only while they have Pods.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, PARTNER, SELECTED, V4, ip};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

fn create_pools(lab: &Lab, pools: &[(&str, &str, bool)]) {
    lab.objects.define_calico_kind("IPPool", "ippools");
    for (name, cidr, disabled) in pools {
        lab.create_calico_object("IPPool", name, &json!({"cidr": cidr, "disabled": disabled}));
    }
}

fn delete_pools(lab: &Lab) {
    lab.objects
        .delete(Kind::Definition, "ippools.crd.projectcalico.org");
}

#[track_caller]
fn expect_in_set(node: u8, set: &str, address: &str) {
    let script = format!("nft get element inet holdfast {set} {{ {address} }} 2>&1 || true");
    until(
        &format!("{set} has {address}"),
        || Node(node).shell(&script),
        |answer| !answer.contains("Error"),
    );
}

pub fn only_one_with_pods_is_exempt(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.objects.create_pod("foreign", MANY, &[ip("172.20.0.7")]);
    let warning = lab.objects.expect_fault("main", "UnknownPodRange");
    assert!(warning.contains("172.20.0.7"), "{warning}");

    let _leaks = Flows::to_partner(&SELECTED);
    let pools = [
        ("unused", "203.0.113.0/24", false),
        ("old", "172.20.0.0/16", true),
    ];
    create_pools(lab, &pools);
    lab.objects.expect_no_fault("main");
    expect_in_set(2, "checked-sources4", "203.0.113.9");
    expect_sources(&SELECTED, MAIN);

    // The Pod's removal has arrived once the next Pod has.
    lab.objects.delete(Kind::Pod, "foreign");
    lab.objects.create_pod("next", MANY, &[ip("10.242.4.1")]);
    expect_in_set(2, "pods4", "10.242.4.1");
    lab.agent(2).expect_renewals(4);
    Node(2).shell("nft get element inet holdfast internal4 { 172.20.9.9 }");
    delete_pools(lab);
}

/// The server is the neighbour, whose address becomes that of a Pod, and then of none again.
pub fn a_flow_follows_its_server_into_the_cluster_and_out_of_it(lab: &mut Lab) {
    let server = ip("192.0.2.1");
    let clients = [Pod(1, 'a'), Pod(2, 'a')];
    for host in [Node(1), Node(2), Node(3)] {
        lab.change(
            host,
            "ip route add 192.0.2.0/24 via 10.88.5.1",
            "ip route delete 192.0.2.0/24",
        );
    }
    lab.main_egress_on(2);

    let flows = Flows::start(
        &clients.map(|pod| Route::to(pod, Neighbour, server)),
        Flows::PAUSE,
    );
    let expect_flows = |sources: [_; 2]| {
        until(
            "the flows have these sources",
            || flows.sources(),
            |seen| *seen == sources,
        );
        flows.expect_answers();
    };
    expect_flows([MAIN[V4]; 2]);

    create_pools(lab, &[("new", "192.0.2.0/24", false)]);
    lab.objects.create_pod("first", Pod(3, 'b'), &[server]);
    expect_flows(clients.map(|pod| pod.usual_sources()[V4]));
    lab.replicas.move_to("main", &MAIN, 3);
    flows.expect_answers();

    delete_pools(lab);
    lab.objects.delete(Kind::Pod, "first");
    expect_flows([MAIN[V4]; 2]);
}

pub fn the_first_pod_of_one_does_not_leave_with_its_nodes_ip(lab: &mut Lab) {
    const HOME: Host = Pod(2, 'b');
    let own = ip("10.250.0.7");
    create_pools(lab, &[("new", "10.250.0.0/16", false)]);
    lab.objects.create_egress("main", &["first"], MAIN);
    expect_in_set(2, "checked-sources4", "10.250.0.7");

    lab.objects.delete(Kind::Pod, &HOME.to_string());
    lab.objects.schedule_pod("first", HOME);
    lab.agent(2).expect_renewals(2);
    lab.change(
        Node(2),
        "./replug-pod2b; ip route add 10.250.0.7 dev pod2b",
        "./replug-pod2b",
    );
    HOME.shell("ip address add 10.250.0.7/32 dev eth0");
    let route = Route {
        binds: own,
        ..Route::to(HOME, Outside, PARTNER[V4])
    };
    route.expect_dropped();

    lab.objects.report_addresses("first", &[own]);
    route.expect_udp_source(MAIN[V4]);
    delete_pools(lab);
}
