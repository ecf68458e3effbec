//! Postrouting: SNAT, and a final check that no selected Pod's packet leaves with the wrong source.
//!
//! A Pod's own Node maps its source ports into the Pod's port block, and the Egress Node preserves them. After a
//! failover, the next Egress Node therefore gives each connection the same port, without any state from the last one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_api::gateway::SourcePorts;
use netlink_packet_netfilter::nftables::InetHookNumber::PostRouting;

use super::dispatch::{LEFT_ALONE, dispatch};
use super::{REPLY, VERIFIED, both};
use crate::egress::fence;
use crate::egress::plan::{Path, Plan, Pod, Verdict};
use crate::netlink::conntrack::{TCP, UDP};
use crate::netlink::ip::{Family, Networks};
use crate::netlink::nft::Field::{self, Destination, Initiator, Source, Translated};
use crate::netlink::nft::{Hook, Rule, Table};
use crate::netlink::tunnel;

/// The bits that no port below 1024 has.
const UNPRIVILEGED: [u8; 2] = (!1023u16).to_be_bytes();

/// The source that a connection gets on this Node, and its port block. With block 0 it keeps its port.
type Translation = (IpAddr, u32);

fn chain_of_translation((source, block): Translation) -> String {
    format!("snat-{source}-{block}").replace(':', ".")
}

fn snat_into((source, block): Translation) -> Vec<Rule> {
    let rule = || Rule::ip(Family::of(source));
    let Some(SourcePorts { privileged, unprivileged }) = SourcePorts::of(block) else {
        return vec![rule().snat(source, None)];
    };
    let is_privileged = |protocol| rule().l4proto(protocol).has_none_of(Field::Transport(0, 2), UNPRIVILEGED);
    let low = [TCP, UDP].map(|protocol| is_privileged(protocol).snat(source, Some(&privileged)));
    low.into_iter().chain([rule().snat(source, Some(&unprivileged))]).collect()
}

impl Plan<'_> {
    fn translation(&self, address: IpAddr, pod: &Pod, path: &Path) -> Option<Translation> {
        let block = if pod.is_local && !self.options.keeps_source_ports { path.port_block } else { 0 };
        match path.verdict {
            Verdict::Snat(source) => Some((source, block)),
            // The first NAT of a connection counts. So this one keeps the CNI's masquerade, at 100, away.
            Verdict::Tunnel if pod.is_local => Some((address, block)),
            _ => None,
        }
    }

    pub(super) fn snat(&self, table: &mut Table) {
        let selected: Vec<_> = self.local_pods().filter(|(_, pod)| pod.is_selected()).collect();
        let mut translations = BTreeSet::<Translation>::new();
        for (map, pods) in [("pod-snat", &selected), ("guest-snat", &self.guests().collect::<Vec<_>>())] {
            let mut chains = Vec::new();
            for &(address, pod) in pods {
                let of_pod = pod.paths.map(|path| self.translation(address, pod, path));
                translations.extend(of_pod.values().flatten().copied());
                chains.push((address, of_pod.map(|it| it.map_or_else(|| LEFT_ALONE.to_owned(), chain_of_translation))));
            }
            dispatch(table, map, Destination, chains);
        }
        for translation in translations {
            table.chain(&chain_of_translation(translation), None, snat_into(translation));
        }
        let mut rules = both(|rule| rule.iifname(tunnel::NAME).vmap(Source, "guest-snat")).to_vec();
        rules.push(Rule::any().jump("exempt"));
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
        rules.push(is_reply(Rule::any()).accept());
        rules.extend(both(|rule| rule.iifname(tunnel::NAME).within(Initiator, "remote").goto("leaving")));
        for pod in [Initiator, Source] {
            rules.extend(both(|rule| rule.vmap(pod, VERIFIED)));
        }
        table.chain("verify", Some(Hook::Filter(PostRouting, 110)), rules);
        table.chain("from-local", None, [Rule::any().jump("exempt"), Rule::any().goto("leaving")]);
        let mut rules = both(|rule| rule.outside(Source, "carried").goto("stray")).to_vec();
        rules.extend(fence::is_hooked(&self.uplinks).map(Rule::accept));
        table.chain("leaving", None, rules.into_iter().chain([Rule::any().goto("stray")]));
    }
}
