//! Holds a plan back until its reason has lasted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::plan::{Plan, Step};

/// Each member's planned steps, their delay, and since when they have been the same.
#[derive(Debug, Default)]
pub(super) struct Pacing(BTreeMap<String, (Vec<Step>, Duration, Instant)>);

impl Pacing {
    /// Records a member's plan, and returns whether its steps are due.
    pub(super) fn is_due(&mut self, member: &str, plan: &Plan, now: Instant) -> bool {
        let earlier = self.0.remove(member);
        let Plan::Act { steps, after, .. } = plan else {
            return false;
        };

        // Another delay has another reason. The time during which the steps were barred does count.
        let same = earlier.filter(|(earlier, delay, _)| {
            earlier == steps && (delay == after || *delay == Duration::MAX)
        });
        let since = same.map_or(now, |(.., since)| since);

        let is_due = now.duration_since(since) >= *after;
        if !is_due {
            self.0
                .insert(member.to_owned(), (steps.clone(), *after, since));
        }
        is_due
    }

    pub(super) fn reset(&mut self, member: &str) {
        self.0.remove(member);
    }
}
