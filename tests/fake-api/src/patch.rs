//! Applies patches as kube-apiserver does.

use http::HeaderValue;
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PatchType {
    /// RFC 7386, which replaces a list as a whole.
    Merge,
    /// Merges `conditions` by their type. The keys of other lists are not known here.
    Strategic,
}

impl PatchType {
    pub fn from_header(content_type: Option<&HeaderValue>) -> PatchType {
        match content_type {
            Some(name) if name == "application/strategic-merge-patch+json" => PatchType::Strategic,
            _ => PatchType::Merge,
        }
    }

    pub fn apply(self, target: &mut Value, patch: Value) {
        let Value::Object(patch) = patch else {
            *target = patch;
            return;
        };
        if !target.is_object() {
            *target = json!({});
        }

        let fields = target.as_object_mut().expect("is an object");
        for (name, value) in patch {
            let is_keyed = self == PatchType::Strategic && name == "conditions";
            match (fields.get_mut(&name), value) {
                (_, Value::Null) => drop(fields.remove(&name)),
                (Some(Value::Array(conditions)), Value::Array(patches)) if is_keyed => {
                    self.merge_conditions(conditions, patches);
                }
                (_, value) => self.apply(fields.entry(name).or_insert(Value::Null), value),
            }
        }
    }

    fn merge_conditions(self, conditions: &mut Vec<Value>, patches: Vec<Value>) {
        for patch in patches {
            match conditions
                .iter_mut()
                .find(|condition| condition["type"] == patch["type"])
            {
                Some(condition) => self.apply(condition, patch),
                None => conditions.push(patch),
            }
        }
    }
}
