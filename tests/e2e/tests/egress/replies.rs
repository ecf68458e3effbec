//! A UDP tuple stays its Pod's for as long as its server sends, and a port leads to its Pod.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, SELECTED, V4, V6, of_many};
use holdfast_e2e::lab::objects::applied_to;
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::{Value, json};

use crate::ports::{bind_server, expect_certified_blocks, send_from_ports};

const FIRST: Host = Pod(1, 'a');

/// Opens so many flows, and returns the ports that the server has seen.
fn open_flows(pod: Host, server: &UdpSocket, first: u16, count: u16) -> BTreeSet<u16> {
    // The kernel keeps a port that is in the block, and gives up its search for a free one in a long
    // run of used ones. So these are spread out, as ephemeral ports are.
    let own = (first..).step_by(23).take(count.into());
    let seen: BTreeSet<u16> = own
        .flat_map(|port| send_from_ports(pod, server, port..port + 1).into_values())
        .collect();

    assert_eq!(seen.len(), usize::from(count), "the flows of {pod}");
    seen
}

fn list_heard(node: u8) -> String {
    Host::Node(node).shell("nft list set inet holdfast heard4")
}

fn count_heard(node: u8) -> usize {
    list_heard(node).matches("expires").count()
}

fn select(lab: &Lab, pods: &[String]) {
    let patch = json!({"spec": {"appliedTo": applied_to(pods)}});
    lab.objects.patch(Kind::Egress, "main", &patch);
}

/// Sends a datagram to each port of the IPv4 egress IP.
fn scan(from: std::net::IpAddr) {
    let scanner = Outside.enter(|| UdpSocket::bind((from, 0))).expect("binds");
    for port in 1..=u16::MAX {
        scanner.send_to(&[0], (MAIN[V4], port)).expect("a route");
    }
}

/// Each Pod overflows its block, so the two compete for the shared ports. A move lies between them.
pub fn a_new_pod_gets_no_tuple_of_a_deleted_one(lab: &mut Lab) {
    let next = Pod(3, 'b');
    lab.main_egress_on(2);
    expect_certified_blocks(lab, &[FIRST]);
    let servers = [V4, V6].map(bind_server);

    scan(Outside.addresses()[V4]);
    assert_eq!(count_heard(2), 0, "a scan leaves no trace at rest");

    let before = servers
        .each_ref()
        .map(|it| open_flows(FIRST, it, 1_024, 2_600));
    lab.objects.delete(Kind::Pod, "pod1a");
    until(
        "the flows have ended",
        || count_heard(2),
        |heard| *heard >= 2_600,
    );

    lab.replicas.move_to("main", &MAIN, 3);
    assert!(!lab.is_listening(&MAIN), "the move was complete");
    lab.objects.relabel(next, "pod1a");
    expect_sources(&[next], MAIN);

    for (server, before) in servers.iter().zip(before) {
        let after = open_flows(next, server, 1_024, 2_600);
        assert_eq!(after.intersection(&before).count(), 0);
    }
    assert!(lab.agent(3).count("egress_dropped_packets", "collided") > 0);
}

/// Such a Pod's entries outlast its verdict, because its link still exists.
pub fn the_tuples_of_a_deleted_pod_on_the_egress_node_stay_taken(lab: &mut Lab) {
    let local = Pod(2, 'a');
    lab.main_egress_on(2);
    expect_sources(&[local], MAIN);
    let server = bind_server(V4);
    let ports = open_flows(local, &server, 2_000, 15);

    lab.objects.delete(Kind::Pod, "pod2a");
    let server_port = server.local_addr().expect("it is bound").port();
    let count_free = || {
        let heard = list_heard(2);
        let is_heard = |port: &&u16| heard.contains(&format!(" . {server_port} . {port} "));
        ports.len() - ports.iter().filter(is_heard).count()
    };
    until("every tuple is heard", count_free, |free| *free == 0);
}

