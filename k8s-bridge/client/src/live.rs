//! The cached form of one object.

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::{Manager, Object, PodKeys, PodProgress};
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::command::PutPool;
use holdfast_statemachine::{Action, Name};
use serde::Deserialize;
use serde_json::Value;

/// One version of an object from the API server.
#[derive(Clone, Debug, PartialEq)]
pub struct Live {
    /// The parsed object, or the parse error.
    pub object: Result<Object, FieldProblem>,
    /// `metadata.uid`.
    pub uid: Name,
    /// `metadata.resourceVersion`.
    pub resource_version: Name,
    /// `metadata.generation`, if its kind counts it.
    pub generation: Option<i64>,
    /// `status` of the kinds that the bridge writes, [a Pod's progress](Live::read_pod_progress), or
    /// the [mistaken keys](Live::read_pod_keys) of a StatefulSet. It is null for the others.
    pub status: Value,
    /// `metadata.managedFields` of the kinds that the bridge writes.
    pub managers: Vec<Manager>,
}

impl Live {
    /// The object's ledger action, ignoring its Namespace's annotations.
    pub fn desired_action(&self) -> Option<Action> {
        translate::translate(Accepted::default(), self.object.as_ref().ok()?, None, &())
            .ok()?
            .into_first_action()
    }

    /// The same for a pool.
    pub fn desired_pool(&self) -> Option<PutPool> {
        match self.desired_action()? {
            Action::PutPool { put, .. } => Some(put),
            _ => None,
        }
    }

    /// The progress of a Pod that asks for floating IPs, shows any, or lists their readiness gate,
    /// even misspelt.
    pub fn read_pod_progress(&self) -> Option<PodProgress> {
        Option::deserialize(&self.status).ok()?
    }

    /// The keys of a Pod or a StatefulSet. They may be left out if none is mistaken.
    pub fn read_pod_keys(&self) -> PodKeys {
        let mut keys = PodKeys::default();
        match &self.object {
            Ok(Object::Pod(_)) => {
                keys.misspelt_gates = self.read_pod_progress().unwrap_or_default().misspelt_gates;
            }
            Ok(Object::StatefulSet(_)) if !self.status.is_null() => {
                keys = PodKeys::deserialize(&self.status).unwrap_or_default();
            }
            _ => {}
        }
        keys
    }

    /// Whether an IPAMClaim has a `status.ips` that Holdfast did not write.
    pub fn has_user_written_ips(&self) -> bool {
        self.status["ips"].is_array()
            && !self
                .managers
                .iter()
                .any(|it| it.is_holdfast() && it.owns(&["status", "ips"]))
    }
}

/// Compares two resourceVersions. Returns `false` if either is not a number.
pub fn is_newer(one: &str, other: &str) -> bool {
    matches!((one.parse::<u64>(), other.parse::<u64>()), (Ok(one), Ok(other)) if one > other)
}
