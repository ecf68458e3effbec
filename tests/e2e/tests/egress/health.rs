//! Node eligibility for a pool, and the Egress status when traffic cannot be forwarded.

use std::net::IpAddr;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

const NO_CARRIER: &[&str] = &["carrier"];

/// Something that keeps a Node from serving a pool.
struct Fault {
    node: u8,
    /// Where the scripts run.
    host: Host,
    script: &'static str,
    undo: &'static str,
    /// The Node's warning and the Egress's condition have one of these.
    texts: &'static [&'static str],
}

/// An Egress of the Pods in `SELECTED`, and the address of it that a fault concerns.
struct Subject<'a> {
    egress: &'a str,
    pool: &'a str,
    address: IpAddr,
}

impl Subject<'_> {
    fn expect_traffic(&self, pod: Host) {
        Route::new(pod, Outside, usize::from(self.address.is_ipv6())).expect_source(self.address);
    }

    fn check(
        &self,
        lab: &mut Lab,
        Fault {
            node,
            host,
            script,
            undo,
            texts,
        }: Fault,
    ) {
        println!("node{node} has the fault {texts:?}");
        lab.replicas.move_to(self.egress, &[self.address], node);
        self.expect_traffic(Pod(3, 'a'));
        assert_eq!(
            lab.replicas.warnings(node, texts),
            [""; 0],
            "before the fault"
        );
        lab.change(host, script, undo);
        lab.replicas
            .expect_realised(&[self.address], |carrier| carrier != node);
        self.expect_traffic(Pod(3, 'a'));
        self.expect_reported(lab, node, texts);

        lab.undo_last_change();
        until(
            "the warning ends",
            || lab.replicas.warnings(node, texts),
            Vec::is_empty,
        );
        lab.replicas
            .expect_realised(&[self.address], |carrier| carrier == node);
        until(
            "the status is healthy",
            || lab.objects.assignment(self.egress).1,
            |it| it["status"] == "True",
        );
        self.expect_traffic(Pod(3, 'a'));
        lab.objects.confine(&[self.pool], None);
    }

    /// Confines the pool to a Node that cannot serve it.
    fn expect_reported(&self, lab: &Lab, node: u8, texts: &[&str]) {
        until(
            &format!("node{node} warns of {texts:?}"),
            || lab.replicas.warnings(node, texts),
            |all| !all.is_empty(),
        );
        lab.objects
            .confine(&[self.pool], Some(&Node(node).to_string()));
        lab.objects.expect_denied(self.egress, texts);
    }
}

pub fn a_node_that_passes_no_traffic_is_not_eligible(lab: &mut Lab) {
    let on_node2 = |script, undo, texts| Fault {
        node: 2,
        host: Node(2),
        script,
        undo,
        texts,
    };
    let no_forwarding = on_node2(
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
        "echo 1 > /proc/sys/net/ipv4/ip_forward",
        &["forwarding"],
    );
    let closed_port = on_node2(
        "nft 'table inet firewall { chain input { type filter hook input priority filter; udp dport 8479 drop; }; }'",
        "nft delete table inet firewall",
        &["8479/udp"],
    );
    let strict_firewalld = on_node2(
        "nft 'table inet firewalld { chain filter_PREROUTING {
            type filter hook prerouting priority filter + 10
            icmpv6 type { nd-router-advert, nd-neighbor-solicit } accept
            meta nfproto ipv6 fib saddr . mark . iif oif missing drop
        }; }'",
        "nft delete table inet firewalld",
        &["rpfilter"],
    );
    lab.main_egress_on(2);
    for (family, fault) in [
        (V4, no_forwarding),
        (V4, closed_port),
        (V6, strict_firewalld),
    ] {
        Subject {
            egress: "main",
            pool: POOLS[family],
            address: MAIN[family],
        }
        .check(lab, fault);
    }
    expect_sources(&SELECTED, MAIN);
    lab.expect_event("Moved", "cannot serve the pool: forwarding is off");
}

