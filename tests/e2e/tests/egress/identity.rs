//! A Pod's rights belong to its UID and its link, and nobody else's traffic waits for them.

use std::fs;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{self, FLOATING, HOMES};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, OTHERS, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::{until, until_within};
use serde_json::json;

/// The Pod whose link `replug-pod2b` replaces.
const REPLUGGED: Host = Pod(2, 'b');

fn list_outbound(pods: &[Host]) -> Vec<Route> {
    let routes = pods
        .iter()
        .flat_map(|pod| [V4, V6].map(|family| Route::new(*pod, Outside, family)));
    routes.collect()
}

/// Writes what libcni does for a new sandbox in the place of `pod2b`.
fn write_record(lab: &mut Lab, namespace: &str, name: &str, uid: &str) {
    let [four, six] = REPLUGGED.addresses();
    let record = json!({
        "kind": "cniCacheV1",
        "containerId": name,
        "ifName": "eth0",
        "netns": "/run/netns/pod2b",
        "cniArgs": [["K8S_POD_NAMESPACE", namespace], ["K8S_POD_NAME", name], ["K8S_POD_UID", uid]],
        "capabilityArgs": {"io.kubernetes.cri.pod-annotations": {}},
        "result": {
            "interfaces": [{"name": "pod2b"}, {"name": "eth0", "sandbox": "/run/netns/pod2b"}],
            "ips": [{"address": format!("{four}/32")}, {"address": format!("{six}/128")}],
        },
    });

    let directory = lab.agent(2).path("cni-results");
    lab.change(
        Node(2),
        &format!("rm -f {directory}/*; ./replug-pod2b"),
        &format!("rm -f {directory}/*"),
    );
    fs::write(format!("{directory}/pods-{name}-eth0"), record.to_string()).expect("writes");
}

/// Creates `main` for `pod2b` alone, and for no other Namespace than its own.
fn select_replugged(lab: &Lab) {
    lab.objects.create_egress("main", &[REPLUGGED], MAIN);
    let own = json!({"matchLabels": {"kubernetes.io/metadata.name": "default"}});
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"spec": {"appliedTo": {"namespaceSelector": own}}}),
    );
    lab.replicas.move_to("main", &MAIN, 1);
    expect_sources(&[REPLUGGED], MAIN);
}

/// The case's sandboxes have ended, so the next case must not find their ties.
fn restore_replugged(lab: &mut Lab) {
    lab.undo_changes();
    Node(2).shell("./replug-pod2b");
    lab.start_api_server();
    lab.revive();
    lab.report_new_sandboxes(2);
}

pub fn without_a_controller_each_sandbox_gets_only_its_own_pods_rights(lab: &mut Lab) {
    select_replugged(lab);
    let uid = lab.objects.get(Kind::Pod, "pod2b")["metadata"]["uid"].take();
    lab.expect_witnesses(&[1, 2, 3, 4]);
    let waits = lab.agent(2).count("egress_pod_waits", "");
    lab.replicas.kill_all();

    // An Egress may select this one.
    write_record(lab, "default", "newcomer", "uid-1");
    let flows = Flows::start(&list_outbound(&[REPLUGGED]), Flows::PAUSE);
    let count = || lab.agent(2).count("egress_pod_waits", "") - waits;
    until("both of its IPs are counted", count, |it| *it == 2);
    lab.agent(1).expect_extensions(4);
    assert!(
        flows.all_sources().is_empty(),
        "it left from {:?}",
        flows.all_sources()
    );
    let log = lab.agent(2).log();
    assert_eq!(
        log.iter()
            .filter(|line| line.contains("held back") && line.contains("uid-1"))
            .count(),
        2
    );
    drop(flows);

    for (namespace, name, uid, sources) in [
        ("kube-public", "stranger", "uid-2", Node(2).addresses()),
        ("kube-system", "coredns-abc", "uid-3", Node(2).addresses()),
        ("default", "pod2b", uid.as_str().expect("text"), MAIN),
    ] {
        write_record(lab, namespace, name, uid);
        let flows = Flows::start(&list_outbound(&[REPLUGGED]), Flows::PAUSE);
        flows.expect_answers();
        assert!(
            flows.all_sources().into_iter().eq(sources),
            "{name}: {:?}",
            flows.all_sources()
        );
    }
    restore_replugged(lab);
}

/// Connects the neighbour to node2 by a link of this kind, and routes the outside host through it.
fn add_guest(lab: &mut Lab, of_node: &str, of_guest: &str, device: &str) -> [IpAddr; 2] {
    lab.change(
        Node(2),
        &format!(
            "{of_node}
            ip address add 172.17.0.1/24 dev {device}
            ip address add fd17::1/64 dev {device} nodad
            ip link set guest up; ip link set {device} up
            nft 'table inet guests {{ chain out {{
                type nat hook postrouting priority srcnat; iifname {device} masquerade
            }}; }}'"
        ),
        "nft delete table inet guests; for link in guest guests; do ip link delete $link || true; done",
    );
    lab.change(
        Neighbour,
        &format!(
            "{of_guest}
            ip address add 172.17.0.2/24 dev guest
            ip address add fd17::2/64 dev guest nodad
            ip link set guest up
            ip route add 203.0.113.1 via 172.17.0.1
            ip route add 2001:db8::1 via fd17::1"
        ),
        "ip link delete guest",
    );
    [ip("172.17.0.2"), ip("fd17::2")]
}

