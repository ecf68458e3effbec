//! Namespace access to pools, and manual release of retained IPs: `spec/20-tenants.md`, and R6.22
//! to R6.26.

use holdfast_statemachine::command::{Labels, ReleaseRetained, ReservationId};
use holdfast_statemachine::outcome::Need;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Barred, Name, Outcome, PoolId, Rejection, Waiting};

use super::outcome::not_held;
use super::{Model, Verdict};

/// Only reservations and Pods belong to a Namespace: R20.5.
fn is_of(holder: &Holder, namespace: &Name) -> bool {
    match holder {
        Holder::Ordinal { id, .. } => id.namespace == *namespace,
        Holder::Pod { pod, .. } => pod.namespace == *namespace,
        Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => false,
    }
}

impl Model {
    /// Why a pool is not open to a Namespace for so many addresses: R20.2 to R20.4, R20.8.
    pub(super) fn barred(
        &self,
        id: &PoolId,
        namespace: &Name,
        labels: &Labels,
        needed: usize,
    ) -> Option<Barred> {
        let tenants = &self.pools[id].wanted.tenants;
        let pool = id.clone();
        let namespace = namespace.clone();
        if !tenants.namespaces.matches(labels) {
            return Some(Barred::NotForNamespace {
                pool,
                namespace,
                selector: tenants.namespaces.to_string().into(),
            });
        }
        let held = self
            .grants
            .values()
            .filter(|row| row.pool == *id && is_of(&row.holder, &namespace))
            .count();
        let closed = self
            .cooling
            .values()
            .filter(|row| row.is_closed() && row.pool == *id);
        let held = (held + closed.filter(|row| is_of(&row.former, &namespace)).count()) as u64;
        let quota = tenants
            .quota
            .filter(|quota| held + needed as u64 > u64::from(*quota))?;
        let needed = u32::try_from(needed).expect("pools are small");
        Some(Barred::OverQuota {
            pool,
            namespace,
            quota,
            held,
            needed,
        })
    }

    /// Releases the spare ordinals, whatever their retention policy: R6.22 to R6.26.
    pub(super) fn release_retained(&mut self, release: &ReleaseRetained) -> Verdict {
        let id = &release.id;
        let is_meant = |ordinal: &u32| release.ordinal.is_none_or(|meant| meant == *ordinal);
        let there: Vec<u32> = self
            .known_ordinals(id)
            .into_iter()
            .filter(is_meant)
            .collect();
        let Some(first) = there.first().copied() else {
            return Ok(not_held(None));
        };
        let spare: Vec<u32> = there
            .into_iter()
            .filter(|ordinal| self.need(id, *ordinal).is_none())
            .collect();
        if spare.is_empty() {
            let why = self.need(id, first).expect("it is not spare");
            return Err(Rejection::StillNeeded {
                id: id.clone(),
                ordinal: first,
                why,
            });
        }
        for (nth, ordinal) in spare.into_iter().enumerate() {
            if nth > 0 && self.is_spent() {
                return Ok(Outcome {
                    waiting: vec![Waiting::Queued],
                    ..Outcome::default()
                });
            }
            self.free_ordinal(id, ordinal);
        }
        self.end_if_empty(id);
        Ok(Outcome::default())
    }

    fn need(&self, id: &ReservationId, ordinal: u32) -> Option<Need> {
        let row = self.ordinals.get(&(id.clone(), ordinal));
        if let Some(bound) = row.and_then(|row| row.pod.clone()) {
            return Some(Need::Pod(bound.pod));
        }
        let spec = self.spec(id);
        if Model::is_wanted(spec.as_ref(), ordinal) {
            return Some(Need::Wanted);
        }
        let is_retained = row.is_some_and(|row| row.retained.is_some());
        (spec.is_none() && !is_retained).then_some(Need::Undeclared)
    }
}
