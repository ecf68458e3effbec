//! The members that do not respond to the leader's appends.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::types::NodeId;

/// Each rollout takes every member away for a while, which is no fault.
const RESTART_TIME_MAX: Duration = Duration::from_secs(30);

/// How long a member has been unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It may be restarting.
    Begun,
    /// A restart would have ended by now.
    Lasting,
}

#[derive(Debug)]
struct Outage {
    term: u64,
    since: Instant,
    stage: Stage,
}

/// The current outage of each member.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    by_member: Mutex<BTreeMap<NodeId, Outage>>,
}

impl Outages {
    /// Records a failed append. Returns the stage that the outage enters with it, if any.
    pub(super) fn record_failure(&self, member: NodeId, term: u64, now: Instant) -> Option<Stage> {
        let mut by_member = self.by_member.lock();

        // Between two of its terms, this replica has not seen whether the member was back.
        let Some(outage) = by_member
            .get_mut(&member)
            .filter(|outage| outage.term >= term)
        else {
            let outage = Outage {
                term,
                since: now,
                stage: Stage::Begun,
            };
            by_member.insert(member, outage);
            return Some(Stage::Begun);
        };

        if outage.stage == Stage::Lasting || now < outage.since + RESTART_TIME_MAX {
            return None;
        }
        outage.stage = Stage::Lasting;
        Some(Stage::Lasting)
    }

    /// Records a response. Returns whether it ends an outage.
    pub(super) fn record_response(&self, member: NodeId) -> bool {
        self.by_member.lock().remove(&member).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_of_each_outage_is_reported_once() {
        let outages = Outages::default();
        let start = Instant::now();
        let fail = |member, term, seconds| {
            outages.record_failure(member, term, start + Duration::from_secs(seconds))
        };

        let stages = [0, 1, 29, 30, 31, 3_600].map(|seconds| fail(1, 1, seconds));
        let expected = [
            Some(Stage::Begun),
            None,
            None,
            Some(Stage::Lasting),
            None,
            None,
        ];
        assert_eq!(stages, expected);
        assert_eq!(fail(2, 1, 3_600), Some(Stage::Begun), "another member");
        assert_eq!(fail(2, 3, 4_000), Some(Stage::Begun), "another term");

        assert!(outages.record_response(1));
        assert!(!outages.record_response(1));
        assert_eq!(fail(1, 1, 4_000), Some(Stage::Begun));
    }
}
