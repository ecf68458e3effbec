//! The UIDs that identify objects in the ledger.

use holdfast_k8s_objects::{Kind, ObjectMeta};
use holdfast_statemachine::Name;

/// An object's UID. One that does not come from the Kubernetes API gets `<namespace>/<name>` or
/// `<name>`.
pub(super) fn uid(kind: Kind, metadata: &ObjectMeta) -> Name {
    match &metadata.uid {
        Some(uid) if !uid.is_empty() => uid.clone(),
        _ if kind.namespaced() => format!("{}/{}", metadata.namespace(), metadata.name).into(),
        _ => metadata.name.clone(),
    }
}
