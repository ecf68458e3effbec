//! Other parties on the LAN: a VIP, a duplicate of an egress IP, and a router that misses frames or
//! a whole Node.

use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, SELECTED, V4, V6, ip, of_pools};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

/// Adds an nftables table with one rule, until the change is undone.
pub fn add_rule(lab: &mut Lab, host: Host, table: &str, hook: &str, rule: &str) {
    let add = format!("nft 'table {table} {{ chain c {{ type {hook}; {rule}; }}; }}'");
    lab.change(host, &add, &format!("nft delete table {table}"));
}

pub fn selected_pods_reach_a_vip_on_their_egress_node(lab: &mut Lab) {
    for node in [2, 4] {
        lab.objects
            .create_egress(&format!("on{node}"), &SELECTED, of_pools(node));
        lab.replicas
            .move_to(&format!("on{node}"), &of_pools(node), node);
        expect_sources(&SELECTED, of_pools(node));

        let link = if node == 2 { "eth0" } else { "pods" };
        for (vip, flags) in [
            (format!("10.88.0.5{node}"), ""),
            (format!("fd88::5{node}"), "nodad preferred_lft 0"),
        ] {
            let address =
                |verb: &str, flags: &str| format!("ip address {verb} {vip} dev {link} {flags}");
            lab.change(Node(node), &address("add", flags), &address("delete", ""));
            for pod in SELECTED {
                let connection = Route::to(pod, Node(node), ip(&vip)).connect();
                connection.upload(100_000);
                connection.download(100_000);
            }
        }
        lab.objects.delete(Kind::Egress, &format!("on{node}"));
    }
}

pub fn a_host_port_on_that_vip_works_too(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.change(
        Node(2),
        "ip address add 10.88.0.52 dev eth0",
        "ip address delete 10.88.0.52 dev eth0",
    );
    let backend = Pod(2, 'b');
    let dnat = format!(
        "ip daddr 10.88.0.52 tcp dport 8443 dnat to {}:8443",
        backend.addresses()[V4]
    );
    add_rule(
        lab,
        Node(2),
        "ip hostport",
        "nat hook prerouting priority dstnat",
        &dnat,
    );

    let listener = backend
        .enter(|| TcpListener::bind("0.0.0.0:8443"))
        .expect("the port is free");
    let vip = (ip("10.88.0.52"), 8443).into();
    let client = Pod(1, 'a').enter(|| TcpStream::connect_timeout(&vip, Duration::from_secs(10)));
    assert!(client.is_ok(), "{client:?}");
    listener.accept().expect("it has connected");
}

pub fn a_duplicate_is_reported_with_its_mac_address(lab: &mut Lab) {
    // The observer ignores this pool.
    lab.objects
        .create_pool("other", "10.88.60.1", "10.88.60.1", None);
    lab.objects.confine(&["other"], Some("node2"));
    lab.objects
        .create_egress_with("other", &[Pod(2, 'a')], json!({"externalIPPool": "other"}));
    Route::new(Pod(2, 'a'), Outside, V4).expect_source(ip("10.88.60.1"));

    lab.change(
        Neighbour,
        "ip address add 10.88.60.1 dev eth0",
        "ip address delete 10.88.60.1 dev eth0",
    );
    let asker = Neighbour
        .enter(|| UdpSocket::bind("10.88.60.1:0"))
        .expect("it has the address");
    asker.send_to(&[0], "10.88.60.2:9").expect("it has a route");

    let words = "MAC address 02:88:00:00:00:05";
    until(
        "node2 names the other host",
        || lab.replicas.warnings(2, &[words]),
        |all| !all.is_empty(),
    );
    assert!(lab.agent(2).count("egress_duplicate_claims", "") > 0);
    lab.objects.expect_assigned("other", 2);
    // Its warning would last into the next case.
    lab.agent(2).terminate();
}

pub fn a_router_that_misses_the_first_announcements_gets_more(lab: &mut Lab) {
    // Like a hardware router, it trusts its ARP cache for minutes. Linux would probe the entry
    // after 5 s, and drop it.
    lab.set_sysctl(Router, "ipv4/neigh/lan/delay_first_probe_time", 240);
    Router.shell(&format!("ip neighbour flush to {}", MAIN[V4]));

    lab.main_egress_on(2);
    let neighbour = || Router.shell(&format!("ip neighbour show {}", MAIN[V4]));
    let deaf = format!("arp saddr ip {} drop", MAIN[V4]);
    add_rule(
        lab,
        Router,
        "arp deaf",
        "filter hook input priority 0",
        &deaf,
    );

    lab.replicas.move_to("main", &MAIN, 3);
    lab.agent(3).expect_renewals(4);
    assert!(neighbour().contains("02:88:00:00:00:02"), "{}", neighbour());

    // Nothing makes the router ask.
    lab.undo_last_change();
    until("the router learns the new Node", neighbour, |it| {
        it.contains("02:88:00:00:00:03")
    });
}

pub fn an_ip_leaves_a_node_that_alone_has_lost_its_gateway(lab: &mut Lab) {
    lab.main_egress_on(2);
    let placed = lab.replicas.placements();
    // The agents reach the replicas at the router's IPv4 address, so only IPv6 loses its gateway.
    let solicitations = "icmpv6 type nd-neighbor-solicit drop";

    add_rule(
        lab,
        Router,
        "ip6 deaf",
        "filter hook input priority 0",
        solicitations,
    );
    lab.observer.watch_for(Duration::from_secs(18));
    lab.undo_last_change();
    lab.observer.watch_for(Duration::from_secs(10));
    assert_eq!(lab.replicas.placements(), placed, "all Nodes had lost it");

    add_rule(
        lab,
        Router,
        "ip6 deaf",
        "filter hook input priority 0",
        &format!("ether saddr 02:88:00:00:00:02 {solicitations}"),
    );
    lab.replicas.expect_realised(&[MAIN[V6]], |node| node != 2);
    assert_eq!(lab.replicas.placements()[&MAIN[V4]], placed[&MAIN[V4]]);
    assert_eq!(
        lab.replicas
            .warnings(2, &["gateway fd88::1 does not answer"])
            .len(),
        1
    );

    lab.undo_last_change();
    until(
        "node2 has it again",
        || lab.replicas.warnings(2, &["gateway"]),
        Vec::is_empty,
    );
}
