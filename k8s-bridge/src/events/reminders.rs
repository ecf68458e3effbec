//! Repeats Warning Events for StatefulSets that are still waiting for addresses, and for rejected
//! objects.
//!
//! Events expire after an hour, and Holdfast sets no condition on a StatefulSet. Waiting pools and
//! Egresses have conditions, so they need no reminders.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::row::ReservationRow;
use holdfast_statemachine::{Millis, Source};
use jiff::Timestamp;

use super::feedback::Feedback;
use crate::events::{Event, format_waiting_note, last_repetition_due};
use crate::ledger::term_ledger::TermLedger;
use crate::watch::Objects;

/// How far a new leader looks back. It is the longest time between two scans by the previous
/// leader.
const LOOK_BACK: Duration = Duration::from_mins(1);
/// The most reservations in one read, because a read blocks the apply loop.
const CHUNK: usize = 1_000;

/// Re-emits Events during one leader session.
pub struct Reminders {
    ledger: TermLedger,
    objects: Arc<Objects>,
    feedback: Arc<Feedback>,
}

impl Reminders {
    pub fn new(ledger: TermLedger, objects: Arc<Objects>, feedback: Arc<Feedback>) -> Reminders {
        Reminders {
            ledger,
            objects,
            feedback,
        }
    }

    /// Re-emits Events as they fall due, until the future is dropped. It scans once per `period`.
    pub async fn run(self, period: Duration) {
        // The previous leader may have lost what was due just before the end of its term. If it did
        // not, the API server refuses the same Event.
        let mut after = Timestamp::now() - LOOK_BACK;
        loop {
            tokio::time::sleep(period).await;
            let now = Timestamp::now();
            self.emit_due(after, now).await;
            after = now;
        }
    }

    /// Re-emits every Event that fell due in `(after, until]`. Blocks while the Event queue is
    /// full.
    async fn emit_due(&self, after: Timestamp, until: Timestamp) {
        let due = |since| last_repetition_due(since, until).filter(|due| *due > after);
        let refused = self
            .feedback
            .list_refused()
            .into_iter()
            .filter_map(|(key, since)| Some((key, due(since)?)));
        for (key, due) in refused.collect::<Vec<_>>() {
            self.feedback.recorder.wait_for_capacity().await;
            if let Some(refusal) = self.feedback.refusal(&key) {
                self.emit_reminder(key, EventReason::Refused, refusal.message, due);
            }
        }
        for (id, due) in self.find_due_waits(due) {
            self.feedback.recorder.wait_for_capacity().await;
            // The reasons may have changed since the wait began, and it may be over.
            let waiting = self.ledger.read(|ledger| ledger.reservation_waiting(&id));
            let unlisted = || {
                self.feedback
                    .unlisted
                    .list_persistent()
                    .remove(&id)
                    .map(|why| format!("waiting: {why}"))
            };
            let note = if waiting.is_empty() {
                unlisted()
            } else {
                Some(format_waiting_note(&waiting))
            };
            if let Some(note) = note {
                let note = id
                    .label()
                    .map(|network| format!("network {network}: {note}"))
                    .unwrap_or(note);
                self.emit_reminder(Key::owner_of(&id), EventReason::Waiting, note, due);
            }
        }
    }

    fn emit_reminder(&self, key: Key, reason: EventReason, note: String, due: Timestamp) {
        let uid = self.objects.cache.uid(&key).unwrap_or_default();
        self.feedback
            .recorder
            .record(Event::new(key, uid, reason, note).into_repetition(Some(due)));
    }

    /// The waiting StatefulSets whose reminder is due. A wait counts from the last change of its
    /// row, which is the same on every leader.
    fn find_due_waits(
        &self,
        due: impl Fn(Timestamp) -> Option<Timestamp>,
    ) -> Vec<(ReservationId, Timestamp)> {
        let unlisted = self.feedback.unlisted.list_persistent();
        let is_due = |id: &ReservationId, row: &ReservationRow| {
            let waits = (row.waiting.is_some() || unlisted.contains_key(id))
                && row.source == Source::Kubernetes;
            if waits {
                due(to_timestamp(row.stamp.at))
            } else {
                None
            }
        };
        let mut found = Vec::new();
        let mut after = Bound::Unbounded;
        loop {
            let last = self.ledger.read(|ledger| {
                let mut last = None;
                let rows = ledger
                    .tables()
                    .reservations()
                    .range((after.clone(), Bound::Unbounded));
                for (id, row) in rows.take(CHUNK) {
                    found.extend(is_due(id, row).map(|due| (id.clone(), due)));
                    last = Some(id.clone());
                }
                last
            });
            match last {
                Some(last) => after = Bound::Excluded(last),
                None => return found,
            }
        }
    }
}

