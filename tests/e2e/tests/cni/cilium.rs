//! What only Cilium does: its DNS proxy, its eBPF host routing, and its own egress gateway.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Outside};
use holdfast_e2e::lab::host::{MAIN, V4, ip};
use holdfast_e2e::lab::objects::{condition, denies};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::{until, until_within};
use holdfast_e2e::manual::{Page, Terminal};
use serde_json::json;

use crate::network::{Cni, LEGACY_ROUTING, NODES, Network, Pod, START_TIMEOUT};
use crate::site::{DB, Site};

const DNS_PORT: u16 = 53;
/// A query for the address of `a.test`.
const QUERY: &[u8] =
    b"\x00\x01\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x01a\x04test\x00\x00\x01\x00\x01";

/// Sends a query to the outside host, and returns the source with which it arrives.
fn send_query(pod: &Pod) -> Option<IpAddr> {
    let route = Route::new(pod.host, Outside, V4);
    let [client, server]: [UdpSocket; 2] = route.udp_sockets(DNS_PORT).expect("two sockets");
    server
        .set_read_timeout(Some(Duration::from_millis(500)))
        .expect("Linux has it");

    client.send_to(QUERY, (route.listens, DNS_PORT)).ok()?;
    let mut message = [0; 512];
    let (length, source) = server.recv_from(&mut message).ok()?;

    // With this bit it is an empty response, so the proxy does not ask again.
    message[2] |= 0x80;
    server.send_to(&message[..length], source).expect("sends");
    Some(source.ip())
}

/// The proxy would send from the Node's IP.
pub fn a_dns_rule_drops_and_counts_on_every_node(site: &mut Site) {
    let db = site.place(DB, 1);
    let selected = site.await_pods("shop");
    site.move_egress(2);
    for pod in &selected {
        until(
            "the query leaves",
            || send_query(pod),
            |seen| *seen == Some(MAIN[V4]),
        );
    }

    let ports = json!([{"port": DNS_PORT.to_string(), "protocol": "UDP"}]);
    let dns = json!({"toEntities": ["world"], "toPorts": [{"ports": ports, "rules": {"dns": [{"matchPattern": "*"}]}}]});
    let others = json!({"toEntities": ["all"], "toPorts": [{"ports": [{"port": "7"}]}]});
    site.cluster.apply(&[json!({
        "apiVersion": "cilium.io/v2",
        "kind": "CiliumNetworkPolicy",
        "metadata": {"name": "dns"},
        "spec": {"endpointSelector": {}, "egress": [dns, others]},
    })]);

    for pod in selected.iter().chain([&db]) {
        let seen = until(
            "the rule applies",
            || send_query(pod),
            |seen| !matches!(seen, Some(source) if [MAIN[V4], DB.addresses[V4]].contains(source)),
        );
        assert_eq!(seen, None, "{pod:?}");
    }

    let count_warnings = || {
        for pod in selected.iter().chain([&db]) {
            assert_eq!(send_query(pod), None, "{pod:?}");
        }
        let nodes = site.shell("holdfast node list --kubernetes");
        nodes.matches("hidden from conntrack").count()
    };
    until("every Node warns", count_warnings, |count| {
        *count == NODES.len()
    });

    // Other Pods and other ports are not affected.
    let plain = site.await_pod("web-1");
    until(
        "the proxy asks",
        || send_query(&plain),
        |seen| *seen == Some(Node(1).addresses()[V4]),
    );
    expect_sources(&selected.map(|pod| pod.host), MAIN);
}

fn restart_cilium(site: &Site) {
    for node in NODES {
        site.cluster
            .on(node.into(), "pkill -x cilium-agent")
            .expect(0);
    }
}

#[track_caller]
fn await_source(pod: &Pod, source: IpAddr) {
    let route = Route::new(pod.host, Outside, V4);
    until_within(
        START_TIMEOUT,
        &format!("{} leaves from {source}", pod.name),
        || route.udp(1).ok(),
        |seen| *seen == Some(source),
    );
}

