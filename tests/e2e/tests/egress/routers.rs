//! The manual's own FRR and BIRD snippets, and what the speaker does beside other daemons and
//! through restarts.
//!
//! The neighbour is the router of node1 and node2.

use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{V4, ip};
use holdfast_e2e::lab::objects::{condition, denies};
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{Lab, racks};
use serde_json::{Value, json};

const MANUAL: &str = include_str!("../../../../docs/bgp.md");
const EGRESS_IP: &str = "198.51.100.10";
/// What a router with BIRD has anyway.
const BIRD: &str =
    "protocol device {} protocol kernel { persist; graceful restart; ipv4 { export all; }; }\n";

fn read_snippet(title: &str) -> String {
    let (_, rest) = MANUAL
        .split_once(&format!("# {title}\n"))
        .expect("the manual has it");
    rest.split_once("```").expect("it ends").0.to_owned()
}

/// The manual's BIRD for both Nodes, with a further option.
fn configure_bird(option: &str) -> String {
    let first =
        read_snippet("BIRD on the router").replace("passive;", &format!("passive; {option}"));
    format!(
        "{BIRD}{first}{}",
        first
            .replace("node1", "node2")
            .replace("10.51.0.1", "10.51.0.2")
    )
}

fn start_daemon(lab: &mut Lab, program: &str, host: Host, config: &str) {
    let stop = format!(
        "./daemon kill {host}; ip -netns {host} nexthop flush; ip -netns {host} route flush proto bird"
    );
    lab.change(
        Router,
        &format!("./daemon {program} {host} <<'END'\n{config}\nEND"),
        &stop,
    );
}

fn route_to_outside() -> Route {
    Route::new(Pod(3, 'a'), Outside, V4)
}

/// Connects the router, and creates an Egress that only node1 may host.
fn prepare_network(lab: &mut Lab) {
    for (host, object) in [
        (Neighbour, "address VERB 10.51.0.254/24 dev eth0"),
        (Neighbour, "route VERB blackhole 198.51.100.0/24"),
        (Node(1), "address VERB 10.51.0.1/24 dev eth0"),
        (Node(2), "address VERB 10.51.0.2/24 dev eth0"),
        (Router, "route VERB 198.51.100.0/24 via 10.88.5.1"),
    ] {
        let [add, delete] =
            ["add", "delete"].map(|verb| format!("ip {}", object.replace("VERB", verb)));
        lab.change(host, &add, &delete);
    }
    lab.set_sysctl(Neighbour, "ipv4/conf/eth0/forwarding", 1);
    lab.objects
        .create_pool("routed", EGRESS_IP, EGRESS_IP, None);
    lab.objects.confine(&["routed"], Some("node1"));
    lab.objects.create_egress_with(
        "routed",
        &[Pod(3, 'a')],
        json!({"externalIPPool": "routed"}),
    );
    let metadata = json!({"namespace": "default", "name": racks::PASSWORDS});
    lab.objects.create(
        Kind::Secret,
        &json!({"metadata": metadata, "stringData": {"10.51.0.254-65001": "PASSWORD"}}),
    );
}

fn create_policy(lab: &Lab, local_asn: u32, peer: &Value) {
    let nodes = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node1", "node2"]}]});
    let spec = json!({"nodeSelector": nodes, "localASN": local_asn, "bgpPeers": [peer], "advertisements": {"egress": {}}});
    lab.objects.create(
        Kind::BgpPolicy,
        &json!({"metadata": {"name": "rack"}, "spec": spec}),
    );
}

fn start_speakers(lab: &Lab) {
    create_policy(
        lab,
        4_200_000_001,
        &json!({"address": "10.51.0.254", "asn": 65_001}),
    );
}

#[track_caller]
fn expect_established(lab: &Lab, count: usize) {
    let peers = || {
        lab.replicas
            .describe()
            .sessions
            .into_iter()
            .flat_map(|it| it.bgp_peers)
            .collect::<Vec<_>>()
    };
    until(&format!("{count} sessions are up"), peers, |all| {
        all.iter().filter(|it| it.ipv4).count() == count
    });
}

#[track_caller]
fn expect_warning(lab: &Lab, words: &str) {
    until(
        &format!("node1 warns of {words:?}"),
        || lab.replicas.warnings(1, &[words]),
        |all| !all.is_empty(),
    );
}

pub fn the_manuals_routers_take_only_the_pool_from_the_speaker(lab: &mut Lab) {
    prepare_network(lab);
    lab.objects
        .create_pool("foreign", "198.18.0.1", "198.18.0.1", None);
    lab.objects.confine(&["foreign"], Some("node1"));
    lab.objects.create_egress_with(
        "foreign",
        &[Pod(3, 'b')],
        json!({"externalIPPool": "foreign"}),
    );
    create_policy(
        lab,
        4_200_000_001,
        &json!({"address": "10.51.0.254", "asn": 65_001, "holdTimeSeconds": 9}),
    );
    let frr = read_snippet("FRR on the router").replace(
        "router bgp 65001",
        "router bgp 65001\n bgp minimum-holdtime 9",
    );
    for (program, config) in [("frr", frr), ("bird", configure_bird(""))] {
        start_daemon(lab, program, Neighbour, &config);
        lab.objects.expect_assigned("foreign", 1);
        route_to_outside().expect_source(ip(EGRESS_IP));
        assert_eq!(Neighbour.shell("ip route show 198.18.0.1"), "", "{program}");
        lab.undo_last_change();
    }
}

