//! The nftables tables that implement a plan. `docs/egress-gateway.md` shows a packet's path.
//!
//! | file | has the rules that |
//! |---|---|
//! | `families` | are the same for IPv4 and IPv6 |
//! | `dispatch` | choose a chain by Pod and destination |
//! | `marks` | borrow a packet's mark for the routing decision |
//! | `commands` | change sets without a transaction |
//! | `measure` | count new connections along their path |
//! | `floating_peers` | match the Pods that see each other's floating IPs |
//! | `identity` | check by which link a Pod's packets come and go |
//! | `flush` | drop what escapes that check after `nft flush ruleset` |
//! | `steer` | choose the route of a packet |
//! | `ports`, `udp` | choose source ports |
//! | `heard` | keep new UDP flows off the tuples of ended ones |
//! | `snat` | apply SNAT, and check the result |
//! | `floating` | apply DNAT to floating IPs |
//! | `icmp_errors` | route the Node's own errors |
//! | `guard` | protect egress IPs and the tunnel, and reset connections |
//! | `links` | set the MAC addresses of frames in the tunnel and on a Linux bridge |

mod commands;
mod dispatch;
mod families;
mod floating;
mod floating_peers;
mod flush;
mod guard;
mod heard;
mod icmp_errors;
mod identity;
mod links;
mod marks;
mod measure;
mod ports;
mod snat;
mod steer;
mod udp;

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_netfilter::NetfilterProtoFamily;

pub use self::commands::{COMMAND_MARK, COMMANDS, Command, TIMERS, Timer, build_timer_set};
use self::dispatch::BYPASS_CHAIN;
use self::families::for_both_families;
pub use self::floating::{FLOATING, STALLED, inbound_chain_name};
use self::floating_peers::match_peer_traffic;
pub use self::flush::{BRIDGE_HOOKS, INET_HOOKS};
pub use self::guard::{MISDIRECTED, MISDIRECTED_TIMEOUT, build_reset_set};
pub use self::heard::{CROWDED, HEARD, LISTENING, UNMATCHED, build_listening_set};
pub use self::identity::{HOLD, PASSED, WAITING};
pub use self::measure::{
    ANSWERED, ATTEMPT_TIMEOUT, ATTEMPTS_TCP, ATTEMPTS_UDP, BGP_ROUTER_TIMEOUT, BGP_ROUTERS, PathId,
};
pub use self::ports::could_burst_overflow_block;
use super::fence;
use super::plan::Plan;
use crate::netlink::conntrack::UDP;
use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::Field::{self, Destination, OriginalDestination, OriginalSource, Source};
use crate::netlink::nft::{KernelTable, Rule, Table, TableId, Value};
use crate::netlink::ranges::Ranges;

pub const INET: TableId = TableId(NetfilterProtoFamily::Inet, "holdfast");
pub const BRIDGE: TableId = TableId(NetfilterProtoFamily::Bridge, "holdfast");
pub const TUNNEL: TableId = TableId(NetfilterProtoFamily::NetDev, "holdfast");
/// The chains that count and drop. Each is named for its reason.
pub const DROP_CHAINS: [&str; 7] = [
    "unplaced",
    "unknown",
    "stray",
    MISDIRECTED,
    NOTRACK_CHAIN,
    heard::COLLIDED,
    udp::UNCERTIFIED,
];
/// The one for packets that a proxy or a firewall has exempted from conntrack.
pub const NOTRACK_CHAIN: &str = "untracked";
/// The set of all Pods that an Egress selects, as far as they concern this Node.
pub const SELECTED: &str = "selected";
/// The set of this Node's Pods that no Egress selects. These are most Pods, so chains accept their
/// packets early.
const UNSELECTED: &str = "unselected";
/// The map of this Node's selected Pods that says which of their traffic must leave from an egress
/// IP.
const VERIFIED: &str = "verified";

/// The destinations to which an Egress applies, by Pod.
pub type SelectedTraffic = BTreeMap<IpAddr, Ranges<bool>>;

/// Bits of `ct state`: new, related, established or related, untracked, and invalid or untracked.
const NEW: [u8; 4] = 0b1000u32.to_ne_bytes();
const RELATED: [u8; 4] = 0b100u32.to_ne_bytes();
const ESTABLISHED_OR_RELATED: [u8; 4] = 0b110u32.to_ne_bytes();
const NOTRACK: [u8; 4] = 0b100_0000u32.to_ne_bytes();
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

/// `RTN_LOCAL`, a value of `fib daddr type`.
const RTN_LOCAL: u32 = 2;

/// Matches the packets for the Node itself. `RTN_BROADCAST` differs only in the last bit, so one
/// lookup finds both.
fn match_local_destination() -> Rule {
    Rule::any().has_bits(Field::DestinationType, !1, RTN_LOCAL)
}

/// The name of the chain that counts the traffic from an egress IP.
pub fn exit_chain_name(address: IpAddr) -> String {
    format!("from-{address}").replace(':', ".")
}

