//! Prerouting: decides whether a packet is ignored, dropped, tunnelled, or routed out of the
//! cluster.

use std::net::IpAddr;

use super::identity::SELECTED_HERE;
use netlink_packet_netfilter::nftables::InetHookNumber::PreRouting;

use super::dispatch::{BYPASS_CHAIN, add_dispatch_map};
use super::families::for_both_families;
use super::measure::COUNT_ATTEMPT;
use super::{
    ASSURED, CONFIRMED, DNAT, NOTRACK, NOTRACK_CHAIN, REPLY, RTN_LOCAL, SELECTED, SNAT, SYN,
    TCP_FLAGS, UNTRACKED, accept_unselected_pods, exit_chain_name, match_local_destination,
};
use super::{floating, identity};
use crate::egress::options::RouteClass;
use crate::egress::plan::{Path, Plan, Verdict};
use crate::netlink::conntrack::TCP;
use crate::netlink::ip::Family;
use crate::netlink::nft::Field::{self, Destination, OriginalSource, ReplyDestination, Source};
use crate::netlink::nft::{Hook, Rule, Table};
use crate::netlink::tunnel;

fn match_syn(rule: Rule) -> Rule {
    rule.l4proto(TCP).has_any_of(TCP_FLAGS, SYN)
}

fn goto_opening_unless_assured(rule: Rule) -> Rule {
    rule.has_none_of(Field::Status, ASSURED).goto("opening")
}

/// Such a packet can get no SNAT. Or it is bound for a proxy, which would send from the Node's IP.
fn drop_untracked() -> Rule {
    Rule::any()
        .has_any_of(Field::State, NOTRACK)
        .goto(NOTRACK_CHAIN)
}

impl Plan<'_> {
    pub(super) fn add_steering_chains(&self, table: &mut Table) {
        let own = |address: IpAddr, path: &Path| match path.verdict {
            Verdict::Bypass => BYPASS_CHAIN.to_owned(),
            Verdict::Drop if !self.orders.is_named(address) => "wait".to_owned(),
            Verdict::Drop => "unplaced".to_owned(),
            Verdict::Tunnel => "to-tunnel".to_owned(),
            Verdict::Snat(source) => exit_chain_name(source),
        };
        add_dispatch_map(
            table,
            "pods",
            Destination,
            self.local_pods()
                .map(|(address, pod)| (address, pod.paths.map(|path| own(address, path)))),
        );
        let guest = |path: &Path| match path.verdict {
            Verdict::Snat(source) => exit_chain_name(source),
            _ => "stray".to_owned(),
        };
        add_dispatch_map(
            table,
            "guests",
            Destination,
            self.remote_pods()
                .map(|(address, pod)| (address, pod.paths.map(guest))),
        );
        table.add_set("remote", self.remote_pods().map(|(address, _)| address));

        let mut rules: Vec<_> = self.neutralise_mark_rules().collect();
        rules.push(Rule::any().iifname(tunnel::NAME).goto("from-tunnel"));
        rules.extend(identity::check_senders());
        rules.extend(self.check_mapped_connections());
        // Not before the tunnel's packets, whose sender may know that the Pod's IP is selected on
        // another Node by now.
        rules.extend(accept_unselected_pods());
        rules.push(Rule::any().equals(Field::Direction, REPLY).goto("replies"));
        rules.extend(self.steer_peer_traffic());
        rules.extend(self.exempt_rules());
        // A connection with SNAT was forwarded, so its packets are spared the route lookup.
        rules.extend(for_both_families(|rule| {
            rule.has_any_of(Field::Status, SNAT).vmap(Source, "pods")
        }));
        rules.push(match_local_destination().accept());
        rules.extend(for_both_families(|rule| rule.vmap(Source, "pods")));
        // While a flush commits, the maps are empty before the rules are gone.
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, SELECTED_HERE).goto("stray")
        }));
        table.add_chain(
            "steer",
            Some(Hook::Filter(PreRouting, self.options.hook_priority)),
            rules,
        );

        let to_tunnel = [drop_untracked()]
            .into_iter()
            .chain(self.route_class_rules(RouteClass::TUNNEL))
            .chain([goto_opening_unless_assured(Rule::any())]);
        table.add_chain("to-tunnel", None, to_tunnel);

        self.add_reply_chain(table);
        add_tunnel_input_chain(table);
        add_opening_chains(table, self.tunnel_mtu);
        self.add_exit_chains(table);
    }

    fn add_reply_chain(&self, table: &mut Table) {
        let remote = for_both_families(|rule| {
            rule.in_set(ReplyDestination, "carried")
                .in_set(Destination, "remote")
                .goto("to-tunnel")
        });
        let local = for_both_families(|rule| {
            rule.in_set(ReplyDestination, "carried")
                .in_set(Destination, SELECTED)
                .goto("clamp")
        });
        // A reply to an IP that has moved would reach the Pod's Node outside the tunnel, and be
        // tracked there as a new connection to the Pod.
        let former = for_both_families(|rule| {
            rule.in_set(ReplyDestination, "fenced")
                .not_in_set(OriginalSource, "fenced")
                .goto("stray")
        });
        let answers = self.add_answer_chain(table);
        table.add_chain(
            "replies",
            None,
            [answers, remote, floating::accept_replies(), local, former]
                .into_iter()
                .flatten()
                .chain(floating::route_replies()),
        );
    }

    fn add_exit_chains(&self, table: &mut Table) {
        if self.bridges().next().is_some() {
            table.add_chain(
                "may-be-bridged",
                None,
                self.route_class_rules(RouteClass::BRIDGED),
            );
        }
        table.add_chain(
            "no-connection",
            None,
            [drop_untracked(), Rule::any().discard()],
        );

        for (address, exit) in &self.exits {
            // Without a connection there is no NAT.
            let mut rules = vec![
                Rule::any()
                    .has_any_of(Field::State, UNTRACKED)
                    .goto("no-connection"),
            ];
            if let Some(it) = self
                .orders
                .assignments
                .get(address)
                .filter(|it| it.rate_bits_per_second > 0)
            {
                // The kernel counts in nanoseconds, and refuses what overflows them.
                let rate = it.rate_bits_per_second.div_ceil(8).min(12_500_000_000);
                // Its bucket holds one second of the rate, plus this.
                let more = (it.burst_bits / 8).saturating_sub(rate);
                rules.push(
                    Rule::any()
                        .exceeds_rate(rate, u32::try_from(more).unwrap_or(u32::MAX))
                        .discard(),
                );
            }
            rules.extend(self.route_class_rules(exit.route_class));
            for bridge in self
                .bridges()
                .filter(|_| exit.route_class == RouteClass::DIRECT)
            {
                // br_netfilter bridges a packet whose route after DNAT leads back to its bridge.
                // And only the packets of `bridged` Pods are handed to the Node's routing in the
                // first place.
                let from_bridge = |rule: Rule| rule.iifname(&bridge.name);
                rules.push(
                    from_bridge(Rule::any())
                        .has_any_of(Field::Status, DNAT)
                        .jump("may-be-bridged"),
                );
                let unrouted = from_bridge(Rule::ip(Family::from_address(*address)))
                    .not_in_set(Source, "bridged");
                rules.push(
                    unrouted
                        .has_none_of(Field::Status, DNAT)
                        .jump("may-be-bridged"),
                );
            }
            rules.push(goto_opening_unless_assured(Rule::any().counter()));
            table.add_chain(&exit_chain_name(*address), None, rules);
        }
    }
}

