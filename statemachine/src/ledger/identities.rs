//! Looks up the recorded identity of an object by name, for clients that reconcile their objects
//! with the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::derived::waiters::Waiter;
use crate::holder::Holder;
use crate::object::{ObjectId, PoolId, PoolKind, ReservationId, Source};
use crate::row::{GrantRow, PoolUser};
use crate::{Family, Name};

/// The addresses of ordinals, each with the name of its pool.
pub type Held = BTreeMap<u32, BTreeMap<IpAddr, Name>>;

impl Ledger {
    /// The source and the UID that are recorded for an object. For a Pod they are those of its
    /// binding, or else of its grants outside reservations.
    pub fn recorded(&self, object: &ObjectId) -> Option<(Source, Name)> {
        let tables = self.tables();
        match object {
            ObjectId::Pool(id) => tables
                .pools()
                .get(id)
                .map(|row| (row.source.clone(), row.wanted.uid.clone())),
            ObjectId::Reservation(id) => tables
                .reservations()
                .get(id)
                .filter(|row| row.spec.is_some() || tables.is_adopted(id))
                .map(|row| (row.source.clone(), row.uid.clone())),
            ObjectId::Egress(name) => tables
                .egresses()
                .get(name)
                .map(|row| (row.source.clone(), row.uid.clone())),
            ObjectId::Node(name) => tables
                .nodes()
                .get(name)
                .map(|row| (row.source.clone(), row.uid.clone())),
            ObjectId::Pod(namespace, name) => {
                let bound = self.find_binding_by_name(namespace, name);
                if let Some(bound) = bound.and_then(|at| tables.ordinals().get(&at)?.pod) {
                    return Some((bound.source, bound.pod.uid));
                }
                self.pod_grants(namespace, name)
                    .into_iter()
                    .find_map(|(_, row)| match row.holder {
                        Holder::Pod { pod, source } => Some((source, pod.uid)),
                        _ => None,
                    })
            }
        }
    }

    /// The addresses that the Pod of this name and UID is to use, IPv4 first. None if it is neither
    /// bound nor holds any.
    pub fn addresses_of_pod(&self, namespace: &Name, name: &Name, uid: &Name) -> Vec<IpAddr> {
        let bindings = self.bindings_of(uid);
        if bindings.is_empty() {
            return self.granted_to_pod(namespace, name, uid);
        }
        let of = |family| {
            bindings.iter().filter_map(move |((id, ordinal), _)| {
                self.address_used_by_pod(id, *ordinal, family)
            })
        };
        Family::ALL.into_iter().flat_map(of).collect()
    }

    /// The addresses that the Pod of this name and UID holds outside reservations, ascending.
    pub fn granted_to_pod(&self, namespace: &Name, name: &Name, uid: &Name) -> Vec<IpAddr> {
        let own = |(_, row): &(IpAddr, GrantRow)| matches!(&row.holder, Holder::Pod { pod, .. } if pod.uid == *uid);
        self.pod_grants(namespace, name)
            .into_iter()
            .filter(own)
            .map(|(address, _)| address)
            .collect()
    }

    /// Whether the Pod of this UID is bound to an ordinal.
    pub fn is_bound(&self, uid: &Name) -> bool {
        self.find_binding_by_uid(uid).is_some()
    }

    /// The addresses that a named owner holds, ascending.
    pub fn addresses_of_owner(&self, name: &Name) -> Vec<IpAddr> {
        self.holders()
            .owner_addresses(&OwnerKey::Named(name.clone()))
            .collect()
    }

    /// The grants of the named owners whose names begin with this text.
    pub fn grants_of_owners<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = GrantRow> + 'a {
        let from = self
            .holders()
            .owner_addresses_from(OwnerKey::Named(prefix.into()));
        let held = from.take_while(
            move |(owner, _)| matches!(owner, OwnerKey::Named(name) if name.starts_with(prefix)),
        );
        held.filter_map(|(_, address)| self.tables().grants().get(&address))
    }

    /// The grants of Pods outside reservations.
    pub fn grants_of_pods(&self) -> impl Iterator<Item = GrantRow> + '_ {
        let held = self
            .holders()
            .owner_addresses_from(OwnerKey::Pod(Name::default(), Name::default()));
        held.filter_map(|(_, address)| self.tables().grants().get(&address))
    }

    /// The namespaces of the Pods that hold addresses outside reservations, ascending.
    pub fn namespaces_of_pods(&self) -> Vec<Name> {
        self.holders().namespaces_of_pods()
    }

    /// The ordinals of a StatefulSet that hold addresses and have no Pod. A Pod that was not
    /// reported yet may still use these addresses.
    pub fn unbound(&self, id: &ReservationId) -> Held {
        let known = self
            .holders()
            .reservation_holdings(id)
            .map_or_default(|held| held.ordinals_from(0, usize::MAX))
            .into_iter();
        known
            .filter(|ordinal| !self.has_pod(id, *ordinal))
            .map(|ordinal| (ordinal, self.pools_by_address_of_ordinal(id, ordinal)))
            .collect()
    }

    /// The reservations whose specs name a pool, by id.
    pub fn naming(&self, pool: &PoolId) -> impl Iterator<Item = &ReservationId> {
        self.derived()
            .pool_users
            .users(pool)
            .filter_map(|user| match user {
                PoolUser::Reservation(id) => Some(id),
                PoolUser::Egress(_) => None,
            })
    }

    /// The Egresses that wait for an address of a pool. It reads only the waiters.
    pub fn list_waiting_egresses(&self, pool: &PoolId) -> BTreeSet<&Name> {
        let mut names = BTreeSet::new();
        for (_, waiter) in self.waiters().all() {
            if let Waiter::Item(name, position) = waiter
                && pool.kind == PoolKind::ExternalIpPool
                && let Some(item) = self.egress_item(name, *position)
                && item.pool.as_ref() == Some(&pool.name)
            {
                names.insert(name);
            }
        }
        names
    }

    /// The StatefulSet and the ordinal to which a Pod of this name is bound, with the addresses of
    /// the ordinal.
    pub fn bound_to(&self, namespace: &Name, name: &Name) -> Option<(ReservationId, Held)> {
        let (id, ordinal) = self.find_binding_by_name(namespace, name)?;
        let held = Held::from([(ordinal, self.pools_by_address_of_ordinal(&id, ordinal))]);
        Some((id, held))
    }

    fn pools_by_address_of_ordinal(
        &self,
        id: &ReservationId,
        ordinal: u32,
    ) -> BTreeMap<IpAddr, Name> {
        let addresses = self.addresses_of_ordinal(id, ordinal).into_iter();
        let pool = |address| Some((address, self.tables().grants().get(&address)?.pool.name));
        addresses.filter_map(pool).collect()
    }
}
