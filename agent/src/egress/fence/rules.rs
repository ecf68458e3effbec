//! The nftables table `netdev holdfast-fence`.
//!
//! A lease occupies one of a few *slots*. The slot's element in `armed` is its timer, and its
//! element in `granted` makes it valid. Rules on the loopback link update both on a command frame,
//! so a renewal needs no transaction. Its element in `armed-long` is a second timer, which counts
//! only for the floating IPs in `long`.
//!
//! The names `carried` and `lease`, and the epochs in comments, are shared with the release that
//! renewed by transactions. Its agent revokes our leases by replacing the rules of `lease`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use holdfast_api::gateway::LONG_LEASE;
use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::MetaKey;

use crate::netlink::frames::ETHER_TYPE;
use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::Field::{self, Constant};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, TableId, Value};

pub const TABLE: TableId = TableId(NetfilterProtoFamily::NetDev, "holdfast-fence");
/// One slot is active, one may hold the restart lease, and the others wait for responses for most
/// of a lease.
pub const SLOTS: Range<u32> = 0..7;
/// The set of the IPs under the long lease, and the set of its timers.
pub const LONG: &str = "long";
pub const ARMED_LONG: &str = "armed-long";

/// The fields of an IPv6 packet without extension headers, and of ARP, by their offset and length.
const NEXT_HEADER: Field = Field::Network(6, 1);
const ICMPV6_TYPE: Field = Field::Network(40, 1);
const ADVERTISED_TARGET: Field = Field::Network(48, 16);
const ARP_SENDER_IP: Field = Field::Network(14, 4);

const ICMPV6: u8 = 58;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// Addresses with the epochs of their placements.
pub type Epochs = BTreeMap<IpAddr, u64>;
/// The prefix of each command frame. Reading it from the rules takes the capability that could also
/// remove them.
pub type Secret = [u8; 16];

/// The durations of the regular lease and of the restart lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LeaseDurations {
    pub regular: Duration,
    pub restart: Duration,
    /// The second timer of the restart lease.
    pub long_restart: Duration,
}

impl LeaseDurations {
    /// The two timers that an arming starts.
    pub fn timers(self, is_for_restart: bool) -> [Duration; 2] {
        if is_for_restart {
            [self.restart, self.long_restart]
        } else {
            [self.regular, LONG_LEASE]
        }
    }
}

/// The operation of a command frame on its slot.
#[derive(Clone, Copy)]
pub enum Command {
    /// Revokes the slot's grant, and starts its timer.
    Arm = 1,
    ArmForRestart,
    /// Grants the slot, and revokes all others.
    Grant,
    /// Like `Grant`, but only while a lease is valid.
    Extend,
}

impl Command {
    pub fn to_frame(self, secret: &Secret, slot: u32) -> Vec<u8> {
        [
            &secret[..],
            &(self as u32).to_be_bytes(),
            &slot.to_be_bytes(),
        ]
        .concat()
    }

    fn match_rule(self) -> Rule {
        Rule::any().equals(Field::Network(16, 4), (self as u32).to_be_bytes())
    }
}

const SLOT: Field = Field::Network(20, 4);

/// Whether a set or chain belongs to [`build_grant_table`], and not to [`build_check_table`].
pub fn is_in_grant_table(name: &str) -> bool {
    let names = [
        "carried4", "carried6", "armed", "granted", "lease", "slots", "loopback", "commands",
        "grant",
    ];
    let of_long_lease = ["long4", "long6", ARMED_LONG, "if-long", "long-slots"];
    // 0.1.0 has left this set on its Nodes. It can only be deleted with the rules of `lease`.
    name == "leases" || names.contains(&name) || of_long_lease.contains(&name)
}

/// The set and the chain that [`build_check_table`] refers to. They are empty, and so let nothing
/// through.
pub fn build_closed_table() -> Table {
    let mut table = Table::new(TABLE);
    table.add_set("carried", []);
    table.add_chain("lease", None, []);
    table
}

/// The only rule of the chain `lease`.
pub fn lease_rule() -> Rule {
    Rule::any().jump("slots")
}

