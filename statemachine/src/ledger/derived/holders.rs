//! Index of addresses by holder.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use super::runs::{Block, Runs};
use crate::holder::Holder;
use crate::object::ReservationId;
use crate::packed::{PackedSet, pack_enum};
use crate::sets::remove_from;
use crate::{Family, Name};

/// An owner of addresses: R4.4.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger) enum OwnerKey {
    Reservation(ReservationId),
    Named(Name),
    Pod(Name, Name),
    Egress(Name),
    Observed,
}

pack_enum!(OwnerKey {
    0 => Reservation(id: plain),
    1 => Named(name: plain),
    2 => Pod(namespace: interned, name: plain),
    3 => Egress(name: plain),
    4 => Observed,
});

impl OwnerKey {
    pub(in crate::ledger) fn from_holder(holder: &Holder) -> OwnerKey {
        match holder {
            Holder::Ordinal { id, .. } => OwnerKey::Reservation(id.clone()),
            Holder::Named { name, .. } => OwnerKey::Named(name.clone()),
            Holder::Pod { pod, .. } => OwnerKey::Pod(pod.namespace.clone(), pod.name.clone()),
            Holder::Egress { name } => OwnerKey::Egress(name.clone()),
            Holder::Observed { .. } => OwnerKey::Observed,
        }
    }
}

/// Addresses by owner. Most owners have one address, for which a set of their own would take ten
/// times the memory.
type ByOwner = PackedSet<(OwnerKey, IpAddr)>;

/// The address that sorts before all others.
pub(super) const LOWEST: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

fn addresses_of(all: &ByOwner, owner: OwnerKey) -> impl Iterator<Item = IpAddr> {
    all.iter_from(&(owner.clone(), LOWEST))
        .take_while(move |(of, _)| *of == owner)
        .map(|(_, address)| address)
}

/// The allocated addresses by holder, and the cooling ones by previous holder.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Holders {
    reservations: BTreeMap<ReservationId, Holdings>,
    /// The addresses of named owners and of Pods outside reservations. An Egress has its addresses
    /// in its row, and observed ones are found by pool.
    owners: ByOwner,
    cooling: ByOwner,
}

impl Holders {
    /// `None` if the reservation holds nothing.
    pub(in crate::ledger) fn reservation_holdings(&self, id: &ReservationId) -> Option<&Holdings> {
        self.reservations.get(id)
    }

    /// The addresses of a named owner or a Pod outside reservations, ascending.
    pub(in crate::ledger) fn owner_addresses(
        &self,
        owner: &OwnerKey,
    ) -> impl Iterator<Item = IpAddr> + '_ {
        addresses_of(&self.owners, owner.clone())
    }

    pub(in crate::ledger) fn owner_holds(&self, owner: OwnerKey, address: IpAddr) -> bool {
        self.owners.contains(&(owner, address))
    }

    /// The addresses of all such owners from `first` on. Named owners sort before Pods.
    pub(in crate::ledger) fn owner_addresses_from(
        &self,
        first: OwnerKey,
    ) -> impl Iterator<Item = (OwnerKey, IpAddr)> + '_ {
        self.owners.iter_from(&(first, LOWEST))
    }

    /// The namespaces of the Pods that hold addresses outside reservations, ascending. It looks up
    /// one Pod for each namespace and does not read the others.
    pub(in crate::ledger) fn namespaces_of_pods(&self) -> Vec<Name> {
        let mut namespaces: Vec<Name> = Vec::new();
        let mut from = OwnerKey::Pod(Name::default(), Name::default());
        while let Some((OwnerKey::Pod(namespace, _), _)) = self.owner_addresses_from(from).next() {
            // No name has a control character, so no namespace lies between this one and the same
            // with one behind it.
            from = OwnerKey::Pod(format!("{namespace}\0").into(), Name::default());
            namespaces.push(namespace);
        }
        namespaces
    }

    /// The addresses in cool-down that this owner held, ascending.
    pub(in crate::ledger) fn cooling_addresses_of(&self, owner: &OwnerKey) -> Vec<IpAddr> {
        addresses_of(&self.cooling, owner.clone()).collect()
    }

    /// The addresses in cool-down that a StatefulSet held on any network.
    pub(in crate::ledger) fn cooling_addresses_of_set<'a>(
        &'a self,
        set: &'a ReservationId,
    ) -> impl Iterator<Item = IpAddr> + 'a {
        let on_networks = self
            .cooling
            .iter_from(&(OwnerKey::Reservation(set.start_of_secondaries()), LOWEST));
        let on_networks = on_networks.take_while(
            |(owner, _)| matches!(owner, OwnerKey::Reservation(id) if set.includes(id)),
        );
        addresses_of(&self.cooling, OwnerKey::Reservation(set.clone()))
            .chain(on_networks.map(|(_, address)| address))
    }

    pub(super) fn insert(&mut self, holder: &Holder, address: IpAddr) {
        match holder {
            Holder::Ordinal {
                id,
                ordinal,
                former,
            } => {
                let holdings = match self.reservations.get_mut(id) {
                    Some(holdings) => holdings,
                    None => self.reservations.entry(id.clone()).or_default(),
                };
                holdings.insert(*ordinal, *former, address);
            }
            Holder::Egress { .. } | Holder::Observed { .. } => {}
            Holder::Named { .. } | Holder::Pod { .. } => self
                .owners
                .insert(&(OwnerKey::from_holder(holder), address)),
        }
    }

    pub(super) fn remove(&mut self, holder: &Holder, address: IpAddr) {
        match holder {
            Holder::Ordinal {
                id,
                ordinal,
                former,
            } => {
                if let Some(holdings) = self.reservations.get_mut(id) {
                    holdings.remove(*ordinal, *former, address);
                    if holdings.is_empty() {
                        self.reservations.remove(id);
                    }
                }
            }
            Holder::Egress { .. } | Holder::Observed { .. } => {}
            Holder::Named { .. } | Holder::Pod { .. } => self
                .owners
                .remove(&(OwnerKey::from_holder(holder), address)),
        }
    }

    pub(super) fn start_cooling(&mut self, former: &Holder, address: IpAddr) {
        self.cooling
            .insert(&(OwnerKey::from_holder(former), address));
    }

    pub(super) fn end_cooling(&mut self, former: &Holder, address: IpAddr) {
        self.cooling
            .remove(&(OwnerKey::from_holder(former), address));
    }
}

