//! Floating IPs, on the routed Pods behind a masquerading rule.

use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::floating::{
    APART, FLOATING, HOMES, await_long_lease, create_pools_apart, create_set, expect_inbound,
    expect_long_lease, expect_reason, expect_working, list_inbound, open_pools, read_hosted,
    schedule_ordinal, schedule_pod, start_ordinal, start_pod,
};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{Dual, MAIN, V4, V6, ip, mac};
use holdfast_e2e::lab::objects::{POOLS, condition, denies};
use holdfast_e2e::lab::route::{PORT, Route, expect_sources};
use holdfast_e2e::lab::verdict::verdict;
use holdfast_e2e::lab::wait::{PATIENCE, until};
use holdfast_e2e::lab::{Lab, racks};
use serde_json::json;

use crate::parties::add_rule;

pub fn every_path_has_the_documented_source(lab: &mut Lab) {
    create_set(lab);
    for home in HOMES {
        start_ordinal(lab, home);
        expect_working(lab, home);
        for client in [Neighbour, Pod(1, 'a'), Pod(2, 'a'), Node(1), Node(2)] {
            expect_inbound(client, home, client.addresses());
        }
        for family in [V4, V6] {
            Route::new(home, Pod(2, 'a'), family).expect_source(home.addresses()[family]);
            let large = list_inbound(Outside, home)[family];
            drop(until("fragments pass", || large.udp(8_000), Result::is_ok));

            let [client, server] = Route::new(home, Outside, family)
                .udp_sockets(PORT)
                .expect("two sockets");
            client
                .send_to(b"x", server.local_addr().expect("it is bound"))
                .expect("sends");
            assert_eq!(
                server.recv_from(&mut [0]).expect("it arrives").1.port(),
                client.local_addr().expect("it is bound").port()
            );
        }

        // As flannel does.
        Node(1).shell("bridge link set dev pod1b hairpin on");
        expect_inbound(home, home, FLOATING);
        Node(1).shell("bridge link set dev pod1b hairpin off");

        let pod = lab.objects.get(Kind::Pod, "db-0");
        assert_eq!(
            pod["metadata"]["annotations"]["holdfast.dev/floating-ips"],
            "10.88.200.50,fd88::e:32"
        );
        let explained = lab
            .replicas
            .holdfast("explain default/db-0 --to 203.0.113.1");
        assert!(explained.contains("10.88.200.50"), "{explained}");
        lab.objects.delete(Kind::Pod, "db-0");
    }
}

pub fn it_follows_its_pod_by_bgp(lab: &mut Lab) {
    racks::build_with_speakers(lab);
    create_set(lab);
    for (home, node) in HOMES.into_iter().zip([1, 2]) {
        start_ordinal(lab, home);
        expect_working(lab, home);
        assert_eq!(racks::has_routes(node, FLOATING), [true; 2]);

        lab.objects.delete(Kind::Pod, "db-0");
        until(
            "the routes are withdrawn",
            || racks::has_routes(node, FLOATING),
            |routes| *routes == [false; 2],
        );
    }
}

/// The Nodes' own router has no way to these partners.
pub fn both_directions_use_the_gateway_of_its_pool(lab: &mut Lab) {
    let home = HOMES[1];
    let [addresses, _] = create_pools_apart(lab);
    lab.objects.delete(Kind::Pod, &home.to_string());
    start_pod(lab, "lone", home, APART, addresses);

    // As under VXLAN, so that the Node must answer a large datagram with an ICMP error.
    lab.change(
        Node(2),
        "ip link set pod2b mtu 1450",
        "ip link set pod2b mtu 1500",
    );
    for (family, partner) in [(V4, ip("192.0.2.1")), (V6, ip("2001:db8:1::1"))] {
        let address = addresses[family];
        let outbound = Route::to(home, Neighbour, partner);
        let inbound = Route::new(Neighbour, home, family).dialling(address, PORT);

        for (route, source) in [(outbound, address), (inbound, partner)] {
            // The partner forgets the path's MTU with this route.
            lab.change(
                Neighbour,
                &format!("ip route add {address} dev eth0 src {partner}"),
                &format!("ip route delete {address}"),
            );
            route.expect_source(source);

            let [client, server] = route.udp_sockets(PORT).expect("two sockets");
            let send_large = || {
                if route.client == home {
                    client.send_to(b"x", route.dials).expect("sends");
                    let (_, pod) = server.recv_from(&mut [0]).expect("it arrives");
                    drop(server.send_to(&[0; 1_440], pod));
                } else {
                    drop(client.send_to(&[0; 1_440], route.dials));
                }
                Neighbour.shell(&format!("ip route get {address}"))
            };
            server
                .set_read_timeout(Some(PATIENCE))
                .expect("Linux has it");
            assert!(
                !Neighbour
                    .shell(&format!("ip route get {address}"))
                    .contains("mtu")
            );
            until("the partner learns the MTU", send_large, |route| {
                route.contains("mtu 1450")
            });
            lab.undo_last_change();
        }
    }
}

