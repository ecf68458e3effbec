//! Allocations to named owners, such as VMs, and to Pods without a reservation
//! (`spec/09-grants.md`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use super::rejections::{check_may_release, malformed, not_held_outcome, unknown};
use super::returning::Claimant;
use super::search::AllocationRequest;
use super::tenants::Tenant;
use crate::command::{Contiguity, Grant, Owner, OwnerRef, PodOwner, ReleaseGrant, ReserveSpec};
use crate::holder::Holder;
use crate::object::{PoolId, PoolKind, Source};
use crate::outcome::{Granted, Outcome, Rejection};
use crate::row::GrantRow;
use crate::{Family, Name};

/// The longest name of an owner, in bytes.
const MAX_OWNER: usize = 512;

/// Rejects a name that is empty or too long, and a Pod without a UID: R9.5.
pub(super) fn check_owner(owner: &Owner) -> Result<(), Rejection> {
    match owner {
        Owner::Named { name, .. } if name.is_empty() || name.len() > MAX_OWNER => {
            Err(malformed("owner.name", name, "1 to 512 bytes"))
        }
        Owner::Named { .. } => Ok(()),
        Owner::Pod(pod) => check_pod(pod),
    }
}

pub(super) fn check_pod(pod: &PodOwner) -> Result<(), Rejection> {
    if pod.uid.is_empty() {
        Err(malformed("owner.pod.uid", "", "the Pod's UID"))
    } else {
        Ok(())
    }
}

fn check_grant(grant: &Grant) -> Result<(), Rejection> {
    check_owner(&grant.owner)?;
    if let Owner::Pod(PodOwner {
        ordinal: Some(_), ..
    }) = grant.owner
    {
        return Ok(());
    }
    if grant.pools.is_empty() {
        return Err(malformed("pools", "", "at least one pool"));
    }
    check_request_limits(&grant.pools, &grant.addresses)
}

/// Rejects too many pools or requested addresses: R9.5.
pub(super) fn check_request_limits(pools: &[Name], addresses: &[IpAddr]) -> Result<(), Rejection> {
    if pools.len() > ReserveSpec::POOLS_MAX {
        let allowed = format!("at most {} pools", ReserveSpec::POOLS_MAX);
        return Err(malformed(
            "pools",
            &format!("{} pools", pools.len()),
            &allowed,
        ));
    }

    for family in Family::ALL {
        let requested_ips: Vec<String> = addresses
            .iter()
            .filter(|address| Family::of(**address) == family)
            .map(IpAddr::to_string)
            .collect();
        if requested_ips.len() > 1 {
            return Err(malformed(
                "addresses",
                &requested_ips.join(","),
                "at most one address of each family",
            ));
        }
    }
    Ok(())
}

/// Only named owners and Pods have both.
fn uid_and_source(holder: &Holder) -> Option<(&Name, &Source)> {
    match holder {
        Holder::Named { uid, source, .. } => Some((uid, source)),
        Holder::Pod { pod, source } => Some((&pod.uid, source)),
        Holder::Ordinal { .. } | Holder::Egress { .. } | Holder::Observed { .. } => None,
    }
}

pub(super) fn is_same_owner(a: &Holder, b: &Holder) -> bool {
    OwnerKey::from_holder(a) == OwnerKey::from_holder(b)
        && uid_and_source(a).is_some()
        && uid_and_source(a).unzip().0 == uid_and_source(b).unzip().0
}

