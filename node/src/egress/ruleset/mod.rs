//! The nftables tables that implement a plan. `docs/egress-gateway.md` shows a packet's path.
//!
//! | file | has the rules that |
//! |---|---|
//! | `dispatch` | choose a chain by Pod and destination |
//! | `marks` | borrow a packet's mark for the routing decision |
//! | `unknown` | hold, drop or count the packets of unknown Pods |
//! | `measure` | count new connections along their path |
//! | `steer` | choose the route of a packet |
//! | `ports` | choose source ports |
//! | `snat` | apply SNAT, and check the result |
//! | `guard` | protect egress IPs and the tunnel, and reset connections |
//! | `links` | set the MAC addresses of frames in the tunnel and on a Linux bridge |

mod dispatch;
mod guard;
mod links;
mod marks;
mod measure;
mod ports;
mod snat;
mod steer;
mod unknown;

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_netfilter::NetfilterProtoFamily;

use self::dispatch::LEFT_ALONE;
pub use self::guard::{MISDIRECTED, MISDIRECTED_TIMEOUT, nat_hooks, resetting};
pub use self::measure::{BGP_ROUTERS, PathId};
pub use self::ports::is_block_full;
pub use self::unknown::{HOLD, ON_HOLD, PASSED, SEEN, held, seen};
use super::fence;
use super::plan::Plan;
use crate::netlink::conntrack::UDP;
use crate::netlink::ip::Family;
use crate::netlink::nft::Field::{self, Asked, Destination, Initiator, Source};
use crate::netlink::nft::{Present, Rule, Table, TableId, Value};
use crate::netlink::ranges::Ranges;

pub const INET: TableId = TableId(NetfilterProtoFamily::Inet, "holdfast");
pub const BRIDGE: TableId = TableId(NetfilterProtoFamily::Bridge, "holdfast");
pub const TUNNEL: TableId = TableId(NetfilterProtoFamily::NetDev, "holdfast");
/// The chains that count and drop. Each is named for its reason.
pub const DROPS: [&str; 4] = ["unplaced", "unknown", "stray", MISDIRECTED];
/// The set of all Pods that an Egress selects, as far as they concern this Node.
pub const SELECTED: &str = "selected";
/// The map of this Node's selected Pods that says which of their traffic must leave from an egress IP.
const VERIFIED: &str = "verified";

/// The destinations to which an Egress applies, by Pod.
pub type Claimed = BTreeMap<IpAddr, Ranges<bool>>;

/// Bits of `ct state`: new, related, established or related, and invalid or untracked.
const NEW: [u8; 4] = 0b1000u32.to_ne_bytes();
const RELATED: [u8; 4] = 0b100u32.to_ne_bytes();
const KNOWN: [u8; 4] = 0b110u32.to_ne_bytes();
const UNTRACKED: [u8; 4] = 0b100_0001u32.to_ne_bytes();
/// Bits of `ct status`.
const ASSURED: [u8; 4] = 0x4u32.to_ne_bytes();
const CONFIRMED: [u8; 4] = 0x8u32.to_ne_bytes();
const SNAT: [u8; 4] = 0x10u32.to_ne_bytes();
const DNAT: [u8; 4] = 0x20u32.to_ne_bytes();
/// Values of `ct direction`.
const ORIGINAL: [u8; 1] = [0];
const REPLY: [u8; 1] = [1];
/// The flags of TCP, and two of them.
const TCP_FLAGS: Field = Field::Transport(13, 1);
const SYN: [u8; 1] = [2];
const ACK: [u8; 1] = [0x10];

/// The name of the chain that counts the traffic from an egress IP.
pub fn chain_of(address: IpAddr) -> String {
    format!("from-{address}").replace(':', ".")
}

/// The traffic that the previous agent's table selects. A Pod without destinations is selected for all.
pub fn inherited(present: &Present) -> Claimed {
    let everywhere = |(pod, _): (IpAddr, &Value)| (pod, Ranges::new(Family::of(pod), true, []));
    let mut claimed: Claimed = present.addresses(SELECTED).map(everywhere).collect();
    for (pod, value) in present.addresses(VERIFIED) {
        if let Value::Goto(chain) = value {
            claimed.insert(pod, dispatch::claimed(present, pod, chain));
        }
    }
    claimed
}

fn both(rule: impl Fn(Rule) -> Rule) -> [Rule; 2] {
    Family::BOTH.map(|family| rule(Rule::ip(family)))
}

impl Plan<'_> {
    /// The table `inet holdfast`, which steers and translates the Pods' traffic.
    pub fn inet(&self, tunnel_mtu: Option<u32>) -> Table {
        let mut table = Table::new(INET);
        table.set("carried", self.exits.keys().copied());
        table.set(SELECTED, self.pods.iter().filter(|(_, pod)| pod.is_selected()).map(|(address, _)| *address));
        for reason in DROPS {
            table.chain(reason, None, [Rule::any().counter().discard()]);
        }
        table.chain(LEFT_ALONE, None, []);
        self.exempt_chain(&mut table);
        self.marks(&mut table);
        self.steer(&mut table, tunnel_mtu);
        self.add_counters(&mut table);
        self.snat(&mut table);
        self.guard(&mut table);
        table
    }

    /// The data plane's part of the fence.
    pub fn fence_checks(&self) -> Table {
        fence::checks(&self.fenced(), self.held(), &self.uplinks, &self.ports)
    }

    /// The sets of the exempt destinations: those of all Pods, and those of bridged ones.
    fn exempt_sets(&self, table: &mut Table) {
        table.networks("internal", &self.internal);
        table.networks("lans", &self.lans.iter().copied().collect());
    }

    /// Rules that accept the traffic to exempt destinations.
    fn exempt(&self) -> Vec<Rule> {
        let mut rules = vec![both(|rule| rule.within(Destination, "internal"))];
        if !self.lans.is_empty() {
            // With br_netfilter, bridged packets also pass the IP hooks.
            let in_lan = |rule: Rule, pod| rule.within(pod, "bridged").within(Destination, "lans");
            rules.push(both(|rule| in_lan(rule.has_none_of(Field::Status, DNAT), Initiator)));
            rules.push(both(|rule| in_lan(rule.has_any_of(Field::State, UNTRACKED), Source)));
        }
        rules.into_iter().flatten().map(Rule::accept).collect()
    }

    /// The same exemptions, for use after routing.
    fn exempt_chain(&self, table: &mut Table) {
        self.exempt_sets(table);
        table.set("bridged", self.local_pods().map(|(address, _)| address).filter(|it| self.is_bridged(*it)));
        // IPVS changes the destination after routing, and without conntrack's DNAT.
        let asked = both(|rule| rule.has_none_of(Field::Status, DNAT).within(Asked, "internal").accept());
        table.chain("exempt", None, self.exempt().into_iter().chain(asked));
    }

    /// Matches the tunnel's outer packets, so that chains can accept them early.
    fn vxlan(&self, rule: Rule) -> Rule {
        let rule = rule.l4proto(UDP).is(Field::Transport(2, 2), self.options.tunnel_port.to_be_bytes());
        rule.is(Field::Transport(12, 3), &self.options.tunnel_vni.to_be_bytes()[1..])
    }
}
