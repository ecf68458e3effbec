//! Compares one version of an IPPool's `status.ipAddresses` with the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::STATUS_MAX;
use holdfast_k8s_translate::{Accepted, Translated, translate};
use holdfast_statemachine::adopt::Mode;
use holdfast_statemachine::command::{Observe, Observed, ReservationId};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, PoolId, Range, Revision, pool_spec};

use super::displaced_pods::DisplacedPods;
use super::entries::{Entry, OrdinalId, parse_entries};
use super::holdings::{ReservedAddress, list_reserved_addresses};
use super::merge::{Merged, merge_entries};
use super::shared_list::{Missing, Ownership, SharedList};
use crate::ledger::term_ledger::TermLedger;
use crate::watch::Cache;

/// One version of a pool, compared with the ledger.
pub struct PoolView {
    pub live: Arc<Live>,
    entries: Vec<Entry>,
    ownership: Vec<Ownership>,
    held: BTreeMap<IpAddr, ReservedAddress>,
    /// The ledger's revision when `held` was read.
    pub revision: Revision,
    /// The ranges that Antrea's allocator uses with the pool's current spec.
    usable: Vec<Range>,
    /// An error message for each invalid entry.
    pub bad_entries: BTreeSet<String>,
    /// The changes of the list that the ledger has not recorded yet.
    pub unobserved: Observe,
    /// Whether the ledger has recorded the whole list, and no Pod is displaced.
    pub is_observed: bool,
    /// Pods that are bound to an address which another owner has.
    pub displaced: BTreeSet<Key>,
}

impl PoolView {
    /// `None` if the ledger does not know this pool.
    pub fn new(
        ledger: &TermLedger,
        cache: &Cache,
        list: &mut SharedList,
        id: &PoolId,
        live: Arc<Live>,
    ) -> Option<PoolView> {
        let (held, ranges_in_force, revision, accepted) = ledger.read(|ledger| {
            let tables = ledger.tables();
            let row = tables
                .pools()
                .get(id)
                .filter(|row| row.wanted.uid == live.uid)?;
            let accepted = live
                .object
                .as_ref()
                .map_or_default(|pool| Accepted::of(tables, pool));
            let in_force = row.waiting.is_none().then(|| row.ranges.clone());
            Some((
                list_reserved_addresses(ledger, id, row),
                in_force,
                tables.clock().revision,
                accepted,
            ))
        })?;

        let (entries, bad) = parse_entries(&live.status);
        let mut bad_entries = BTreeSet::from_iter(bad);
        if let Some(ranges) = ranges_in_force {
            let outside = entries
                .iter()
                .filter(|it| !ranges.iter().any(|range| range.contains(it.address)));
            bad_entries.extend(outside.map(|it| {
                format!(
                    "{} (owner: {}) is outside the pool's ranges",
                    it.address, it.owner
                )
            }));
        }

        let was_held = |address, ordinal: &OrdinalId| {
            let before = ledger.previous_holder(address);
            matches!(before, Some(Holder::Ordinal { id, ordinal: of, .. }) if (&id, of) == (&ordinal.0, ordinal.1))
        };
        let ownership = list.classify_entries(
            &live.status,
            &live.resource_version,
            &entries,
            &held,
            was_held,
        );
        let observed = build_observation(&entries, &ownership);

        let unobserved =
            |rebound: &_| ledger.read(|ledger| ledger.unobserved(&id.name, &observed, rebound));
        let mut unknown = unobserved(&BTreeSet::new());
        let is_known = unknown.is_empty();

        let displaced = DisplacedPods {
            ledger,
            cache,
            list,
            held: &held,
        }
        .find(&entries, &ownership, is_known);
        if !displaced.is_empty() {
            let is_displaced = |held: &&ReservedAddress| {
                held.pod
                    .as_ref()
                    .is_some_and(|(pod, _)| displaced.contains(pod))
            };
            unknown = unobserved(
                &held
                    .values()
                    .filter(is_displaced)
                    .map(|held| held.ordinal.clone())
                    .collect(),
            );
        }

        let is_observed = is_known && displaced.is_empty();
        let usable = usable_ranges(&live, accepted);
        Some(PoolView {
            live,
            entries,
            ownership,
            held,
            revision,
            usable,
            bad_entries,
            unobserved: unknown,
            is_observed,
            displaced,
        })
    }