impl Ledger {
    /// Allocates addresses to a named owner or a single Pod, unless it has them already: R9.1 to
    /// R9.14. A Pod with an ordinal is bound instead: R7.1, R7.2, R7.5.
    pub(super) fn grant_to_owner(
        &mut self,
        source: &Source,
        grant: &Grant,
    ) -> Result<Outcome, Rejection> {
        check_grant(grant)?;

        if let Owner::Pod(pod) = &grant.owner {
            if let Some(binding @ (id, ordinal)) = &pod.ordinal
                && self.is_bindable(source, pod, id, *ordinal)
            {
                self.take_over_and_bind(source, pod, binding, &grant.pools)?;
                return Ok(Outcome::default());
            }

            // A bound Pod has the addresses of its ordinal already: R9.7.
            if let Some((id, ordinal)) = self.find_binding_by_uid(&pod.uid) {
                return Ok(Outcome {
                    granted: self.grants_used_by_pod(&id, ordinal),
                    ..Outcome::default()
                });
            }
        }

        let pools = self.resolve_pools(grant.kind, &grant.pools)?;
        let new = grant.owner.holder(source);
        let claimant = Claimant {
            holder: &new,
            tenant: Tenant::from_owner(&grant.owner),
            identity: None,
        };
        let held = self.owner_grants(&OwnerKey::from_holder(&new));
        if held.is_empty() {
            return self.allocate_for_new_owner(claimant, &pools, &grant.addresses);
        }

        // Only the source that requested a predecessor's addresses knows that it is gone: R9.14.
        let same_uid = uid_and_source(&held[0].1.holder).map(|(uid, _)| uid)
            == uid_and_source(&new).map(|(uid, _)| uid);
        if !same_uid {
            let owner = grant.owner.reference();
            for (_, recorded) in held
                .iter()
                .filter_map(|(_, row)| uid_and_source(&row.holder))
            {
                check_may_release("owner", &owner, recorded, source)?;
            }
        }

        if !same_uid && matches!(grant.owner, Owner::Pod(_)) {
            // A Pod does not inherit from a predecessor (R9.13). A rejected grant rolls back this
            // release too.
            self.release_all(&held);
            return self.allocate_for_new_owner(claimant, &pools, &grant.addresses);
        }

        // The owner keeps its addresses, and so does a named owner with a new UID, but only if they
        // match the request: R9.8, R9.12.
        self.check_grants_match_request(&held, &pools, &grant.addresses)?;
        if same_uid {
            return Ok(granted_outcome(&held));
        }
        for (address, _) in &held {
            self.transfer_address(*address, new.clone());
        }
        Ok(granted_outcome(
            &self.owner_grants(&OwnerKey::from_holder(&new)),
        ))
    }

    /// The addresses that an owner holds, ascending.
    pub(super) fn owner_grants(&self, owner: &OwnerKey) -> Vec<(IpAddr, GrantRow)> {
        let row = |address: IpAddr| {
            self.tables()
                .grants()
                .get(&address)
                .map(|row| (address, row))
        };
        self.holders()
            .owner_addresses(owner)
            .filter_map(row)
            .collect()
    }

    /// The addresses that a Pod of this name holds outside reservations, ascending.
    pub(super) fn pod_grants(&self, namespace: &Name, name: &Name) -> Vec<(IpAddr, GrantRow)> {
        self.owner_grants(&OwnerKey::Pod(namespace.clone(), name.clone()))
    }

    /// Rejects a `Grant` that does not match the owner's addresses: R9.9, R9.10.
    pub(super) fn check_grants_match_request(
        &self,
        held: &[(IpAddr, GrantRow)],
        pools: &[PoolId],
        requested_ips: &[IpAddr],
    ) -> Result<(), Rejection> {
        let fits = |(address, row): &(IpAddr, GrantRow)| {
            let by_name = requested_ips
                .iter()
                .find(|other| Family::of(**other) == Family::of(*address));
            pools.contains(&row.pool)
                && self.is_in_effective_ranges(&row.pool, *address)
                && by_name.is_none_or(|other| other == address)
        };

        // One that fits is enough for its family: R9.11.
        let fitting: BTreeSet<Family> = held
            .iter()
            .filter(|grant| fits(grant))
            .map(|(address, _)| Family::of(*address))
            .collect();
        let reject = |(address, row): &(IpAddr, GrantRow)| Rejection::OwnerHolds {
            owner: row.holder.clone(),
            address: *address,
            pool: row.pool.clone(),
        };
        let mismatch = held
            .iter()
            .find(|(address, _)| !fitting.contains(&Family::of(*address)));
        if let Some(mismatch) = mismatch {
            return Err(reject(mismatch));
        }

        // A repeated request allocates nothing, so the owner must have every listed family.
        let lacks_family = pools.iter().any(|pool| {
            let family = self.family_of(pool);
            !held
                .iter()
                .any(|(address, _)| Some(Family::of(*address)) == family)
        });
        if lacks_family && let Some(first) = held.first() {
            return Err(reject(first));
        }
        Ok(())
    }

    /// The pools with these names. Fails at the first unknown one: R9.6.
    pub(super) fn resolve_pools(
        &self,
        kind: PoolKind,
        names: &[Name],
    ) -> Result<Vec<PoolId>, Rejection> {
        let pools: Vec<PoolId> = names
            .iter()
            .map(|name| PoolId {
                kind,
                name: name.clone(),
            })
            .collect();
        match pools
            .iter()
            .find(|pool| !self.tables().pools().contains_key(*pool))
        {
            Some(missing) => Err(unknown(kind.name(), &missing.name)),
            None => Ok(pools),
        }
    }

