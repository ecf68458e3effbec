//! Rate-limits the changes of `status.selectedPods`, so that Pod churn causes few writes.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use holdfast_statemachine::Name;
use tokio::time::Instant;

/// The minimum interval between two changes of one Egress's count. The count is only informational.
const INTERVAL: Duration = Duration::from_secs(5);

/// Admits an Egress's first change at once, and the latest of the following ones when the interval
/// ends.
#[derive(Debug, Default)]
pub struct CountRateLimit {
    /// The Egresses within their interval, each with its delayed count.
    held: HashMap<Name, Option<u32>>,
    /// The ends of those intervals, earliest first.
    ends: VecDeque<(Instant, Name)>,
}

impl CountRateLimit {
    /// Records new counts, and returns the ones that may be written now.
    pub fn admit(
        &mut self,
        counts: impl IntoIterator<Item = (Name, u32)>,
        now: Instant,
    ) -> BTreeMap<Name, u32> {
        let mut due = BTreeMap::new();
        let ended = self.ends.partition_point(|(end, _)| *end <= now);
        for (_, egress) in self.ends.drain(..ended) {
            due.extend(
                self.held
                    .remove(&egress)
                    .flatten()
                    .map(|count| (egress, count)),
            );
        }
        for (egress, count) in counts {
            if let Some(held) = self.held.get_mut(&egress) {
                *held = Some(count);
            } else {
                due.insert(egress, count);
            }
        }
        for egress in due.keys() {
            self.held.insert(egress.clone(), None);
            self.ends.push_back((now + INTERVAL, egress.clone()));
        }
        due
    }

    /// The time at which [`CountRateLimit::admit`] must be called again.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.ends.front().map(|(end, _)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_egress_changes_once_in_an_interval_and_ends_with_its_last_count() {
        let mut limit = CountRateLimit::default();
        let begin = Instant::now();
        let mut pass = |seconds, counts: &[(&str, u32)]| {
            let counts = counts
                .iter()
                .map(|(name, count)| (Name::from(*name), *count));
            format!(
                "{:?}",
                limit.admit(counts, begin + Duration::from_secs(seconds))
            )
        };
        assert_eq!(pass(0, &[("a", 1)]), r#"{"a": 1}"#);
        assert_eq!(pass(1, &[("a", 2), ("b", 7)]), r#"{"b": 7}"#);
        assert_eq!(pass(4, &[("a", 3)]), "{}");
        assert_eq!(pass(5, &[]), r#"{"a": 3}"#);
        assert_eq!(pass(9, &[("a", 4)]), "{}");
        assert_eq!(pass(10, &[("a", 5)]), r#"{"a": 5}"#);
        assert_eq!(pass(15, &[]), "{}");
        assert_eq!(limit.next_deadline(), None);
    }
}
