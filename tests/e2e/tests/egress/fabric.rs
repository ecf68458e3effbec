//! Switches that suppress ARP, routers that are half deaf, and what a move leaves behind.

use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{Dual, MAIN, SECOND, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::objects::condition;
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::until;
use serde_json::json;

use crate::parties::add_rule;

const CLIENT: Host = Pod(1, 'a');

/// The switch then answers from the router's cache. It would answer the observer, too, so use other
/// IPs than those of `main`.
pub fn suppress_arp(lab: &mut Lab) {
    let [on, off] = ["on", "off"].map(|state| format!("for port in node{{1..4}} neighbour; do bridge link set dev $port neigh_suppress {state}; done"));
    for address in MAIN {
        Router.shell(&format!("ip neighbour flush {address}"));
    }
    lab.change(Router, &on, &off);
}

#[track_caller]
pub fn expect_ready(lab: &Lab, egress: &str, status: &str) {
    let ready = || condition(&lab.objects.get(Kind::Egress, egress), "Ready");
    until(&format!("Ready is {status}"), ready, |it| {
        it["status"] == status
    });
}

/// How many of the addresses the probe of `holdfast-announce` finds on another host.
fn count_conflicts(addresses: Dual) -> usize {
    Pod(3, 'b').enter(|| {
        holdfast_announce::probe::probe("eth0", &addresses, Duration::from_millis(150))
            .expect("root may probe")
            .1
            .len()
    })
}

pub fn a_switch_that_answers_for_a_dead_host_blocks_nothing(lab: &mut Lab) {
    suppress_arp(lab);
    Neighbour.change_addresses("add", SECOND);
    for address in SECOND {
        Route::to(Router, Neighbour, address).connect();
    }
    assert_eq!(count_conflicts(SECOND), 2);
    lab.objects.create_egress("second", &[CLIENT], SECOND);
    for address in SECOND {
        lab.replicas.expect_obstacle(address, "02:88:00:00:00:05");
    }

    lab.objects.delete(Kind::Egress, "second");
    expect_usual_sources(&[CLIENT]);
    Neighbour.change_addresses("delete", SECOND);
    assert_eq!(count_conflicts(SECOND), 0);

    lab.objects.create_egress("second", &[CLIENT], SECOND);
    lab.replicas.move_to("second", &SECOND, 2);
    expect_sources(&[CLIENT], SECOND);
    lab.agent(2).kill();
    lab.replicas.expect_realised(&SECOND, |node| node != 2);
    expect_sources(&[CLIENT], SECOND);
}

pub fn an_ip_leaves_a_node_without_a_route_but_not_one_with_two(lab: &mut Lab) {
    lab.main_egress_on(2);
    let placed = lab.replicas.placements();
    lab.change(
        Node(2),
        "ip route add ::/0 via fd88::dead metric 2000",
        "ip route delete ::/0 via fd88::dead",
    );
    lab.change(
        Node(2),
        "ip route delete default",
        "ip route add default via 10.88.0.1",
    );

    lab.replicas.expect_realised(&[MAIN[V4]], |node| node != 2);
    expect_sources(&[CLIENT], MAIN);
    lab.observer.watch_for(Duration::from_secs(4));
    assert_eq!(lab.replicas.placements()[&MAIN[V6]], placed[&MAIN[V6]]);
    assert_eq!(lab.replicas.warnings(2, &["no IPv4 route"]).len(), 1);

    lab.undo_changes();
    until(
        "node2 has a route",
        || lab.replicas.warnings(2, &["route"]),
        Vec::is_empty,
    );
}

pub fn forwarded_replies_prove_a_gateway_that_ignores_probes(lab: &mut Lab) {
    lab.main_egress_on(2);
    let placed = lab.replicas.placements();
    let chat = Ticker::start(Route::new(CLIENT, Outside, V6).connect(), |connection| {
        connection.upload(1);
        Duration::from_millis(200)
    });

    let probes = "ether saddr 02:88:00:00:00:02 ip6 daddr ff00::/8 drop";
    add_rule(
        lab,
        Router,
        "ip6 police",
        "filter hook input priority 0",
        probes,
    );
    lab.observer.watch_for(Duration::from_secs(18));
    chat.state().download(1);
    assert_eq!(lab.replicas.placements(), placed);
}

pub fn a_connection_survives_the_return_to_a_node_that_died_before_its_sweep(lab: &mut Lab) {
    lab.main_egress_on(2);
    let connection = Route::new(CLIENT, Outside, V4).connect();
    lab.agent(2).stop_at("unmapped");
    lab.replicas.pin("main", &[MAIN[V4]], 3);
    lab.agent(2).expect_stopped();
    lab.agent(2).kill();

    lab.revive();
    lab.replicas.expect_realised(&[MAIN[V4]], |node| node == 3);
    connection.upload(1 << 20);
    connection.download(1 << 20);
    lab.replicas.move_to("main", &MAIN, 2);
    connection.upload(1);
    connection.download(1);
}

pub fn replies_that_reach_a_booting_node_take_no_port_from_their_pod(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = [V4, V6].map(|family| {
        Route::new(CLIENT, Outside, family)
            .udp_sockets(0)
            .expect("two sockets")
    });
    let read_sources = || {
        flows.each_ref().map(|[client, server]| {
            client
                .send_to(b"x", server.local_addr().expect("it is bound"))
                .expect("sends");
            server.recv_from(&mut [0]).expect("it arrives").1
        })
    };
    let sources = read_sources();

    // The router still sends to node2, whose CNI has turned conntrack on.
    lab.power_off(2);
    for ([_, server], source) in flows.iter().zip(sources) {
        server.send_to(b"x", source).expect("sends");
    }
    lab.replicas.expect_realised(&MAIN, |node| node != 2);

    lab.revive();
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&[CLIENT], MAIN);
    assert_eq!(read_sources(), sources);
}

