//! Changes of the table `inet holdfast` that need no transaction: a rule makes them when it sees a
//! datagram of the agent. Only a process with `NET_ADMIN` or `NET_RAW` can give one its mark.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::gateway::{LONG_LEASE, LONG_RESTART_LEASE};

use super::{INET, heard};
use crate::netlink::ip::{Family, octets};
use crate::netlink::nft::Field::{self, Constant};
use crate::netlink::nft::{Carrier, Rule, SetKind, Table};

pub const COMMAND_MARK: u32 = 0x7600_c0de;
pub const COMMANDS: &str = "commands";
pub const TIMERS: &str = "timers";
/// The set of the Pod IPs that pass before a transaction has added them.
pub(super) const ADMITTED: &str = "admitted";
/// The set of other Nodes' floating IPs whose entry in the map is out of date.
pub(super) const MOVED: &str = "floating-moved";

/// It outlasts the longest gap between two transactions.
const ADMITTED_TIMEOUT: Duration = Duration::from_secs(15);
/// The first byte after the UDP header.
const PAYLOAD: u32 = 8;
const OPERAND: u32 = PAYLOAD + 4;

/// A timer that the agent renews, so that what depends on it ends without an agent.
#[derive(Clone, Copy)]
pub enum Timer {
    /// Unidentified Pods wait.
    Hold = 1,
    /// The map of other Nodes' floating IPs applies.
    FloatingMap,
}

impl Timer {
    pub fn duration(self) -> Duration {
        match self {
            Timer::Hold => LONG_RESTART_LEASE,
            Timer::FloatingMap => LONG_LEASE,
        }
    }

    pub(super) fn match_expired(self) -> Rule {
        Rule::any().not_in_set(Constant(self as u32), TIMERS)
    }
}

#[derive(Clone, Copy)]
pub enum Command {
    Renew(Timer),
    Admit(IpAddr),
    EndAdmission(IpAddr),
    SkipMapping(IpAddr),
    UseMapping(IpAddr),
    /// Makes a tuple heard, or with the source port 0 its server crowded.
    Remember {
        source: SocketAddr,
        server: SocketAddr,
    },
}

impl Command {
    fn code(self) -> [u8; 4] {
        let family = |address| Family::from_address(address).pick(4, 6);
        match self {
            Command::Renew(timer) => [1, timer as u8, 0, 0],
            Command::Admit(address) => [2, family(address), 0, 0],
            Command::EndAdmission(address) => [3, family(address), 0, 0],
            Command::SkipMapping(address) => [4, family(address), 0, 0],
            Command::UseMapping(address) => [5, family(address), 0, 0],
            Command::Remember { source, .. } => {
                [6, family(source.ip()), u8::from(source.port() == 0), 0]
            }
        }
    }

    pub fn to_datagram(self) -> Vec<u8> {
        let operand = match self {
            Command::Renew(_) => Vec::new(),
            Command::Admit(address)
            | Command::EndAdmission(address)
            | Command::SkipMapping(address)
            | Command::UseMapping(address) => octets(address),
            Command::Remember { source, server } => {
                let ports = [server, source].map(|end| end.port().to_be_bytes());
                [octets(server.ip()), octets(source.ip()), ports.concat()].concat()
            }
        };
        [&self.code()[..], &operand].concat()
    }

    /// The rules for this command, and for all that differ only in their operand.
    fn build_rules(self, rule: Rule) -> Vec<Rule> {
        let length = |address| Family::from_address(address).address_len();
        let operand = |address| Field::Transport(OPERAND, length(address));
        let rule = rule.equals(Field::Transport(PAYLOAD, 4), self.code());

        vec![match self {
            Command::Renew(timer) => {
                rule.add_to_set(Constant(timer as u32), TIMERS, Some(timer.duration()))
            }
            Command::Admit(ip) => rule.add_to_set(operand(ip), ADMITTED, Some(ADMITTED_TIMEOUT)),
            Command::EndAdmission(ip) => rule.delete_from_set(operand(ip), ADMITTED),
            // If the agent dies now, the entry is skipped until the whole map has expired.
            Command::SkipMapping(ip) => rule.add_to_set(operand(ip), MOVED, Some(LONG_LEASE * 2)),
            Command::UseMapping(ip) => rule.delete_from_set(operand(ip), MOVED),
            Command::Remember { source, .. } => {
                let length = length(source.ip());
                let egress_ip = Field::Transport(OPERAND + length, length);
                let rules = heard::remember_tuple(&rule, Carrier::Payload(OPERAND), egress_ip);
                return rules[usize::from(source.port() == 0)..].to_vec();
            }
        }]
    }
}

/// Both timers as they begin, for a new table.
pub fn build_timer_set() -> Table {
    let mut table = Table::new(INET);
    let timers = [Timer::Hold, Timer::FloatingMap];
    table.add_timer_set(TIMERS, timers.map(|timer| (timer as u32, timer.duration())));
    table
}

/// Returns the rule for the output hook.
pub(super) fn add_command_chain(table: &mut Table) -> Rule {
    table.add_number_set(TIMERS);
    table.add_map(ADMITTED, SetKind::Dynamic, []);
    table.add_map(MOVED, SetKind::Dynamic, []);

    let mut rules = Vec::new();
    for timer in [Timer::Hold, Timer::FloatingMap] {
        rules.extend(Command::Renew(timer).build_rules(Rule::any()));
    }
    for family in Family::BOTH {
        let any = family.default_route().addr();
        let remember = |port| Command::Remember {
            source: SocketAddr::new(any, port),
            server: SocketAddr::new(any, 0),
        };

        for command in [
            Command::Admit(any),
            Command::EndAdmission(any),
            Command::SkipMapping(any),
            Command::UseMapping(any),
            remember(1),
            remember(0),
        ] {
            rules.extend(command.build_rules(Rule::connection(family)));
        }
    }

    table.add_chain(
        COMMANDS,
        None,
        rules.into_iter().chain([Rule::any().discard()]),
    );
    Rule::any()
        .has_mark(u32::MAX, COMMAND_MARK)
        .oifname("lo")
        .goto(COMMANDS)
}