    /// Whether a reservation may be waiting for the unrecorded changes: another writer has an entry
    /// for one of its ordinals or addresses, or addresses have become free.
    pub fn may_block_reservation(&self, ledger: &TermLedger) -> bool {
        let mut others = self
            .entries
            .iter()
            .zip(&self.ownership)
            .filter(|(_, it)| **it == Ownership::Others);
        let waits = || {
            ledger.read(|ledger| {
                ledger
                    .tables()
                    .reservations()
                    .values()
                    .any(|row| row.waiting.is_some())
            })
        };
        !self.displaced.is_empty()
            || others
                .any(|(entry, _)| entry.ordinal.is_some() || self.held.contains_key(&entry.address))
            || !self.unobserved.gone.is_empty() && waits()
    }

    /// The list with the missing entries added and the released ones removed. Also returns, for
    /// each StatefulSet with unlisted addresses, the reason.
    pub fn merge_with_ledger(
        &self,
        list: &SharedList,
    ) -> (Merged, BTreeMap<ReservationId, UnlistedCause>) {
        let mut listed: BTreeMap<IpAddr, Ownership> = BTreeMap::new();
        let mut released = BTreeSet::new();
        let mut held_back: BTreeSet<ReservationId> = BTreeSet::new();
        for (entry, ownership) in self.entries.iter().zip(&self.ownership) {
            listed.insert(entry.address, *ownership);
            match (ownership, &entry.ordinal) {
                (Ownership::Released, _) => drop(released.insert(entry.index)),
                // Once the ledger knows this entry, the address may become the ordinal's own.
                (Ownership::Others, Some((id, _))) if !self.is_observed => {
                    held_back.insert(id.clone());
                }
                _ => {}
            }
        }

        let mut missing = Vec::new();
        let mut unlisted: BTreeMap<ReservationId, UnlistedCause> = BTreeMap::new();
        for (address, held) in &self.held {
            if held.is_superseded && !held.is_used && !list.was_listed(*address, &held.ordinal) {
                // The address was superseded before it was ever listed.
                continue;
            }

            // The Pod is about to be bound to another address.
            let is_displaced = held
                .pod
                .as_ref()
                .is_some_and(|(pod, _)| self.displaced.contains(pod));
            let why = match listed.get(address) {
                Some(Ownership::Ours) => continue,
                _ if is_displaced => UnlistedCause::Taken(*address),
                Some(Ownership::Others) => UnlistedCause::Taken(*address),
                // Agents refuse every allocation from a pool whose list has an address outside
                // their ranges.
                None if !self.usable.iter().any(|range| range.contains(*address)) => {
                    UnlistedCause::Outside(*address)
                }
                None | Some(Ownership::Released) => UnlistedCause::Unwritten,
            };

            let id = &held.ordinal.0;
            if why == UnlistedCause::Unwritten {
                missing.push(Missing {
                    address: *address,
                    ordinal: held.ordinal.clone(),
                    entry: list.build_entry(*address, held),
                    since: held.since,
                });
            } else {
                held_back.insert(id.clone());
            }
            if !held.is_superseded {
                let worst = unlisted
                    .entry(id.clone())
                    .or_insert(UnlistedCause::Unwritten);
                *worst = (*worst).max(why);
            }
        }

        let merged = merge_entries(
            &self.live.status,
            &released,
            missing,
            &held_back,
            STATUS_MAX,
        );
        for (id, count) in &merged.too_large {
            unlisted.insert(id.clone(), UnlistedCause::NoRoom(*count));
        }
        (merged, unlisted)
    }
}

