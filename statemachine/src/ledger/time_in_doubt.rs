//! Keeps the length of periods that began while the ledger's time lagged (`spec/01-entries.md`).

use super::Ledger;
use super::derived::Derive;
use crate::Millis;
use crate::row::DisplacedRow;
use crate::set_aside::RETURN_PERIOD;
use crate::time_note::{TimeNote, build_doubt_key};

/// A jump of the time, which does not count for the periods that began after `trusted_until`.
#[derive(Clone, Copy)]
struct Jump {
    trusted_until: Millis,
    length: Millis,
}

impl Jump {
    /// Postpones a time of the period that began at `start`. `None` if the jump counts for it.
    fn postpone(self, start: Millis, time: Millis) -> Option<Millis> {
        (start > self.trusted_until).then(|| time.saturating_add(self.length))
    }
}

impl Ledger {
    /// Whether the last [`TimeNote`] has put the time in doubt.
    pub fn is_time_in_doubt(&self) -> bool {
        self.tables().displaced().contains_key(&build_doubt_key())
    }

    /// Moves the time, and begins or ends the doubt: R1.18, R1.19.
    pub(super) fn apply_time_note(&mut self, note: TimeNote, proposed_at: Millis) {
        // The extra millisecond separates the periods before the note from those after it.
        let before = self.tables().clock().time;
        self.now.time = proposed_at.max(before.saturating_add(1));

        let key = build_doubt_key();
        let trusted_until = self.tables().displaced().get(&key).map(|row| row.until);
        if let Some(trusted_until) = trusted_until {
            self.remove::<DisplacedRow>(&key);
            let jump = Jump {
                trusted_until,
                length: self.now.time - before,
            };
            self.postpone_cool_downs_and_retentions(jump);
            self.postpone_lost_pods(jump);
            self.postpone_previous_owners(jump);
        }

        if note == TimeNote::InDoubt {
            let until = trusted_until.unwrap_or(before.min(proposed_at));
            self.put(key, DisplacedRow { until });
        }
    }

    fn postpone_cool_downs_and_retentions(&mut self, jump: Jump) {
        let cooling = self.tables().cooling().iter();
        let cooling = cooling.filter_map(|(address, mut row)| {
            row.until = row.until.and_then(|until| jump.postpone(row.since, until));
            row.since = jump.postpone(row.since, row.since)?;
            Some((address, row))
        });
        self.put_all(cooling.collect());

        let ordinals = self.tables().ordinals().iter();
        let ordinals = ordinals.filter_map(|(key, mut row)| {
            let retained = row.retained.as_mut()?;
            retained.until = jump.postpone(
                retained.until.saturating_sub(retained.for_ms),
                retained.until,
            )?;
            Some((key, row))
        });
        self.put_all(ordinals.collect());
    }

    fn postpone_lost_pods(&mut self, jump: Jump) {
        let lost = self.tables().lost().iter().filter_map(|(address, old)| {
            let mut row = old.clone();
            for pod in &mut row.pods {
                pod.until = jump.postpone(pod.since, pod.until).unwrap_or(pod.until);
                pod.since = jump.postpone(pod.since, pod.since).unwrap_or(pod.since);
            }
            (row != *old).then_some((*address, row))
        });
        self.put_all(lost.collect());

        // A lost Pod's grace period begins when its kubelet is ready.
        let nodes = self.tables().nodes().iter().filter_map(|(name, row)| {
            let mut row = row.clone();
            row.kubelet_since = jump.postpone(row.kubelet_since, row.kubelet_since)?;
            Some((name.clone(), row))
        });
        self.put_all(nodes.collect());
    }

    fn postpone_previous_owners(&mut self, jump: Jump) {
        let remembered = self.tables().remembered().iter();
        let remembered = remembered.filter_map(|(address, mut row)| {
            row.since = jump.postpone(row.since, row.since)?;
            Some((address, row))
        });
        self.put_all(remembered.collect());

        let displaced = self.tables().displaced().iter().filter_map(|(id, row)| {
            let until = jump.postpone(row.until.saturating_sub(RETURN_PERIOD), row.until)?;
            Some((id.clone(), DisplacedRow { until }))
        });
        self.put_all(displaced.collect());
    }

    fn put_all<R: Derive>(&mut self, rows: Vec<(R::Key, R)>) {
        for (key, row) in rows {
            self.put(key, row);
        }
    }
}
