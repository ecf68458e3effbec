//! Errors that stop one IP or the tunnel, and nothing else on their Node.

use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{self, FLOATING};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, NODES, PARTNER, SELECTED, V4, ip, of_many};
use holdfast_e2e::lab::nftables::limit_transactions;
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

const HOME: Host = Pod(1, 'b');
const LARGE: &str = "10.88.201.10";
const TOO_LARGE: &str = "do not fit into the netlink socket";
const SMALL_BUFFER: usize = 24_000;
const LARGE_BUFFER: usize = 4 << 20;

/// Creates an Egress with 200 Pods on node2, and one on node1. No Node may host it yet.
fn create_large_egress(lab: &Lab) {
    let mut pods: Vec<String> = (1..=200).map(|number| format!("many-{number}")).collect();
    for (name, number) in pods.iter().zip(1..) {
        lab.objects.create_pod(name, MANY, &[of_many(number)]);
    }
    pods.push(Pod(1, 'a').to_string());

    lab.objects.create_pool("large", LARGE, LARGE, None);
    lab.objects.confine(&["large"], Some("none"));
    lab.objects
        .create_egress_with("large", &pods, json!({"externalIPPool": "large"}));
    Route::of_many(200, Outside.addresses()[V4]).expect_dropped();
    Route::new(Pod(1, 'a'), Outside, V4).expect_dropped();
}

fn set_buffers(lab: &mut Lab, nodes: &[u8], bytes: usize) {
    for node in nodes {
        limit_transactions(lab.agent(*node).process().id(), bytes);
    }
}

pub fn an_ip_whose_rules_are_refused_fails_alone_and_moves_once(lab: &mut Lab) {
    let large = ip(LARGE);
    floating::create_set(lab);
    floating::start_ordinal(lab, HOME);
    floating::expect_working(lab, HOME);
    lab.objects.create_egress("main", &SELECTED[2..], MAIN);
    lab.replicas.move_to("main", &MAIN, 1);
    expect_sources(&SELECTED[2..], MAIN);
    create_large_egress(lab);

    set_buffers(lab, &[1, 3, 4], SMALL_BUFFER);
    let others = [
        floating::start_flows(HOME),
        Flows::to_partner(&SELECTED[2..]),
    ];
    let local = Route::to(Pod(1, 'a'), Outside, PARTNER[V4]);
    let _leaks = Flows::start(&[local], Flows::PAUSE);

    // With one Node, it stays there.
    let revision = lab.replicas.revision();
    lab.objects.confine(&["large"], Some("node1"));
    lab.objects.expect_unassigned("large", TOO_LARGE);
    lab.observer.watch_for(Duration::from_secs(8));
    local.expect_dropped();
    assert_eq!(lab.replicas.history(large, revision), [1]);
    assert_eq!(lab.replicas.warnings(1, &[TOO_LARGE]).len(), 1);

    // It must not come up between two failures.
    let log = lab.agent(1).log();
    let of_large: Vec<_> = log.iter().filter(|line| line.contains(LARGE)).collect();
    assert!(
        matches!(of_large[..], [only] if only.contains(TOO_LARGE)),
        "{of_large:#?}"
    );

    set_buffers(lab, &[1], LARGE_BUFFER);
    local.expect_source(large);
    lab.objects.expect_assigned("large", 1);

    // The Pods' own Node can host it, so it ends up there.
    lab.objects.confine(&["large"], Some("node3"));
    lab.objects.expect_unassigned("large", TOO_LARGE);
    let revision = lab.replicas.revision();
    let two =
        json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["node2", "node3"]});
    let select = |expressions| {
        let selector = json!({"matchLabels": null, "matchExpressions": expressions});
        json!({"spec": {"nodeSelector": selector}})
    };
    lab.objects
        .patch(Kind::ExternalIpPool, "large", &select(json!([two])));
    local.expect_source(large);
    assert_eq!(lab.replicas.history(large, revision), [3, 2]);
    lab.expect_event("Moved", TOO_LARGE);

    others.iter().for_each(Flows::expect_no_loss);
    set_buffers(lab, &NODES, LARGE_BUFFER);
}

