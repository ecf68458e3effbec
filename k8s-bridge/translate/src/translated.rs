//! The result of translating one object: its action and its warnings.

use std::fmt;
use std::net::IpAddr;

use holdfast_k8s_objects::ObjectRef;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::command::{Extended, PoolOptions};
use holdfast_statemachine::{Action, Range};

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
    /// The first action, if there is any.
    pub action: Option<Action>,
    /// The actions that follow it, for the networks of a StatefulSet or a Pod.
    pub further: Vec<Action>,
    /// The fields that only an `Action::Extended` has.
    pub extension: Extension,
    /// Warnings for the object's author.
    pub warnings: Vec<Warning>,
    /// The invalid annotations for which the last accepted values apply.
    pub unread: Vec<FieldProblem>,
}

/// The addresses that a pool or a Node keeps from being allocated, a pool's options, and whether an
/// Egress is zonal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extension {
    pub(super) exclude: Vec<Range>,
    pub(super) options: PoolOptions,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) is_zonal: bool,
}

impl Extension {
    /// Adds this extension to the object's action.
    pub fn of(self, action: Action) -> Action {
        match action {
            Action::PutPool(put) => Action::pool_with_options(put, self.exclude, self.options),
            Action::PutNode(put) => Action::node_at(put, self.addresses),
            Action::PutEgress(put) if self.is_zonal => Action::Extended(Extended::ZonalEgress(put)),
            action => action,
        }
    }
}
