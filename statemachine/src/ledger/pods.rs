//! Binding of StatefulSet Pods to ordinals (`spec/07-pods.md`).

use std::net::IpAddr;

use super::Ledger;
use super::rejections::check_may_release;
use crate::change::Event;
use crate::command::{OwnerRef, PodOwner};
use crate::holder::{Holder, PodRef};
use crate::object::{ReservationId, Source};
use crate::outcome::{Granted, Rejection};
use crate::row::{BoundPod, OrdinalRow, RunningRow};
use crate::stamp::Stamp;
use crate::{Family, Name};

impl Ledger {
    /// Binds a Pod to its ordinal (R7.1, R5.2), after ending conflicting bindings and grants
    /// (R7.3). Rejected if the source may not end them (R7.7).
    pub(super) fn bind_pod(
        &mut self,
        source: &Source,
        pod: &PodOwner,
        id: &ReservationId,
        ordinal: u32,
        pools: &[Name],
    ) -> Result<(), Rejection> {
        self.check_may_replace_pod(source, pod)?;
        let key = (id.clone(), ordinal);
        let elsewhere = |ledger: &Ledger| ledger.find_binding_by_name(&pod.namespace, &pod.name);
        for at in [Some(key.clone()), elsewhere(self)].iter().flatten() {
            let bound = self.tables().ordinals().get(at).and_then(|row| row.pod);
            if let Some(BoundPod {
                pod,
                source: recorded,
                ..
            }) = bound
            {
                check_may_release(
                    "Pod",
                    &OwnerRef::Pod(pod.namespace, pod.name),
                    &recorded,
                    source,
                )?;
            }
        }

        self.release_previous_pod_grants(&pod.namespace, &pod.name, &pod.uid);
        self.unbind_ordinal(id, ordinal);
        let namesake = elsewhere(self).and_then(|at| self.tables().ordinals().get(&at)?.pod);
        if let Some(former) = namesake.filter(|bound| bound.pod.uid != pod.uid) {
            self.unbind_pod(&former.pod.uid);
        }

        let pod = pod.to_pod_ref();
        let stamp = self.emit(Event::Bound {
            id: id.clone(),
            ordinal,
            pod: pod.clone(),
        });
        self.stamp_ordinal_pools(id, ordinal, stamp);
        if !self.tables().reservations().contains_key(id) {
            self.put_undeclared_reservation(source, id, &Name::from(""), stamp);
        }

        let former = self.tables().ordinals().get(&key);
        let (retained, left) = former.map_or_default(|row| (row.retained, row.left));
        let bound = BoundPod {
            pod,
            pools: pools.to_vec(),
            source: source.clone(),
        };
        self.put(
            key,
            OrdinalRow {
                pod: Some(bound),
                retained,
                stamp,
                left,
            },
        );

        self.on_binding_changed(id, ordinal);
        Ok(())
    }

    /// Rejects a source that may not release the addresses outside reservations of a Pod with this
    /// name but another UID.
    pub(super) fn check_may_replace_pod(
        &self,
        source: &Source,
        pod: &PodOwner,
    ) -> Result<(), Rejection> {
        for (_, row) in self.pod_grants(&pod.namespace, &pod.name) {
            if let Holder::Pod {
                pod: former,
                source: recorded,
            } = &row.holder
                && former.uid != pod.uid
            {
                let owner = OwnerRef::Pod(pod.namespace.clone(), pod.name.clone());
                check_may_release("owner", &owner, recorded, source)?;
            }
        }
        Ok(())
    }

    fn stamp_ordinal_pools(&mut self, id: &ReservationId, ordinal: u32, stamp: Stamp) {
        for address in self.addresses_of_ordinal(id, ordinal) {
            if let Some(pool) = self.tables().grants().get(&address).map(|grant| grant.pool) {
                self.stamp_pool_use(&pool, address, stamp);
            }
        }
    }

