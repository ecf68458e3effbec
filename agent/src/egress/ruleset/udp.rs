//! The Egress Node's choice of a UDP source port. A flow gets a shared port only while the Node does
//! not listen, and any other only from the block that is certified for its Pod.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_api::ports::SHARED_UDP_BLOCK;

use super::heard::{COLLIDED, LISTENING};
use super::ports::split_block;
use crate::egress::plan::PortBlocks;
use crate::netlink::ip::Family;
use crate::netlink::nft::{Field, Rule, Table};

/// The chain that drops the flows of a Pod without a certificate.
pub(super) const UNCERTIFIED: &str = "uncertified";

/// A chain that translates a new UDP flow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum UdpChain {
    /// To the Pod's safe block.
    Block,
    Shared,
    /// To a shared port, or to the safe block while the Node listens.
    Overflow,
}

impl UdpChain {
    pub fn name(self, source: IpAddr) -> String {
        let kind = match self {
            UdpChain::Block => "block",
            UdpChain::Shared => "shared",
            UdpChain::Overflow => "overflow",
        };
        format!("udp-{source}-{kind}").replace(':', ".")
    }
}

/// Adds the chains of an egress IP with these Pods.
pub(super) fn add_udp_chains(
    table: &mut Table,
    source: IpAddr,
    pods: &BTreeMap<IpAddr, PortBlocks>,
) {
    let any = Rule::ip(Family::from_address(source));
    let [block, shared, overflow] =
        [UdpChain::Block, UdpChain::Shared, UdpChain::Overflow].map(|chain| chain.name(source));

    let mut to_block = Vec::new();
    let mut to_shared = Vec::new();
    let classes = [any.clone().has_source_port(&(1..=1023)), any.clone()];
    for (class, rule) in classes.into_iter().enumerate() {
        // A small block has no privileged port, and gives another one instead.
        let map = format!("{block}-{class}-v");
        let ports = pods.iter().filter_map(|(pod, ports)| {
            Some((*pod, split_block(ports.safe_block())[class].clone()?))
        });
        table.add_port_map(&map, source, ports);
        to_block.push(rule.clone().snat_by_map(&map));

        // NAT prefers a socket's earlier port, which STUN needs. After a collision it must not.
        if let Some(ports) = &split_block(SHARED_UDP_BLOCK)[class] {
            let has_collided = rule.clone().in_set(Field::Destination, COLLIDED);
            to_shared.extend([
                has_collided.snat_randomly(source, ports),
                rule.snat(source, Some(ports)),
            ]);
        }
    }

    to_block.push(Rule::any().goto(UNCERTIFIED));
    table.add_chain(&block, None, to_block);
    table.add_chain(&shared, None, to_shared);

    let is_listening = any.in_set(Field::ConstantIp(source), LISTENING);
    table.add_chain(
        &overflow,
        None,
        [is_listening.goto(&block), Rule::any().goto(&shared)],
    );
}
