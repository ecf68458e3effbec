//! Chooses the source port of a new connection.
//!
//! A Pod's own Node maps its ports into the Pod's block, and the Egress Node preserves them. After
//! a failover, the next Egress Node therefore gives each connection the same port, without any
//! state from the last one.
//!
//! Connections beyond the block get a port of [`SHARED_BLOCK`]. For TCP, the Egress Node keeps that
//! too unless another Pod has it, so nearly all survive a failover in the same way. A segment that
//! reaches the wrong Pod fails its sequence check. UDP has no such check, so the Egress Node chooses
//! its ports by the stricter rules of `udp`.
//!
//! NAT drops a connection for which it finds no port, and cannot try a second range. So a block
//! must count as full before it is. A meter for each Pod and server admits half of the block at
//! once, and then an eighth a minute, which bounds bursts and `TIME_WAIT`. The agent counts the
//! connections that stay, and lists the blocks that lack room for another burst.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use holdfast_api::ports::{SHARED_BLOCK, SourcePorts};
use netlink_packet_netfilter::nftables::MetaKey;

use super::udp::UdpChain;
use crate::egress::plan::{Plan, PortBlocks, UdpPorts};
use crate::netlink::conntrack::{TCP, UDP};
use crate::netlink::ip::Family;
use crate::netlink::nft::{Field, Rule, SetKind, Table};

/// The sets of full blocks, for privileged ports and for the others.
const FULL: [&str; 2] = ["full-privileged", "full"];
/// The block of all ports.
const ALL_PORTS: u32 = 1;

/// Whether a block with so many connections to a server would overflow if the meter admitted a
/// whole burst.
pub fn could_burst_overflow_block(block: &RangeInclusive<u16>, connections: usize) -> bool {
    8 * connections >= 3 * block.len()
}

/// The SNAT of connections on this Node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Translation {
    /// To an IP, with the Pod's own ports where those are free.
    Kept(IpAddr),
    /// For a Pod of this Node whose connections go into the tunnel: to its own IP and its block.
    Tunnel(IpAddr, u32),
    /// For a Pod of this Node, with its block.
    Local(IpAddr, u32, UdpPolicy),
    /// For the Pods of other Nodes.
    Remote(IpAddr, UdpPolicy),
}

/// Where the Egress Node sends a Pod's new UDP flows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UdpPolicy {
    /// Whether they fill its own block first.
    uses_own: bool,
    overflow: UdpChain,
}

impl UdpPolicy {
    pub fn new(ports: PortBlocks) -> UdpPolicy {
        let is_guarded = matches!(ports.udp, UdpPorts::Certified(_));
        UdpPolicy {
            uses_own: ports.has_udp_in_own(),
            overflow: if is_guarded {
                UdpChain::Overflow
            } else {
                UdpChain::Shared
            },
        }
    }

    fn name(self) -> &'static str {
        match (self.uses_own, self.overflow) {
            (true, UdpChain::Overflow) => "certified",
            (false, UdpChain::Overflow) => "uncertified",
            (true, _) => "unguarded",
            (false, _) => "shared",
        }
    }
}

impl Translation {
    pub fn chain_name(self) -> String {
        let name = match self {
            Translation::Kept(source) => format!("snat-{source}-kept"),
            Translation::Tunnel(pod, own) => format!("snat-{pod}-{own}"),
            Translation::Local(source, own, udp) => format!("snat-{source}-{own}-{}", udp.name()),
            Translation::Remote(source, udp) => format!("snat-{source}-remote-{}", udp.name()),
        };
        name.replace(':', ".")
    }

