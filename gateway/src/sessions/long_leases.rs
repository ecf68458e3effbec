//! Keeps an IP from its next Node while another may have it under a long lease.

use std::collections::HashMap;
use std::time::Instant;

use holdfast_gateway_core::IpCause;
use holdfast_statemachine::session::Session;
use holdfast_statemachine::{Ledger, Name};
use tracing::info;

use super::Sessions;
use crate::lease::Agent;
use crate::long_lease::{HeldIp, LongLease};
use crate::placements::{Item, Placements};

/// The Nodes that may have each IP under a long lease, although it is not assigned to them.
pub(super) type LongHolders<'a> = HashMap<HeldIp, Vec<(&'a Name, &'a Agent)>>;

impl Sessions {
    /// Takes over the ledger's records at the start of a term.
    pub fn inherit_long_leases<'a>(
        &mut self,
        records: impl Iterator<Item = (&'a str, &'a Session)>,
        now: Instant,
    ) {
        let renewed = now + self.options.election;
        for (node, record) in records {
            let agent = self
                .agents
                .entry(node.into())
                .or_insert_with(|| Agent::new(None, now));
            agent.long_lease = LongLease::from_record(record, renewed);

            // A previous leader has already ended the session that renewed it.
            if !agent.owns_long_lease() {
                agent.long_lease.end_renewals(renewed);
            }
        }
    }

    /// Follows the pools that opt into floating IPs.
    pub fn read_floating_settings(&mut self, ledger: &Ledger) {
        let tables = ledger.tables();

        for (pool, row) in tables.pools() {
            if ledger.is_floating_pool(pool) {
                let bounds = row.ranges.iter().map(|range| (range.first(), range.last()));
                self.floating_ranges.extend(bounds);
            }
        }
    }

    /// Call when the witnesses have cleared a restore, whose ledger may lack any long lease.
    /// Its version says nothing, because the backup may be from before an upgrade.
    pub(super) fn assume_long_leases(&mut self, placements: &Placements, now: Instant) {
        if self.floating_ranges.is_empty() {
            return;
        }

        // The agents include those of deleted Nodes that the backup has.
        for node in placements.nodes.keys() {
            self.agents
                .entry(node.clone())
                .or_insert_with(|| Agent::new(None, now));
        }
        for agent in self.agents.values_mut() {
            agent.long_lease.assume_longest(now);
        }
    }

    /// Whether a later leader would not find all that [`Sessions::assume_long_leases`] has assumed.
    pub fn has_unrecorded_assumption(&self) -> bool {
        let mut leases = self.agents.values().map(|agent| &agent.long_lease);
        leases.any(|lease| lease.may_hold_unknown_ips() && !lease.is_recorded())
    }

    /// Returns whether any has expired.
    pub(super) fn expire_long_leases(&mut self, now: Instant) -> bool {
        let mut has_changed = false;
        for (node, agent) in &mut self.agents {
            let addresses = agent.long_lease.take_expired(now);
            if !addresses.is_empty() {
                info!(%node, ?addresses, "long lease expired");
                has_changed = true;
            }
        }
        has_changed
    }

    pub(super) fn list_long_holders(&self) -> LongHolders<'_> {
        let mut holders = LongHolders::new();
        for (node, agent) in &self.agents {
            for held in agent.long_lease.list_held() {
                // An assigned IP is among those that the Node may hold, which block it already.
                if let HeldIp::Known(address) = held
                    && agent.assignment_of(address).is_some()
                {
                    continue;
                }
                holders.entry(held).or_default().push((node, agent));
            }
        }
        holders
    }

    /// Why a long lease keeps an IP from a Node.
    pub(super) fn find_long_lease_blocker(
        &self,
        item: &Item,
        node: &Name,
        holders: &LongHolders,
    ) -> Option<IpCause> {
        // Another boot under the same name may be another machine.
        let find_rival = |held: HeldIp| {
            let mut all = holders.get(&held)?.iter();
            all.find(|(holder, agent)| *holder != node || !agent.owns_long_lease())
        };

        if let Some((holder, agent)) = find_rival(HeldIp::Known(item.address)) {
            let seconds = agent.long_lease.length().as_secs();
            let is_same_node = *holder == node;
            let node = Name::clone(holder);
            return Some(if is_same_node {
                IpCause::LongLeaseOfEarlierBoot { node, seconds }
            } else {
                IpCause::LongLease { node, seconds }
            });
        }

        // After a restore, a silent Node may have any IP that can have floated, unless another Node
        // has kept it.
        let may_have_floated = self
            .floating_ranges
            .iter()
            .any(|(first, last)| (*first..=*last).contains(&item.address));
        if !may_have_floated || self.kept_ips.contains(&item.address) {
            return None;
        }

        let (holder, agent) = find_rival(HeldIp::Any)?;
        Some(IpCause::LongLeaseBeforeRestore {
            node: Name::clone(holder),
            seconds: agent.long_lease.length().as_secs(),
        })
    }
}
