//! Kinds of egress IPs, and what prevents a Node from hosting one.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{Dual, MAIN, SECOND, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

pub fn a_pod_uses_the_first_placed_address_of_its_family(lab: &mut Lab) {
    let spare = ip("10.88.201.1");
    lab.objects
        .create_pool("spare", "10.88.201.1", "10.88.201.9", None);
    let addresses = [MAIN[V4], spare, MAIN[V6]];
    let fields = json!({"externalIPPools": ["four", "spare", "six"], "egressIPs": addresses});
    lab.objects.create_egress_with("main", &SELECTED, fields);
    lab.replicas.expect_realised(&addresses, |_| true);
    expect_sources(&SELECTED, MAIN);
    let flows = Flows::to_partner(&SELECTED);
    lab.objects.confine(&["four"], Some("nobody"));
    expect_sources(&SELECTED, [spare, MAIN[V6]]);
    flows.expect_answers();

    let pod = Pod(1, 'b');
    lab.objects.create_egress_with(
        "second",
        &[pod],
        json!({"externalIPPool": "six", "egressIP": SECOND[V6]}),
    );
    Route::new(pod, Outside, V6).expect_source(SECOND[V6]);
    Route::new(pod, Outside, V4).expect_dropped();
}

pub fn a_static_address_is_carried_by_the_one_node_that_has_it(lab: &mut Lab) {
    let addresses = ["10.88.50.1", "fd88::50:1"].map(ip);
    let expect_nobody = |words: &str| {
        for family in [V4, V6] {
            lab.replicas.expect_obstacle(addresses[family], words);
            Route::new(Pod(3, 'a'), Outside, family).expect_dropped();
        }
        until(
            "the status names no Node",
            || lab.objects.assignment("static").0,
            String::is_empty,
        );
    };
    lab.objects
        .create_egress_with("static", &SELECTED, json!({"egressIPs": addresses}));
    expect_nobody("no Node has");
    Node(1).change_addresses("add", addresses);
    expect_sources(&SELECTED, addresses);
    until(
        "the status names the Node",
        || lab.objects.assignment("static").0,
        |it| it == "node1",
    );
    lab.objects.delete(Kind::Egress, "static");
    // This fails if the agent has removed addresses that are not its own.
    Node(1).change_addresses("delete", addresses);
}

pub fn no_other_node_blocks_or_captures_a_static_address(lab: &mut Lab) {
    let addresses = ["10.88.50.2", "fd88::50:2"].map(ip);
    let expect_on = |lab: &Lab, node: Option<u8>| {
        let carriers = || addresses.map(|address| lab.replicas.carriers().get(&address).copied());
        until(&format!("the addresses are on {node:?}"), carriers, |it| {
            *it == [node; 2]
        });
    };
    let allow = |lab: &Lab, node: Option<&str>| {
        let patch = json!({"metadata": {"annotations": {"holdfast.dev/static-node": node}}});
        lab.objects.patch(Kind::Egress, "static", &patch);
    };
    Node(2).change_addresses("add", addresses);
    lab.objects
        .create_egress_with("static", &SELECTED, json!({"egressIPs": addresses}));
    expect_sources(&SELECTED, addresses);

    Node(1).change_addresses("add", addresses);
    // This shows that the leader knows of both Nodes. Then node2 is the incumbent again.
    for node in [1, 2] {
        allow(lab, Some(&Node(node).to_string()));
        expect_on(lab, Some(node));
    }
    allow(lab, None);
    lab.agent(1).expect_renewals(4);
    assert_eq!(
        addresses.map(|address| lab.replicas.carriers().get(&address).copied()),
        [Some(2); 2]
    );

    allow(lab, Some("node3"));
    expect_on(lab, None);
    // node2 is the incumbent until it has reported that it has obeyed.
    let has_rules = || {
        Node(2)
            .shell("nft list set inet holdfast carried4")
            .contains(&addresses[V4].to_string())
    };
    until("node2 has given the address up", has_rules, |it| !it);
    lab.agent(2).expect_renewals(3);
    allow(lab, None);
    lab.replicas
        .expect_obstacle(addresses[V4], "several Nodes have");
    lab.replicas.holdfast("drain node2");
    expect_on(lab, Some(1));
    lab.replicas.holdfast("drain node1 --force");
    expect_on(lab, None);
    Route::new(Pod(3, 'a'), Outside, V4).expect_dropped();
}

pub fn an_address_that_a_foreign_host_answers_for_is_not_taken(lab: &mut Lab) {
    Neighbour.change_addresses("add", MAIN);
    lab.objects.create_egress("main", &SELECTED, MAIN);
    for address in MAIN {
        lab.replicas
            .expect_obstacle(address, "already answers for this IP");
    }
    lab.objects.expect_unassigned("main", "02:88:00:00:00:05");
    let used = lab.observer.take().pop();
    assert!(
        used.is_none(),
        "a Node has used the neighbour's address: {used:?}"
    );
    Neighbour.change_addresses("delete", MAIN);
    expect_sources(&SELECTED, MAIN);
}