    pub fn add_chain(self, table: &mut Table) {
        let (source, own, incoming, udp) = match self {
            Translation::Kept(source) => {
                let any = Rule::ip(Family::from_address(source));
                return table.add_chain(&self.chain_name(), None, [any.snat(source, None)]);
            }
            Translation::Tunnel(pod, own) => (pod, own, ALL_PORTS, None),
            Translation::Local(source, own, udp) => (source, own, ALL_PORTS, Some(udp)),
            Translation::Remote(source, udp) => (source, 0, SHARED_BLOCK, Some(udp)),
        };
        let any = Rule::ip(Family::from_address(source));

        let protocol = Field::Meta(MetaKey::L4Proto);
        let others = any
            .clone()
            .not_equals(protocol, [TCP])
            .not_equals(protocol, [UDP]);
        let mut rules = vec![others.snat(source, split_block(own)[1].as_ref())];

        let is_udp = Rule::any().l4proto(UDP);
        if let Some(udp) = udp.filter(|udp| !udp.uses_own) {
            rules.push(is_udp.clone().goto(&udp.overflow.name(source)));
        }

        for (class, incoming) in split_block(incoming).iter().flatten().enumerate() {
            let rule = any.clone().has_source_port(incoming);
            let to_shared = |rule: Rule| self.translate_to_shared(rule, class);

            let Some(own) = split_block(own)[class].clone().filter(|own| own.len() > 1) else {
                rules.extend(to_shared(rule));
                continue;
            };
            let meter = format!("opened-{}-v", own.len());
            let size = u32::from(own.end() - own.start()) + 1;
            table.add_map(&meter, SetKind::DynamicFlows, []);

            let overflow = format!("{}-{}", self.chain_name(), FULL[class]);
            table.add_chain(&overflow, None, to_shared(any.clone()));
            rules.extend([
                rule.clone()
                    .in_set(Field::Flow, FULL[class])
                    .goto(&overflow),
                rule.clone()
                    .exceeds_meter(Field::Flow, &meter, size * 60 / 8, size / 2)
                    .goto(&overflow),
                rule.snat(source, Some(&own)),
            ]);
        }

        // Without a range, NAT could resolve a clash with a port of another Pod's block.
        if udp.is_some_and(|udp| udp.uses_own) {
            rules.push(is_udp.goto(&UdpChain::Block.name(source)));
        }
        rules.push(any.snat(source, None));
        table.add_chain(&self.chain_name(), None, rules);
    }

    /// Maps the connections that a rule matches to the shared ports of a class.
    fn translate_to_shared(self, rule: Rule, class: usize) -> Vec<Rule> {
        let Some(shared) = &split_block(SHARED_BLOCK)[class] else {
            return Vec::new();
        };
        let tcp = rule.clone().l4proto(TCP);

        // Pods draw from the same ephemeral ports, and prefer even ones. Random ports collide less.
        match self {
            Translation::Kept(_) => Vec::new(),
            Translation::Tunnel(pod, _) => {
                vec![tcp.snat_randomly(pod, shared), rule.snat(pod, Some(shared))]
            }
            Translation::Local(source, _, udp) => {
                vec![
                    tcp.snat_randomly(source, shared),
                    rule.goto(&udp.overflow.name(source)),
                ]
            }
            Translation::Remote(source, udp) => {
                vec![
                    tcp.snat(source, Some(shared)),
                    rule.goto(&udp.overflow.name(source)),
                ]
            }
        }
    }
}

/// The privileged ports of a block, and the others.
pub(super) fn split_block(block: u32) -> [Option<RangeInclusive<u16>>; 2] {
    let Some(SourcePorts {
        privileged,
        unprivileged,
    }) = SourcePorts::of(block)
    else {
        return [None, None];
    };
    [privileged, unprivileged].map(|range| Some(range).filter(|it| !it.is_empty()))
}

impl Plan<'_> {
    pub(super) fn add_full_blocks(&self, table: &mut Table) {
        for (name, is_privileged) in FULL.into_iter().zip([true, false]) {
            let full = self
                .full_blocks
                .iter()
                .filter(|it| it.is_privileged == is_privileged);
            table.add_flow_set(name, full.map(|it| (it.pod, it.server)));
        }
    }
}
