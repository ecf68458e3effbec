//! Postrouting: SNAT, and a final check that no selected Pod's packet leaves with the wrong source.

use std::collections::BTreeSet;
use std::net::IpAddr;

use netlink_packet_netfilter::nftables::InetHookNumber::PostRouting;

use super::dispatch::{BYPASS_CHAIN, add_dispatch_map};
use super::families::for_both_families;
use super::identity::SELECTED_HERE;
use super::measure::{COUNT_LOCAL_REPLY, COUNT_SENT, track_bgp_connections};
use super::ports::{Translation, UdpPolicy};
use super::{
    ASSURED, CONFIRMED, DNAT, NEW, RELATED, REPLY, SELECTED, VERIFIED, accept_unselected_pods,
};
use super::{floating, heard, udp};
use crate::egress::fence;
use crate::egress::plan::{Path, Plan, Pod, Verdict};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::Field::{self, Destination, OriginalSource, ReplyDestination, Source};
use crate::netlink::nft::{Hook, Rule, Table};
use crate::netlink::tunnel;

/// The priority of the hook `verify`, which comes after every SNAT.
pub(super) const VERIFY_PRIORITY: i32 = 110;
/// The `meta priority` by which that hook flags the first packet of a selected Pod's connection.
pub(super) const SOURCE_VERIFIED: u32 = 0x7605_0000;

fn choose_translation(address: IpAddr, pod: &Pod, path: &Path) -> Option<Translation> {
    let udp = UdpPolicy::new(path.ports);
    Some(match path.verdict {
        Verdict::Snat(source) if path.ports.is_kept() => Translation::Kept(source),
        Verdict::Snat(source) if pod.is_local => Translation::Local(source, path.ports.own, udp),
        Verdict::Snat(source) => Translation::Remote(source, udp),
        // Only a connection's first NAT applies, so these pre-empt the CNI's masquerade at
        // priority 100.
        Verdict::Tunnel if pod.is_local && path.ports.is_kept() => Translation::Kept(address),
        Verdict::Tunnel if pod.is_local => Translation::Tunnel(address, path.ports.own),
        _ => return None,
    })
}