pub fn a_bridged_pod_may_have_one(lab: &mut Lab) {
    create_set(lab);
    for home in [Pod(4, 'b'), Pod(3, 'b')] {
        lab.objects.delete(Kind::Pod, &home.to_string());
    }
    start_ordinal(lab, Pod(4, 'b'));
    expect_working(lab, Pod(4, 'b'));

    lab.objects.delete(Kind::Pod, "db-0");
    start_ordinal(lab, Pod(3, 'b'));
    expect_reason(lab, "bridge-nf-call-iptables");
}

/// A policy engine filters in the forward hook, on the client's Node and on the server's.
pub fn the_forward_hook_sees_the_real_client_and_the_pods_own_ip(lab: &mut Lab) {
    let home = HOMES[1];
    create_set(lab);
    start_ordinal(lab, home);
    expect_working(lab, home);

    for (node, client) in [
        (1, Pod(1, 'a')),
        (2, Pod(1, 'a')),
        (2, Pod(2, 'a')),
        (2, Outside),
    ] {
        for (family, keyword) in [(V4, "ip"), (V6, "ip6")] {
            let [from, to] = [client, home].map(|host| host.addresses()[family]);
            let route = list_inbound(client, home)[family];
            route.expect_source(from);
            add_rule(
                lab,
                Node(node),
                "inet engine",
                "filter hook forward priority 0",
                &format!("{keyword} saddr {from} {keyword} daddr {to} drop"),
            );
            route.expect_dropped();
            lab.undo_last_change();
        }
    }
}

pub fn streams_follow_a_pod_that_moves_or_is_recreated(lab: &mut Lab) {
    create_set(lab);
    lab.objects.delete(Kind::Pod, "pod2a");
    let bind = |host: Host, family: usize, port| {
        let socket = host
            .enter(|| UdpSocket::bind((host.addresses()[family], port)))
            .expect("binds");
        socket.set_nonblocking(true).expect("it need not block");
        socket
    };
    let streams = [
        (Outside, V4),
        (Outside, V6),
        (Pod(1, 'a'), V4),
        (Pod(1, 'a'), V6),
        (Node(2), V4),
        (Node(2), V6),
    ]
    .map(|(client, family)| (client, bind(client, family, 5_060), family));

    // Moves without a pause are a rollout, which other Nodes follow in batches.
    let homes = [HOMES[0], HOMES[1], Pod(2, 'a'), Pod(2, 'a')];
    let moves = [false, true].map(|is_rollout| homes.map(|home| (home, is_rollout)));
    for (round, (home, is_rollout)) in moves.concat().into_iter().enumerate() {
        if !is_rollout {
            lab.observer.watch_for(Duration::from_secs(3));
        }
        if round > 0 {
            lab.objects.delete(Kind::Pod, "db-0");
        }
        start_ordinal(lab, home);

        let find_promise = |client| match (client, home) {
            (Node(node) | Pod(node, _), Pod(own, _)) if is_rollout && node != own => 9,
            _ => 2,
        };
        let mut by_promise: Vec<_> = streams.iter().collect();
        by_promise.sort_by_key(|(host, ..)| find_promise(*host));

        let began = Instant::now();
        for (host, client, family) in by_promise {
            let server = bind(home, *family, 5_060);
            let exchange = || {
                for (_, sender, family) in &streams {
                    drop(sender.send_to(b"x", (FLOATING[*family], 5_060)));
                }
                let mut received = std::iter::from_fn(|| server.recv_from(&mut [0]).ok());
                received.any(|(_, source)| client.local_addr().is_ok_and(|own| own == source))
            };
            until(
                &format!("{client:?} reaches {home}"),
                exchange,
                |has_arrived| *has_arrived,
            );

            let promise = find_promise(*host);
            assert!(
                began.elapsed() < Duration::from_secs(promise + 2),
                "{host} waited longer than the promise of {promise} s"
            );
        }
        expect_inbound(Outside, home, Outside.addresses());
        print!("{:.0?} ", began.elapsed());
    }
}

