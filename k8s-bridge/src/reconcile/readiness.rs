//! Decides whether a Node counts as ready.

use std::time::Duration;

use holdfast_k8s_objects::Node;
use holdfast_statemachine::command::Kubelet;
use jiff::{SignedDuration, Timestamp};

/// Debounces a Node's `Ready` condition. Both delays count from the condition's
/// `lastTransitionTime`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Readiness {
    /// How long a Node may be `NotReady` before it counts as not ready.
    pub grace: Duration,
    /// How long a returning Node must be `Ready` before it counts as ready.
    pub stable: Duration,
}

impl Readiness {
    /// Whether a Node counts as ready, and the delay after which to evaluate it again. `before` is
    /// the previous result, or `None` for a new Node.
    pub fn evaluate(
        self,
        node: &Node,
        before: Option<bool>,
        now: Timestamp,
    ) -> (bool, Option<Duration>) {
        let is_ready = node.kubelet_state() == Kubelet::Ready;

        // Neither span applies to a Node that is new, or whose condition did not change.
        let Some(before) = before.filter(|before| *before != is_ready) else {
            return (is_ready, None);
        };

        let span = if is_ready { self.stable } else { self.grace };
        let since = node.ready_condition().and_then(|condition| condition.since);
        let left = since.map_or(Duration::ZERO, |since| remaining_time(since, span, now));
        if left.is_zero() {
            (is_ready, None)
        } else {
            (before, Some(left))
        }
    }
}

/// The remainder of a span that began at `since`. If that is in the future by this clock, the whole
/// span remains.
fn remaining_time(since: Timestamp, span: Duration, now: Timestamp) -> Duration {
    let passed = now
        .duration_since(since)
        .max(SignedDuration::ZERO)
        .unsigned_abs();
    span.saturating_sub(passed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(status: &str, since: i64) -> Node {
        let since = Timestamp::from_second(since)
            .expect("is a time")
            .to_string();
        serde_json::from_value(json!({
            "metadata": {"name": "n"},
            "status": {"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": since}]},
        }))
        .expect("is a Node")
    }

    #[test]
    fn a_change_counts_once_its_span_has_passed() {
        let readiness = Readiness {
            grace: Duration::from_secs(30),
            stable: Duration::from_secs(10),
        };
        let at = |seconds| Timestamp::from_second(seconds).expect("is a time");
        let left = |seconds| Some(Duration::from_secs(seconds));
        for (status, before, now, expected) in [
            // Not Ready since 100: it counts as ready until 130.
            ("False", Some(true), 100, (true, left(30))),
            ("Unknown", Some(true), 129, (true, left(1))),
            ("False", Some(true), 130, (false, None)),
            ("False", Some(false), 101, (false, None)),
            // Ready since 100: it counts as ready from 110 on.
            ("True", Some(false), 100, (false, left(10))),
            ("True", Some(false), 110, (true, None)),
            ("True", Some(true), 100, (true, None)),
            // A new Node counts as its condition says.
            ("True", None, 100, (true, None)),
            ("False", None, 100, (false, None)),
            // The other clock is ahead: the whole span is left.
            ("False", Some(true), 90, (true, left(30))),
        ] {
            assert_eq!(
                readiness.evaluate(&node(status, 100), before, at(now)),
                expected,
                "{status} {before:?} {now}"
            );
        }
    }

    #[test]
    fn without_spans_a_node_counts_as_its_condition_says() {
        let now = Timestamp::from_second(100).expect("is a time");
        assert_eq!(
            Readiness::default().evaluate(&node("False", 100), Some(true), now),
            (false, None)
        );
        let silent: Node =
            serde_json::from_value(json!({"metadata": {"name": "n"}})).expect("is a Node");
        assert_eq!(
            Readiness::default().evaluate(&silent, Some(true), now),
            (false, None)
        );
    }
}
