//! SNAT and forwarding of a selected Pod's packets.

use std::io::ErrorKind;
use std::time::{Instant, SystemTime};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::frame::Content;
use holdfast_e2e::lab::host::Host::{Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, OTHERS, SELECTED, V4, V6, ip, mac};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{PORT, Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

pub fn every_pod_leaves_by_every_node(lab: &mut Lab) {
    lab.objects.create_egress("main", &SELECTED, MAIN);
    for node in NODES {
        println!("by node{node}");
        lab.replicas.move_to("main", &MAIN, node);
        let moved = SystemTime::now();
        expect_sources(&SELECTED, MAIN);
        expect_usual_sources(&OTHERS);
        for route in Route::to_partner(&SELECTED) {
            drop(until(
                &format!("{route:?} has an echo"),
                || route.ping(),
                Result::is_ok,
            ));
        }
        lab.objects.expect_assigned("main", node);
        lab.observer.watch(10);
        // This also shows that the observer sees all that it is to judge.
        let frames = lab.observer.since(moved);
        for source in MAIN {
            for content in [
                Content::Claim,
                Content::Udp,
                Content::Tcp,
                Content::EchoRequest,
            ] {
                let seen = frames
                    .iter()
                    .any(|it| (it.mac, it.source, it.content) == (mac(node), source, content));
                assert!(seen, "node{node} sent no {content:?} from {source}");
            }
        }
    }
}

pub fn traffic_within_and_into_the_cluster_is_untouched(lab: &mut Lab) {
    let mut routes = Vec::new();
    for (family, service) in [(V4, "10.96.0.10"), (V6, "fd96::10")] {
        for node in NODES {
            let pod = Pod(node, 'a');
            let of_node = Node(node).addresses()[family];
            routes.extend(
                OTHERS
                    .into_iter()
                    .chain(NODES.map(Node))
                    .map(|to| Route::new(pod, to, family)),
            );
            routes.push(Route::new(pod, Pod(2, 'b'), family).dialling(ip(service), PORT));
            routes.push(Route::new(Outside, pod, family));
            routes.push(Route::new(Outside, pod, family).dialling(of_node, 8007));
            routes.push(Route::new(Node(node), Outside, family));
            // The bridge of node4 would have to send a translated packet back through the port that
            // it came from.
            if node != 4 {
                routes.push(Route::new(Outside, Pod(2, 'b'), family).dialling(of_node, 30007));
            }
        }
    }
    let before: Vec<_> = routes
        .into_iter()
        .map(|route| (route, route.connect().source))
        .collect();
    let pods = [SELECTED, OTHERS].concat();
    lab.objects.create_egress("main", &pods, MAIN);
    for node in [1, 3] {
        lab.replicas.move_to("main", &MAIN, node);
        expect_sources(&pods, MAIN);
        for (route, source) in &before {
            route.expect_source(*source);
        }
    }
}

pub fn the_destination_counts_after_dnat_and_may_be_excepted(lab: &mut Lab) {
    lab.main_egress_on(2);
    for (family, service) in [(V4, "10.96.0.11"), (V6, "fd96::11")] {
        for pod in SELECTED {
            Route::new(pod, Outside, family)
                .dialling(ip(service), PORT)
                .expect_source(MAIN[family]);
        }
        Route::new(Pod(1, 'a'), Neighbour, family).expect_source(MAIN[family]);
        Route::new(Pod(3, 'a'), Neighbour, family).expect_source(Pod(3, 'a').addresses()[family]);
    }
    for node in [1, 3] {
        lab.agent(node)
            .start(&["--egress-except=203.0.113.1/32,2001:db8::1/128"], &[]);
        expect_usual_sources(&[Pod(node, 'a')]);
        for (route, source) in Route::to_partner(&[Pod(node, 'a')]).into_iter().zip(MAIN) {
            route.expect_source(source);
        }
    }
}

pub fn packets_of_1500_bytes_pass_the_tunnel(lab: &mut Lab) {
    lab.main_egress_on(2);
    let forget_path_mtus = "ip -4 route flush cache; ip -6 route flush cache";
    for route in Route::to_partner(&SELECTED) {
        Outside.shell(forget_path_mtus);
        let connection = route.connect();
        connection.download(100_000);
        connection.upload(100_000);
        Outside.shell(forget_path_mtus);
        route.client.shell(forget_path_mtus);
        // The first datagram of each direction may only teach its sender the path's MTU.
        let payload = if route.listens.is_ipv4() { 1472 } else { 1452 };
        drop(until(
            &format!("{route:?} takes a whole datagram"),
            || route.udp(payload),
            Result::is_ok,
        ));
    }
}

pub fn an_egress_address_answers_only_echo(lab: &mut Lab) {
    lab.objects.create_egress("main", &SELECTED, MAIN);
    for node in [2, 4] {
        lab.replicas.move_to("main", &MAIN, node);
        for family in [V4, V6] {
            let to_node = Route::to(Outside, Node(node), MAIN[family]);
            drop(until(
                "the address answers an echo",
                || to_node.ping(),
                Result::is_ok,
            ));
            let to_host_port =
                Route::new(Outside, Pod(node, 'a'), family).dialling(MAIN[family], 8007);
            let to_closed_port = to_node.dialling(MAIN[family], 9);
            for route in [to_node, to_host_port, to_closed_port] {
                assert_eq!(
                    route.tcp().err().map(|it| it.kind()),
                    Some(ErrorKind::TimedOut),
                    "TCP of {route:?}"
                );
                assert_eq!(
                    route.udp(1).err().map(|it| it.kind()),
                    Some(ErrorKind::WouldBlock),
                    "UDP of {route:?}"
                );
            }
        }
    }
}

pub fn bandwidth_limits_what_pods_send(lab: &mut Lab) {
    let fields = json!({"externalIPPools": POOLS, "egressIPs": MAIN, "bandwidth": {"rate": "8M", "burst": "2M"}});
    lab.objects.create_egress_with("main", &SELECTED, fields);
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&SELECTED, MAIN);
    // Each address has a limit of its own. One Pod sends through the tunnel, and the other is on
    // the Egress Node.
    std::thread::scope(|scope| {
        for route in [
            Route::new(Pod(1, 'a'), Outside, V4),
            Route::new(Pod(2, 'a'), Outside, V6),
        ] {
            let connection = route.connect();
            scope.spawn(move || {
                let began = Instant::now();
                connection.upload(1_500_000);
                let emptied = Instant::now();
                connection.upload(2_000_000);
                println!(
                    "{} sent {:.1} of 8 Mbit/s",
                    route.client,
                    16.0 / emptied.elapsed().as_secs_f64()
                );
                // The bucket of nftables holds the burst and one second of the rate. A slow machine
                // only allows more.
                let allowed = 2.0 + 8.0 * (1.0 + began.elapsed().as_secs_f64());
                assert!(
                    allowed >= 28.0,
                    "{} sent 28 Mbit while {allowed:.1} were allowed",
                    route.client
                );
            });
        }
    });
}