pub fn only_the_connections_that_a_waiting_pod_opens_are_closed(lab: &mut Lab) {
    const VETH: &str = "ip link add guest type veth peer name guest netns neighbour";
    const BRIDGE: &str = "ip link add guests type bridge; ip link set guest master guests";
    let tunnel = |peer: Host| {
        format!(
            "ip link add guest type vxlan id 17 dstport 4999 remote {}",
            peer.addresses()[V4]
        )
    };

    select_replugged(lab);
    lab.stop_api_server();
    Node(2).shell("./replug-pod2b");
    for route in list_outbound(&[REPLUGGED]) {
        route.expect_dropped();
    }

    for family in [V4, V6] {
        // Replies, a NodePort on this Node and on another, and the cluster's own traffic.
        Route::new(Outside, REPLUGGED, family).expect_source(Outside.addresses()[family]);
        for node in [1, 2] {
            Route::new(Outside, REPLUGGED, family)
                .dialling(Node(node).addresses()[family], 30_007)
                .connect();
        }
        Route::new(REPLUGGED, Pod(1, 'b'), family).expect_source(REPLUGGED.addresses()[family]);
    }
    expect_usual_sources(&[Node(2), Pod(2, 'a')]);

    for (guest, of_node, of_guest, device) in [
        (
            "a container",
            format!("{VETH}; {BRIDGE}"),
            String::new(),
            "guests",
        ),
        (
            "a VM",
            format!("{}; {BRIDGE}", tunnel(Neighbour)),
            tunnel(Node(2)),
            "guests",
        ),
        (
            "a VPN's client",
            tunnel(Neighbour),
            tunnel(Node(2)),
            "guest",
        ),
    ] {
        println!("node2 forwards for {guest}");
        let own = add_guest(lab, &of_node, &of_guest, device);
        for family in [V4, V6] {
            let route = Route {
                binds: own[family],
                ..Route::new(Neighbour, Outside, family)
            };
            route.expect_source(Node(2).addresses()[family]);
        }
        lab.undo_changes();
    }

    for route in list_outbound(&[REPLUGGED]) {
        assert!(route.udp(1).is_err(), "{route:?} has stopped waiting");
    }
    restore_replugged(lab);
}

pub fn no_install_and_no_restart_interrupts_a_pod_that_nothing_selects(lab: &mut Lab) {
    lab.reset_nodes();
    let flows = Flows::start(&list_outbound(&OTHERS), Flows::PAUSE);
    flows.expect_answers();

    lab.revive();
    lab.main_egress_on(2);
    for node in [1, 2, 3, 4] {
        lab.agent(node).kill();
        lab.revive();
    }
    flows.expect_no_loss();
}

/// A firewall's reload flushes all tables, and loads the CNI's masquerading in the same transaction.
pub fn a_flush_beside_a_running_agent_leaks_nothing(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::start(&Route::to_partner(&SELECTED), Duration::from_millis(1));
    flows.expect_answers();

    for node in [1, 2, 3, 4].repeat(3) {
        let cni = Node(node).shell("nft list table inet cni");

        // The kernel takes only some tens of microseconds to remove a table.
        let dense = Flows::start(&Route::to_partner(&[Pod(node, 'a')]), Duration::ZERO);
        Node(node).shell(&format!("nft --file - <<'END'\nflush ruleset\n{cni}\nEND"));
        let sources = dense.all_sources();
        drop(dense);
        assert!(sources.is_subset(&MAIN.into()), "node{node}: {sources:?}");

        flows.expect_answers();
    }
    assert!(
        flows.all_sources().into_iter().eq(MAIN),
        "{:?}",
        flows.all_sources()
    );
}

/// The Pod IP that a Node has for a floating IP may pass to a stranger meanwhile.
pub fn a_node_without_an_agent_stops_translating_floating_ips(lab: &mut Lab) {
    let (client, home) = (Pod(1, 'a'), HOMES[1]);
    floating::create_set(lab);
    floating::start_ordinal(lab, home);
    floating::expect_working(lab, home);
    floating::expect_inbound(client, home, client.addresses());

    lab.agent(1).kill();
    let killed = Instant::now();
    for (route, masqueraded) in floating::list_inbound(client, home)
        .into_iter()
        .zip(Node(1).addresses())
    {
        let limit = Duration::from_secs(42).saturating_sub(killed.elapsed());
        let what = format!("{FLOATING:?} are reached through the LAN");
        until_within(
            limit,
            &what,
            || route.udp(1).ok(),
            |it| *it == Some(masqueraded),
        );
    }
}