/// The last rule of the chain `slots`.
pub fn long_lease_rule() -> Rule {
    Rule::any().jump("if-long")
}

/// The only rule on the loopback link.
pub fn command_rule(secret: &Secret) -> Rule {
    let ours = Rule::any().equals(Field::Meta(MetaKey::EtherTypeProtocol), ETHER_TYPE);
    ours.equals(Field::Network(0, 16), *secret).goto("commands")
}

/// The session's part of the fence: the allowed IPs and the lease slots, without the chain `lease`.
pub fn build_grant_table(
    carried: &Epochs,
    long: &BTreeSet<IpAddr>,
    lengths: LeaseDurations,
    secret: &Secret,
) -> Table {
    let mut table = Table::new(TABLE);
    // From the epochs, a successor learns which placements it has inherited.
    let carried = carried
        .iter()
        .map(|(address, epoch)| (*address, Value::Comment(format!("epoch {epoch}"))));
    table.add_map("carried", SetKind::Plain, carried);
    table.add_number_set("armed");
    table.add_number_set("granted");
    table.add_chain(
        "slots",
        None,
        accept_if_running("armed").chain([long_lease_rule()]),
    );
    add_long_lease(&mut table, long);

    let mut commands = Vec::new();
    for slot in SLOTS {
        for (command, [length, long_length]) in [
            (Command::Arm, lengths.timers(false)),
            (Command::ArmForRestart, lengths.timers(true)),
        ] {
            let withdrawn = command
                .match_rule()
                .equals(SLOT, slot.to_be_bytes())
                .delete_from_set(Constant(slot), "granted");
            commands.push(
                withdrawn
                    .add_to_set(Constant(slot), "armed", Some(length))
                    .add_to_set(Constant(slot), ARMED_LONG, Some(long_length)),
            );
        }
        commands.push(match_running(Command::Extend.match_rule(), slot, "armed").goto("grant"));
    }
    commands.extend([
        Command::Grant.match_rule().goto("grant"),
        Rule::any().discard(),
    ]);
    table.add_chain("commands", None, commands);

    let granted = SLOTS.map(|slot| {
        Rule::any()
            .equals(SLOT, slot.to_be_bytes())
            .add_to_set(Constant(slot), "granted", None)
    });
    let revoked = SLOTS.map(|slot| {
        Rule::any()
            .not_equals(SLOT, slot.to_be_bytes())
            .delete_from_set(Constant(slot), "granted")
    });
    table.add_chain(
        "grant",
        None,
        granted.chain(revoked).chain([Rule::any().discard()]),
    );
    table.add_chain(
        "loopback",
        Some(Hook::Egress("lo".to_owned())),
        [command_rule(secret)],
    );
    table
}

fn match_running(rule: Rule, slot: u32, timers: &str) -> Rule {
    rule.in_set(Constant(slot), "granted")
        .in_set(Constant(slot), timers)
}

/// A grant on another CPU can move the lease to a slot that a packet has already passed, so these
/// rules look twice.
fn accept_if_running(timers: &str) -> impl Iterator<Item = Rule> {
    SLOTS
        .chain(SLOTS)
        .map(|slot| match_running(Rule::any(), slot, timers).accept())
}

fn add_long_lease(table: &mut Table, long: &BTreeSet<IpAddr>) {
    table.add_set(LONG, long.iter().copied());
    table.add_number_set(ARMED_LONG);
    table.add_chain("long-slots", None, accept_if_running(ARMED_LONG));

    // A neighbour advertisement may claim two IPs, and both need the lease.
    let others = match_claims().map(|(rule, field)| {
        rule.in_set(field, "carried")
            .not_in_set(field, LONG)
            .return_to_caller()
    });
    let covered = match_claims().map(|(rule, field)| rule.in_set(field, LONG).goto("long-slots"));
    table.add_chain("if-long", None, others.into_iter().chain(covered));
}

