//! Plans where a Pod gets the floating IPs that it lacks (R29.10 to R29.14). An adoption has a
//! planner of its own.

use std::net::IpAddr;

use super::Ledger;
use super::derived::bindings::Ordinal;
use crate::floating::{Float, find_of_family};
use crate::{Family, Name, PoolId, PoolKind};

/// Where a Pod gets the floating IPs that it lacks.
#[derive(Default)]
pub(super) struct FloatingPlan {
    /// The addresses that its ordinal holds already.
    pub(super) reserved: Vec<IpAddr>,
    /// The pools that must allocate the others.
    pub(super) pools: Vec<Name>,
    /// The addresses that it requests from those pools.
    pub(super) requested: Vec<IpAddr>,
}

/// A Pod's command, and what the ledger has of that Pod.
struct Planner<'a> {
    ledger: &'a Ledger,
    float: &'a Float,
    ordinal: Option<Ordinal>,
    held: Vec<IpAddr>,
}

impl Ledger {
    pub(super) fn plan_floating_ips(&self, float: &Float) -> FloatingPlan {
        let pod = &float.pod;
        let binding = self.find_floating_binding(&pod.uid);
        let planner = Planner {
            ledger: self,
            float,
            ordinal: binding.or_else(|| pod.ordinal.clone()),
            held: self.list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid),
        };

        if self.is_adopting() {
            planner.plan_adoption()
        } else {
            planner.plan_allocation()
        }
    }
}

impl Planner<'_> {
    /// R29.10 to R29.13.
    fn plan_allocation(&self) -> FloatingPlan {
        let float = self.float;
        let spec = self.ordinal.as_ref().and_then(|(id, ordinal)| {
            let row = self.ledger.tables().reservations().get(id)?;
            Some((row.spec.as_ref()?, *ordinal))
        });

        let mut plan = FloatingPlan::default();
        for family in Family::ALL {
            if find_of_family(&self.held, family).is_some() {
                continue;
            }

            // A Pod's floating IP never changes, whatever it requests later.
            let requested = self
                .find_recorded(family)
                .or(find_of_family(&float.addresses, family));
            let pools = self.list_pools(family);
            if let Some(address) = self.find_reserved(&pools, requested) {
                plan.reserved.push(address);
                continue;
            }

            let waits_for_reservation = spec.is_some_and(|(spec, ordinal)| {
                float.matches_spec_in(spec, ordinal, family, requested)
            });
            match requested {
                _ if waits_for_reservation => {}
                Some(address) => self.add_request(&mut plan, &pools, address),
                None => plan.pools.extend(pools.into_iter().map(|pool| pool.name)),
            }
        }

        // A pool that is unknown has no family. It may be the one that a new Pod prefers.
        let is_new = self.held.is_empty() && plan.reserved.is_empty() && plan.requested.is_empty();
        let is_waiting = spec.is_some_and(|(spec, ordinal)| float.names_pools_of(spec, ordinal));
        if is_new && !is_waiting {
            plan.pools.clone_from(&float.pools);
        }
        plan
    }

    /// R29.14. Nothing is allocated but what the Pod has had, because an address that seems free may
    /// be in use (R16.7). No reservation allocates either, so the Pod waits for none.
    fn plan_adoption(&self) -> FloatingPlan {
        let mut plan = FloatingPlan::default();
        for family in Family::ALL {
            // The Pod knows better than a backup.
            let requested =
                find_of_family(&self.float.addresses, family).or(self.find_recorded(family));
            let is_corrected = self.ordinal.is_some()
                && requested.is_some_and(|address| !self.held.contains(&address));
            if find_of_family(&self.held, family).is_some() && !is_corrected {
                continue;
            }

            let pools = self.list_pools(family);
            match requested {
                None => plan.reserved.extend(self.find_reserved(&pools, None)),
                // Its pool may have been renamed since, so any will do.
                Some(address) if self.list_reserved().contains(&address) => {
                    plan.reserved.push(address);
                }
                Some(address) => self.add_request(&mut plan, &pools, address),
            }
        }
        plan
    }

    /// The Pod's pools of one family.
    fn list_pools(&self, family: Family) -> Vec<PoolId> {
        let named = self.float.pools.iter().map(|name| PoolId {
            kind: PoolKind::ExternalIpPool,
            name: name.clone(),
        });
        self.ledger
            .pools_of_family(&named.collect::<Vec<_>>(), family)
    }

    /// The address that the ledger has stored for this Pod of the ordinal: R29.10.
    fn find_recorded(&self, family: Family) -> Option<IpAddr> {
        let recorded = self
            .ledger
            .reported_addresses(self.ordinal.as_ref()?, &self.float.pod.uid);
        find_of_family(recorded, family)
    }

    /// All addresses of the Pod's ordinal.
    fn list_reserved(&self) -> Vec<IpAddr> {
        match &self.ordinal {
            Some((id, ordinal)) => self.ledger.addresses_of_ordinal(id, *ordinal),
            None => Vec::new(),
        }
    }

    /// The address of its ordinal that the Pod gets from these pools, which have one family: R29.11.
    fn find_reserved(&self, pools: &[PoolId], requested: Option<IpAddr>) -> Option<IpAddr> {
        let (id, ordinal) = self.ordinal.as_ref()?;
        let ledger = self.ledger;

        let mut candidates = self.list_reserved();
        candidates.retain(|address| requested.is_none_or(|requested| requested == *address));
        candidates.retain(|address| ledger.find_pool_containing(pools, *address).is_some());

        candidates.into_iter().min_by_key(|address| {
            ledger.current_address(id, *ordinal, Family::of(*address)) != Some(*address)
        })
    }

    /// Adds the allocation of one address. `pools` are those of its family.
    fn add_request(&self, plan: &mut FloatingPlan, pools: &[PoolId], address: IpAddr) {
        plan.requested.push(address);
        match self.ledger.find_pool_containing(pools, address) {
            // The state of the Pod's other pools must not cost it this address.
            Some(pool) => plan.pools.push(pool.name.clone()),
            // The rejection names them all.
            None => plan.pools.clone_from(&self.float.pools),
        }
    }
}
