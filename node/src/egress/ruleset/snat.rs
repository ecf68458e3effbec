//! Postrouting: SNAT, and a final check that no selected Pod's packet leaves with the wrong source.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_api::gateway::SHARED_BLOCK;
use netlink_packet_netfilter::nftables::InetHookNumber::PostRouting;

use super::dispatch::{LEFT_ALONE, dispatch};
use super::measure::{COUNT_LOCAL_REPLY, COUNT_SENT, note_bgp_connections};
use super::ports::Translation;
use super::{ASSURED, NEW, REPLY, VERIFIED, both};
use crate::egress::fence;
use crate::egress::plan::{Path, Plan, Pod, PortBlocks, Verdict};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::Field::{self, Destination, Initiator, Source, Translated};
use crate::netlink::nft::{Hook, Rule, Table};
use crate::netlink::tunnel;

fn choose_translation(address: IpAddr, pod: &Pod, path: &Path) -> Option<Translation> {
    match path.verdict {
        Verdict::Snat(source) if pod.is_local => Some(Translation::Local(source, path.ports)),
        Verdict::Snat(source) => Some(Translation::Remote(source, path.ports.shared)),
        // Only a connection's first NAT applies, so this one pre-empts the CNI's masquerade at priority 100.
        Verdict::Tunnel if pod.is_local => {
            let shared = if path.ports.shared == 0 { 0 } else { SHARED_BLOCK };
            Some(Translation::Local(address, PortBlocks { shared, ..path.ports }))
        }
        _ => None,
    }
}

impl Plan<'_> {
    pub(super) fn snat(&self, table: &mut Table) {
        let selected: Vec<_> = self.local_pods().filter(|(_, pod)| pod.is_selected()).collect();
        let mut translations = BTreeSet::<Translation>::new();
        for (map, pods) in [("pod-snat", &selected), ("guest-snat", &self.guests().collect::<Vec<_>>())] {
            let mut chains = Vec::new();
            for &(address, pod) in pods {
                let of_pod = pod.paths.map(|path| choose_translation(address, pod, path));
                translations.extend(of_pod.values().flatten().copied());
                chains.push((
                    address,
                    of_pod.map(|it| it.map_or_else(|| LEFT_ALONE.to_owned(), Translation::chain_name)),
                ));
            }
            dispatch(table, map, Destination, chains);
        }
        for translation in translations {
            translation.add_chain(table);
        }
        self.add_full_blocks(table);
        let from_guest = |rule: Rule| rule.iifname(tunnel::NAME);
        let mut rules = vec![from_guest(Rule::any()).jump(COUNT_SENT)];
        rules.extend(both(|rule| from_guest(rule).vmap(Source, "guest-snat")));
        rules.extend(note_bgp_connections(table));
        // The kernel may choose an egress IP as the Node's own source, briefly or if it has no other.
        rules.extend(self.node_ips().map(|own| Rule::ip(Family::of(own)).within(Source, "held").snat(own, None)));
        rules.extend([Rule::any().jump("exempt"), Rule::any().jump(COUNT_SENT)]);
        rules.extend(both(|rule| rule.vmap(Source, "pod-snat")));
        table.chain("translate", Some(Hook::Snat(99)), rules);

        // A missing route or an old connection must not let a packet out under another source, or past the fence.
        let check = |path: &Path| String::from(if path.verdict == Verdict::Bypass { LEFT_ALONE } else { "from-local" });
        dispatch(table, VERIFIED, Destination, selected.iter().map(|(address, pod)| (*address, pod.paths.map(check))));
        let is_reply = |rule: Rule| rule.is(Field::Direction, REPLY);
        let to_guest = |rule| is_reply(rule).within(Translated, "carried").within(Destination, "remote");
        let mut rules = vec![Rule::any().oifname(tunnel::NAME).accept(), self.vxlan(Rule::any()).accept()];
        rules.extend(both(|rule| to_guest(rule).goto("stray")));
        // The lease is checked on uplinks. By other links only Pods get packets from an egress IP, whether those are the
        // Node's own, ICMP errors of a translated connection, or masqueraded by another program.
        let cluster: Networks = self.orders.networks.iter().chain(&self.options.except).copied().collect();
        table.networks("cluster", &cluster);
        rules.extend(both(|rule| rule.within(Source, "held").outside(Destination, "cluster").jump("by-uplink")));
        let links = fence::is_hooked(&self.uplinks).chain([Rule::any().oifname("lo")]);
        table.chain("by-uplink", None, links.map(Rule::back).chain([Rule::any().goto("stray")]));
        rules.push(is_reply(Rule::any()).has_any_of(Field::Status, ASSURED).accept());
        rules.push(is_reply(Rule::any()).goto(COUNT_LOCAL_REPLY));
        rules.extend(both(|rule| rule.iifname(tunnel::NAME).within(Initiator, "remote").goto("leaving")));
        for pod in [Initiator, Source] {
            rules.extend(both(|rule| rule.vmap(pod, VERIFIED)));
        }
        // Another program has masqueraded this to an egress IP.
        rules.extend(both(|rule| rule.has_any_of(Field::State, NEW).within(Source, "held").goto("stray")));
        table.chain("verify", Some(Hook::Filter(PostRouting, 110)), rules);
        table.chain("from-local", None, [Rule::any().jump("exempt"), Rule::any().goto("leaving")]);
        let mut rules = both(|rule| rule.outside(Source, "carried").goto("stray")).to_vec();
        rules.extend(fence::is_hooked(&self.uplinks).map(Rule::accept));
        table.chain("leaving", None, rules.into_iter().chain([Rule::any().goto("stray")]));
    }
}
