//! The result of translating one object: its actions and its warnings.

use std::fmt;

use holdfast_k8s_objects::ObjectRef;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::Action;

/// A probable mistake in an object that is still accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    /// The object.
    pub object: ObjectRef,
    /// The reason of the Event that reports it.
    pub reason: EventReason,
    /// The message, on one line.
    pub text: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.object, self.text)
    }
}

/// The translation of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Translated {
    /// The actions, in order. A StatefulSet or a Pod has one for each of its networks.
    pub actions: Vec<Action>,
    /// Warnings for the object's author.
    pub warnings: Vec<Warning>,
    /// The invalid annotations for which the last accepted values apply.
    pub unread: Vec<FieldProblem>,
}

impl Translated {
    /// The action for the object itself, without those for its secondary networks.
    pub fn into_first_action(self) -> Option<Action> {
        self.actions.into_iter().next()
    }
}