/// Gives node1 and node2 a second uplink, to the network 172.29.0.0/24. That of node2 is a bridge
/// with another port. A macvlan link stands for its network card, because the agent takes a veth in
/// a bridge for a Pod's.
fn add_second_network(lab: &mut Lab) {
    // Otherwise the router would answer for the gateway on the first LAN, too.
    lab.set_sysctl(Router, "ipv4/conf/lan/arp_ignore", 1);
    lab.change(
        Router,
        "ip link add second up type bridge; ip address add 172.29.0.1/24 dev second",
        "ip link delete second",
    );
    for node in [1, 2] {
        let plug = format!(
            "ip link add second{node} master second up type veth peer name eth1 netns node{node}"
        );
        lab.change(Router, &plug, &format!("ip link delete second{node}"));
    }
    lab.change(
        Node(2),
        "ip link add br1 up type bridge; ip link set eth1 up
         ip link add nic link eth1 master br1 up type macvlan mode passthru
         ip link add guest master br1 up type veth peer name vm; ip link set vm up",
        "ip link delete br1; ip link delete guest; ip link delete nic",
    );
    for (node, link) in [(1, "eth1"), (2, "br1")] {
        Node(node).shell(&format!(
            "echo 2 > /proc/sys/net/ipv4/conf/{link}/rp_filter
             ip address add 172.29.0.10{node}/24 dev {link}; ip link set {link} up"
        ));
    }
}

pub fn only_nodes_with_a_working_link_to_its_network_serve_a_pool(lab: &mut Lab) {
    add_second_network(lab);
    let direct = Subject {
        egress: "direct",
        pool: "direct",
        address: ip("172.29.0.20"),
    };
    let routed = Subject {
        egress: "routed",
        pool: "routed",
        address: ip("172.29.0.10"),
    };
    let gateway = json!({"gateway": "172.29.0.1", "prefixLength": 24});
    for (subject, pods, subnet, text) in [
        (&direct, &[Pod(1, 'b')][..], None, "no interface"),
        (&routed, &SELECTED[..], Some(gateway), "does not answer"),
    ] {
        let address = subject.address.to_string();
        lab.objects
            .create_pool(subject.pool, &address, &address, subnet);
        // So the address starts on a Node without the network.
        lab.objects.confine(&[subject.pool], Some("node3"));
        lab.objects.create_egress_with(
            subject.egress,
            pods,
            json!({"externalIPPool": subject.pool}),
        );
        subject.expect_reported(lab, 3, &[text]);
        lab.objects.confine(&[subject.pool], None);
        lab.replicas
            .expect_realised(&[subject.address], |carrier| carrier <= 2);
    }
    for pod in SELECTED {
        routed.expect_traffic(pod);
    }

    let on_router = |node, script, undo, texts| Fault {
        node,
        host: Router,
        script,
        undo,
        texts,
    };
    let strict = Fault {
        node: 1,
        host: Node(1),
        script: "echo 1 > /proc/sys/net/ipv4/conf/eth1/rp_filter",
        undo: "echo 2 > /proc/sys/net/ipv4/conf/eth1/rp_filter",
        texts: &["rp_filter"],
    };
    for fault in [
        on_router(
            1,
            "ip link set second1 down",
            "ip link set second1 up",
            NO_CARRIER,
        ),
        strict,
        // The bridge keeps its carrier, by its other port.
        on_router(
            2,
            "ip link set second2 down",
            "ip link set second2 up",
            NO_CARRIER,
        ),
    ] {
        routed.check(lab, fault);
    }
}

pub fn a_cordoned_node_hands_its_addresses_over_if_another_has_room(lab: &mut Lab) {
    lab.main_egress_on(2);
    let idle: Vec<Connection> = Route::to_partner(&SELECTED)
        .into_iter()
        .map(Route::connect)
        .collect();
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    for other in ["node1", "node3", "node4"] {
        let full = json!({"metadata": {"annotations": {"node.antrea.io/max-egress-ips": "0"}}});
        lab.objects.patch(Kind::Node, other, &full);
    }
    until(
        "only node2 has room",
        || lab.replicas.nodes(),
        |all| all.iter().filter(|it| it.capacity > 0).count() == 1,
    );
    // The label shows when the leader has seen the change.
    let cordon =
        json!({"metadata": {"labels": {"cordoned": "yes"}}, "spec": {"unschedulable": true}});
    lab.objects.patch(Kind::Node, "node2", &cordon);
    until(
        "the leader sees it",
        || lab.replicas.nodes(),
        |all| all.iter().any(|it| it.labels.contains_key("cordoned")),
    );
    lab.agent(2).expect_renewals(4);
    flows.expect_no_loss();
    assert_eq!(lab.replicas.placements(), placed);

    lab.objects.set_capacities(None);
    lab.replicas.expect_realised(&MAIN, |carrier| carrier != 2);
    expect_sources(&SELECTED, MAIN);
    for connection in &idle {
        connection.download(1);
        connection.upload(1);
    }

    let uncordon =
        json!({"metadata": {"labels": {"cordoned": null}}, "spec": {"unschedulable": null}});
    lab.objects.patch(Kind::Node, "node2", &uncordon);
    lab.replicas.move_to("main", &MAIN, 2);
    flows.expect_answers();
}
