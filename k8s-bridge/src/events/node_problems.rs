//! Events for the Node problems that agents report. They are kept only in the leader's memory, and
//! every heartbeat repeats them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::Name;
use parking_lot::Mutex;
use tokio::sync::mpsc::Receiver;

use super::Event;
use super::feedback::Feedback;
use crate::watch::Objects;

/// A report ends this long after its agent's last heartbeat. That outlasts a restart of the agent.
const EXPIRY: Duration = Duration::from_mins(1);
const OUTDATED: &str = "the agent is older than the controller: upgrade the agent";
/// The minimum interval between the Events of one Node, however often its problems change.
const EVENT_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The API server forgets an Event after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(30);

/// The problems of all Nodes, during the present leader session.
#[derive(Debug, Default)]
pub struct NodeProblems(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    objects: Weak<Objects>,
    feedback: Weak<Feedback>,
    nodes: BTreeMap<Name, Reported>,
}

#[derive(Debug)]
struct Reported {
    problems: Vec<String>,
    is_outdated: bool,
    at: Instant,
    /// The problems of the last Events, and their time.
    emitted: Option<(Vec<String>, Instant)>,
}

impl Reported {
    /// Whether Events are due. If so, marks them as emitted.
    fn take_due(&mut self) -> bool {
        let is_due = self.emitted.as_ref().is_none_or(|(problems, at)| {
            self.at.saturating_duration_since(*at)
                >= if *problems == self.problems {
                    REPEAT_INTERVAL
                } else {
                    EVENT_INTERVAL_MIN
                }
        });
        if is_due && !self.problems.is_empty() {
            self.emitted = Some((self.problems.clone(), self.at));
        }
        is_due
    }
}

impl NodeProblems {
    /// Resets the state for a new leader session.
    pub(crate) fn start_session(&self, objects: &Arc<Objects>, feedback: &Arc<Feedback>) {
        let objects = Arc::downgrade(objects);
        let feedback = Arc::downgrade(feedback);
        *self.0.lock() = State {
            objects,
            feedback,
            nodes: BTreeMap::new(),
        };
    }

    /// Replaces the problems of a Node, and emits a Warning for each if they are new.
    /// An outdated agent gets none, because every rolling upgrade has those.
    pub fn report(&self, node: &Name, problems: Vec<String>, is_outdated: bool, now: Instant) {
        let mut state = self.0.lock();
        if problems.is_empty() && !is_outdated && !state.nodes.contains_key(node) {
            return;
        }
        let objects = state.objects.upgrade();
        let feedback = state.feedback.upgrade();
        let emitted = state.nodes.remove(node).and_then(|it| it.emitted);
        let mut reported = Reported {
            problems,
            is_outdated,
            at: now,
            emitted,
        };
        let key = Key::cluster(Kind::Node, node.clone());
        // Until the Nodes are listed there is no UID, by which `kubectl describe` finds the Event.
        if let Some((uid, feedback)) = objects.and_then(|it| it.cache.uid(&key)).zip(feedback)
            && reported.take_due()
        {
            for note in reported.problems.iter().cloned() {
                feedback.recorder.record(Event::new(
                    key.clone(),
                    uid.clone(),
                    EventReason::NodeMisconfigured,
                    note,
                ));
            }
        }
        state.nodes.insert(node.clone(), reported);
    }

    /// The Nodes that have problems, ascending.
    pub fn list(&self, now: Instant) -> Vec<(Name, Vec<String>)> {
        let mut state = self.0.lock();
        state
            .nodes
            .retain(|_, it| now.saturating_duration_since(it.at) < EXPIRY);
        let listed = state.nodes.iter().map(|(node, reported)| {
            let mut problems = reported.problems.clone();
            if reported.is_outdated {
                problems.push(OUTDATED.to_owned());
            }
            (node.clone(), problems)
        });
        listed
            .filter(|(_, problems)| !problems.is_empty())
            .collect()
    }
}

/// Emits an Event for each warning of the Egress gateway about a Node.
pub(crate) async fn record_warnings(
    mut warnings: Receiver<(Name, String)>,
    objects: Arc<Objects>,
    feedback: Arc<Feedback>,
) {
    while let Some((node, note)) = warnings.recv().await {
        let key = Key::cluster(Kind::Node, node);
        let uid = objects.cache.uid(&key).unwrap_or_default();
        feedback
            .recorder
            .record(Event::new(key, uid, EventReason::NodeMisconfigured, note));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_listed_until_it_is_solved_or_heartbeats_stop() {
        let all = NodeProblems::default();
        let start = Instant::now();
        for node in ["a", "b"] {
            all.report(&node.into(), vec!["no uplink".to_owned()], false, start);
        }
        all.report(&"a".into(), Vec::new(), false, start);
        assert_eq!(
            all.list(start),
            [("b".into(), vec!["no uplink".to_owned()])]
        );
        assert_eq!(all.list(start + EXPIRY), []);
    }

    #[test]
    fn an_outdated_agent_is_listed_until_it_is_upgraded() {
        let all = NodeProblems::default();
        let now = Instant::now();

        all.report(&"a".into(), Vec::new(), true, now);
        assert_eq!(all.list(now), [("a".into(), vec![OUTDATED.to_owned()])]);

        all.report(&"a".into(), Vec::new(), false, now);
        assert_eq!(all.list(now), []);
    }

    #[test]
    fn events_follow_changes_within_the_rate_limit_and_are_repeated() {
        let start = Instant::now();
        let mut reported = Reported {
            problems: Vec::new(),
            is_outdated: false,
            at: start,
            emitted: None,
        };
        for (second, problem, is_due) in [
            (0, "a", true),
            (3, "b", false),
            (12, "b", true),
            (1_000, "b", false),
            (1_812, "b", true),
        ] {
            reported.problems = vec![problem.to_owned()];
            reported.at = start + Duration::from_secs(second);
            assert_eq!(reported.take_due(), is_due, "at {second} s");
        }
    }
}
