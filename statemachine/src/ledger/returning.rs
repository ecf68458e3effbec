//! Gives an owner that returns under its name the addresses that are set aside for it (R27.1 to
//! R27.5).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::networks::DEFAULT_INTERFACE;
use super::tenants::Tenant;
use crate::command::{ReserveSpec, StatefulSetId};
use crate::row::{CoolingRow, Holder, PodRef, PoolId};
use crate::{Name, rules};

/// An owner that needs an address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claimant<'a> {
    pub(super) holder: &'a Holder,
    pub(super) tenant: Option<Tenant<'a>>,
    /// The name of a Pod's identity, if it has one: R27.10.
    pub(super) identity: Option<&'a Name>,
}

/// Whether an address was set aside for another interface than the one that needs an address:
/// R27.2.
fn is_for_other_interface(former: &Holder, claimant: &Holder) -> bool {
    let Holder::Pod { pod, .. } = claimant else {
        return false;
    };
    match former {
        Holder::Pod { pod: previous, .. } => previous.interface != pod.interface,
        Holder::Ordinal { id, .. } => {
            id.network().is_some() == (pod.interface.as_deref() == Some(DEFAULT_INTERFACE))
        }
        Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => false,
    }
}

impl Ledger {
    /// Whether the rules for returning owners apply. In mode `antrea`, Antrea's records decide who
    /// has an address.
    pub(super) fn returns_addresses(&self) -> bool {
        rules::returns_addresses(self.now.rules) && !self.is_antrea_mode()
    }

    /// The address that an owner outside reservations gets back from these pools: R27.1 to R27.4.
    /// If it requests an address, only that one qualifies.
    pub(super) fn find_returning_address(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        requested: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        if !self.returns_addresses() {
            return None;
        }

        let mut candidates = match claimant.holder {
            Holder::Pod { pod, .. } => self.list_set_aside_for_pod(pod, claimant.identity),
            holder => self.list_set_aside_for(&OwnerKey::from_holder(holder)),
        };
        candidates.retain(|(address, _)| requested.is_none_or(|requested| requested == *address));
        self.choose_returning_address(claimant, pools, &candidates)
    }

    /// Grants each ordinal in need the address that it gets back: R27.5. Returns `false` if the
    /// budget ran out first.
    pub(super) fn return_addresses_to_ordinals(
        &mut self,
        id: &StatefulSetId,
        spec: &ReserveSpec,
    ) -> bool {
        let owner = OwnerKey::Reservation(id.clone());
        let knows_pools = || {
            spec.named_pools()
                .iter()
                .all(|pool| self.tables().pools().contains_key(pool))
        };
        if !self.returns_addresses() || self.is_adopting() || !knows_pools() {
            return true;
        }

        let mut by_ordinal: BTreeMap<u32, Vec<(IpAddr, CoolingRow)>> = BTreeMap::new();
        for (address, row) in self.list_set_aside_for(&owner) {
            if let Holder::Ordinal { ordinal, .. } = row.former {
                by_ordinal.entry(ordinal).or_default().push((address, row));
            }
        }
        if by_ordinal.is_empty() {
            return true;
        }

        let tenant = Some(Tenant {
            namespace: &id.namespace,
            labels: &spec.namespace_labels,
        });
        let mut needs = self.list_needed_addresses(id, spec);
        needs.retain(|needed| needed.fixed.is_empty());

        for (ordinal, candidates) in by_ordinal {
            let holder = Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: false,
            };
            for needed in needs
                .iter()
                .filter(|needed| needed.ordinals.binary_search(&ordinal).is_ok())
            {
                let claimant = Claimant {
                    holder: &holder,
                    tenant,
                    identity: None,
                };
                let Some((pool, address)) =
                    self.choose_returning_address(claimant, &needed.pools, &candidates)
                else {
                    continue;
                };
                if !self.has_budget() {
                    return false;
                }

                self.supersede_current_address(id, ordinal, needed.family);
                self.grant_address(address, &pool, holder.clone());
            }
        }
        true
    }

    /// R27.1, R27.2
    fn choose_returning_address(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        candidates: &[(IpAddr, CoolingRow)],
    ) -> Option<(PoolId, IpAddr)> {
        let qualified = candidates.iter().filter_map(|(address, row)| {
            let pool = self.find_pool_containing(pools, *address)?;
            let space = self.spaces().free_space(pool)?;
            let is_open = || {
                claimant
                    .tenant
                    .is_none_or(|tenant| self.find_tenant_denial(pool, tenant, 1).is_none())
            };
            // A closed address counts against the quota already.
            let qualifies = row.is_closed()
                || (space.is_free(*address) && !space.is_leaving(*address) && is_open());

            let rank = (
                is_for_other_interface(&row.former, claimant.holder),
                !row.is_closed(),
                Reverse(row.since),
            );
            qualifies.then_some((rank, *address, pool))
        });
        qualified
            .min()
            .map(|(_, address, pool)| (pool.clone(), address))
    }

    fn list_set_aside_for(&self, owner: &OwnerKey) -> Vec<(IpAddr, CoolingRow)> {
        let addresses = self.holders().cooling_addresses_of(owner).into_iter();
        addresses
            .filter_map(|address| Some((address, self.tables().cooling().get(&address)?)))
            .collect()
    }

    /// The addresses that are set aside for a Pod's name or identity, and for the ordinal of its
    /// name: R27.3, R27.4.
    fn list_set_aside_for_pod(
        &self,
        pod: &PodRef,
        identity: Option<&Name>,
    ) -> Vec<(IpAddr, CoolingRow)> {
        let name = identity.unwrap_or(&pod.name);
        let mut all = self.list_set_aside_for(&OwnerKey::Pod(pod.namespace.clone(), name.clone()));
        if identity.is_none() {
            all.retain(|(address, _)| self.attachments_of(*address).next().is_none());
        }

        if let Some((set, _)) = pod.name.rsplit_once('-') {
            let set = StatefulSetId {
                namespace: pod.namespace.clone(),
                name: set.into(),
            };
            let rows = self
                .holders()
                .cooling_addresses_of_set(&set)
                .filter_map(|address| Some((address, self.tables().cooling().get(&address)?)));
            all.extend(rows.filter(|(_, row)| {
                matches!(&row.former, Holder::Ordinal { id, ordinal, .. } if id.pod_name(*ordinal) == pod.name)
            }));
        }

        // The Pod would wait for itself.
        all.retain(|(address, _)| {
            self.attachments_of(*address)
                .all(|(_, row)| row.pod.uid != pod.uid)
        });
        all
    }
}