pub fn a_pods_node_that_refuses_the_rules_drops_only_that_egress(lab: &mut Lab) {
    let neighbour = [Pod(2, 'a')];
    lab.objects.create_egress("main", &neighbour, MAIN);
    lab.replicas.move_to("main", &MAIN, 3);
    expect_sources(&neighbour, MAIN);
    create_large_egress(lab);

    set_buffers(lab, &[2], 4 * SMALL_BUFFER);
    let flows = Flows::to_partner(&neighbour);
    lab.objects.confine(&["large"], Some("node3"));
    lab.objects
        .expect_denied("large", &["on Node node2, nftables"]);

    let many = Route::of_many(7, PARTNER[V4]);
    many.expect_dropped();
    Route::new(Pod(1, 'a'), Outside, V4).expect_source(ip(LARGE));
    lab.objects.expect_assigned("main", 3);

    set_buffers(lab, &[2], LARGE_BUFFER);
    many.expect_udp_source(ip(LARGE));
    lab.objects.expect_assigned("large", 3);
    flows.expect_no_loss();
}

pub fn without_a_tunnel_a_node_keeps_its_floating_ip_and_leaks_nothing(lab: &mut Lab) {
    floating::create_set(lab);
    floating::start_ordinal(lab, HOME);
    floating::expect_working(lab, HOME);
    lab.main_egress_on(1);
    let flows = floating::start_flows(HOME);
    let _leaks = Flows::to_partner(&SELECTED);

    lab.objects.report_node_addresses(1, &[ip("10.88.77.1")]);
    lab.replicas.expect_realised(&MAIN, |node| node != 1);
    expect_sources(&SELECTED[1..], MAIN);
    Route::new(SELECTED[0], Outside, V4).expect_dropped();
    lab.objects
        .expect_denied("main", &["on Node node1, the tunnel has no local endpoint"]);

    // The probes fail by now, which must neither count against the floating IP nor blame a firewall.
    let texts = ["the tunnel does not reach"];
    let warnings = || lab.replicas.warnings(1, &texts);
    let warnings = until("the probes fail", warnings, |all| !all.is_empty());
    assert!(!warnings[0].contains("8479"), "{warnings:?}");
    assert_eq!(floating::read_hosted(lab)["status"], "True");
    assert!(lab.agent(1).get("/readyz").contains("no local endpoint"));

    lab.objects.report_node_addresses(1, &Node(1).addresses());
    expect_sources(&SELECTED, MAIN);
    flows.expect_no_loss();
}

/// As on Talos, each Node reports the lowest of its IPs.
pub fn a_node_that_takes_an_ip_for_its_own_is_told_and_passes_it_on_slowly(lab: &mut Lab) {
    lab.main_egress_on(1);
    let revision = lab.replicas.revision();

    lab.objects.report_node_addresses(1, &MAIN[..1]);
    lab.objects.expect_denied("main", &["validSubnets"]);
    lab.replicas.expect_realised(&MAIN[..1], |node| node != 1);
    lab.objects.report_node_addresses(1, &Node(1).addresses());

    let next = lab.replicas.carriers()[&MAIN[V4]];
    lab.objects.report_node_addresses(next, &MAIN[..1]);
    lab.objects.expect_denied("main", &["validSubnets"]);
    lab.observer.watch_for(Duration::from_secs(12));
    assert_eq!(lab.replicas.history(MAIN[V4], revision), [1, next]);

    lab.replicas
        .expect_realised(&MAIN[..1], |node| node != 1 && node != next);
    lab.objects
        .report_node_addresses(next, &Node(next).addresses());
    expect_sources(&SELECTED, MAIN);

    // This leader would avoid both Nodes in the next cases.
    lab.replace_leader();
}

pub fn a_floating_ip_that_its_node_takes_works_with_a_warning(lab: &mut Lab) {
    floating::create_set(lab);
    floating::start_ordinal(lab, HOME);
    floating::expect_working(lab, HOME);
    let flows = floating::start_flows(HOME);

    lab.objects.report_node_addresses(1, &FLOATING[..1]);
    let list = || {
        lab.replicas
            .holdfast(&format!("floating list --pool {}", POOLS[V4]))
    };
    until("the list names the setting", list, |text| {
        text.contains("validSubnets")
    });

    lab.objects.report_node_addresses(1, &Node(1).addresses());
    flows.expect_no_loss();
}
