//! Event deduplication: recent Events and their series counts.

use std::collections::HashMap;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::Name;
use jiff::{SignedDuration, Timestamp};

use super::event::Event;

/// A repetition within this window increments the series. A later one creates a new Event.
const SPAN: SignedDuration = SignedDuration::from_mins(6);
/// The minimum interval between two updates of a series count.
const PAUSE: SignedDuration = SignedDuration::from_secs(5);

/// The fields that are equal in all Events of a series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    about: Key,
    uid: Name,
    reason: EventReason,
    note: String,
}

impl Identity {
    pub fn of(event: &Event) -> Identity {
        let Event { about, uid, reason, note, .. } = event;
        Identity { about: about.clone(), uid: uid.clone(), reason: *reason, note: note.clone() }
    }
}

/// An Event that was created in the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub namespace: String,
    pub name: String,
    /// How often it was recorded.
    pub count: i32,
    /// When it was last recorded.
    pub last: Timestamp,
    shown: i32,
    shown_at: Timestamp,
}

/// The Events of the last minutes.
#[derive(Debug, Default)]
pub struct Series {
    written: HashMap<Identity, Written>,
}

impl Series {
    pub fn has(&self, identity: &Identity, now: Timestamp) -> bool {
        self.written.get(identity).is_some_and(|it| now.duration_since(it.last) < SPAN)
    }

    /// Increments the series of an Event. Returns `false` if there is none, and the Event must be created.
    pub fn count(&mut self, identity: &Identity, now: Timestamp) -> bool {
        match self.written.get_mut(identity).filter(|it| now.duration_since(it.last) < SPAN) {
            Some(written) => {
                written.count = written.count.saturating_add(1);
                written.last = now;
                true
            }
            None => false,
        }
    }

    /// Records a created Event, and drops the series that have expired.
    pub fn add(&mut self, identity: Identity, namespace: String, name: String, now: Timestamp) {
        self.written.retain(|_, it| it.count > it.shown || now.duration_since(it.last) < SPAN);
        self.written.insert(identity, Written { namespace, name, count: 1, last: now, shown: 1, shown_at: now });
    }

    /// When the next count update is due, if any.
    pub fn next(&self) -> Option<Timestamp> {
        self.with_new_count().map(|(_, written)| written.shown_at + PAUSE).min()
    }

    /// Takes a series whose count update is due.
    pub fn due(&mut self, now: Timestamp) -> Option<Written> {
        let (identity, _) = self.with_new_count().find(|(_, it)| it.shown_at + PAUSE <= now)?;
        let identity = identity.clone();
        let written = self.written.get_mut(&identity)?;
        (written.shown, written.shown_at) = (written.count, now);
        Some(written.clone())
    }

    fn with_new_count(&self) -> impl Iterator<Item = (&Identity, &Written)> {
        self.written.iter().filter(|(_, it)| it.count > it.shown)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    fn event(note: &str) -> Event {
        Event::new(Key::cluster(Kind::IpPool, "p".into()), "u".into(), EventReason::NotInForce, note.to_owned())
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000 + seconds).expect("is a time")
    }

    #[test]
    fn repetitions_are_counted_and_count_updates_are_rate_limited() {
        let mut series = Series::default();
        let identity = Identity::of(&event("overlap"));
        assert!(!series.count(&identity, at(0)));
        series.add(identity.clone(), "default".into(), "p.1".into(), at(0));
        assert_eq!(series.next(), None);
        assert!(series.count(&identity, at(1)));
        assert!(series.count(&identity, at(2)));
        assert_eq!((series.next(), series.due(at(4))), (Some(at(5)), None));
        let due = series.due(at(5)).expect("is due");
        assert_eq!((due.count, due.last, &*due.name), (3, at(2), "p.1"));
        assert_eq!((series.next(), series.due(at(60))), (None, None));
        // Another note makes another Event.
        assert!(!series.count(&Identity::of(&event("held")), at(6)));
        // After six minutes a new Event begins.
        assert!(!series.count(&identity, at(362)));
    }
}