fn to_timestamp(at: Millis) -> Timestamp {
    i64::try_from(at)
        .ok()
        .and_then(|at| Timestamp::from_millisecond(at).ok())
        .unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api::Api;
    use holdfast_k8s_client::{IpPools, StatefulSets, Watchable};
    use holdfast_k8s_objects::reasons::ConditionReason;
    use holdfast_k8s_status::Refusal;
    use holdfast_k8s_translate::annotations::POOLS;
    use serde_json::{Value, json};

    use super::*;
    use crate::diagnostics::report::Report;
    use crate::events::{EventReceivers, Recorder};
    use crate::in_memory::InMemory;
    use crate::ledger::any_ledger::AnyLedger;

    /// A time so many minutes after every entry of the ledger.
    fn at(minutes: i64) -> Timestamp {
        Timestamp::from_second(1_796_025_600 + 60 * minutes).expect("is a time")
    }

    /// The reminders of a new leader, and the Events that they record.
    fn elected(ledger: &InMemory) -> (Reminders, EventReceivers) {
        let report = Arc::new(Report::default());
        let (recorder, events) = Recorder::new(report.clone());
        let objects = Arc::new(Objects::new(Api::new().client()));
        let feedback = Arc::new(Feedback::new(recorder, report));
        (
            Reminders::new(
                TermLedger::new(AnyLedger::new(ledger.clone()), 1, "c"),
                objects,
                feedback,
            ),
            events,
        )
    }

    fn declare<T: Watchable>(ledger: &InMemory, object: &Value) {
        let wire = serde_json::from_value(object.clone()).expect("is an object");
        let (_, live) = T::reduce_for_cache(wire).expect("is an object");
        ledger.apply(live.desired_action().into_iter().collect());
    }

    fn set(name: &str, replicas: u32) -> Value {
        json!({
            "metadata": {"namespace": "db", "name": name, "uid": name},
            "spec": {"replicas": replicas, "template": {"metadata": {"annotations": {POOLS: "p"}}}},
        })
    }

    /// The Events between two times.
    async fn told(of: &mut (Reminders, EventReceivers), after: i64, until: i64) -> Vec<Event> {
        of.0.emit_due(at(after), at(until)).await;
        std::iter::from_fn(|| of.1.repetitions.try_recv().ok())
            .map(|(_, event)| event)
            .collect()
    }

    #[tokio::test]
    async fn a_wait_is_repeated_with_current_numbers_until_it_ends() {
        let ledger = InMemory::new();
        declare::<IpPools>(
            &ledger,
            &json!({
                "metadata": {"name": "p", "uid": "p"},
                "spec": {
                    "ipRanges": [{"start": "10.0.0.10", "end": "10.0.0.14"}],
                    "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24},
                },
            }),
        );
        declare::<StatefulSets>(&ledger, &set("large", 7));
        let mut leader = elected(&ledger);
        assert_eq!(told(&mut leader, 0, 9).await, []);
        let first = told(&mut leader, 9, 11).await;
        let line = |event: &Event| format!("{} {}: {}", event.regarding, event.reason, event.note);
        let lines = |events: &[Event]| events.iter().map(line).collect::<Vec<_>>();
        let waits = |free| {
            format!(
                "StatefulSet db/large Waiting: waiting: no pool has enough IPv4 addresses; IPPool p: 7 needed, {free} \
                 free, largest free run {free}"
            )
        };
        assert_eq!(lines(&first), [waits(5)]);
        assert_eq!(told(&mut leader, 11, 29).await, []);
        // Another leader would emit the same Event with the same time, so the API server can detect
        // the duplicate.
        assert_eq!(told(&mut elected(&ledger), 9, 12).await, first);
        declare::<StatefulSets>(&ledger, &set("small", 2));
        assert_eq!(lines(&told(&mut leader, 29, 31).await), [waits(3)]);
        declare::<StatefulSets>(&ledger, &set("large", 3));
        assert_eq!(told(&mut leader, 31, 500).await, []);
    }

    #[tokio::test]
    async fn a_refusal_is_repeated_until_the_object_is_accepted() {
        let mut leader = elected(&InMemory::new());
        let key = Key::owner_of(&ReservationId::for_stateful_set("db", "pg"));
        let refusal = Refusal {
            reason: ConditionReason::MALFORMED,
            message: "no".into(),
            generation: None,
        };
        assert!(leader.0.feedback.set_refusal(&key, refusal.clone(), at(0)));
        // The same refusal goes on.
        assert!(!leader.0.feedback.set_refusal(&key, refusal, at(8)));
        let again = Event::new(key.clone(), "".into(), EventReason::Refused, "no".into())
            .into_repetition(Some(at(10)));
        assert_eq!(told(&mut leader, 9, 11).await, [again]);
        assert!(leader.0.feedback.clear_refusal(&key));
        assert_eq!(told(&mut leader, 11, 500).await, []);
    }

    #[tokio::test]
    async fn thousands_that_are_due_at_once_wait_for_room() {
        let (reminders, mut events) = elected(&InMemory::new());
        for number in 0..3_000 {
            let key = Key::owner_of(&ReservationId::for_stateful_set("db", format!("{number}")));
            let refusal = Refusal {
                reason: ConditionReason::MALFORMED,
                message: "no".into(),
                generation: None,
            };
            reminders.feedback.set_refusal(&key, refusal, at(0));
        }
        let count = async {
            for _ in 0..3_000 {
                events.repetitions.recv().await.expect("another one");
            }
        };
        tokio::join!(reminders.emit_due(at(9), at(11)), count);
        assert_eq!(reminders.feedback.report.state().events_dropped, 0);
    }
}