    pub(super) fn pools_of_family(&self, pools: &[PoolId], family: Family) -> Vec<PoolId> {
        pools
            .iter()
            .filter(|pool| self.family_of(pool) == Some(family))
            .cloned()
            .collect()
    }

    /// Grants one address of each family of the pools, or nothing: R9.1, R9.2, R20.10.
    pub(super) fn allocate_for_new_owner(
        &mut self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        requested_ips: &[IpAddr],
    ) -> Result<Outcome, Rejection> {
        let new = claimant.holder;
        let owner = OwnerKey::from_holder(new);

        let mut chosen: Vec<(PoolId, IpAddr)> = Vec::new();
        for family in Family::ALL {
            let of_family = self.pools_of_family(pools, family);
            let requested = requested_ips
                .iter()
                .copied()
                .find(|address| Family::of(*address) == family);

            if requested.is_none() && of_family.is_empty() {
                continue;
            }

            // An address in quarantine is the last resort, also within its Namespace: R29.23.
            let found = match self.choose_address(claimant, pools, &of_family, requested) {
                Ok(found) => found,
                Err(rejection) => self
                    .find_quarantined_address(claimant, &of_family, requested)
                    .ok_or(rejection)?,
            };
            chosen.push(found);
        }

        // The notes describe the pools as they were before the first allocation: R4.20.
        let mut outcome = Outcome::default();
        for (pool, address) in &chosen {
            self.record_allocation_notes(&owner, pool, *address);
        }

        for (pool, address) in chosen {
            let stamp = self.grant_address_as(address, &pool, new.clone(), claimant.identity);
            outcome
                .granted
                .push(Granted::single(pool, address, None, stamp.revision));
        }
        Ok(outcome)
    }

    /// The address of one family for a new owner. `of_family` are that family's `pools`.
    fn choose_address(
        &self,
        claimant: Claimant<'_>,
        pools: &[PoolId],
        of_family: &[PoolId],
        requested: Option<IpAddr>,
    ) -> Result<(PoolId, IpAddr), Rejection> {
        if let Some(returning) = self.find_returning_address(claimant, of_family, requested) {
            return Ok(returning);
        }
        // A Pod that no agent has reported yet may have any address that seems free.
        if let Some(barred) = self.find_awaiting_pool(of_family) {
            return Err(Rejection::Barred(barred));
        }
        let owner = OwnerKey::from_holder(claimant.holder);

        if let Some(address) = requested {
            // Without a pool of its family, the rejection names all pools: R9.4.
            let listed = if of_family.is_empty() {
                pools
            } else {
                of_family
            };
            let pool = self.check_requested_address(&owner, listed, address)?;
            if let Some(tenant) = claimant.tenant
                && let Some(barred) = self.find_tenant_denial(&pool, tenant, 1)
            {
                return Err(Rejection::Barred(barred));
            }
            return Ok((pool, address));
        }

        // A pool that is closed to the Namespace is an error only if no other is open.
        let (open, barred) = match claimant.tenant {
            Some(tenant) => self.partition_pools_by_access(of_family, tenant, 1),
            None => (of_family.to_vec(), Vec::new()),
        };
        if open.is_empty()
            && let Some(first) = barred.into_iter().next()
        {
            return Err(Rejection::Barred(first));
        }

        let request = AllocationRequest {
            owner: &owner,
            pools: &open,
            count: 1,
            headroom: 0,
            contiguity: Contiguity::Preferred,
            is_top_down: self.allocates_top_down(claimant, &open),
        };
        self.find_free_addresses(&request)
            .and_then(|(pool, addresses)| Some((pool, *addresses.first()?)))
            .ok_or_else(|| self.exhausted_rejection(&open))
    }

    /// Returns the pool of an explicitly requested address, if the owner may have it: R4.16.
    fn check_requested_address(
        &self,
        owner: &OwnerKey,
        pools: &[PoolId],
        address: IpAddr,
    ) -> Result<PoolId, Rejection> {
        let Some(pool) = self.find_pool_containing(pools, address) else {
            return Err(Rejection::AddressOutside {
                address,
                pools: pools.to_vec(),
            });
        };
        if let Some(by) = self.blocking_holder(address, owner) {
            return Err(Rejection::AddressHeld { address, by });
        }
        match self.why_request_is_withheld(address, owner) {
            Some(why) => Err(Rejection::AddressWithheld { address, why }),
            None => Ok(pool.clone()),
        }
    }

