//! Time notes.

use holdfast_statemachine::command::{RaiseRules, ReservationId};
use holdfast_statemachine::row::DisplacedRow;
use holdfast_statemachine::set_aside::RETURN_PERIOD;
use holdfast_statemachine::{Action, Command, Entry, Millis, Source};

use super::Model;

pub(super) fn doubt_key() -> ReservationId {
    ReservationId::from_encoded("_", "time_in_doubt")
}

impl Model {
    /// Applies a time note, which advances the time, and begins or ends the doubt: R1.17, R1.18,
    /// R1.19.
    pub(super) fn note_time(&mut self, entry: &Entry) {
        let [
            Command {
                source: Source::Api,
                only_in_term: Some(0),
                action: Action::RaiseRules(RaiseRules { to: to @ 0..=1 }),
            },
        ] = entry.commands[..]
        else {
            return;
        };
        if self.clock.rules < 6 {
            return;
        }

        let mut mark = DisplacedRow::new(0);
        mark.until = self.clock.time.min(entry.proposed_at);
        let jump = entry.proposed_at.saturating_sub(self.clock.time).max(1);
        self.clock.time += jump;

        if let Some(earlier) = self.displaced.remove(&doubt_key()) {
            self.postpone(earlier.until, jump);
            mark = earlier;
        }
        if to == 0 {
            self.displaced.insert(doubt_key(), mark);
        }
    }

    /// Postpones each period that began after `after` by the jump of the time: R1.20.
    fn postpone(&mut self, after: Millis, jump: Millis) {
        let mut times = Vec::new();
        for row in self.cooling.values_mut() {
            times.extend(row.until.as_mut().map(|until| (row.since, until)));
            times.push((row.since, &mut row.since));
        }
        for retained in self.ordinals.values_mut().flat_map(|row| &mut row.retained) {
            times.push((retained.until - retained.for_ms, &mut retained.until));
        }
        for pod in self.lost.values_mut().flat_map(|row| &mut row.pods) {
            times.extend([(pod.since, &mut pod.until), (pod.since, &mut pod.since)]);
        }
        for row in self.nodes.values_mut() {
            times.push((row.kubelet_since, &mut row.kubelet_since));
        }
        for row in self.remembered.values_mut() {
            times.push((row.since, &mut row.since));
        }
        for row in self.displaced.values_mut() {
            times.push((row.until - RETURN_PERIOD, &mut row.until));
        }

        for (_, time) in times.into_iter().filter(|(start, _)| *start > after) {
            *time = time.saturating_add(jump);
        }
    }
}
