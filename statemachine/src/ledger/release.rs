//! `ReleaseRetained`: an operator releases retained addresses that are no longer needed (R6.22 to
//! R6.26).

use super::Ledger;
use super::rejections::not_held_outcome;
use crate::command::ReleaseRetained;
use crate::object::ReservationId;
use crate::outcome::{Need, Outcome, Rejection};
use crate::waiting::Waiting;

impl Ledger {
    /// Releases ordinals that are neither desired nor bound, whatever their policy: R6.22, R6.23,
    /// R6.25, R6.26.
    pub(super) fn release_retained(
        &mut self,
        release: &ReleaseRetained,
    ) -> Result<Outcome, Rejection> {
        let ReleaseRetained { id, ordinal } = release;
        let most = if ordinal.is_some() { 1 } else { usize::MAX };
        let mut there = self.ordinals_from(id, ordinal.unwrap_or(0), most);
        there.retain(|there| ordinal.is_none_or(|ordinal| ordinal == *there));
        let Some(first) = there.first().copied() else {
            return Ok(not_held_outcome(None, None));
        };
        there.retain(|ordinal| self.why_ordinal_is_needed(id, *ordinal).is_none());
        if let Some(why) = self
            .why_ordinal_is_needed(id, first)
            .filter(|_| there.is_empty())
        {
            return Err(Rejection::StillNeeded {
                id: id.clone(),
                ordinal: first,
                why,
            });
        }
        for (nth, ordinal) in there.into_iter().enumerate() {
            if nth > 0 && !self.has_budget() {
                return Ok(Outcome {
                    waiting: vec![Waiting::Queued],
                    ..Outcome::default()
                });
            }
            self.free_ordinal(id, ordinal);
        }
        self.remove_reservation_if_empty(id);
        Ok(Outcome::default())
    }

    /// Why an ordinal is not spare. `None` if it is: R6.22, R6.24.
    fn why_ordinal_is_needed(&self, id: &ReservationId, ordinal: u32) -> Option<Need> {
        let row = self.tables().ordinals().get(&(id.clone(), ordinal));
        if let Some(bound) = row.as_ref().and_then(|row| row.pod.as_ref()) {
            return Some(Need::Pod(bound.pod.clone()));
        }
        match self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.spec.as_ref())
        {
            Some(spec) => spec.wanted().contains(&ordinal).then_some(Need::Wanted),
            None => row
                .is_none_or(|row| row.retained.is_none())
                .then_some(Need::Undeclared),
        }
    }
}