    /// Releases the addresses outside reservations of a Pod with this name but another UID.
    pub(super) fn release_previous_pod_grants(
        &mut self,
        namespace: &Name,
        name: &Name,
        uid: &Name,
    ) {
        for (address, row) in self.pod_grants(namespace, name) {
            if uid_and_source(&row.holder).is_some_and(|(held_by, _)| held_by != uid) {
                self.release_address(address);
            }
        }
    }

    /// Reports the free space of the last pool that was tried: R9.3.
    fn exhausted_rejection(&self, pools: &[PoolId]) -> Rejection {
        match self.free_space_by_pool(pools, 1).pop() {
            Some(room) => Rejection::PoolExhausted {
                pool: room.pool,
                needed: room.needed,
                free: room.free,
                largest_free_run: room.largest_free_run,
            },
            None => malformed("pools", "", "at least one pool"),
        }
    }

    /// Unbinds a Pod that is bound (R7.9 to R7.12), and releases the addresses of any other owner
    /// (R9.15 to R9.17).
    pub(super) fn release_grant(
        &mut self,
        source: &Source,
        release: &ReleaseGrant,
    ) -> Result<Outcome, Rejection> {
        let (owner, bound) = match &release.owner {
            OwnerRef::Named(name) => (OwnerKey::Named(name.clone()), None),
            OwnerRef::Pod(namespace, name) => {
                let bound = self.find_binding_by_name(namespace, name);
                (OwnerKey::Pod(namespace.clone(), name.clone()), bound)
            }
        };
        let held = self.owner_grants(&owner);
        let has_uid = |row: &GrantRow| {
            uid_and_source(&row.holder).is_some_and(|(uid, _)| *uid == release.uid)
        };
        let has_direct_grants = held.iter().any(|(_, row)| has_uid(row));

        if let Some(key) = bound
            && let Some(row) = self.tables().ordinals().get(&key)
            && let Some(pod) = &row.pod
        {
            if pod.pod.uid == release.uid {
                check_may_release("Pod", &release.owner, &pod.source, source)?;

                // Another Pod of this name keeps its addresses: R7.10.
                let own = held.iter().filter(|(_, row)| has_uid(row));
                let own: Vec<(IpAddr, GrantRow)> = own.cloned().collect();
                for (_, recorded) in own
                    .iter()
                    .filter_map(|(_, row)| uid_and_source(&row.holder))
                {
                    check_may_release("owner", &release.owner, recorded, source)?;
                }

                self.unbind_pod(&release.uid);
                self.release_all(&own);
                return Ok(Outcome::default());
            }

            // A late release for an earlier Pod must not unbind its successor.
            if !has_direct_grants {
                check_may_release("Pod", &release.owner, &pod.source, source)?;
                return Ok(not_held_outcome(
                    Some(pod.pod.uid.clone()),
                    Some(row.stamp.revision),
                ));
            }
        }

        let Some((_, first)) = held.first() else {
            return Ok(not_held_outcome(None, None));
        };
        let Some((uid, recorded)) = uid_and_source(&first.holder) else {
            return Ok(not_held_outcome(None, None));
        };
        check_may_release("owner", &release.owner, recorded, source)?;

        // A late release must not free what another UID has, or what was allocated since: R9.16.
        let has_revision = |(_, row): &&(IpAddr, GrantRow)| {
            release
                .revision
                .is_none_or(|revision| row.stamp.revision == revision)
        };
        let released: Vec<(IpAddr, GrantRow)> = held.iter().filter(has_revision).cloned().collect();
        if !has_direct_grants || released.is_empty() {
            return Ok(not_held_outcome(
                Some(uid.clone()),
                Some(first.stamp.revision),
            ));
        }

        self.release_all(&released);
        Ok(Outcome::default())
    }

    fn release_all(&mut self, held: &[(IpAddr, GrantRow)]) {
        for (address, _) in held {
            self.release_address(*address);
        }
    }
}

fn granted_outcome(held: &[(IpAddr, GrantRow)]) -> Outcome {
    let run = |(address, row): &(IpAddr, GrantRow)| {
        Granted::single(row.pool.clone(), *address, None, row.stamp.revision)
    };
    Outcome {
        granted: held.iter().map(run).collect(),
        ..Outcome::default()
    }
}