/// A reservation's addresses by ordinal, indexed by `Family as usize`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Holdings {
    current: [Runs; 2],
    superseded: [BTreeMap<u32, BTreeSet<IpAddr>>; 2],
}

impl Holdings {
    fn is_empty(&self) -> bool {
        self.current.iter().all(|runs| runs.len() == 0)
            && self.superseded.iter().all(BTreeMap::is_empty)
    }

    pub(in crate::ledger) fn current(&self, family: Family) -> &Runs {
        &self.current[family as usize]
    }

    pub(in crate::ledger) fn len(&self, family: Family) -> u32 {
        self.current[family as usize].len()
    }

    /// The superseded addresses of each ordinal.
    pub(in crate::ledger) fn superseded(&self, family: Family) -> &BTreeMap<u32, BTreeSet<IpAddr>> {
        &self.superseded[family as usize]
    }

    /// The block of all current addresses of a family, if they are one.
    pub(in crate::ledger) fn single_block(&self, family: Family) -> Option<Block> {
        self.current[family as usize].single_block()
    }

    /// The addresses of one ordinal, ascending.
    pub(in crate::ledger) fn ordinal_addresses(&self, ordinal: u32) -> BTreeSet<IpAddr> {
        let current = self.current.iter().filter_map(|family| family.get(ordinal));
        let former = self
            .superseded
            .iter()
            .filter_map(|family| family.get(&ordinal))
            .flatten()
            .copied();
        current.chain(former).collect()
    }

    /// The ordinals from `first` on that hold anything, at most `most` of them.
    pub(in crate::ledger) fn ordinals_from(&self, first: u32, most: usize) -> BTreeSet<u32> {
        // The lowest ordinals of all are among the lowest of each map.
        let current = self.current.iter().flat_map(|family| {
            family
                .iter_from(first)
                .take(most)
                .map(|(ordinal, _)| ordinal)
        });
        let former = self.superseded.iter().flat_map(|family| {
            family
                .range(first..)
                .take(most)
                .map(|(ordinal, _)| *ordinal)
        });
        current
            .chain(former)
            .collect::<BTreeSet<u32>>()
            .into_iter()
            .take(most)
            .collect()
    }

    fn insert(&mut self, ordinal: u32, former: bool, address: IpAddr) {
        let family = Family::of(address) as usize;
        if former {
            self.superseded[family]
                .entry(ordinal)
                .or_default()
                .insert(address);
            return;
        }
        // While a command runs, an ordinal may have two current addresses for a moment. The later
        // one counts.
        self.current[family].insert(ordinal, address);
    }

    fn remove(&mut self, ordinal: u32, former: bool, address: IpAddr) {
        let family = Family::of(address) as usize;
        if former {
            remove_from(&mut self.superseded[family], &ordinal, &address);
        } else if self.current[family].get(ordinal) == Some(address) {
            self.current[family].remove(ordinal);
        }
    }
}