pub fn traffic_leaves_by_the_gateway_of_its_pool(lab: &mut Lab) {
    let subnet =
        |gateway: &str, length: u8| Some(json!({"gateway": gateway, "prefixLength": length}));
    lab.objects.create_pool(
        "apart-four",
        "172.30.0.10",
        "172.30.0.19",
        subnet("172.30.0.1", 24),
    );
    lab.objects
        .create_pool("apart-six", "fd30::10", "fd30::19", subnet("fd30::1", 64));
    let addresses = ["172.30.0.10", "fd30::10"].map(ip);
    let fields = json!({"externalIPPools": ["apart-four", "apart-six"], "egressIPs": addresses});
    lab.objects.create_egress_with("apart", &SELECTED, fields);
    for node in [2, 3] {
        lab.replicas.move_to("apart", &addresses, node);
        for pod in SELECTED {
            // The Nodes' own router has no way to these.
            Route::to(pod, Neighbour, ip("192.0.2.1")).expect_source(addresses[V4]);
            Route::to(pod, Neighbour, ip("2001:db8:1::1")).expect_source(addresses[V6]);
        }
    }
}

pub fn an_unknown_subnet_needs_an_interface(lab: &mut Lab) {
    lab.objects
        .create_pool("remote", "172.31.1.10", "172.31.1.19", None);
    lab.objects.confine(&["remote"], Some("node2"));
    lab.objects.create_egress_with(
        "remote",
        &[Pod(1, 'b')],
        json!({"externalIPPool": "remote"}),
    );
    lab.objects.expect_unassigned("remote", "no interface");
    Route::new(Pod(1, 'b'), Outside, V4).expect_dropped();
    lab.agent(2).start(&["--egress-interface=eth0"], &[]);
    lab.objects.expect_assigned("remote", 2);
}

pub fn a_pool_does_not_take_a_static_address_from_its_node(lab: &mut Lab) {
    let addresses = ["10.88.50.7", "fd88::50:7"].map(ip);
    Node(1).change_addresses("add", addresses);
    lab.objects
        .create_egress_with("static", &SELECTED, json!({"egressIP": addresses[V4]}));
    lab.objects
        .create_pool("over", "10.88.50.7", "10.88.50.7", None);
    lab.objects.confine(&["over"], Some("node2"));
    lab.objects.expect_assigned("static", 1);
    lab.objects.patch(
        Kind::Egress,
        "static",
        &json!({"spec": {"externalIPPool": "over"}}),
    );
    lab.objects.expect_unassigned("static", "02:88:00:00:00:01");
}

/// The second interface has no IPv6.
pub fn a_refused_address_fails_alone(lab: &mut Lab) {
    lab.change(
        Node(2),
        "ip link add second up type veth peer name cable; ip link set cable up",
        "ip link delete second",
    );
    Node(2).shell("echo 1 > /proc/sys/net/ipv6/conf/second/disable_ipv6");
    lab.agent(2).start(&["--egress-interface=second"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    lab.objects
        .create_pool("refused", "fd31::10", "fd31::19", None);
    lab.objects.confine(&["refused"], Some("node2"));
    lab.objects.create_egress_with(
        "refused",
        &[Pod(1, 'b')],
        json!({"externalIPPool": "refused"}),
    );
    lab.objects
        .expect_unassigned("refused", "Permission denied");
    lab.objects.expect_assigned("main", 2);
}

/// On RHEL 9 the metric is the only mark, as on the addresses that this test adds.
pub fn the_agent_recognises_its_addresses_by_their_metric(lab: &mut Lab) {
    lab.main_egress_on(1);
    let foreign = ["10.88.50.3", "fd88::50:3"].map(ip);
    let leftover = ["10.88.50.4", "fd88::50:4"].map(ip);
    for family in [V4, V6] {
        let show = |addresses: Dual| {
            Node(1).shell(&format!(
                "ip -oneline address show to {}",
                addresses[family]
            ))
        };
        let hosted = show(MAIN);
        let metric = hosted
            .split_whitespace()
            .skip_while(|word| *word != "metric")
            .nth(1)
            .expect(&hosted);
        for (address, metric) in [(foreign[family], "1024"), (leftover[family], metric)] {
            Node(1).shell(&format!(
                "ip address add {address} dev eth0 metric {metric} preferred_lft 0"
            ));
        }
        until(
            "the agent removes what it does not host",
            || show(leftover),
            String::is_empty,
        );
    }
    // This fails if the agent has removed them too.
    Node(1).change_addresses("delete", foreign);
}
