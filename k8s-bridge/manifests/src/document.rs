//! One YAML or JSON document, not yet parsed as a Kubernetes kind.

use serde_json::Value;

/// The output of the YAML and JSON parsers.
#[derive(Debug)]
pub(super) struct Document {
    pub value: Value,
    /// The 1-based line on which it begins; 0 in JSON.
    pub line: u64,
    /// A message for each duplicate key. The last value wins.
    pub duplicates: Vec<String>,
}

impl Document {
    pub(super) fn duplicate_key_message(key: &str) -> String {
        format!("duplicate key {:?}", &key[..key.floor_char_boundary(200)])
    }
}
