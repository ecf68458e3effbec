//! `Observe`: records the allocations of another IPAM that shares the pool (R14.9 to R14.25).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Ledger;
use crate::command::{Observe, Observed};
use crate::holder::Holder;
use crate::object::{PoolId, PoolKind, ReservationId};
use crate::outcome::{Outcome, Rejection};
use crate::row::GrantRow;
use crate::waiting::Waiting;
use crate::{Family, Name};

/// The maximum number of entries, and of gone addresses, in one `Observe`: about 100 KB. Further
/// entries for the same ordinals come on top.
const OBSERVE_ENTRIES_MAX: usize = 1_000;

impl Ledger {
    /// Builds the `Observe` that brings the ledger up to date with this full list of an IPPool:
    /// R14.24. It is empty if nothing differs.
    ///
    /// The Pods of the ordinals in `rebound` are unbound right before the command, so all entries
    /// for these ordinals are included.
    pub fn unobserved(
        &self,
        pool: &Name,
        list: &[Observed],
        rebound: &BTreeSet<(ReservationId, u32)>,
    ) -> Observe {
        let id = PoolId {
            kind: PoolKind::IpPool,
            name: pool.clone(),
        };
        let entries = index_by_address(list);

        let held_by = |address| match self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder)
        {
            Some(Holder::Ordinal { id, ordinal, .. }) => Some((id, ordinal)),
            _ => None,
        };
        let is_rebound = |entry: &Observed| {
            let concerned = entry
                .ordinal
                .clone()
                .into_iter()
                .chain(held_by(entry.address));
            !rebound.is_empty()
                && concerned
                    .into_iter()
                    .any(|ordinal| rebound.contains(&ordinal))
        };
        let differs = |entry: &&&Observed| {
            let is_live = self.is_in_effective_ranges(&id, entry.address);
            is_live
                && (is_rebound(entry)
                    || self.new_holder_for_observed(&id, entry, &entries).is_some())
        };
        let changed: BTreeSet<IpAddr> = entries
            .values()
            .filter(differs)
            .take(OBSERVE_ENTRIES_MAX)
            .map(|entry| entry.address)
            .collect();

        let ordinals: BTreeSet<_> = changed
            .iter()
            .filter_map(|address| entries[address].ordinal.as_ref())
            .collect();
        let is_named = |entry: &&&Observed| {
            changed.contains(&entry.address)
                || entry
                    .ordinal
                    .as_ref()
                    .is_some_and(|ordinal| ordinals.contains(ordinal))
        };