pub fn the_speaker_leaves_the_session_to_the_manuals_daemons(lab: &mut Lab) {
    prepare_network(lab);
    lab.agent(1)
        .start(&["--egress-route-link=veth-egress"], &[]);
    start_daemon(lab, "bird", Neighbour, &configure_bird(""));
    start_daemon(lab, "frr", Node(1), &read_snippet("FRR on the Node"));
    route_to_outside().expect_source(ip(EGRESS_IP));
    // Only its socket shows a daemon that connected long ago.
    Node(1).shell("nft flush set inet holdfast bgp-routers4");
    lab.agent(1).expect_renewals(6);
    let session =
        || Node(1).shell("ss -Htn state established dst 10.51.0.254 | awk '{ print $3 }'");
    let before = session();
    let flows = Flows::start(&[route_to_outside()], Flows::PAUSE);
    start_speakers(lab);
    expect_warning(lab, "another BGP daemon");
    let allowed = || condition(&lab.objects.get(Kind::BgpPolicy, "rack"), "SessionsAllowed");
    until("the policy names the Node", allowed, |it| {
        denies(it, "on node1,")
    });
    flows.expect_no_loss();
    assert_eq!(session(), before);

    // Now the speaker is first.
    lab.undo_last_change();
    lab.objects.delete(Kind::BgpPolicy, "rack");
    expect_established(lab, 0);
    until(
        "node1 has no speaker",
        || lab.replicas.warnings(1, &["BGP"]),
        Vec::is_empty,
    );
    start_speakers(lab);
    expect_established(lab, 2);
    let eager = "graceful restart; connect delay time 1; error wait time 1, 1; hold time";
    start_daemon(
        lab,
        "bird",
        Node(1),
        &read_snippet("BIRD on the Node").replace("hold time", eager),
    );
    expect_warning(lab, "another BGP daemon");
    let state = || {
        Router
            .shell("/usr/sbin/birdc -s /run/holdfast-lab/daemons/node1/bird.ctl show protocols tor")
    };
    until("the daemon has the session", state, |it| {
        it.contains("Established")
    });
    flows.expect_answers();
}

pub fn a_routers_graceful_restart_moves_nothing_and_without_a_helper_an_upgrade_does(
    lab: &mut Lab,
) {
    prepare_network(lab);
    start_speakers(lab);
    let config = configure_bird("graceful restart on;");
    start_daemon(lab, "bird", Neighbour, &config);
    expect_established(lab, 2);
    route_to_outside().expect_source(ip(EGRESS_IP));
    lab.objects.confine(&["routed"], None);
    let placed = lab.replicas.placements();
    let flows = Flows::start(&[route_to_outside()], Flows::PAUSE);
    Router.shell("./daemon kill neighbour");
    expect_warning(lab, "restarting gracefully");
    // This outlasts the time that a new speaker has for its first session.
    lab.observer.watch_for(Duration::from_secs(11));
    assert_eq!(lab.objects.assignment("routed").1["status"], "True");
    Router.shell(&format!(
        "./daemon bird neighbour -R <<'END'\n{config}\nEND"
    ));
    expect_established(lab, 2);
    flows.expect_no_loss();
    assert_eq!(lab.replicas.placements(), placed);

    lab.undo_last_change();
    start_daemon(
        lab,
        "bird",
        Neighbour,
        &configure_bird("graceful restart off;"),
    );
    expect_warning(lab, "no graceful restart helper");
    expect_established(lab, 2);
    flows.expect_answers();
    let flows = Flows::start(&[route_to_outside()], Flows::PAUSE);
    lab.agent(1).terminate();
    lab.objects.expect_assigned("routed", 2);
    flows.expect_answers();
    assert!(
        flows.longest_gap() < Duration::from_secs(3),
        "{:?}",
        flows.longest_gap()
    );
}

pub fn only_ebgp_needs_a_ttl_for_a_distant_peer(lab: &mut Lab) {
    let config = "protocol device {} protocol bgp { local as 65001; neighbor 10.88.1.1 as 65001; passive; ipv4; }";
    start_daemon(lab, "bird", Outside, config);
    create_policy(
        lab,
        65_002,
        &json!({"address": "203.0.113.1", "asn": 65_001}),
    );
    expect_warning(lab, "multihopTTL");
    lab.objects.patch(
        Kind::BgpPolicy,
        "rack",
        &json!({"spec": {"localASN": 65_001}}),
    );
    expect_established(lab, 1);
}