/// A frame claims an IP as its source, as the sender in ARP, or as the target of a neighbour
/// advertisement.
fn match_claims() -> [(Rule, Field); 4] {
    let advertisement = Rule::ip(Family::V6)
        .equals(NEXT_HEADER, [ICMPV6])
        .equals(ICMPV6_TYPE, [NEIGHBOUR_ADVERTISEMENT]);
    [
        (Rule::ip(Family::V4), Field::Source),
        (Rule::ip(Family::V6), Field::Source),
        (Rule::arp(), ARP_SENDER_IP),
        (advertisement, ADVERTISED_TARGET),
    ]
}

/// For each of these links, a match of the packets that will pass its hook. Some kernels attach a
/// hook to the link and others to its name, so a link that was recreated or renamed must not match.
pub fn match_hooked_links(links: &BTreeMap<u32, &str>) -> impl Iterator<Item = Rule> {
    links
        .iter()
        .map(|(index, name)| Rule::any().oif(*index).oifname(name))
}

/// Rules that let this Node pass another Node's packet on to one of its own Pods. That claims no IP
/// on the LAN.
fn accept_deliveries(table: &mut Table, pods: &[IpAddr]) -> Vec<Rule> {
    if pods.is_empty() {
        return Vec::new();
    }
    table.add_set("bridged-peers", pods.iter().copied());

    let packets = [
        Rule::ip(Family::V4),
        Rule::ip(Family::V6).not_equals(NEXT_HEADER, [ICMPV6]),
        Rule::ip(Family::V6).not_equals(ICMPV6_TYPE, [NEIGHBOUR_ADVERTISEMENT]),
    ];
    let accept = |rule: Rule| {
        rule.in_set(Field::Destination, "bridged-peers")
            .not_in_set(Field::Source, "carried")
            .accept()
    };
    packets.map(accept).into()
}

/// The hooks and the checked addresses, which the data plane writes. `held` has the IPs that this
/// Node may translate to. `bridged_peers` has its Pods that get packets from other Nodes' floating
/// IPs, and are behind an uplink.
pub fn build_check_table(
    fenced: &Networks,
    held: impl IntoIterator<Item = IpAddr>,
    uplinks: &BTreeMap<u32, &str>,
    ports: &BTreeMap<u32, &str>,
    bridged_peers: &[IpAddr],
) -> Table {
    let fenced_claims = match_claims()
        .into_iter()
        .map(|(rule, field)| (rule.in_set(field, "fenced"), field));
    let foreign = fenced_claims
        .clone()
        .map(|(rule, field)| rule.not_in_set(field, "carried").discard());

    // Except for ARP and ICMPv6, only the source matters, so the first rules decide most frames.
    let plain = [
        Rule::ip(Family::V4),
        Rule::ip(Family::V6).not_equals(NEXT_HEADER, [ICMPV6]),
    ];
    let by_source = plain.into_iter().flat_map(|rule| {
        [
            rule.clone().not_in_set(Field::Source, "fenced").accept(),
            rule.in_set(Field::Source, "carried").goto("if-leased"),
        ]
    });

    let mut table = Table::new(TABLE);
    table.add_interval_set("fenced", fenced);
    let deliveries = accept_deliveries(&mut table, bridged_peers);
    table.add_chain(
        "fence",
        None,
        by_source
            .chain(deliveries)
            .chain(foreign)
            .chain(fenced_claims.map(|(rule, _)| rule.goto("if-leased"))),
    );
    table.add_chain(
        "if-leased",
        None,
        [Rule::any().jump("lease"), Rule::any().counter().discard()],
    );

    let hook = |link: &str| Some(Hook::Egress(link.to_owned()));
    for uplink in uplinks.values() {
        table.add_chain(
            &format!("uplink-{uplink}"),
            hook(uplink),
            [Rule::any().goto("fence")],
        );
    }

    if !ports.is_empty() {
        table.add_set("held", held);
    }
    // A bridge also forwards the frames of other Nodes' egress IPs.
    for port in ports.values() {
        let own =
            Family::BOTH.map(|family| Rule::ip(family).in_set(Field::Source, "held").goto("fence"));
        table.add_chain(&format!("port-{port}"), hook(port), own);
    }

    table
}
