//! `metadata.managedFields`: which field manager wrote which field.

use holdfast_statemachine::Name;
use serde::Deserialize;
use serde_json::Value;

/// The name under which Holdfast writes objects.
pub const FIELD_MANAGER: &str = "holdfast";

/// One item of `metadata.managedFields`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manager {
    /// The field manager's name.
    #[serde(default)]
    pub manager: Name,
    /// `status`, or empty for the object itself.
    #[serde(default)]
    pub subresource: Name,
    /// The time of its last write.
    #[serde(default)]
    pub time: Option<jiff::Timestamp>,
    /// The fields that it owns.
    #[serde(default, rename = "fieldsV1")]
    pub fields: Value,
}

impl Manager {
    /// Whether this is Holdfast, on any replica.
    pub fn is_holdfast(&self) -> bool {
        &*self.manager == FIELD_MANAGER
    }

    /// Whether it owns a field of the object, such as `["spec", "egressIP"]`.
    pub fn owns(&self, path: &[&str]) -> bool {
        path.iter()
            .try_fold(&self.fields, |fields, name| fields.get(format!("f:{name}")))
            .is_some()
    }
}
