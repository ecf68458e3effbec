//! The cached form of one object.

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::{Manager, Object};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::command::PutPool;
use holdfast_statemachine::{Action, Name};
use serde_json::Value;

/// One version of an object that the API server has.
#[derive(Clone, Debug, PartialEq)]
pub struct Live {
    /// The object, or why it cannot be read.
    pub object: Result<Object, FieldProblem>,
    /// Its UID.
    pub uid: Name,
    /// Its version.
    pub resource_version: Name,
    /// `metadata.generation`, if its kind counts it.
    pub generation: Option<i64>,
    /// `status` of the kinds that the bridge writes. It is null for the others.
    pub status: Value,
    /// Who wrote what, of the kinds that the bridge writes.
    pub managers: Vec<Manager>,
}

impl Live {
    /// What the object asks of the ledger, if its Namespace has no annotations.
    pub fn asked(&self) -> Option<Action> {
        translate::translate(self.object.as_ref().ok()?, None).ok()?.action
    }

    /// What a pool asks of the ledger.
    pub fn asked_pool(&self) -> Option<PutPool> {
        match self.asked()? {
            Action::PutPool(put) => Some(put),
            _ => None,
        }
    }
}

/// Whether one resourceVersion of an object is newer than another. If one of them is not a number, nobody knows.
pub fn is_newer(one: &str, other: &str) -> bool {
    matches!((one.parse::<u64>(), other.parse::<u64>()), (Ok(one), Ok(other)) if one > other)
}
