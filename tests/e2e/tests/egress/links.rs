//! Links besides a Node's one uplink: unnumbered ones, a second one on the LAN, and the route link.

use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, NODES, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

/// The last byte of the MAC of node2's second interface on the LAN.
const SECOND: u8 = 0x10;

/// Whether a datagram of pod2a gets to the outside host. An answer might go to another Node.
fn arrives(family: usize) -> bool {
    let [client, server] = Route::new(Pod(2, 'a'), Outside, family)
        .udp_sockets(0)
        .expect("two sockets");
    server
        .set_read_timeout(Some(Duration::from_millis(200)))
        .expect("Linux has it");
    client
        .send_to(&[0], server.local_addr().expect("it is bound"))
        .expect("the Pod has a route");
    server.recv(&mut [0]).is_ok()
}

pub fn the_fence_covers_unnumbered_multipath_and_second_links(lab: &mut Lab) {
    for link in ["all", "eth0"] {
        lab.set_sysctl(Node(2), &format!("ipv4/conf/{link}/rp_filter"), 0);
    }
    // Loose rp_filter needs an IPv4 address on the router's end.
    lab.change(
        Router,
        "ip link add fabric up type veth peer name fabric netns node2
         echo 2 > /proc/sys/net/ipv4/conf/fabric/rp_filter
         ip address add 169.254.99.1/32 dev fabric
         for hop in a b; do ip address add fe80::$hop/64 dev fabric nodad; done",
        "ip link delete fabric",
    );
    Node(2).shell(
        "ip link set fabric up
         ip route add 203.0.113.0/24 nexthop via inet6 fe80::a dev fabric nexthop via inet6 fe80::b dev fabric
         ip -6 route add 2001:db8::/64 nexthop via fe80::a dev fabric nexthop via fe80::b dev fabric",
    );
    lab.main_egress_on(2);
    assert_eq!([V4, V6].map(arrives), [true; 2]);

    // No agent sees this link. The rule only keeps it from attracting the Node's own traffic.
    lab.agent(2).kill();
    let killed = SystemTime::now();
    lab.change(
        Node(2),
        "nft 'table arp quiet { chain input {
            type filter hook input priority filter; iifname second arp daddr ip != 10.88.200.0/24 drop
        }; }'",
        "nft delete table arp quiet",
    );
    let plug = "ip link add second master lan up type veth peer name second address 02:88:00:00:00:10 netns node2";
    lab.change(Router, plug, "ip link delete second");
    Node(2).shell("echo 0 > /proc/sys/net/ipv4/conf/second/rp_filter; ip link set second up");
    lab.expect_takeover(2);
    assert_eq!(
        Node(2).egress_addresses(),
        MAIN,
        "only the fence keeps the Node silent"
    );
    assert_eq!([V4, V6].map(arrives), [false; 2]);
    lab.assert_silent(SECOND, killed);
}

pub fn a_short_lease_fails_over_soon_and_empties_the_route_link(lab: &mut Lab) {
    let pools = ["far-four", "far-six"];
    let routed = ["10.77.0.1", "fd77::1"];
    let on_link = || {
        let listed = Node(2).shell("ip -brief address show egress0");
        routed.map(|address| listed.contains(&format!(" {address}/")))
    };
    // These are what a routing daemon would advertise.
    lab.change(
        Router,
        "ip route add 10.77.0.1 via 10.88.2.1; ip route add fd77::1 via fd88::2:1",
        "ip route delete 10.77.0.1; ip route delete fd77::1",
    );
    lab.agent(2).start(&["--egress-route-link=egress0"], &[]);
    lab.replicas.set_options(&["--egress-lease=1s"]);
    lab.expect_sessions();
    for (pool, address) in pools.into_iter().zip(routed) {
        lab.objects.create_pool(pool, address, address, None);
    }
    lab.objects.confine(&pools, Some("node2"));
    lab.objects.create_egress_with(
        "far",
        &[Pod(1, 'b')],
        json!({"externalIPPools": pools, "egressIPs": routed}),
    );
    expect_sources(&[Pod(1, 'b')], routed.map(ip));
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    // In this time, the witnesses of the default lease retire too.
    let removals = Node(2).shell("timeout 3 ip monitor address | grep 'Deleted.*egress0' || true");
    assert_eq!((on_link(), removals.as_str()), ([true; 2], ""));

    let _flows = Flows::to_partner(&SELECTED);
    let began = SystemTime::now();
    lab.observer.watch(2);
    Cut::off_the_lan(2);
    lab.agent(2).kill();
    let killed = Instant::now();
    until("the kernel empties the route link", on_link, |it| {
        *it == [false; 2]
    });
    // The rest of the lease, two seconds, and the time that a look takes.
    assert!(
        killed.elapsed() < Duration::from_millis(3_300),
        "it took {:?}",
        killed.elapsed()
    );
    lab.expect_takeover(2);
    let gap = lab.observer.expect_gap(2, began);
    assert!(
        gap < Duration::from_millis(2_500),
        "packets left by the next Node after {gap:?}"
    );

    lab.agent(2).clean_up().expect(0);
    let links = Node(2).shell("ip -brief link");
    assert!(
        !links.contains("egress0") && !links.contains("holdfast"),
        "{links}"
    );
}

pub fn the_subnet_of_one_node_takes_no_routed_address_from_another(lab: &mut Lab) {
    let routed = [ip("172.17.200.1")];
    for node in NODES {
        lab.agent(node).start(&["--egress-route-link=egress0"], &[]);
    }
    lab.expect_sessions();
    lab.objects
        .create_pool("far", "172.17.200.1", "172.17.200.9", None);
    lab.objects.create_egress_with(
        "far",
        &[Pod(1, 'b')],
        json!({"externalIPPool": "far", "egressIP": routed[0]}),
    );
    lab.replicas.move_to("far", &routed, 1);

    let docker = "ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0
                  ip link add container master docker0 up type veth peer name inside; ip link set inside up";
    lab.change(
        Node(2),
        docker,
        "ip link delete docker0; ip link delete container",
    );
    lab.agent(2).expect_renewals(3);
    assert_eq!(lab.replicas.placements()[&routed[0]].0, 1);
    lab.replicas.move_to("far", &routed, 2);
    assert!(
        Node(2)
            .shell("ip -brief address show egress0")
            .contains("172.17.200.1/")
    );

    // An uplink in that subnet is a LAN, but still only one Node's word.
    let placed = lab.replicas.placements();
    lab.change(
        Node(1),
        "ip address add 172.17.0.1/16 dev eth0",
        "ip address delete 172.17.0.1/16 dev eth0",
    );
    until(
        "the others are warned",
        || lab.replicas.warnings(2, &["subnet of Node node1"]),
        |it| !it.is_empty(),
    );
    lab.agent(2).expect_renewals(3);
    assert_eq!(lab.replicas.placements(), placed);
}