pub fn divided_blocks_and_new_pods_have_udp_after_a_failover_and_a_scan(lab: &mut Lab) {
    let [ninth, newest] = [Pod(3, 'b'), Pod(4, 'b')];
    lab.main_egress_on(2);
    expect_certified_blocks(lab, &SELECTED);
    let server = bind_server(V4);
    let remote = [FIRST, Pod(3, 'a'), Pod(4, 'a')];
    let before = remote.map(|pod| open_flows(pod, &server, 2_000, 300));

    // The first Pods' flows stay in the halves that they lose.
    let mut names: Vec<String> = SELECTED.iter().map(ToString::to_string).collect();
    for number in 1..=60 {
        names.push(format!("idle{number}"));
        lab.objects
            .create_pod(&format!("idle{number}"), MANY, &[of_many(number)]);
    }
    names.push(ninth.to_string());
    select(lab, &names);
    expect_sources(&[ninth], MAIN);
    let of_ninth = open_flows(ninth, &server, 2_000, 300);

    lab.replicas.kill(lab.replicas.group.leader());
    lab.power_off(2);
    lab.replicas.expect_realised(&MAIN, |node| node != 2);
    expect_sources(&remote, MAIN);
    assert!(lab.is_listening(&MAIN));
    scan("203.0.113.1".parse().expect("an IP"));

    names.push(newest.to_string());
    select(lab, &names);
    expect_sources(&[ninth, newest], MAIN);

    let mut taken: BTreeSet<u16> = before.iter().flatten().copied().collect();
    for pod in [ninth, newest] {
        let after = open_flows(pod, &server, 20_000, 15);
        assert!(after.is_disjoint(&taken), "{pod} has {after:?}");
        taken.extend(of_ninth.iter().chain(&after));
    }
    for (pod, own) in remote.into_iter().zip(&before) {
        let after = open_flows(pod, &server, 2_000, 100);
        let foreign = after
            .iter()
            .find(|port| taken.contains(port) && !own.contains(port));
        assert_eq!(foreign, None, "{pod}");
    }
}

pub fn a_port_leads_to_its_pod(lab: &mut Lab) {
    lab.main_egress_on(2);
    let explain = |lab: &Lab, source: SocketAddr| -> Value {
        let text = lab.replicas.holdfast(&format!("explain {source} -o json"));
        serde_json::from_str(&text).expect("it is JSON")
    };

    for (pod, family) in SELECTED.into_iter().flat_map(|pod| [(pod, V4), (pod, V6)]) {
        let connection = Route::new(pod, Outside, family).connect();
        let seen = connection.server.peer_addr().expect("it is connected");
        let answer = explain(lab, seen);

        assert_eq!(answer["kind"], "block", "{answer}");
        assert_eq!(answer["pods"][0]["name"], format!("default/{pod}"));
        assert_eq!(answer["pods"][0]["role"], "owner");
    }

    let shared = lab
        .replicas
        .holdfast(&format!("explain {}:40000", MAIN[V4]));
    println!("{shared}");
    assert!(shared.contains("is shared by all Pods"), "{shared}");
    assert!(
        SELECTED
            .iter()
            .all(|pod| shared.contains(&format!("default/{pod}")))
    );

    // The log keeps the answer after the Pod has gone.
    let leader = lab.replicas.group.leader();
    lab.objects.delete(Kind::Pod, "pod1a");
    let list_changes = || {
        let mut lines = lab.replicas.log(leader);
        lines.retain(|line| {
            let words = [
                "source ports have changed",
                "default/pod1a",
                &MAIN[V4].to_string(),
            ];
            words.iter().all(|word| line.contains(word))
        });
        lines
    };
    let lines = until("the block is released", list_changes, |lines| {
        lines.last().is_some_and(|line| line.contains("none"))
    });
    println!("{}", lines.join("\n"));
    assert!(lines.len() >= 2);
}
