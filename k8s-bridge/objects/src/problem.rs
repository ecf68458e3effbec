//! Validation errors: the file, the object, the field, its value, and what is allowed.

use std::fmt::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;

use super::object_ref::ObjectRef;

/// The location of an object in the input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The file as named, or `-` for standard input.
    pub file: Arc<str>,
    /// The number of the document in its file, from 1; empty documents are not counted.
    pub document: usize,
    /// The line on which the document begins, from 1; 0 where it is not known (JSON).
    pub line: u64,
    /// The path of the list item: `items[2]`, `items[0].items[1]`; empty for the document itself.
    pub item: String,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: document {}", self.file, self.document)?;
        if self.line > 0 {
            write!(f, " (line {})", self.line)?;
        }
        if !self.item.is_empty() {
            write!(f, ", {}", self.item)?;
        }
        Ok(())
    }
}

/// A field with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{object}: {}", self.message())]
pub struct FieldProblem {
    /// The object, as far as it is known.
    pub object: ObjectRef,
    /// The field's path: `spec.ipRanges[0].cidr`, `metadata.annotations[holdfast.dev/headroom]`.
    pub field: String,
    /// The value as JSON, truncated to 200 characters; `nothing` if it is missing.
    pub value: String,
    /// A description of the allowed values.
    pub allowed: String,
}

/// The [`FieldProblem::value`] of a missing field. It is not valid JSON, so no real value equals
/// it.
const MISSING: &str = "nothing";

impl FieldProblem {
    /// The error without the object's name.
    pub fn message(&self) -> String {
        let FieldProblem {
            field,
            value,
            allowed,
            ..
        } = self;
        if value == MISSING {
            format!("{field}: missing; expected {allowed}")
        } else {
            format!("{field}: {value} is not allowed; expected {allowed}")
        }
    }

    /// Creates the error for an invalid string value.
    pub fn invalid_text(
        object: &ObjectRef,
        field: impl Into<String>,
        value: &str,
        allowed: impl Into<String>,
    ) -> Self {
        let value = Value::from(value);
        FieldProblem {
            object: object.clone(),
            field: field.into(),
            value: to_truncated_json(&value),
            allowed: allowed.into(),
        }
    }

    /// Creates the error for a missing field.
    pub fn missing(
        object: &ObjectRef,
        field: impl Into<String>,
        allowed: impl Into<String>,
    ) -> Self {
        let value = MISSING.to_owned();
        FieldProblem {
            object: object.clone(),
            field: field.into(),
            value,
            allowed: allowed.into(),
        }
    }

    /// Creates the error for a value of the wrong type. `expected` is a type name of serde or JSON
    /// Schema.
    pub fn wrong_type(
        object: &ObjectRef,
        field: impl Into<String>,
        value: Option<&Value>,
        expected: &str,
    ) -> Self {
        let allowed = match expected {
            // YAML reads `no` as a boolean and `1.20` as a number where a string was intended.
            "string" | "a string" if matches!(value, Some(Value::Bool(_) | Value::Number(_))) => {
                "a string, in quotes"
            }
            "string" | "a string" => "a string",
            "boolean" | "a boolean" => "true or false",
            "integer" | "i64" => "an integer",
            "u32" => "an integer, 0 or more",
            "number" => "a number",
            "array" | "a sequence" => "a list",
            "object" | "a map" => "an object",
            other if other.starts_with("struct ") => "an object",
            other => other,
        };
        let value = value.map_or_else(|| MISSING.to_owned(), to_truncated_json);
        FieldProblem {
            object: object.clone(),
            field: field.into(),
            value,
            allowed: allowed.to_owned(),
        }
    }
}

/// Appends a field name to a path. Annotation and label keys go in brackets, so that their dots are
/// not mistaken for separators.
pub fn push_field(path: &mut String, name: &str) {
    if name.contains(['.', '/']) {
        write!(path, "[{name}]").expect("a String takes all that is written");
        return;
    }
    if !path.is_empty() {
        path.push('.');
    }
    path.push_str(name);
}

/// Appends a list index to a path.
pub fn push_index(path: &mut String, index: usize) {
    write!(path, "[{index}]").expect("a String takes all that is written");
}

/// Formats a value as JSON, truncated to 200 characters.
pub fn to_truncated_json(value: &Value) -> String {
    const LONGEST: usize = 200;
    // The value may be huge, so writing ends when the buffer is full.
    let mut buffer = std::io::Cursor::new([0; 4 * LONGEST + 4]);
    drop(serde_json::to_writer(&mut buffer, value));
    let text = String::from_utf8_lossy(buffer.get_ref());
    let text = text.trim_end_matches('\0');
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// An error in reading or writing manifests.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// A file or directory cannot be read.
    #[error("{}: {error}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// This file takes the input over the size limit.
    #[error(
        "{file}: the files are larger than {limit} bytes in all: apply fewer at a time, each part as its own --set"
    )]
    TooLarge {
        /// The file as named.
        file: Arc<str>,
        /// The size limit, in bytes.
        limit: u64,
    },
    /// There are too many files, or directories are nested too deeply.
    #[error("{}: {what}: at most {limit}", path.display())]
    TooMany {
        /// The path at which the limit was reached.
        path: PathBuf,
        /// The name of the limited quantity.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// A document is neither YAML nor JSON, or is nested too deep, or has a duplicate key.
    #[error("{place}: {message}")]
    Syntax {
        /// The document.
        place: Place,
        /// The parser's error, with line and column.
        message: String,
    },
    /// A field has an invalid value.
    #[error("{place}: {problem}")]
    Field {
        /// The object's location.
        place: Place,
        /// The field. Boxed: it is large, and a `Result` is as large as its error.
        problem: Box<FieldProblem>,
    },
    /// A field that the object's kind does not have.
    #[error("{place}: {object}: {field} is not a field of {}{}", object.kind, did_you_mean(nearest.as_deref()))]
    UnknownField {
        /// The object's location.
        place: Place,
        /// The object.
        object: ObjectRef,
        /// The field's path.
        field: String,
        /// The path of a known field with a similar name, if there is one.
        nearest: Option<String>,
    },
    /// An object is defined twice.
    #[error("{second}: duplicate {object}, first defined at {first}")]
    Duplicate {
        /// The object.
        object: ObjectRef,
        /// The location of the first definition.
        first: Box<Place>,
        /// The location of the second definition.
        second: Box<Place>,
    },
    /// An object cannot be serialized.
    #[error("failed to serialize as {format}: {message}")]
    Unwritable {
        /// YAML or JSON.
        format: &'static str,
        /// The serializer's error.
        message: String,
    },
    /// The input takes too much memory once it is parsed.
    #[error(
        "{place}: the input takes more than {} MiB once it is parsed and its aliases are expanded: apply less at a \
         time, each part as its own --set",
        limit >> 20
    )]
    OverBudget {
        /// The location at which the memory limit was reached.
        place: Place,
        /// The memory limit, in bytes.
        limit: usize,
    },
    /// The rest of the input was not read.
    #[error("stopped after {errors} errors")]
    Stopped {
        /// The number of errors found.
        errors: usize,
    },
}

/// The "did you mean" suffix of a message about an unknown name. Empty without a suggestion.
pub fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map_or_default(|nearest| format!("; did you mean {nearest}?"))
}