/// Failure mode: "The quorum is lost".
pub fn maintenance_loses_no_packet_and_a_crash_no_connection(lab: &mut Lab) {
    let home = HOMES[1];
    create_set(lab);
    start_ordinal(lab, home);
    expect_working(lab, home);
    let routes = [
        &list_inbound(Outside, home)[..],
        &Route::to_partner(&[home]),
    ]
    .concat();
    let connections: Vec<_> = routes.iter().map(|route| route.connect()).collect();
    let flows = Flows::start(&routes, Flows::PAUSE);

    lab.objects.patch(
        Kind::Node,
        "node2",
        &json!({"spec": {"unschedulable": true}}),
    );
    lab.replicas.holdfast("drain node2");
    lab.replicas.holdfast("rebalance");
    lab.agent(2).expect_renewals(3);
    lab.agent(2).terminate();
    lab.observer.watch_for(Duration::from_secs(4));
    lab.revive();
    lab.expect_working_links();
    flows.expect_no_loss();

    until(
        "there are witnesses",
        || lab.replicas.witnesses(),
        |all| all.len() >= 3,
    );
    lab.agent(2).expect_renewals(2);
    let hosted = read_hosted(lab);
    lab.replicas.kill_all();
    lab.observer.watch_for(Duration::from_secs(5));
    lab.revive();
    lab.agent(2).expect_renewals(4);
    flows.expect_no_loss();
    assert_eq!(read_hosted(lab), hosted);

    // The connections also survive the end of the long lease.
    lab.agent(2).kill();
    Node(2).shell("nft flush set netdev holdfast-fence armed-long");
    expect_reason(lab, "no agent is connected");
    lab.revive();
    flows.expect_answers();
    for connection in &connections {
        connection.upload(1);
        connection.download(1);
    }
}

/// Failure mode: "An agent crashes or is cut off".
pub fn a_partition_and_a_forced_deletion_move_it_without_an_operator(lab: &mut Lab) {
    let [old, new] = HOMES;
    create_set(lab);
    start_ordinal(lab, old);
    expect_working(lab, old);
    let began = SystemTime::now();
    let stale = Flows::to_partner(&[old]);
    stale.expect_answers();

    expect_long_lease(1);

    let cut = Cut::off_the_group(1);
    let cut_at = SystemTime::now();
    lab.objects.delete(Kind::Pod, "db-0");
    start_ordinal(lab, new);
    expect_reason(lab, "Node node1 may still host it, until its long lease");
    stale.expect_no_loss();

    // From here on, only the kernel's timer ends the lease.
    lab.agent(1).kill();
    await_long_lease(lab);
    let waited = cut_at.elapsed().expect("the clock advances");
    expect_working(lab, new);
    cut.mend();
    lab.revive();
    lab.agent(1).expect_renewals(4);

    let frames = lab.observer.since(began);
    let last = frames.iter().rfind(|frame| frame.mac == mac(1));
    let lasted = last
        .and_then(|frame| frame.at.duration_since(cut_at).ok())
        .expect("the lease outlasts the cut");
    print!("lasted {lasted:.1?}, moved after {waited:.1?} ");
    assert!(lasted > Duration::from_secs(38), "the promise is 40 s");
    assert_eq!(verdict(&frames, |_| vec![1, 2]), Ok(()));
}

/// A stateful firewall drops what the server sends on a connection that conntrack has forgotten.
pub fn an_agents_start_keeps_its_nodes_connections(lab: &mut Lab) {
    let home = HOMES[0];
    create_set(lab);
    start_ordinal(lab, home);
    expect_working(lab, home);

    add_rule(
        lab,
        Node(2),
        "inet host",
        "filter hook input priority 0",
        &format!("tcp sport {PORT} ct state != established drop"),
    );
    let connections = list_inbound(Node(2), home).map(Route::connect);
    lab.agent(2).terminate();
    lab.revive();

    for connection in &connections {
        connection.download(1);
    }
}

