//! Finds the traffic that stops outside the paths of egress IPs, from samples of its counters. No
//! clock and no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use super::paths::{PathTracker, STALL_EXPIRY};
use crate::egress::ruleset::{NOTRACK_CHAIN, inbound_chain_name};
use crate::netlink::nft::Count;

#[derive(Clone, Default, PartialEq)]
pub struct Drops {
    /// The floating IPs whose new inbound connections get DNAT, but are not forwarded.
    pub inbound: BTreeSet<IpAddr>,
    has_untracked: bool,
}

impl Drops {
    pub fn describe_untracked(&self) -> Option<String> {
        self.has_untracked.then(|| {
            "drops outbound packets of selected Pods that are hidden from conntrack, and so can get no \
             SNAT: remove the NOTRACK rule, or Cilium's DNS or HTTP rule for that destination"
                .to_owned()
        })
    }
}

#[derive(Default)]
pub struct DropTracker {
    inbound: BTreeMap<IpAddr, PathTracker>,
    /// `None` before the first sample, which may have the previous agent's packets.
    untracked: Option<u64>,
    last_untracked: Option<Instant>,
}

impl DropTracker {
    pub fn add_sample(
        &mut self,
        counters: &BTreeMap<String, Vec<Count>>,
        floating: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Drops {
        // A transaction during the dump may hide rules.
        let read_chain = |name: &str| counters.get(name).map_or(&[][..], Vec::as_slice);

        if let [Count { packets, .. }] = read_chain(NOTRACK_CHAIN)
            && self
                .untracked
                .replace(*packets)
                .is_some_and(|before| *packets > before)
        {
            self.last_untracked = Some(now);
        }

        self.inbound.retain(|address, _| floating.contains(address));
        for address in floating {
            let [arrived, forwarded] = read_chain(&inbound_chain_name(*address)) else {
                continue;
            };

            // Whether the Pod answers is its own affair, so each forwarded one counts as answered.
            let sample = [
                0,
                arrived.packets,
                forwarded.packets,
                0,
                forwarded.packets,
                0,
            ];
            self.inbound
                .entry(*address)
                .or_insert_with(|| PathTracker::starting_at(sample))
                .add_sample(sample, now);
        }

        let stalled = self
            .inbound
            .iter_mut()
            .filter_map(|(address, tracker)| tracker.find_stall(now).map(|_| *address));
        Drops {
            inbound: stalled.collect(),
            has_untracked: self
                .last_untracked
                .is_some_and(|at| now < at + STALL_EXPIRY),
        }
    }
}