        let gone = self
            .observed_addresses(&id)
            .filter(|address| !entries.contains_key(address));
        Observe {
            pool: pool.clone(),
            entries: entries
                .values()
                .filter(is_named)
                .map(|entry| (*entry).clone())
                .collect(),
            gone: gone.take(OBSERVE_ENTRIES_MAX).collect(),
        }
    }

    pub(super) fn apply_observation(&mut self, observe: &Observe) -> Result<Outcome, Rejection> {
        let pool = PoolId {
            kind: PoolKind::IpPool,
            name: observe.pool.clone(),
        };
        if !self.tables().pools().contains_key(&pool)
            && self.spaces().count_retired_addresses(&pool) == 0
        {
            return Err(Rejection::Unknown {
                kind: "IPPool".into(),
                name: pool.name,
            });
        }

        let entries = index_by_address(&observe.entries);
        let live: Vec<&Observed> = entries
            .values()
            .copied()
            .filter(|entry| self.is_in_effective_ranges(&pool, entry.address))
            .collect();
        let mut concerned: BTreeSet<ReservationId> = BTreeSet::new();

        // The first change is made even if the budget is spent, so that each resend makes progress:
        // R14.17.
        let begun = self.now.revision;
        let goes_on = |ledger: &Ledger| ledger.has_budget() || ledger.now.revision == begun;
        let mut left = false;
        for entry in live {
            let Some(to) = self.new_holder_for_observed(&pool, entry, &entries) else {
                continue;
            };
            left = !goes_on(self);
            if left {
                break;
            }
            self.record_observed_holder(&pool, entry.address, to, &mut concerned);
        }

        let gone: BTreeSet<IpAddr> = observe
            .gone
            .iter()
            .copied()
            .filter(|address| !entries.contains_key(address))
            .collect();
        for address in gone
            .into_iter()
            .filter(|address| self.is_observed(&pool, *address))
            .collect::<Vec<_>>()
        {
            left = left || !goes_on(self);
            if left {
                break;
            }
            self.release_address(address);
        }

        for id in concerned {
            if self
                .tables()
                .reservations()
                .get(&id)
                .is_some_and(|row| row.spec.is_some())
            {
                self.reconcile_reservation(&id, None);
            }
        }

        let waiting = if left {
            vec![Waiting::Queued]
        } else {
            Vec::new()
        };
        Ok(Outcome {
            waiting,
            ..Outcome::default()
        })
    }

    /// `None` if the current holder keeps the address.
    fn new_holder_for_observed(
        &self,
        pool: &PoolId,
        entry: &Observed,
        entries: &BTreeMap<IpAddr, &Observed>,
    ) -> Option<Holder> {
        let held_by = self
            .tables()
            .grants()
            .get(&entry.address)
            .map(|grant| grant.holder);
        match &held_by {
            Some(holder) if entry_matches_holder(entry, holder) => return None,
            Some(Holder::Ordinal { id, ordinal, .. }) if self.has_pod(id, *ordinal) => return None,
            None | Some(Holder::Ordinal { .. } | Holder::Observed { .. }) => {}
            Some(_) => return None,
        }
        let taken = self
            .should_ordinal_take_observed(pool, entry, |address| entries.get(&address).copied());
        let to = match entry.ordinal.as_ref().filter(|_| taken) {
            Some((id, ordinal)) => Holder::Ordinal {
                id: id.clone(),
                ordinal: *ordinal,
                former: false,
            },
            None => Holder::Observed {
                owner: entry.owner.clone(),
            },
        };
        (held_by.as_ref() != Some(&to)).then_some(to)
    }

    /// Gives an address to another holder. The reservations that lose or take it are added to
    /// `concerned`.
    fn record_observed_holder(
        &mut self,
        pool: &PoolId,
        address: IpAddr,
        to: Holder,
        concerned: &mut BTreeSet<ReservationId>,
    ) {
        if let Holder::Ordinal { id, ordinal, .. } = &to {
            self.supersede_current_address(id, *ordinal, Family::of(address));
            concerned.insert(id.clone());
        }
        let from = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder);
        if let Some(Holder::Ordinal { id, .. }) = &from {
            concerned.insert(id.clone());
        }
        match from {
            None => drop(self.grant_address(address, pool, to)),
            Some(_) => self.transfer_address(address, to),
        }
    }

    /// Whether the address of an entry becomes that of the ordinal which the entry names: R14.21.
    fn should_ordinal_take_observed<'a>(
        &self,
        pool: &PoolId,
        entry: &Observed,
        entry_of: impl Fn(IpAddr) -> Option<&'a Observed>,
    ) -> bool {
        let Some((id, ordinal)) = &entry.ordinal else {
            return false;
        };
        let spec = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.spec.as_ref());
        let Some(spec) =
            spec.filter(|spec| spec.wanted().contains(ordinal) && spec.pools.contains(&pool.name))
        else {
            return false;
        };
        let family = Family::of(entry.address);
        let mut fixed = spec
            .fixed
            .iter()
            .filter(|address| Family::of(**address) == family);
        if fixed.clone().next().is_some()
            && fixed.nth((ordinal - spec.start) as usize) != Some(&entry.address)
        {
            return false;
        }
        let current = self
            .holders()
            .reservation_holdings(id)
            .and_then(|held| held.current(family).get(*ordinal));
        current.is_none_or(|current| {
            let of_pool = self
                .tables()
                .grants()
                .get(&current)
                .is_some_and(|grant| grant.pool == *pool);
            of_pool && entry_of(current).is_none_or(|other| other.ordinal != entry.ordinal)
        })
    }

    /// The addresses of a pool that others hold.
    fn observed_addresses<'a>(&'a self, pool: &'a PoolId) -> impl Iterator<Item = IpAddr> + 'a {
        let in_force = self
            .tables()
            .pools()
            .get(pool)
            .into_iter()
            .flat_map(|row| &row.ranges);
        let retired = self
            .tables()
            .retired()
            .get(pool)
            .into_iter()
            .flat_map(|row| &row.ranges);
        let ranges = in_force.chain(retired);
        let inside =
            ranges.flat_map(|range| self.tables().grants().range(range.first()..=range.last()));
        inside
            .filter(|(_, grant)| is_observed_in(pool, grant))
            .map(|(address, _)| address)
    }

    fn is_observed(&self, pool: &PoolId, address: IpAddr) -> bool {
        self.tables()
            .grants()
            .get(&address)
            .is_some_and(|grant| is_observed_in(pool, &grant))
    }

    pub(super) fn has_pod(&self, id: &ReservationId, ordinal: u32) -> bool {
        self.tables()
            .ordinals()
            .get(&(id.clone(), ordinal))
            .is_some_and(|row| row.pod.is_some())
    }
}

/// The entries of a list. If an address is named twice, the first entry counts: R14.15.
fn index_by_address(list: &[Observed]) -> BTreeMap<IpAddr, &Observed> {
    let mut entries = BTreeMap::new();
    for entry in list {
        entries.entry(entry.address).or_insert(entry);
    }
    entries
}

/// Whether an entry names the ordinal that holds its address (R14.20), or the owner that is
/// recorded already.
fn entry_matches_holder(entry: &Observed, holder: &Holder) -> bool {
    match (holder, &entry.ordinal) {
        (Holder::Ordinal { id, ordinal, .. }, Some((of, n))) => id == of && ordinal == n,
        (Holder::Observed { owner }, None) => *owner == entry.owner,
        _ => false,
    }
}

fn is_observed_in(pool: &PoolId, grant: &GrantRow) -> bool {
    grant.pool == *pool && matches!(grant.holder, Holder::Observed { .. })
}
