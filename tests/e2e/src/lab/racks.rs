//! Two routed racks with FRR and BIRD, into which `tests/e2e/lan/racks` turns the LAN until the
//! next case.
//!
//! The pools are then in no Node's subnet. node1 and node2 share a router, and so do node3 and
//! node4.

use std::net::IpAddr;

use serde_json::json;

use super::Lab;
use super::host::{Dual, Host, ip};
use super::wait::until;
use crate::harness::Kind;

/// The Secret with the passwords of the speakers' sessions.
pub const PASSWORDS: &str = "antrea-bgp-passwords";

fn rack_of(node: u8) -> u8 {
    node.div_ceil(2)
}

/// The addresses of a Node in its rack.
fn next_hops(node: u8) -> Dual {
    let rack = rack_of(node);
    [
        ip(&format!("10.5{rack}.0.{node}")),
        ip(&format!("fd5{rack}::{node}")),
    ]
}

/// Builds the racks. No Node has a BGP session yet.
pub fn build(lab: &mut Lab) {
    lab.change(Host::Router, "./racks build", "./racks remove");
}

/// Builds the racks, and waits until the agents' speakers have their sessions: eBGP from a 4-byte
/// ASN to FRR, and iBGP to BIRD, all with TCP MD5.
#[track_caller]
pub fn build_with_speakers(lab: &mut Lab) {
    build(lab);
    let passwords = json!({
        "10.51.0.254-65001": "of-rack-1", "fd51--fe-65001": "of-rack-1",
        "10.52.0.254-65002": "of-rack-2", "fd52--fe-65002": "of-rack-2",
    });
    let secret =
        json!({"metadata": {"namespace": "default", "name": PASSWORDS}, "stringData": passwords});
    lab.objects.create(Kind::Secret, &secret);
    for (rack, nodes, local_asn) in [
        (1, ["node1", "node2"], 4_200_000_001_u32),
        (2, ["node3", "node4"], 65_002),
    ] {
        let routers = [format!("10.5{rack}.0.254"), format!("fd5{rack}::fe")];
        let peers = routers.map(|address| json!({"address": address, "asn": 65_000 + rack}));
        let of_rack = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes});
        let spec = json!({
            "nodeSelector": {"matchExpressions": [of_rack]},
            "localASN": local_asn,
            "bgpPeers": peers,
            "advertisements": {"egress": {}},
        });
        lab.objects.create(
            Kind::BgpPolicy,
            &json!({"metadata": {"name": format!("rack{rack}")}, "spec": spec}),
        );
    }
    expect_peers(8);
}

/// Waits until the racks' routers have their sessions to the spine, and this many to Nodes.
#[track_caller]
pub fn expect_peers(count: usize) {
    let peers = || Host::Router.shell("./racks peers");
    until(
        &format!("the routers have {count} sessions to Nodes"),
        peers,
        |all| all.lines().count() == count + 2,
    );
}

/// For each family: whether the router of a Node's rack has a route by that Node, be it the best or
/// not.
pub fn has_routes(node: u8, addresses: Dual) -> [bool; 2] {
    [0, 1].map(|family: usize| {
        let hops = Host::Router.shell(&format!(
            "./racks routes {} {}",
            rack_of(node),
            addresses[family]
        ));
        hops.lines().any(|hop| ip(hop) == next_hops(node)[family])
    })
}

/// The egress IPs to which the spine has a route. Unlike a question to a router, this wakes no
/// daemon up.
pub fn routed() -> Vec<IpAddr> {
    let routes = Host::Router.shell("ip -4 route show proto bird; ip -6 route show proto bird");
    routes
        .lines()
        .filter_map(|route| route.split(' ').next()?.parse().ok())
        .collect()
}
