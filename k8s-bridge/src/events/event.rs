//! A Kubernetes Event about one object.

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::{EventPriority, EventReason};
use holdfast_statemachine::Name;
use jiff::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub regarding: Key,
    /// The object's UID, or empty if it is unknown.
    pub uid: Name,
    pub reason: EventReason,
    /// A human-readable line.
    pub note: String,
    /// Decides the order of writes.
    pub priority: EventPriority,
    /// For a repetition, its scheduled time. Every leader computes the same one.
    pub due: Option<Timestamp>,
}

impl Event {
    /// Creates a first occurrence.
    pub fn new(regarding: Key, uid: Name, reason: EventReason, note: String) -> Event {
        Event {
            regarding,
            uid,
            reason,
            note,
            priority: reason.priority(),
            due: None,
        }
    }

    /// Marks the Event as a repetition of one that this or a previous leader emitted. `due` is its
    /// scheduled time, if any.
    pub fn into_repetition(self, due: Option<Timestamp>) -> Event {
        Event {
            priority: EventPriority::Remember,
            due,
            ..self
        }
    }
}
