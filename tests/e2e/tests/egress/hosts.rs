//! What happens to a Node's network in ordinary operation: smaller MTUs, reloads, and addresses
//! that come and go.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, MANY, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use nix::sys::socket::{setsockopt, sockopt};
use serde_json::json;

pub fn icmp_errors_of_the_egress_node_reach_every_pod(lab: &mut Lab) {
    lab.main_egress_on(2);
    for (node, link) in [(2, "eth0"), (4, "pods")] {
        lab.replicas.move_to("main", &MAIN, node);
        // The first address of each family is behind a dead router, and the second is prohibited.
        let failing = [
            "192.0.2.77",
            "192.0.2.78",
            "2001:db8:7::77",
            "2001:db8:7::78",
        ];
        let routes = [
            "203.0.113.1 via 10.88.0.1 mtu 1300".to_owned(),
            "2001:db8::1 via fd88::1 mtu lock 1300".to_owned(),
            format!("{} via 10.88.0.77", failing[0]),
            format!("prohibit {}", failing[1]),
            format!("{} via fd88::77", failing[2]),
            format!("prohibit {}", failing[3]),
        ];
        for route in routes {
            lab.change(
                Node(node),
                &format!("ip route add {route}"),
                &format!("ip route delete {route}"),
            );
        }
        for name in ["ipv4/icmp_ratelimit", "ipv6/icmp/ratelimit"] {
            lab.set_sysctl(Node(node), name, 0);
        }
        for family in ["ipv4", "ipv6"] {
            lab.set_sysctl(
                Node(node),
                &format!("{family}/neigh/{link}/retrans_time_ms"),
                20,
            );
        }
        for pod in SELECTED {
            lab.change(pod, "", "ip -4 route flush cache; ip -6 route flush cache");
            for family in [V4, V6] {
                let route = Route::new(pod, Outside, family);
                route.connect().upload(200_000);
                expect_icmp_error(route, if pod == Pod(node, 'a') { 1 } else { 2 });
            }
            for to in failing {
                expect_icmp_error(Route::to(pod, Outside, ip(to)), 64);
            }
        }
        lab.undo_changes();
    }
}

#[track_caller]
fn expect_icmp_error(route: Route, hops: u8) {
    let socket = route
        .client
        .enter(|| std::net::UdpSocket::bind((route.binds, 0)))
        .expect("a socket");
    if route.binds.is_ipv4() {
        setsockopt(&socket, sockopt::Ipv4RecvErr, &true).and(setsockopt(
            &socket,
            sockopt::Ipv4Ttl,
            &hops.into(),
        ))
    } else {
        setsockopt(&socket, sockopt::Ipv6RecvErr, &true).and(setsockopt(
            &socket,
            sockopt::Ipv6Ttl,
            &hops.into(),
        ))
    }
    .expect("Linux has these");
    socket
        .connect(route.dials)
        .and(socket.set_read_timeout(Some(Duration::from_millis(200))))
        .expect("a route");
    let send = || {
        socket
            .send(&[0])
            .and_then(|_| socket.recv(&mut [0]))
            .map_err(|error| error.kind())
    };
    _ = until(
        &format!("{route:?} gets an error with {hops} hops"),
        send,
        |it| *it != Err(ErrorKind::WouldBlock),
    );
}

pub fn a_bare_flush_resets_no_download(lab: &mut Lab) {
    lab.main_egress_on(2);
    let connections: Vec<_> = SELECTED
        .iter()
        .flat_map(|pod| [V4, V6].map(|it| Route::new(*pod, Outside, it).connect()))
        .collect();
    let cni = Node(2).shell("nft list table inet cni");
    lab.agent(2).process().stop();
    lab.change(
        Node(2),
        "nft flush ruleset",
        &format!("nft --file - <<'END'\n{cni}\nEND"),
    );
    for connection in &connections {
        (&connection.server).write_all(&[0]).expect("it is open");
    }
    lab.agent(2).process().go_on();
    for connection in &connections {
        connection.download(100_000);
    }
    lab.expect_event("NodeMisconfigured", "nft flush ruleset");
}

