//! `Decline`: another host answered a probe for a Pod's address (R25.12 to R25.15).

use std::net::IpAddr;

use super::Ledger;
use super::agents::check_field_lengths;
use crate::attachment::Decline;
use crate::change::Event;
use crate::holder::{Holder, PodRef};
use crate::outcome::{Outcome, Rejection};
use crate::row::CoolingRow;
use crate::{Family, Millis};

/// The cool-down of an address that another host answered for. A host that keeps it delays one Pod
/// a day.
const CONFLICT_COOL_DOWN: Millis = 24 * 60 * 60 * 1000;

impl Ledger {
    pub(super) fn handle_address_conflict(
        &mut self,
        decline: &Decline,
    ) -> Result<Outcome, Rejection> {
        let Decline {
            node,
            pod,
            address,
            mac,
        } = decline.clone();
        check_field_lengths(&[("node", &node), ("mac", &mac)])?;
        let holder = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder);
        let pool = self
            .spaces()
            .pool_containing(address)
            .filter(|_| self.can_release_conflicting_address(&pod, address, holder.as_ref()));
        let Some(pool) = pool.cloned() else {
            self.emit(Event::Declined {
                address,
                pod,
                node,
                mac,
                cooling_until: None,
            });
            return Ok(Outcome::default());
        };
        self.free_address(address);
        let since = self.now.time;
        let until = Some(self.now.time.saturating_add(CONFLICT_COOL_DOWN));
        let former = Holder::Observed {
            owner: format!("host {mac}").into(),
        };
        // Not strictly: a router that answers every probe must not empty the pool.
        self.put(
            address,
            CoolingRow {
                since,
                until,
                strict: false,
                former,
                pool: pool.clone(),
            },
        );
        let stamp = self.emit(Event::Declined {
            address,
            pod,
            node,
            mac,
            cooling_until: until,
        });
        self.stamp_pool_use(&pool, address, stamp);
        if let Some(Holder::Ordinal { id, .. }) = holder
            && self
                .tables()
                .reservations()
                .get(&id)
                .is_some_and(|row| row.spec.is_some())
        {
            self.reconcile_reservation(&id, None);
        }
        Ok(Outcome::default())
    }

    /// R25.12. While the address may be in use, the answer may have come from an earlier sandbox or
    /// Pod.
    fn can_release_conflicting_address(
        &self,
        pod: &PodRef,
        address: IpAddr,
        holder: Option<&Holder>,
    ) -> bool {
        let may_go = match holder {
            None => !self
                .tables()
                .cooling()
                .get(&address)
                .is_some_and(|row| row.is_closed()),
            Some(Holder::Pod { pod: holder, .. }) => holder.uid == pod.uid,
            Some(Holder::Ordinal { id, ordinal, .. }) => {
                let spec = self
                    .tables()
                    .reservations()
                    .get(id)
                    .and_then(|row| row.spec.as_ref());
                let mut fixed = spec.into_iter().flat_map(|spec| &spec.fixed);
                self.bindings_of(&pod.uid)
                    .iter()
                    .any(|((of, n), _)| (of, n) == (id, ordinal))
                    && fixed.all(|fixed| Family::of(*fixed) != Family::of(address))
            }
            Some(_) => false,
        };
        may_go && !self.may_be_in_use(address)
    }
}