fn add_tunnel_input_chain(table: &mut Table) {
    let mut rules = vec![
        Rule::any().equals(Field::Direction, REPLY).accept(),
        Rule::any().set_priority(identity::CHECKED),
    ];
    // A connection to a VIP of this Node never leaves it, so it must not count as one that
    // fails to.
    rules.extend(for_both_families(|rule| {
        let first = rule
            .has_none_of(Field::Status, CONFIRMED)
            .in_set(Source, "remote");
        first
            .has_bits(Field::DestinationType, u32::MAX, RTN_LOCAL)
            .goto("clamp")
    }));
    // Nor does one to a host port there, so it must not take the route of the pool's gateway.
    rules.extend(for_both_families(|rule| {
        rule.has_any_of(Field::Status, DNAT)
            .in_set(Source, "remote")
            .in_set(Destination, "cluster")
            .goto("clamp")
    }));

    rules.extend(for_both_families(|rule| rule.vmap(Source, "guests")));
    table.add_chain(
        "from-tunnel",
        None,
        rules.into_iter().chain([Rule::any().goto("stray")]),
    );
}

/// The chains for the packets of a connection until conntrack calls it assured.
fn add_opening_chains(table: &mut Table, tunnel_mtu: Option<u32>) {
    // Also connections that leave from their Pod's Node get small segments, because the address
    // may move.
    let clamp = |family: Family| {
        let size = u16::try_from(tunnel_mtu?.checked_sub(family.pick(40, 60))?).ok()?;
        Some(match_syn(Rule::ip(family)).clamp_mss(size))
    };
    table.add_chain("clamp", None, Family::BOTH.into_iter().filter_map(clamp));
    let first = Rule::any().has_none_of(Field::Status, CONFIRMED);
    let retransmitted = match_syn(Rule::any())
        .has_any_of(Field::Status, CONFIRMED)
        .not_equals(Field::Direction, REPLY);
    table.add_chain(
        "opening",
        None,
        [
            first.jump(COUNT_ATTEMPT),
            retransmitted.jump(COUNT_ATTEMPT),
            Rule::any().goto("clamp"),
        ],
    );
}