pub fn the_node_never_sends_from_an_egress_ip(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.objects.confine(&["four"], Some("node2"));
    // The kernel chooses the link's first address if the gateway is in none of its subnets.
    let route = "203.0.113.1 via 10.89.0.1 dev eth0 onlink";
    lab.change(
        Node(2),
        &format!("ip route add {route}"),
        &format!("ip route delete {route}"),
    );
    lab.agent(2).process().stop();
    Node(2).shell("ip address delete 10.88.2.1/16 dev eth0; ip address add 10.88.2.1/16 dev eth0");
    let source = || Node(2).shell("ip route get 203.0.113.1");
    assert!(source().contains("src 10.88.200.1 "), "{}", source());
    assert_eq!(
        Route::new(Node(2), Outside, V4).udp(1).ok(),
        Some(Node(2).addresses()[V4])
    );
    let [client, server] = Route::new(Pod(2, 'b'), Outside, V4)
        .udp_sockets(0)
        .expect("two sockets");
    client
        .send_to(&[0], server.local_addr().expect("it is bound"))
        .expect("a route");
    server
        .set_read_timeout(Some(Duration::from_millis(200)))
        .expect("Linux has it");
    assert_eq!(
        server.recv_from(&mut [0]).ok(),
        None,
        "an unselected Pod is masqueraded to the egress IP"
    );

    lab.agent(2).process().go_on();
    until("the Node's address is the first again", source, |it| {
        it.contains("src 10.88.2.1 ")
    });
    expect_usual_sources(&[Pod(2, 'b')]);
    expect_sources(&SELECTED, MAIN);
}

pub fn a_new_mac_address_is_announced(lab: &mut Lab) {
    // The observer knows a Node by its MAC, and ignores this pool.
    lab.objects
        .create_pool("other", "10.88.60.1", "10.88.60.1", None);
    lab.objects.confine(&["other"], Some("node2"));
    lab.objects
        .create_egress_with("other", &[Pod(2, 'a')], json!({"externalIPPool": "other"}));
    lab.set_sysctl(Node(2), "ipv4/conf/all/arp_announce", 2);
    Route::new(Pod(2, 'a'), Outside, V4).expect_source(ip("10.88.60.1"));
    lab.agent(2).expect_renewals(2);
    let forget = "for it in router node{1,3,4}; do ip -netns $it neighbour flush all; done";
    let set = |last| format!("ip link set eth0 address 02:88:00:00:00:{last}");
    lab.change(Node(2), &set("62"), &format!("{}; {forget}", set("02")));
    let neighbour = || Router.shell("ip neighbour show 10.88.60.1");
    until(
        "the router learns the new MAC without traffic",
        neighbour,
        |it| it.contains(":62"),
    );
}

pub fn calicos_addresses_and_pools_are_checked(lab: &mut Lab) {
    lab.main_egress_on(2);
    let detect = |cidr: Option<&str>| {
        lab.objects.patch(
            Kind::Node,
            "node2",
            &json!({"metadata": {"annotations": {"projectcalico.org/IPv6Address": cidr}}}),
        );
    };
    let texts = ["kubernetes-internal-ip", "Pod IP 192.168.7.7 is not exempt"];
    detect(Some("fd88::e:1/128"));
    lab.objects
        .create_pod("foreign", MANY, &[ip("192.168.7.7")]);
    until(
        "node2 warns",
        || lab.replicas.warnings(2, &texts),
        |all| all.len() == 2,
    );
    for text in texts {
        lab.expect_event("NodeMisconfigured", text);
    }
    let explained = lab
        .replicas
        .holdfast("explain default/pod1a --to 192.168.7.7");
    assert!(
        explained.contains("Pod default/foreign, but is not exempt"),
        "{explained}"
    );
    detect(None);
    lab.objects.delete(Kind::Pod, "foreign");
    until(
        "the warnings end",
        || lab.replicas.warnings(2, &texts),
        Vec::is_empty,
    );
}
