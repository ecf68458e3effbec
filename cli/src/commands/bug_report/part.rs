//! The result of one read for the report.

use std::fmt::Display;

use serde::Serialize;
use serde_json::{Value, json};

/// One JSON file of the report, or why it is missing.
pub(super) struct Part {
    pub(super) path: String,
    pub(super) content: Result<Value, String>,
}

impl Part {
    pub(super) fn new(
        path: impl Into<String>,
        content: Result<impl Serialize, impl Display>,
    ) -> Part {
        Part {
            path: path.into(),
            content: content
                .map(|value| json!(value))
                .map_err(|error| error.to_string()),
        }
    }
}
