//! Chooses the source port of a new connection.
//!
//! A Pod's own Node maps its ports into the Pod's block, and the Egress Node preserves them. After
//! a failover, the next Egress Node therefore gives each connection the same port, without any
//! state from the last one.
//!
//! Connections beyond the block get a port of [`SHARED_BLOCK`]. For TCP, the Egress Node keeps that
//! too unless another Pod has it, so nearly all survive a failover in the same way. A segment that
//! reaches the wrong Pod fails its sequence check. UDP has no such check, so the Egress Node maps
//! it into one half of the shared ports, and its successor uses the other.
//!
//! NAT drops a connection for which it finds no port, and cannot try a second range. So a block
//! must count as full before it is. A meter for each Pod and server admits half of the block at
//! once, and then an eighth a minute, which bounds bursts and `TIME_WAIT`. The agent counts the
//! connections that stay, and lists the blocks that lack room for another burst.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use holdfast_api::gateway::{SHARED_BLOCK, SourcePorts};
use netlink_packet_netfilter::nftables::MetaKey;

use crate::egress::plan::{Plan, PortBlocks};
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
    /// For a Pod of this Node.
    Local(IpAddr, PortBlocks),
    /// For the Pods of other Nodes, with the shared block.
    Remote(IpAddr, u32),
}

impl Translation {
    pub fn chain_name(self) -> String {
        let name = match self {
            Translation::Local(source, PortBlocks { own, shared }) => {
                format!("snat-{source}-{own}-{shared}")
            }
            Translation::Remote(source, shared) => format!("snat-{source}-remote-{shared}"),
        };
        name.replace(':', ".")
    }

    pub fn add_chain(self, table: &mut Table) {
        let (source, own, incoming) = match self {
            Translation::Local(source, blocks) => (source, blocks.own, ALL_PORTS),
            Translation::Remote(source, _) => (source, 0, SHARED_BLOCK),
        };
        let any = Rule::ip(Family::from_address(source));

        let protocol = Field::Meta(MetaKey::L4Proto);
        let others = any
            .clone()
            .not_equals(protocol, [TCP])
            .not_equals(protocol, [UDP]);
        let mut rules = vec![others.snat(source, split_block(own)[1].as_ref())];

        for (class, incoming) in split_block(incoming).iter().flatten().enumerate() {
            let rule = any.clone().has_source_port(incoming);
            let to_shared = |rule: Rule| self.translate_to_shared(rule, class);

            match &split_block(own)[class] {
                Some(own) if to_shared(rule.clone()).is_empty() => {
                    rules.push(rule.snat(source, Some(own)));
                }
                Some(own) if own.len() > 1 => {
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
                        rule.snat(source, Some(own)),
                    ]);
                }
                _ => rules.extend(to_shared(rule)),
            }
        }

        rules.push(any.snat(source, None));
        table.add_chain(&self.chain_name(), None, rules);
    }

    /// Maps the connections that a rule matches to the shared ports of a class. It returns no rule
    /// if there are none.
    fn translate_to_shared(self, rule: Rule, class: usize) -> Vec<Rule> {
        let (Translation::Local(source, PortBlocks { shared, .. })
        | Translation::Remote(source, shared)) = self;
        let (Some(for_udp), Some(for_tcp)) = (
            &split_block(shared)[class],
            &split_block(SHARED_BLOCK)[class],
        ) else {
            return Vec::new();
        };

        // Pods draw from the same ephemeral ports, and prefer even ones. Random ports collide less.
        let tcp = rule.clone().l4proto(TCP);
        let tcp = match self {
            Translation::Local(..) => tcp.snat_randomly(source, for_tcp),
            Translation::Remote(..) => tcp.snat(source, Some(for_tcp)),
        };
        vec![tcp, rule.snat(source, Some(for_udp))]
    }
}

/// The privileged ports of a block, and the others.
fn split_block(block: u32) -> [Option<RangeInclusive<u16>>; 2] {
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
