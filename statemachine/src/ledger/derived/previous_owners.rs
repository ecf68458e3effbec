//! Indexes of the remembered addresses, of the reasons for which addresses are set aside, and of
//! what each Namespace has of both (R27.19, R28.6).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::holders::LOWEST;
use crate::command::ReservationId;
use crate::packed::PackedSet;
use crate::row::{CoolingRow, Holder, RememberedRow, SetAsideReason};
use crate::{Millis, Name, PoolId};

/// The Namespace and name of a static owner, without its network, and its ordinal or 0. Owners of
/// different kinds may share them.
pub(in crate::ledger) fn locate_owner(owner: &Holder) -> (ReservationId, u32) {
    let (name, ordinal) = match owner {
        Holder::Ordinal { id, ordinal, .. } => (id.set_name().into(), *ordinal),
        Holder::Pod { pod, .. } => (pod.name.clone(), 0),
        Holder::Named { name, .. } | Holder::Egress { name } | Holder::Observed { owner: name } => {
            (name.clone(), 0)
        }
    };
    (
        ReservationId::from_encoded(namespace_of(owner), name),
        ordinal,
    )
}

/// Cluster-scoped owners share the empty Namespace.
pub(in crate::ledger) fn namespace_of(owner: &Holder) -> Name {
    owner.namespace().cloned().unwrap_or_default()
}

/// The Namespace against whose limit a row counts. Those without an owner share a name that no
/// Namespace can have.
pub(in crate::ledger) fn find_memory_scope(row: &RememberedRow) -> Name {
    if row.has_owner() {
        namespace_of(&row.owner)
    } else {
        "*".into()
    }
}

/// A count for each key. None is 0.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::ledger) struct Counts<K>(BTreeMap<K, usize>);

impl<K> Default for Counts<K> {
    fn default() -> Counts<K> {
        Counts(BTreeMap::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    pub(in crate::ledger) fn get(&self, key: &K) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    pub(in crate::ledger) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }

    fn count(&mut self, key: &K, is_added: bool) {
        let count = self.0.entry(key.clone()).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.0.remove(key);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct PreviousOwners {
    remembered_by_owner: PackedSet<((ReservationId, u32), IpAddr)>,
    remembered_by_age: PackedSet<((Name, Millis), IpAddr)>,
    pub(in crate::ledger) remembered_per_namespace: Counts<Name>,
    recorded: PackedSet<(Name, IpAddr)>,
    /// Recorded addresses and displaced owners.
    pub(in crate::ledger) records_per_namespace: Counts<Name>,
    pub(in crate::ledger) records_per_pool: Counts<(PoolId, Name)>,
    pub(in crate::ledger) reasons_per_pool: Counts<(PoolId, SetAsideReason)>,
}

impl PreviousOwners {
    /// The addresses that are remembered under this name of [`locate_owner`], by ordinal.
    pub(in crate::ledger) fn list_remembered(
        &self,
        id: ReservationId,
        ordinals: RangeInclusive<u32>,
    ) -> impl Iterator<Item = IpAddr> {
        self.remembered_by_owner
            .iter_from(&((id.clone(), *ordinals.start()), LOWEST))
            .take_while(move |((other, ordinal), _)| *other == id && ordinals.contains(ordinal))
            .map(|(_, address)| address)
    }

    pub(in crate::ledger) fn find_oldest_remembered(&self, namespace: &Name) -> Option<IpAddr> {
        let ((found, _), address) = self
            .remembered_by_age
            .iter_from(&((namespace.clone(), 0), LOWEST))
            .next()?;
        (found == *namespace).then_some(address)
    }

    pub(in crate::ledger) fn list_recorded(
        &self,
        namespace: &Name,
    ) -> impl Iterator<Item = IpAddr> {
        self.recorded
            .iter_from(&(namespace.clone(), LOWEST))
            .take_while(move |(other, _)| other == namespace)
            .map(|(_, address)| address)
    }

    /// Adds or removes an address that is remembered.
    pub(super) fn index_remembered(
        &mut self,
        address: IpAddr,
        row: &RememberedRow,
        is_added: bool,
    ) {
        let namespace = find_memory_scope(row);
        self.remembered_per_namespace.count(&namespace, is_added);
        self.remembered_by_age
            .set(&((namespace, row.since), address), is_added);
        if row.has_owner() {
            self.remembered_by_owner
                .set(&(locate_owner(&row.owner), address), is_added);
        }
    }

    /// Adds or removes a displaced owner.
    pub(super) fn index_displaced(&mut self, id: &ReservationId, is_added: bool) {
        self.records_per_namespace.count(&id.namespace, is_added);
    }

    /// Adds or removes an address that is set aside. Its two rows may change in either order.
    pub(super) fn index_set_aside(
        &mut self,
        address: IpAddr,
        row: &CoolingRow,
        stored: Option<SetAsideReason>,
        is_added: bool,
    ) {
        let reason = row.resolve_reason(stored);
        self.reasons_per_pool
            .count(&(row.pool.clone(), reason), is_added);

        if reason == SetAsideReason::Record {
            let namespace = namespace_of(&row.former);
            self.records_per_namespace.count(&namespace, is_added);
            self.records_per_pool
                .count(&(row.pool.clone(), namespace.clone()), is_added);
            self.recorded.set(&(namespace, address), is_added);
        }
    }
}
