//! One YAML or JSON document, not yet parsed as a Kubernetes kind.

use serde_json::Value;

/// What both parsers make.
#[derive(Debug)]
pub(super) struct Document {
    pub value: Value,
    /// Where it begins, from 1; 0 in JSON.
    pub line: u64,
    /// A message for each key that was given again. The last value counts.
    pub duplicates: Vec<String>,
}

impl Document {
    /// The beginning of such a message.
    pub(super) fn duplicate(key: &str) -> String {
        format!("duplicate key {:?}", &key[..key.floor_char_boundary(200)])
    }
}
