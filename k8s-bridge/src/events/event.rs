//! A Kubernetes Event about one object.

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::{EventReason, Urgency};
use holdfast_statemachine::Name;
use jiff::Timestamp;

/// What the bridge says about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The object.
    pub about: Key,
    /// Its UID. It is empty if it is not known.
    pub uid: Name,
    /// Why it is said.
    pub reason: EventReason,
    /// One line, for people.
    pub note: String,
    /// Which Events go before it.
    pub urgency: Urgency,
    /// If it repeats an earlier one: when that was to be repeated. Every leader comes to the same time.
    pub due: Option<Timestamp>,
}

impl Event {
    /// An Event that says something for the first time.
    pub fn new(about: Key, uid: Name, reason: EventReason, note: String) -> Event {
        Event { about, uid, reason, note, urgency: reason.urgency(), due: None }
    }

    /// The same Event as a repeat of one that this or a previous leader has emitted. `due` is when it was to be
    /// repeated, if it was.
    pub fn again(self, due: Option<Timestamp>) -> Event {
        Event { urgency: Urgency::Remember, due, ..self }
    }
}
