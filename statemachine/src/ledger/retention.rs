//! Retention policy: how long an ordinal keeps its addresses. Read-only.

use super::Ledger;
use crate::Family;
use crate::command::Retention;
use crate::mode::Mode;
use crate::object::ReservationId;
use crate::row::{ReservationRow, Retained};

/// The retention decision for an ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OrdinalPlan {
    /// The retention inherited from a previous StatefulSet, if any.
    pub(super) left: Option<Retention>,
    pub(super) action: RetentionAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetentionAction {
    /// Release the addresses, and delete the row.
    Free,
    /// Keep the addresses, until the deadline if there is one.
    Keep(Option<Retained>),
}

/// The retention of ordinals that are neither wanted nor inherited: R6.7, R6.8.
fn effective_retention(mode: Mode, row: &ReservationRow) -> Retention {
    match &row.spec {
        Some(spec) if spec.pools.is_empty() => Retention::Release,
        Some(spec) => spec.when_scaled,
        None => retention_when_deleted(mode, row),
    }
}

/// In `antrea` mode no address outlives its StatefulSet: R17.7.
pub(super) fn retention_when_deleted(mode: Mode, row: &ReservationRow) -> Retention {
    if mode == Mode::Antrea {
        Retention::Release
    } else {
        row.when_deleted
    }
}

impl Ledger {
    /// Decides an ordinal's retention: R6.4 to R6.9, R6.27. `leaves` is the retention that a
    /// takeover in progress applies to unwanted ordinals: R6.16, R6.19 to R6.21. `None` if there is
    /// no such reservation.
    pub(super) fn plan_retention(
        &self,
        id: &ReservationId,
        ordinal: u32,
        leaves: Option<Retention>,
    ) -> Option<OrdinalPlan> {
        let reservation = self.tables().reservations().get(id)?;
        let is_wanted = reservation
            .spec
            .as_ref()
            .is_some_and(|spec| spec.wanted().contains(&ordinal));
        let Some(row) = self.tables().ordinals().get(&(id.clone(), ordinal)) else {
            let action = if is_wanted {
                RetentionAction::Keep(None)
            } else {
                RetentionAction::Free
            };
            return Some(OrdinalPlan { left: None, action });
        };
        let left = if is_wanted { None } else { row.left.or(leaves) };
        let action = if is_wanted || row.pod.is_some() {
            RetentionAction::Keep(None)
        } else if left.is_none() && self.has_other_fixed_address(id, ordinal, reservation) {
            RetentionAction::Free
        } else {
            match left.unwrap_or_else(|| effective_retention(self.mode(), reservation)) {
                Retention::Release | Retention::After(0) => RetentionAction::Free,
                Retention::Retain => RetentionAction::Keep(None),
                Retention::After(for_ms) => {
                    let running = row.retained.filter(|retained| retained.for_ms == for_ms);
                    let until = self.now.time.saturating_add(for_ms);
                    RetentionAction::Keep(running.or(Some(Retained { until, for_ms })))
                }
            }
        };
        Some(OrdinalPlan { left, action })
    }

    /// Whether the spec fixes another address for an ordinal than its current one: R6.27.
    fn has_other_fixed_address(
        &self,
        id: &ReservationId,
        ordinal: u32,
        row: &ReservationRow,
    ) -> bool {
        let Some(spec) = row.spec.as_ref().filter(|spec| spec.rolled_out) else {
            return false;
        };
        Family::ALL.into_iter().any(|family| {
            let fixed = spec.fixed_for(ordinal, family);
            let current = fixed.and_then(|_| self.current_address(id, ordinal, family));
            current.is_some() && current != fixed
        })
    }
}