/// The traffic that the previous agent's table selects. A Pod without destinations is selected for
/// all.
pub fn read_selected_traffic(present: &KernelTable) -> SelectedTraffic {
    let everywhere =
        |(pod, _): (IpAddr, &Value)| (pod, Ranges::new(Family::from_address(pod), true, []));
    let mut claimed: SelectedTraffic = present.set_elements(SELECTED).map(everywhere).collect();
    for (pod, value) in present.set_elements(VERIFIED) {
        if let Value::Goto(chain) = value {
            claimed.insert(
                pod,
                dispatch::read_selected_destinations(present, pod, chain),
            );
        }
    }
    claimed
}

/// The destinations that the previous agent's table exempts.
pub fn read_exempt_networks(present: &KernelTable) -> Networks {
    present.read_networks("internal")
}

/// Rules that accept both directions of the connections that an unselected Pod has opened. They
/// exclude ICMP errors about such a connection, which any Pod can send.
fn accept_unselected_pods() -> [Rule; 2] {
    Family::BOTH.map(|family| {
        Rule::connection(family)
            .in_set(OriginalSource, UNSELECTED)
            .has_none_of(Field::State, RELATED)
            .accept()
    })
}

impl Plan<'_> {
    /// The table `inet holdfast`, which steers and translates the Pods' traffic.
    pub fn build_inet_table(&self) -> Table {
        let mut table = Table::new(INET);
        table.add_set("carried", self.exits.keys().copied());
        table.add_set(SELECTED, self.list_selected_pods());
        table.add_set(
            UNSELECTED,
            self.local_pods()
                .filter(|(_, pod)| !pod.is_selected())
                .map(|(address, _)| address),
        );
        for reason in DROP_CHAINS {
            table.add_chain(reason, None, [Rule::any().counter().discard()]);
        }
        table.add_chain(BYPASS_CHAIN, None, []);
        self.add_exempt_chain(&mut table);
        self.add_mark_chains(&mut table);
        self.add_steering_chains(&mut table);
        self.add_counters(&mut table);
        self.add_snat_chains(&mut table);
        self.add_heard_chains(&mut table);
        self.add_guard_chains(&mut table);
        self.add_floating_chains(&mut table);
        self.add_identity_chains(&mut table);

        table.remove_unmatchable_rules();
        table
    }

    pub fn list_selected_pods(&self) -> Vec<IpAddr> {
        let selected = self.pods.iter().filter(|(_, pod)| pod.is_selected());
        selected.map(|(address, _)| *address).collect()
    }

    /// The data plane's part of the fence.
    pub fn build_fence_checks(&self) -> Table {
        fence::build_check_table(
            &self.fenced_networks(),
            self.held_ips(),
            &self.uplinks,
            &self.ports,
            &self.list_bridged_peers(),
        )
    }

    /// The sets of the exempt destinations: those of all Pods, and those of bridged ones.
    fn add_exempt_sets(&self, table: &mut Table) {
        table.add_interval_set("internal", &self.internal);
        table.add_interval_set("lans", &self.lans.iter().copied().collect());
        self.add_peer_sets(table);
    }

    /// Rules that accept the traffic to exempt destinations.
    fn exempt_rules(&self) -> Vec<Rule> {
        let mut rules = vec![for_both_families(|rule| {
            rule.in_set(Destination, "internal")
        })];
        if !self.lans.is_empty() {
            // With br_netfilter, bridged packets also pass the IP hooks.
            let in_lan = |rule: Rule, pod| rule.in_set(pod, "bridged").in_set(Destination, "lans");
            rules.push(for_both_families(|rule| {
                in_lan(rule.has_none_of(Field::Status, DNAT), OriginalSource)
            }));
            rules.push(for_both_families(|rule| {
                in_lan(rule.has_any_of(Field::State, UNTRACKED), Source)
            }));
        }
        rules.into_iter().flatten().map(Rule::accept).collect()
    }

    /// The same exemptions, for use after routing.
    fn add_exempt_chain(&self, table: &mut Table) {
        self.add_exempt_sets(table);
        table.add_set(
            "bridged",
            self.local_pods()
                .map(|(address, _)| address)
                .filter(|it| self.is_bridged(*it)),
        );
        // IPVS changes the destination after routing, and without conntrack's DNAT.
        let original_destination = for_both_families(|rule| {
            rule.has_none_of(Field::Status, DNAT)
                .in_set(OriginalDestination, "internal")
                .accept()
        });
        let to_peers = match_peer_traffic(OriginalSource).map(Rule::return_to_caller);
        table.add_chain(
            "exempt",
            None,
            to_peers
                .into_iter()
                .chain(self.exempt_rules())
                .chain(original_destination),
        );
    }

    /// Matches the tunnel's outer packets, so that chains can accept them early.
    fn match_vxlan(&self, rule: Rule) -> Rule {
        let rule = rule.l4proto(UDP).equals(
            Field::Transport(2, 2),
            self.options.tunnel_port.to_be_bytes(),
        );
        rule.equals(
            Field::Transport(12, 3),
            &self.options.tunnel_vni.to_be_bytes()[1..],
        )
    }
}