    /// Ends the binding of an ordinal, if it has one.
    pub(super) fn unbind_ordinal(&mut self, id: &ReservationId, ordinal: u32) {
        let key = (id.clone(), ordinal);
        let Some(mut row) = self.tables().ordinals().get(&key) else {
            return;
        };
        let Some(BoundPod { pod, .. }) = row.pod.take() else {
            return;
        };
        if id.is_floating() {
            self.emit_floating_ends(&self.addresses_of_ordinal(id, ordinal));
        }
        if !self.reported_addresses(&key, &pod.uid).is_empty() {
            self.remove::<RunningRow>(&key);
        }
        let uid = pod.uid.clone();
        row.stamp = self.emit(Event::Unbound {
            id: id.clone(),
            ordinal,
            pod,
        });
        self.stamp_ordinal_pools(id, ordinal, row.stamp);
        self.put(key, row);
        self.end_floating_if_unused(&uid);
    }

    /// Ends all bindings of a Pod, and releases the addresses that only it kept: R7.4, R24.3.
    pub(super) fn unbind_pod(&mut self, uid: &Name) {
        for ((id, ordinal), _) in self.bindings_of(uid) {
            self.unbind_ordinal(&id, ordinal);
            self.on_binding_changed(&id, ordinal);
        }
    }

    /// The addresses that the Pod bound to an ordinal uses: R7.6.
    pub(super) fn grants_used_by_pod(&self, id: &ReservationId, ordinal: u32) -> Vec<Granted> {
        let mut granted = Vec::new();
        for family in Family::ALL {
            if let Some(address) = self.address_used_by_pod(id, ordinal, family)
                && let Some(grant) = self.tables().grants().get(&address)
            {
                let revision = grant.stamp.revision;
                Granted::single(grant.pool, address, Some(ordinal), revision)
                    .append_to_runs(&mut granted);
            }
        }
        granted
    }

    /// The address of a family that the Pod bound to an ordinal uses: R7.8, R25.9.
    pub(super) fn address_used_by_pod(
        &self,
        id: &ReservationId,
        ordinal: u32,
        family: Family,
    ) -> Option<IpAddr> {
        let at = (id.clone(), ordinal);
        let row = self.tables().ordinals().get(&at)?;
        let BoundPod { pod, pools, .. } = row.pod.as_ref()?;
        let holdings = self.holders().reservation_holdings(id)?;
        let current = holdings.current(family).get(ordinal);
        let former = holdings.superseded(family).get(&ordinal);
        let reported = self.reported_addresses(&at, &pod.uid);
        if let Some(address) = current
            .iter()
            .chain(former.into_iter().flatten())
            .find(|address| reported.contains(address))
        {
            return Some(*address);
        }

        // The rest is a guess, which must not decide a Pod's NAT: R29.10.
        if id.is_floating() && self.pins_floating_ips() {
            return None;
        }

        let names = |address: &IpAddr| {
            self.tables()
                .grants()
                .get(address)
                .is_some_and(|grant| pools.contains(&grant.pool.name))
        };
        let since = |address: &IpAddr| {
            self.tables()
                .grants()
                .get(address)
                .map(|grant| grant.stamp.revision)
        };
        let after_it_was_bound = |address: &&IpAddr| since(address) > Some(row.stamp.revision);
        // The Pod started with the address that was current when it was bound. Superseding stamps a
        // grant, so that address has the earliest stamp after the binding.
        let bound_to = former
            .into_iter()
            .flatten()
            .filter(|address| names(address))
            .filter(after_it_was_bound);
        if let Some(address) = bound_to.min_by_key(|address| since(address)) {
            return Some(*address);
        }
        current
            .filter(names)
            .or_else(|| former.into_iter().flatten().copied().find(names))
            .or(current)
    }

    /// The Pod that uses an address of an ordinal, if one does.
    pub fn pod_using(&self, address: IpAddr) -> Option<PodRef> {
        let Holder::Ordinal { id, ordinal, .. } = &self.tables().grants().get(&address)?.holder
        else {
            return None;
        };
        let pod = self
            .tables()
            .ordinals()
            .get(&(id.clone(), *ordinal))?
            .pod?
            .pod;
        (self.address_used_by_pod(id, *ordinal, Family::of(address)) == Some(address))
            .then_some(pod)
    }

    /// The current and superseded addresses of one ordinal, ascending.
    pub fn addresses_of_ordinal(&self, id: &ReservationId, ordinal: u32) -> Vec<IpAddr> {
        let held = self
            .holders()
            .reservation_holdings(id)
            .map(|held| held.ordinal_addresses(ordinal));
        held.into_iter().flatten().collect()
    }
}
