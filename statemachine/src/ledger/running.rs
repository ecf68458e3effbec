//! Records the addresses that a StatefulSet's Pod actually uses, as the Pod object reports them
//! (R25.8 to R25.11).

use std::net::IpAddr;

use super::Ledger;
use super::derived::bindings::Ordinal;
use super::grants::check_request_limits;
use crate::change::Event;
use crate::command::{Grant, Owner, PodOwner};
use crate::holder::Holder;
use crate::object::{PoolId, PoolKind, Source};
use crate::outcome::{Outcome, Rejection};
use crate::row::{BoundPod, RunningRow};
use crate::{Name, rules};

impl Ledger {
    /// Handles a `Grant`, and records the addresses that a StatefulSet's Pod runs with: R25.8,
    /// R25.10, R25.11.
    pub(super) fn grant_and_record_running(
        &mut self,
        source: &Source,
        grant: &Grant,
    ) -> Result<Outcome, Rejection> {
        let counts = !grant.addresses.is_empty()
            && rules::avoids_conflicts(self.now.rules)
            && !self.is_antrea_mode();
        let (
            Owner::Pod(
                owner @ PodOwner {
                    ordinal: Some(named),
                    uid,
                    ..
                },
            ),
            true,
        ) = (&grant.owner, counts)
        else {
            return self.grant_to_owner(source, grant);
        };

        let bound = self
            .preferred_binding(owner)
            .filter(|_| !self.is_bindable(source, owner, &named.0, named.1));
        if bound
            .as_ref()
            .and_then(|at| self.binding(at))
            .is_some_and(|binding| binding.source != *source)
        {
            return self.grant_to_owner(source, grant);
        }

        check_request_limits(&[], &grant.addresses)?;
        let was_bound = bound.is_some();
        let at = bound.unwrap_or_else(|| named.clone());
        let row = RunningRow {
            uid: uid.clone(),
            addresses: grant.addresses.clone(),
        };
        let differs = self.tables().running().get(&at) != Some(&row);
        // This comes first, because binding releases the superseded addresses that the Pod does not
        // seem to use.
        if differs {
            self.put(at.clone(), row);
        }
        let outcome = self.grant_to_owner(source, grant)?;

        let BoundPod { pod, pools, .. } = self.binding(&at).expect("the Pod is bound");
        let (id, ordinal) = at;
        let is_news = was_bound && differs;
        if is_news {
            self.emit(Event::Running {
                id: id.clone(),
                ordinal,
                pod,
                addresses: grant.addresses.clone(),
            });
        }

        let mut is_granted = false;
        for &address in &grant.addresses {
            if let Some(pool) = self.pool_for_running_address(&pools, address) {
                self.grant_address(
                    address,
                    &pool,
                    Holder::Ordinal {
                        id: id.clone(),
                        ordinal,
                        former: true,
                    },
                );
                is_granted = true;
            }
        }

        // The reconcile makes such an address the current one, if it is valid and the ordinal has
        // no valid one: R25.11.
        if is_granted
            && self
                .tables()
                .reservations()
                .get(&id)
                .is_some_and(|row| row.spec.is_some())
        {
            self.reconcile_reservation(&id, None);
        } else if is_granted || is_news {
            self.on_binding_changed(&id, ordinal);
        }
        Ok(outcome)
    }

    fn binding(&self, at: &Ordinal) -> Option<BoundPod> {
        self.tables().ordinals().get(at)?.pod
    }

    /// The pool of an address that a Pod's ordinal takes because the Pod runs with it: R25.10.
    fn pool_for_running_address(&self, named: &[Name], address: IpAddr) -> Option<PoolId> {
        let pool = self.spaces().pool_containing(address)?;
        // The Pod's status may still show an address that it has just declined.
        let cooling = self.tables().cooling().get(&address);
        let is_declined = cooling.is_some_and(|row| matches!(row.former, Holder::Observed { .. }));
        let is_named = pool.kind == PoolKind::IpPool && named.contains(&pool.name);
        (is_named && !is_declined && !self.spaces().free_space(pool)?.is_held(address))
            .then(|| pool.clone())
    }

    /// Empty unless the report is from the Pod with this UID.
    pub(super) fn reported_addresses(&self, at: &Ordinal, uid: &Name) -> &[IpAddr] {
        let row = self
            .tables()
            .running()
            .get(at)
            .filter(|row| row.uid == *uid);
        row.map_or_default(|row| row.addresses.as_slice())
    }
}
