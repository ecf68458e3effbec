//! Tests of the leader's handling of the agents' BGP reports.

use std::net::Ipv4Addr;

use holdfast_gateway_core::IpOwner;
use holdfast_statemachine::command::Selector;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::*;
use crate::placements::{Host, Item, Place, Pool};

/// The Nodes `new` and `old`, and the pool `routed` with one address that has no Node.
fn placements() -> Placements {
    let item = Item {
        owner: IpOwner::Egress("web".into()),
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
    let mut health = v1::NodeHealth {
        routed_pools: vec!["routed".to_owned()],
        bgp_peers,
        ..v1::NodeHealth::default()
    };
    let mut bgp = Bgp::new(metrics);
    bgp.handle_report(&"new".into(), &mut health);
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
    bgp.prune_lost_nodes(|_| true);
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
    bgp_with_report(metrics).prune_lost_nodes(|_| false);
    expect_count(0);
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