impl Plan<'_> {
    /// Matches the packets that need no check: no selected Pod has opened their connection, and
    /// their source is no egress IP. Untracked packets and ICMP errors do not match.
    fn match_unchecked_packets(&self, family: Family) -> Rule {
        let rule = Rule::connection(family)
            .not_in_set(OriginalSource, SELECTED)
            .has_none_of(Field::State, RELATED);
        let holds_ips = self
            .held_ips()
            .any(|address| Family::from_address(address) == family);
        if holds_ips {
            rule.not_in_set(Source, "held")
        } else {
            rule
        }
    }

    pub(super) fn add_snat_chains(&self, table: &mut Table) {
        let selected: Vec<_> = self
            .local_pods()
            .filter(|(_, pod)| pod.is_selected())
            .collect();

        let mut translations = BTreeSet::<Translation>::new();
        for (map, pods) in [
            ("pod-snat", &selected),
            ("guest-snat", &self.remote_pods().collect::<Vec<_>>()),
        ] {
            let mut chains = Vec::new();
            for &(address, pod) in pods {
                let of_pod = pod.paths.map(|path| choose_translation(address, pod, path));
                translations.extend(of_pod.values().flatten().copied());
                chains.push((
                    address,
                    of_pod.map(|it| {
                        it.map_or_else(|| BYPASS_CHAIN.to_owned(), Translation::chain_name)
                    }),
                ));
            }
            add_dispatch_map(table, map, Destination, chains);
        }
        for translation in translations {
            translation.add_chain(table);
        }
        for (source, pods) in self.list_mapped_pods() {
            udp::add_udp_chains(table, source, &pods);
        }
        self.add_full_blocks(table);
        self.add_translate_chain(table);

        // A missing route or an old connection must not let a packet out under another source, or
        // past the fence.
        let check = |path: &Path| {
            String::from(if path.verdict == Verdict::Bypass {
                BYPASS_CHAIN
            } else {
                "from-local"
            })
        };
        add_dispatch_map(
            table,
            VERIFIED,
            Destination,
            selected
                .iter()
                .map(|(address, pod)| (*address, pod.paths.map(check))),
        );
        self.add_verify_chains(table);
    }

    /// Adds the chain that chooses the SNAT of each new connection.
    fn add_translate_chain(&self, table: &mut Table) {
        let from_guest = |rule: Rule| rule.iifname(tunnel::NAME);
        let mut rules = accept_unselected_pods().to_vec();
        rules.push(from_guest(Rule::any()).jump(COUNT_SENT));
        rules.extend(for_both_families(|rule| {
            from_guest(rule).vmap(Source, "guest-snat")
        }));
        rules.extend(track_bgp_connections(table));
        rules.extend(floating::count_inbound());
        rules.extend(floating::translate_hairpins());

        // The kernel may choose an egress IP as the Node's own source, briefly or if it has no
        // other. But a forwarded packet for a floating IP may be from a peer whose IP has just left.
        rules.extend(self.node_ips().flat_map(|own| {
            let from_held = Rule::ip(Family::from_address(own)).in_set(Source, "held");
            let of_node = from_held.clone().iif(0);
            let to_others =
                from_held.not_in_set(Field::OriginalDestination, floating::FLOATING_HERE);
            [of_node, to_others].map(|rule| rule.snat(own, None))
        }));

        rules.extend([Rule::any().jump("exempt"), Rule::any().jump(COUNT_SENT)]);
        rules.extend(for_both_families(|rule| rule.vmap(Source, "pod-snat")));
        table.add_chain("translate", Some(Hook::Snat(99)), rules);
    }

    /// Adds the chain that checks the source of each packet after SNAT, and those that it leads to.
    fn add_verify_chains(&self, table: &mut Table) {
        let is_reply = |rule: Rule| rule.equals(Field::Direction, REPLY);
        let to_guest = |rule| {
            is_reply(rule)
                .in_set(ReplyDestination, "carried")
                .in_set(Destination, "remote")
        };

        let mut rules = Family::BOTH
            .map(|family| self.match_unchecked_packets(family).accept())
            .to_vec();
        rules.extend([
            Rule::any()
                .has_none_of(Field::Status, CONFIRMED)
                .set_priority(SOURCE_VERIFIED),
            Rule::any().oifname(tunnel::NAME).accept(),
            self.match_vxlan(Rule::any()).accept(),
        ]);

        // Most packets of an Egress Node. The rules below would accept them after many lookups.
        for uplink in fence::match_hooked_links(&self.uplinks) {
            rules.push(
                uplink
                    .has_any_of(Field::Status, ASSURED)
                    .not_equals(Field::Direction, REPLY)
                    .jump("if-carried"),
            );
        }
        table.add_chain(
            "if-carried",
            None,
            for_both_families(|rule| rule.in_set(Source, "carried").accept()),
        );

        rules.extend(for_both_families(|rule| to_guest(rule).goto("stray")));

        // The lease is checked on uplinks. By other links only Pods get packets from an egress IP,
        // whether those are the Node's own, ICMP errors of a translated connection, or masqueraded
        // by another program.
        let cluster: Networks = self
            .orders
            .networks
            .iter()
            .chain(&self.options.except)
            .copied()
            .collect();
        table.add_interval_set("cluster", &cluster);
        rules.extend(for_both_families(|rule| {
            rule.in_set(Source, "held")
                .not_in_set(Destination, "cluster")
                .jump("by-uplink")
        }));
        let links = fence::match_hooked_links(&self.uplinks).chain([Rule::any().oifname("lo")]);
        table.add_chain(
            "by-uplink",
            None,
            links
                .map(Rule::return_to_caller)
                .chain([Rule::any().goto("stray")]),
        );

        rules.push(
            is_reply(Rule::any())
                .has_any_of(Field::Status, ASSURED)
                .accept(),
        );
        rules.push(is_reply(Rule::any()).goto(COUNT_LOCAL_REPLY));

        // A host port on a VIP of this Node leads back into the cluster.
        rules.extend(for_both_families(|rule| {
            rule.iifname(tunnel::NAME)
                .has_any_of(Field::Status, DNAT)
                .in_set(Destination, "cluster")
                .accept()
        }));
        rules.extend(for_both_families(|rule| {
            rule.iifname(tunnel::NAME)
                .in_set(OriginalSource, "remote")
                .goto("leaving")
        }));
        for pod in [OriginalSource, Source] {
            rules.extend(for_both_families(|rule| rule.vmap(pod, VERIFIED)));
        }
        // A flush may have emptied the maps since this packet was steered.
        rules.extend(for_both_families(|rule| {
            rule.in_set(OriginalSource, SELECTED_HERE).goto("stray")
        }));
        // Another program has masqueraded this to an egress IP.
        rules.extend(for_both_families(|rule| {
            rule.has_any_of(Field::State, NEW)
                .in_set(Source, "held")
                .goto("stray")
        }));
        let hook = Hook::Filter(PostRouting, VERIFY_PRIORITY);
        table.add_chain("verify", Some(hook), rules);

        table.add_chain(
            "from-local",
            None,
            [Rule::any().jump("exempt"), Rule::any().goto("leaving")],
        );
        let mut rules =
            for_both_families(|rule| rule.not_in_set(Source, "carried").goto("stray")).to_vec();
        rules.push(heard::jump_if_new_flow());
        rules.extend(fence::match_hooked_links(&self.uplinks).map(Rule::accept));
        table.add_chain(
            "leaving",
            None,
            rules.into_iter().chain([Rule::any().goto("stray")]),
        );
    }
}