/// Why a StatefulSet's addresses are not in the list, in ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnlistedCause {
    /// They are about to be written.
    Unwritten,
    /// The list assigns this address to another owner. The ledger is about to record that, and to
    /// replan.
    Taken(IpAddr),
    /// This address is outside the ranges that Antrea's allocator uses with the current spec.
    Outside(IpAddr),
    /// This many entries would make the status too large.
    NoRoom(usize),
}

impl UnlistedCause {
    /// Whether it persists until an operator acts.
    pub fn is_persistent(self) -> bool {
        matches!(self, UnlistedCause::Outside(_) | UnlistedCause::NoRoom(_))
    }

    pub fn format_message(self, pool: &Key) -> String {
        match self {
            UnlistedCause::Unwritten => {
                format!("the status of {pool} does not list the reserved addresses yet")
            }
            UnlistedCause::Taken(address) => {
                format!("the status of {pool} assigns {address} to another owner")
            }
            UnlistedCause::Outside(address) => {
                format!(
                    "{address} is outside the ranges that Antrea currently allocates from in {pool}"
                )
            }
            UnlistedCause::NoRoom(count) => {
                let (addresses, them) = if count == 1 {
                    ("address does", "it")
                } else {
                    ("addresses do", "them")
                };
                format!(
                    "{count} {addresses} not fit into the status of {pool} (limit: {STATUS_MAX} bytes), so \
                     antrea-agent cannot see {them}"
                )
            }
        }
    }
}

/// The ranges that Antrea's allocator uses with the pool's current spec. Empty if the pool is
/// invalid.
fn usable_ranges(live: &Live, accepted: Accepted) -> Vec<Range> {
    let translated = live
        .object
        .as_ref()
        .ok()
        .and_then(|pool| translate(accepted, pool, None, &()).ok());
    match translated.and_then(Translated::into_first_action) {
        Some(Action::PutPool { put, .. }) => {
            pool_spec::usable_in(Mode::Antrea, &put).unwrap_or_default()
        }
        _ => Vec::new(),
    }
}

/// All entries but those that are to be removed. The ledger needs Holdfast's own entries, too: they
/// show which ordinals have an address already.
fn build_observation(entries: &[Entry], ownership: &[Ownership]) -> Vec<Observed> {
    let observed = |it: &Entry| Observed {
        address: it.address,
        owner: it.owner.clone(),
        ordinal: it.ordinal.clone(),
    };
    let kept = entries
        .iter()
        .zip(ownership)
        .filter(|(_, ownership)| **ownership != Ownership::Released);
    kept.map(|(entry, _)| observed(entry)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_entries_but_released_ones_are_observed() {
        let reserved = |ip: &str, set: &str, index: u32| {
            let owner = json!({"statefulSet": {"name": set, "namespace": "db", "index": index}});
            json!({"ipAddress": ip, "owner": owner})
        };
        let mut allocated = reserved("10.0.0.4", "t", 0);
        allocated["owner"]["pod"] = json!({"name": "t-0", "namespace": "db"});
        let status = json!({"ipAddresses": [reserved("10.0.0.2", "s", 0), reserved("10.0.0.3", "s", 1), allocated]});
        let (entries, _) = parse_entries(&status);
        let ownership = [Ownership::Ours, Ownership::Released, Ownership::Others];
        let observed = build_observation(&entries, &ownership);
        let observed: Vec<_> = observed
            .iter()
            .map(|it| (it.address.to_string(), &*it.owner, it.ordinal.clone()))
            .collect();
        let of = |set: &str, index| Some((ReservationId::for_stateful_set("db", set), index));
        let expected = [
            ("10.0.0.2".to_owned(), "StatefulSet db/s", of("s", 0)),
            ("10.0.0.4".to_owned(), "Pod db/t-0", of("t", 0)),
        ];
        assert_eq!(observed, expected);
    }
}
