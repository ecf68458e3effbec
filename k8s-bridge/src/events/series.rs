//! Event deduplication: recent Events and their series counts.

use std::collections::HashMap;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::Name;
use jiff::{SignedDuration, Timestamp};

use super::event::Event;

/// A repetition within this window increments the series. A later one creates a new Event.
const SERIES_WINDOW: SignedDuration = SignedDuration::from_mins(6);
/// The minimum interval between two updates of a series count.
const COUNT_UPDATE_INTERVAL: SignedDuration = SignedDuration::from_secs(5);

/// The fields that are equal in all Events of a series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SeriesKey {
    about: Key,
    uid: Name,
    reason: EventReason,
    note: String,
}

impl SeriesKey {
    pub fn from_event(event: &Event) -> SeriesKey {
        let Event {
            regarding: about,
            uid,
            reason,
            note,
            ..
        } = event;
        SeriesKey {
            about: about.clone(),
            uid: uid.clone(),
            reason: *reason,
            note: note.clone(),
        }
    }
}

/// An Event that was created in the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenEvent {
    pub namespace: String,
    pub name: String,
    /// How often it was recorded.
    pub count: i32,
    /// When it was last recorded.
    pub last: Timestamp,
    written_count: i32,
    count_written_at: Timestamp,
}

/// The Events of the last minutes.
#[derive(Debug, Default)]
pub struct Series {
    written: HashMap<SeriesKey, WrittenEvent>,
}

impl Series {
    pub fn contains(&self, identity: &SeriesKey, now: Timestamp) -> bool {
        self.written
            .get(identity)
            .is_some_and(|it| now.duration_since(it.last) < SERIES_WINDOW)
    }

    /// Increments the series of an Event. Returns `false` if there is none, and the Event must be
    /// created.
    pub fn increment(&mut self, identity: &SeriesKey, now: Timestamp) -> bool {
        match self
            .written
            .get_mut(identity)
            .filter(|it| now.duration_since(it.last) < SERIES_WINDOW)
        {
            Some(written) => {
                written.count = written.count.saturating_add(1);
                written.last = now;
                true
            }
            None => false,
        }
    }

    /// Records a created Event, and drops the series that have expired.
    pub fn add(&mut self, identity: SeriesKey, namespace: String, name: String, now: Timestamp) {
        self.written.retain(|_, it| {
            it.count > it.written_count || now.duration_since(it.last) < SERIES_WINDOW
        });
        self.written.insert(
            identity,
            WrittenEvent {
                namespace,
                name,
                count: 1,
                last: now,
                written_count: 1,
                count_written_at: now,
            },
        );
    }

    /// When the next count update is due, if any.
    pub fn next_update_at(&self) -> Option<Timestamp> {
        self.iter_pending_updates()
            .map(|(_, written)| written.count_written_at + COUNT_UPDATE_INTERVAL)
            .min()
    }

    /// Takes a series whose count update is due.
    pub fn take_due_update(&mut self, now: Timestamp) -> Option<WrittenEvent> {
        let (identity, _) = self
            .iter_pending_updates()
            .find(|(_, it)| it.count_written_at + COUNT_UPDATE_INTERVAL <= now)?;
        let identity = identity.clone();
        let written = self.written.get_mut(&identity)?;
        written.written_count = written.count;
        written.count_written_at = now;
        Some(written.clone())
    }

    fn iter_pending_updates(&self) -> impl Iterator<Item = (&SeriesKey, &WrittenEvent)> {
        self.written
            .iter()
            .filter(|(_, it)| it.count > it.written_count)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    fn event(note: &str) -> Event {
        Event::new(
            Key::cluster(Kind::IpPool, "p".into()),
            "u".into(),
            EventReason::NotInForce,
            note.to_owned(),
        )
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000 + seconds).expect("is a time")
    }

    #[test]
    fn repetitions_are_counted_and_count_updates_are_rate_limited() {
        let mut series = Series::default();
        let identity = SeriesKey::from_event(&event("overlap"));
        assert!(!series.increment(&identity, at(0)));
        series.add(identity.clone(), "default".into(), "p.1".into(), at(0));
        assert_eq!(series.next_update_at(), None);
        assert!(series.increment(&identity, at(1)));
        assert!(series.increment(&identity, at(2)));
        assert_eq!(
            (series.next_update_at(), series.take_due_update(at(4))),
            (Some(at(5)), None)
        );
        let due = series.take_due_update(at(5)).expect("is due");
        assert_eq!((due.count, due.last, &*due.name), (3, at(2), "p.1"));
        assert_eq!(
            (series.next_update_at(), series.take_due_update(at(60))),
            (None, None)
        );
        // Another note makes another Event.
        assert!(!series.increment(&SeriesKey::from_event(&event("held")), at(6)));
        // After six minutes a new Event begins.
        assert!(!series.increment(&identity, at(362)));
    }
}
