//! Compares claims with a restored ledger, which may be older than what the Kubernetes API says.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::Owner;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Name, Source};

use super::claims::pod_of;
use crate::key::Key;
use crate::ledger::Ledger;
use crate::term_ledger::TermLedger;
use crate::watch::Cache;

/// A restored ledger, and the objects that were listed.
pub struct Restored<'a, L> {
    /// The ledger.
    pub ledger: &'a TermLedger<L>,
    /// The objects.
    pub cache: &'a Cache,
}

impl<L: Ledger> Restored<'_, L> {
    /// The addresses that are in use and that the ledger does not have for their users. `ranks` are the claims of the
    /// users, the most certain first. Within a rank the ledger decides between two users of one address.
    pub fn to_revoke(&self, ranks: &[Vec<&AdoptItem>]) -> Vec<(IpAddr, Holder)> {
        let (mut decided, mut revoked) = (BTreeSet::new(), Vec::new());
        for rank in ranks {
            let mut contested = Vec::new();
            for item in rank {
                for address in addresses(item) {
                    if self.agrees(item, address) {
                        decided.insert(address);
                    } else {
                        contested.push((address, holder(item)));
                    }
                }
            }
            revoked.extend(contested.into_iter().filter(|(address, _)| decided.insert(*address)));
        }
        revoked
    }

    /// The claims that may be news to the ledger.
    pub fn unrecorded(&self, mut items: Vec<AdoptItem>) -> Vec<AdoptItem> {
        items.retain_mut(|item| {
            let agrees = addresses(item).into_iter().all(|address| self.agrees(item, address));
            let AdoptItem::Egress { put, chosen, .. } = item else { return !agrees };
            let recorded = self.ledger.read(|it| it.tables().egresses().get(&put.name).map(|row| row.uid.clone()));
            // An Egress that is recorded would keep the older choice, unless it asks for its address: R16.27.
            if !agrees && recorded.as_ref() == Some(&put.uid) {
                chosen.clear();
            }
            true
        });
        items
    }

    /// Whether the ledger has an address for whom a claim says.
    fn agrees(&self, item: &AdoptItem, address: IpAddr) -> bool {
        let held = self.ledger.read(|ledger| ledger.tables().grants().get(&address).map(|row| row.holder.clone()));
        let is_for = |pod: &Key| pod_of(item).is_some_and(|(.., claimed)| claimed == *pod);
        match (held, item) {
            // Every Pod of the ordinal's name uses its address, and the reconciler binds the present one.
            (Some(Holder::Ordinal { id, ordinal, .. }), _) => {
                is_for(&Key::pod(&id.namespace, &Name::from(format!("{}-{ordinal}", id.name))))
            }
            (Some(Holder::Pod { pod, .. }), _) => {
                let key = Key::pod(&pod.namespace, &pod.name);
                is_for(&key) && self.cache.uid(&key) == Some(pod.uid)
            }
            // The status of a pool does not show the UID of a named owner.
            (Some(Holder::Named { name, uid, .. }), AdoptItem::Address { by: AdoptedBy::Owner(owner), .. }) => {
                matches!(owner, Owner::Named { name: of, uid: its } if *of == name && (its.is_empty() || *its == uid))
            }
            (Some(Holder::Egress { name }), AdoptItem::Egress { put, .. }) => name == put.name,
            _ => false,
        }
    }
}

/// The address of a claim. Those of an Egress are the ones that it has of pools and that Nodes carry.
fn addresses(item: &AdoptItem) -> Vec<IpAddr> {
    match item {
        AdoptItem::Address { address, .. } => vec![*address],
        AdoptItem::Egress { put, placed, .. } => {
            let of_pools = put.items.iter().filter(|it| it.pool.is_some()).filter_map(|it| it.address);
            of_pools.filter(|address| placed.iter().any(|(carried, _)| carried == address)).collect()
        }
    }
}

fn holder(item: &AdoptItem) -> Holder {
    match item {
        AdoptItem::Address { by: AdoptedBy::Owner(owner), .. } => owner.holder(&Source::Kubernetes),
        AdoptItem::Address { by: AdoptedBy::Ordinal { id, ordinal, .. }, .. } => {
            Holder::Ordinal { id: id.clone(), ordinal: *ordinal, former: false }
        }
        AdoptItem::Egress { put, .. } => Holder::Egress { name: put.name.clone() },
    }
}
