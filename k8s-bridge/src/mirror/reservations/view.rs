//! The cached fields of one Reservation.

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Manager};
use holdfast_statemachine::Name;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::Value;

/// One version of a Reservation that the API server has.
#[derive(Clone, Debug)]
pub struct View {
    pub uid: Name,
    pub resource_version: Name,
    pub generation: i64,
    /// The UIDs of its owners.
    pub owners: Vec<Name>,
    /// Its status. It is null before the first one is written.
    pub status: Value,
    pub managers: Vec<Manager>,
}

impl View {
    /// Reduces an object to its cached form, keyed by its StatefulSet.
    pub fn from_object(mut object: DynamicObject) -> (Key, View) {
        let text = |text: Option<String>| Name::from(text.unwrap_or_default());
        let key = Key {
            kind: Kind::StatefulSet,
            namespace: text(object.namespace()),
            name: text(object.metadata.name.take()),
        };
        let managers =
            serde_json::to_value(object.managed_fields()).and_then(serde_json::from_value);
        let view = View {
            uid: text(object.metadata.uid.take()),
            resource_version: text(object.metadata.resource_version.take()),
            generation: object.metadata.generation.unwrap_or_default(),
            owners: object
                .owner_references()
                .iter()
                .map(|owner| owner.uid.as_str().into())
                .collect(),
            status: object.data.get_mut("status").map_or_default(Value::take),
            managers: managers.unwrap_or_default(),
        };
        (key, view)
    }
}