pub fn a_vip_moves_under_a_download_and_a_drain_does_not_take_it(lab: &mut Lab) {
    let vips = ["10.88.50.1", "fd88::50:1"].map(ip);
    Node(2).change_addresses("add", vips);
    lab.objects
        .create_egress_with("static", &[Pod(3, 'a')], json!({"egressIPs": vips}));
    expect_sources(&[Pod(3, 'a')], vips);
    expect_ready(lab, "static", "True");
    for words in [&["drain", "node2"][..], &["drain", "node2", "--dry-run"]] {
        let refusal = lab.replicas.group.holdfast(words).expect(1).err;
        assert!(refusal.contains("10.88.50.1"), "{refusal}");
    }

    // The server's data arrives before the next Node's agent can act.
    let connections = [V4, V6].map(|family| Route::new(Pod(3, 'a'), Outside, family).connect());
    lab.agent(1).stop_at("answered");
    lab.agent(1).expect_stopped();
    Node(2).change_addresses("delete", vips);
    Node(1).change_addresses("add", vips);
    Router.shell("ip neighbour flush 10.88.50.1; ip neighbour flush fd88::50:1");
    std::thread::scope(|scope| {
        for connection in &connections {
            scope.spawn(|| connection.download(100_000));
        }
        lab.observer.watch(20);
        lab.agent(1).process().go_on();
    });

    for vip in vips {
        Route::to(Outside, Node(1), vip).connect().upload(1);
    }
    lab.replicas.holdfast("drain node1 --force");
    lab.replicas.expect_obstacle(vips[V4], "is drained");
}

pub fn ready_is_false_while_a_missing_agent_strands_its_pods(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.agent(1).expect_renewals(2);
    lab.agent(1).kill();
    lab.objects.expect_fault("main", "AgentMissing");
    expect_ready(lab, "main", "True");
    expect_sources(&SELECTED, MAIN);

    lab.replicas.move_to("main", &MAIN, 3);
    Route::new(CLIENT, Outside, V4).expect_dropped();
    lab.objects
        .expect_denied("main", &["node1 have no way out"]);
    expect_ready(lab, "main", "False");

    lab.replicas.kill_all();
    lab.replicas.heal();
    until(
        "the next leader knows it",
        || lab.replicas.describe().addresses,
        |all| all.iter().any(|it| it.why_not.contains("no way out")),
    );
    lab.revive();
    expect_ready(lab, "main", "True");
}