pub fn it_opens_no_port_of_a_node_nor_of_the_next_pod(lab: &mut Lab) {
    let home = HOMES[1];
    create_set(lab);
    schedule_ordinal(lab, home);
    until(
        "node2 has the IPs",
        || Node(2).egress_addresses(),
        |all| *all == FLOATING,
    );
    let of_node = Route::to(Outside, Node(2), ip("0.0.0.0")).dialling(FLOATING[V4], PORT);
    assert!(of_node.tcp().is_err() && of_node.udp(1).is_err());
    assert!(
        Route::new(Outside, Pod(2, 'a'), V4)
            .dialling(FLOATING[V4], 8_007)
            .tcp()
            .is_err()
    );

    // The Pod sends before its kubelet reports it.
    Node(2).shell("./replug-pod2b");
    let flows = Flows::to_partner(&[home]);
    lab.observer.watch(20);
    lab.objects.report_addresses("db-0", &home.addresses());
    flows.expect_answers();
    assert!(flows.all_sources().into_iter().eq(FLOATING));
    drop(flows);
    expect_working(lab, home);

    lab.stop_api_server();
    Node(2).shell("./replug-pod2b");
    Route::new(Pod(2, 'a'), home, V4).expect_source(Pod(2, 'a').addresses()[V4]);
    for _restart in 0..2 {
        lab.agent(2).expect_renewals(2);
        assert!(
            list_inbound(Outside, home)
                .iter()
                .all(|route| route.tcp().is_err())
        );
        assert!(Route::new(home, Outside, V4).udp(1).is_err());
        lab.agent(2).terminate();
        lab.revive();
    }

    // The kubelet says that the interface is that of the same Pod's next sandbox.
    lab.start_api_server();
    lab.report_new_sandboxes(2);
    expect_working(lab, home);
}

pub fn a_pod_that_cannot_have_it_is_told_and_sends_nothing(lab: &mut Lab) {
    let home = HOMES[1];
    let outbound = Route::to_partner(&[home])[V4];
    create_set(lab);
    lab.objects.confine(&POOLS, Some("node1"));
    start_ordinal(lab, home);
    expect_reason(lab, "nodeSelector does not select");
    outbound.expect_dropped();

    open_pools(lab, "false");
    lab.objects.confine(&POOLS, None);
    expect_reason(lab, "holdfast.dev/floating");
    outbound.expect_dropped();
    list_inbound(Outside, home)[V4].expect_dropped();

    open_pools(lab, "true");
    expect_working(lab, home);
}

pub fn the_older_pod_of_an_identity_has_it_and_only_then_overrides_an_egress(lab: &mut Lab) {
    open_pools(lab, "true");
    lab.objects.create_egress("main", &["db"], MAIN);
    lab.replicas.expect_realised(&MAIN, |_| true);
    let annotations = json!({
        "holdfast.dev/floating-ip-pools": POOLS.join(","),
        "holdfast.dev/identity": "primary",
        "holdfast.dev/when-deleted": "10s",
    });
    let read_ips = |name: &str| -> Option<Dual> {
        let pod = lab.objects.get(Kind::Pod, name);
        let listed = pod["metadata"]["annotations"]["holdfast.dev/floating-ips"].as_str()?;
        listed
            .split(',')
            .map(ip)
            .collect::<Vec<IpAddr>>()
            .try_into()
            .ok()
    };
    for (name, home) in ["older", "younger"].into_iter().zip(HOMES) {
        lab.objects.delete(Kind::Pod, &home.to_string());
        schedule_pod(lab, home, json!({"name": name, "annotations": annotations}));
        lab.objects.report_addresses(name, &home.addresses());
    }

    let addresses =
        until("the older has IPs", || read_ips("older"), Option::is_some).expect("it has");
    expect_sources(&HOMES[..1], addresses);
    expect_sources(&HOMES[1..], MAIN);
    until(
        "the Egress says so",
        || condition(&lab.objects.get(Kind::Egress, "main"), "AppliedToAll"),
        |it| denies(it, "floating"),
    );

    lab.objects.delete(Kind::Pod, "older");
    expect_sources(&HOMES[1..], addresses);
}
