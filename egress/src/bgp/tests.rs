//! Tests of the leader's handling of the agents' BGP reports.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use holdfast_statemachine::command::Selector;
use holdfast_statemachine::session::Liveness;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::*;
use crate::exclusions;
use crate::failed_ips::FailedIps;
use crate::features::{Feature, RequiredFeatures};
use crate::health::Health;
use crate::lease::{Agent, Identity};
use crate::options::GatewayOptions;
use crate::placements::{Host, Item, Place, Pool};
use crate::sessions::AddressState;

const LEASE: Duration = Duration::from_secs(3);
const OPTIONS: GatewayOptions = GatewayOptions {
    liveness: Liveness::Session,
    lease: LEASE,
    restart_lease: LEASE,
    election: LEASE,
    vanish_share: 50,
};

/// The Nodes `new` and `old`, and the pool `routed` with one address that has no Node.
fn placements() -> Placements {
    let item = Item {
        egress: "web".into(),
        address: Ipv4Addr::new(192, 0, 2, 1).into(),
        pool: Some("routed".into()),
        place: Place::Nowhere,
        assignment: v1::Assignment {
            address: "192.0.2.1".to_owned(),
            ..v1::Assignment::default()
        },
        at: 0,
    };
    let pool = Pool {
        name: "routed".into(),
        selector: Selector::default(),
        message: v1::topology::Pool::default(),
    };
    let nodes = ["new", "old"]
        .map(|name| (Name::from(name), Host::default()))
        .into();
    Placements {
        addresses: vec![item],
        nodes,
        pools: vec![pool],
        ..Placements::default()
    }
}

/// The Node `new` has reported one session that is up and one that is down.
fn bgp_with_report(metrics: Metrics) -> Bgp {
    let peer = |address: &str, state: &str, error: &str| v1::BgpPeerStatus {
        address: address.to_owned(),
        asn: 65_000,
        state: state.to_owned(),
        error: error.to_owned(),
        ipv4: error.is_empty(),
        ..v1::BgpPeerStatus::default()
    };
    let bgp_peers = vec![
        peer("10.0.0.1", "Established", ""),
        peer("10.0.0.2", "Connect", "refused"),
    ];
    let health = v1::NodeHealth {
        routed_pools: vec!["routed".to_owned()],
        bgp_peers,
        ..v1::NodeHealth::default()
    };
    let mut bgp = Bgp::new(metrics);
    assert!(bgp.handle_report(&"new".into(), &mut health.clone()));
    assert!(!bgp.handle_report(&"new".into(), &mut health.clone()));
    bgp
}

fn session(node: &str) -> v1::NodeSession {
    v1::NodeSession {
        node: node.to_owned(),
        ..v1::NodeSession::default()
    }
}

#[test]
fn sessions_are_shown_and_counted_until_their_agent_or_the_term_ends() {
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let expect_count = |count: u8| {
        let mut text = String::new();
        encode(&mut text, &registry).expect("is written");
        for state in ["established", "down"] {
            assert!(
                text.contains(&format!("gateway_bgp_peers{{state=\"{state}\"}} {count}\n")),
                "{text}"
            );
        }
    };
    let mut bgp = bgp_with_report(metrics.clone());
    let placements = placements();
    bgp.prune_lost_nodes(&placements, |_| true);
    expect_count(1);
    let mut sessions = [session("new"), session("old")];
    bgp.annotate_sessions(&mut sessions);
    assert_eq!(
        sessions[0].warnings,
        ["BGP peer 10.0.0.2 (AS 65000) is in state Connect: refused"]
    );
    assert_eq!(
        [sessions[0].bgp_peers.len(), sessions[1].bgp_peers.len()],
        [2, 0]
    );
    let source = "192.0.2.1".to_owned();
    let egress_node = "new".to_owned();
    let paths = vec![v1::EgressPath {
        source,
        egress_node,
        ..v1::EgressPath::default()
    }];
    let explained = bgp.annotate_paths(
        v1::PodEgress {
            paths,
            ..v1::PodEgress::default()
        },
        &placements,
    );
    assert!(
        explained.paths[0]
            .verdict
            .contains("1 of the Node's 2 BGP sessions"),
        "{explained:?}"
    );
    drop(bgp);
    expect_count(0);
    bgp_with_report(metrics).prune_lost_nodes(&placements, |_| false);
    expect_count(0);
}

#[test]
fn an_old_agent_is_excluded_from_a_routed_pool_even_if_no_other_node_is_left() {
    let mut bgp = bgp_with_report(Metrics::default());
    let mut placements = placements();
    let now = Instant::now();
    let needs = |bgp: &Bgp| {
        bgp.routed_pools()
            .map(|pool| (pool.clone(), Feature::RoutedIps))
            .collect::<RequiredFeatures>()
    };
    // The only newer agent is lost, and its Node is deleted.
    placements.nodes.remove("new");
    assert!(!bgp.prune_lost_nodes(&placements, |_| false));
    let mut old = Agent::new(None, now);
    old.try_admit_stream(
        Identity::default(),
        Duration::from_secs(3),
        true,
        false,
        now,
    );
    old.handle_report(
        v1::NodeReport {
            lease: 1,
            ..v1::NodeReport::default()
        },
        &v1::ReportExtension::default(),
        &OPTIONS,
        None,
        now,
    );
    let mut agents = BTreeMap::from([(Name::from("old"), old)]);
    let rows = exclusions::compute_changes(
        &placements,
        &agents,
        &Health::default(),
        &needs(&bgp),
        &BTreeSet::new(),
        &FailedIps::default(),
        now,
    );
    assert_eq!(
        rows,
        [(Name::from("old"), BTreeSet::from([Name::from("routed")]))]
    );

    let mut states = [AddressState::Unplaced];
    let mut sessions = [session("old")];
    needs(&bgp).annotate_states(&placements, &agents, &mut states);
    needs(&bgp).annotate_sessions(&placements, &agents, &mut sessions);
    let why = "no Node is eligible: pool routed needs routed IPs (BGP): upgrade the agent on old";
    assert_eq!(states, [AddressState::Blocked(why.to_owned())]);
    assert!(
        sessions[0].warnings[0].ends_with("pool routed: its agent is too old for routed IPs (BGP)")
    );

    // The exclusion outlasts the agent's stream, and ends when the pool is routed nowhere.
    placements.exclusions.extend(rows);
    agents.values_mut().for_each(Agent::close_stream);
    assert!(
        exclusions::compute_changes(
            &placements,
            &agents,
            &Health::default(),
            &needs(&bgp),
            &BTreeSet::new(),
            &FailedIps::default(),
            now
        )
        .is_empty()
    );
    assert!(bgp.handle_report(&"new".into(), &mut v1::NodeHealth::default()));
    let rows = exclusions::compute_changes(
        &placements,
        &agents,
        &Health::default(),
        &needs(&bgp),
        &BTreeSet::new(),
        &FailedIps::default(),
        now,
    );
    assert_eq!(rows, [(Name::from("old"), BTreeSet::new())]);
}

#[test]
fn an_order_does_not_print_its_passwords() {
    let peer = v1::bgp_config::Peer {
        asn: 65_000,
        password: vec![201; 3],
        ..Default::default()
    };
    let bgp = Some(v1::BgpConfig {
        peers: vec![peer],
        ..to_bgp_config(SpeakerConfig::Off)
    });
    let printed = format!(
        "{:?}",
        v1::NodeOrder {
            bgp,
            ..v1::NodeOrder::default()
        }
    );
    assert!(
        printed.contains("65000") && !printed.contains("201"),
        "{printed}"
    );
}