pub fn host_routing_is_never_green(site: &mut Site) {
    let Cni::Cilium(values) = site.cni else {
        panic!("the suite is not Cilium's")
    };
    let db = site.place(DB, 1);
    let selected = site.await_pods("shop");
    site.move_egress(2);
    site.expect_green();
    let placed = NODES.map(|node| Node(node).egress_addresses());

    // The limit of these waits is the promised 30 s.
    let without_remedy: Vec<_> = values
        .iter()
        .copied()
        .filter(|it| *it != LEGACY_ROUTING)
        .collect();
    site.configure_cilium(&without_remedy);
    until(
        "the conditions give the remedy",
        || [site.read_ready(), site.read_hosted(DB)],
        |all| all.iter().all(|it| denies(it, LEGACY_ROUTING)),
    );
    let preflight = site.run_preflight();
    assert!(
        preflight.code != 0 && preflight.out.contains(LEGACY_ROUTING),
        "{preflight:?}"
    );
    until(
        "the running Pod gets an Event",
        || site.cluster.kube("events --for=pod/db-0"),
        |events| events.contains(LEGACY_ROUTING),
    );

    // The verdict is right.
    restart_cilium(site);
    for pod in [&selected[0], &db] {
        await_source(pod, Node(pod.node).addresses()[V4]);
    }
    assert_eq!(NODES.map(|node| Node(node).egress_addresses()), placed);

    site.start_move(DB, 3);
    until_within(
        START_TIMEOUT,
        "the new Pod's gate gives the remedy",
        || site.objects.get(Kind::Pod, "db-0"),
        |pod| {
            let gate = condition(pod, "holdfast.dev/floating-ip");
            pod["spec"]["nodeName"] == "node3" && denies(&gate, LEGACY_ROUTING)
        },
    );

    // So is the remedy.
    site.configure_cilium(values);
    restart_cilium(site);
    for pod in &selected {
        await_source(pod, MAIN[V4]);
    }
    await_source(&site.place(DB, 3), DB.addresses[V4]);
}

/// Cilium has eBPF host routing here, which is no bypass of its own policies.
pub fn the_page_on_its_own_gateway(network: &mut Network) {
    let address = ip("10.88.202.10");
    let (setup, removal) = Page::read("docs/cilium.md").split_at("Remove");
    network.install_holdfast("");

    let mut terminal = Terminal::new(&network.cluster, network.checkout.path());
    terminal.follow(&setup);
    terminal.finish();

    let pod = network.await_pod("shop-0");
    await_source(&pod, address);
    let route = Route::to_partner(&[pod.host])[V4];
    let flows = Flows::start(&[route], Flows::PAUSE);
    let find_gateway = || {
        let mut hosts = NODES
            .into_iter()
            .filter(|node| Node(*node).egress_addresses().contains(&address));
        hosts.next()
    };
    let expect_gateway = |is_wanted: &dyn Fn(u8) -> bool| {
        let found = until_within(START_TIMEOUT, "the IP moves", find_gateway, |it| {
            it.is_some_and(is_wanted)
        });
        flows.expect_answers();
        route.expect_source(address);
        found.expect("a Node has it")
    };

    // Each drain moves it, until it is on another Node than the Pod.
    let mut gateway = expect_gateway(&|_| true);
    loop {
        let drained = gateway;
        network.shell(&format!("holdfast drain node{drained} --kubernetes"));
        gateway = expect_gateway(&|node| node != drained);
        network.shell(&format!("holdfast undrain node{drained} --kubernetes"));
        if gateway != pod.node {
            break;
        }
    }

    Node(gateway).shell("ip link set eth0 down");
    let survivors = NODES.into_iter().filter(|node| *node != gateway);
    until_within(
        START_TIMEOUT,
        "another Node has the IP",
        || {
            survivors
                .clone()
                .any(|node| Node(node).egress_addresses().contains(&address))
        },
        |has| *has,
    );
    flows.expect_answers();
    println!("the failover took {:?}", flows.longest_gap());
    assert_eq!(flows.all_sources(), BTreeSet::from([address]));
    drop(flows);

    let listed = network.shell("holdfast egress list --kubernetes");
    assert!(!listed.contains("bypass"), "{listed}");

    network.cluster.cut_power(gateway.into());
    network.cluster.power_on(gateway.into());
    network.await_nodes();
    let mut terminal = Terminal::new(&network.cluster, network.checkout.path());
    terminal.follow(&removal);
    terminal.finish();
}
