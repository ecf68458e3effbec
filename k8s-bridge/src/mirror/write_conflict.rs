//! Detects another writer that keeps overwriting Holdfast's fields, and rate-limits the repairs.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_statemachine::Name;
use tokio::time::Instant;

/// So many repairs within [`CONFLICT_WINDOW`] are a write conflict.
const CONFLICT_REPAIRS: usize = 5;
/// During a conflict there is one repair in this time. The conflict ends after as long without
/// another change.
const CONFLICT_WINDOW: Duration = Duration::from_mins(1);

/// Other writers' changes to one part of one object.
#[derive(Debug, Default)]
pub struct WriteConflict {
    /// The repairs of the last minute.
    repairs: VecDeque<Instant>,
    /// The other writer, while there is a conflict.
    other_writer: Option<Name>,
}

impl WriteConflict {
    /// The other writer, if there is a conflict.
    pub fn other_writer(&self) -> Option<&Name> {
        self.other_writer.as_ref()
    }

    /// The time until which repairs are rate-limited.
    pub fn paused_until(&self, now: Instant) -> Option<Instant> {
        self.other_writer.as_ref()?;
        self.repairs
            .back()
            .map(|last| *last + CONFLICT_WINDOW)
            .filter(|until| *until > now)
    }

    /// Notes a repair after a change of `by`. Returns whether it begins a conflict.
    pub fn record_repair(&mut self, now: Instant, by: &Name) -> bool {
        self.repairs.push_back(now);
        while self
            .repairs
            .front()
            .is_some_and(|first| *first + CONFLICT_WINDOW <= now)
        {
            self.repairs.pop_front();
        }
        let begins = self.other_writer.is_none() && self.repairs.len() >= CONFLICT_REPAIRS;
        if begins || self.other_writer.is_some() {
            self.other_writer = Some(by.clone());
        }
        begins
    }

    /// Ends the conflict, or returns the time at which it may end.
    pub fn record_up_to_date(&mut self, now: Instant) -> Option<Instant> {
        let until = self.paused_until(now);
        if until.is_none() {
            self.other_writer = None;
        }
        until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fifth_repair_in_a_minute_begins_a_conflict_and_a_quiet_minute_ends_it() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let by = Name::from("kubectl-edit");
        let mut conflict = WriteConflict::default();
        for second in 0..4 {
            assert!(!conflict.record_repair(at(second), &by), "at {second}");
            assert_eq!(conflict.paused_until(at(second)), None);
        }
        assert!(conflict.record_repair(at(4), &by));
        assert_eq!(
            (conflict.other_writer(), conflict.paused_until(at(5))),
            (Some(&by), Some(at(64)))
        );
        assert_eq!(conflict.record_up_to_date(at(63)), Some(at(64)));
        // Another change is repaired a minute later, and the conflict goes on.
        assert_eq!(conflict.paused_until(at(64)), None);
        assert!(!conflict.record_repair(at(64), &by));
        assert_eq!(conflict.paused_until(at(70)), Some(at(124)));
        assert_eq!(conflict.record_up_to_date(at(124)), None);
        assert_eq!(conflict.other_writer(), None);
    }

    #[test]
    fn four_repairs_a_minute_are_no_conflict() {
        let begin = Instant::now();
        let by = Name::from("x");
        let mut conflict = WriteConflict::default();
        for n in 0..20 {
            assert!(
                !conflict.record_repair(begin + Duration::from_secs(n * 15), &by),
                "{n}"
            );
        }
    }
}
