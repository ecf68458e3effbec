//! Validation errors: the file, the object, the field, its value, and what is allowed.

use std::fmt::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;

use super::object_ref::ObjectRef;

/// Where an object was read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The file as named, or `-` for standard input.
    pub file: Arc<str>,
    /// The number of the document in its file, from 1; empty documents are not counted.
    pub document: usize,
    /// The line on which the document begins, from 1; 0 where it is not known (JSON).
    pub line: u64,
    /// Which item of a list in it: `items[2]`, `items[0].items[1]`; empty for the document itself.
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

/// A field of an object that does not hold what it may.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{object}: {}", self.message())]
pub struct FieldProblem {
    /// The object, as far as it is known.
    pub object: ObjectRef,
    /// The field's path: `spec.ipRanges[0].cidr`, `metadata.annotations[holdfast.dev/headroom]`.
    pub field: String,
    /// What it holds, as JSON, cut to 200 characters; `nothing` where it is missing.
    pub value: String,
    /// What would be allowed.
    pub allowed: String,
}

/// The [`FieldProblem::value`] of a missing field. It is not valid JSON, so no real value equals it.
const MISSING: &str = "nothing";

impl FieldProblem {
    /// The error without the object's name.
    pub fn message(&self) -> String {
        let FieldProblem { field, value, allowed, .. } = self;
        if value == MISSING {
            format!("{field}: missing: {allowed}")
        } else {
            format!("{field}: {value} is not allowed: {allowed}")
        }
    }

    /// A problem with a field that holds text.
    pub fn text(object: &ObjectRef, field: impl Into<String>, value: &str, allowed: impl Into<String>) -> Self {
        let value = Value::from(value);
        FieldProblem { object: object.clone(), field: field.into(), value: shown(&value), allowed: allowed.into() }
    }

    /// A problem with a field that is not there.
    pub fn missing(object: &ObjectRef, field: impl Into<String>, allowed: impl Into<String>) -> Self {
        let value = MISSING.to_owned();
        FieldProblem { object: object.clone(), field: field.into(), value, allowed: allowed.into() }
    }

    /// A field whose value is of another type than `expected`, which is named as serde or JSON Schema names it.
    pub fn mistyped(object: &ObjectRef, field: impl Into<String>, value: Option<&Value>, expected: &str) -> Self {
        let allowed = match expected {
            // YAML reads `no` as a truth value and `1.20` as a number where a text was meant.
            "string" | "a string" if matches!(value, Some(Value::Bool(_) | Value::Number(_))) => "a string, in quotes",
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
        let value = value.map_or_else(|| MISSING.to_owned(), shown);
        FieldProblem { object: object.clone(), field: field.into(), value, allowed: allowed.to_owned() }
    }
}

/// Adds a field's name to the path of what it is in. The names of annotations and labels stand in brackets, so that
/// their dots are not taken for steps.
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

/// Adds an item's position to the path of its list.
pub fn push_index(path: &mut String, index: usize) {
    write!(path, "[{index}]").expect("a String takes all that is written");
}

/// A value as JSON, cut to 200 characters.
pub fn shown(value: &Value) -> String {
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

/// Why manifests are refused.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// A file or directory cannot be read.
    #[error("{}: {error}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// What the operating system says.
        error: std::io::Error,
    },
    /// With this file, the input is larger than is read.
    #[error(
        "{file}: the files are larger than {limit} bytes in all: apply fewer at a time, each part as its own --set"
    )]
    TooLarge {
        /// The file as named.
        file: Arc<str>,
        /// The most that is read, in bytes.
        limit: u64,
    },
    /// More files than are read at once, or directories nested too deep.
    #[error("{}: {what}: at most {limit}", path.display())]
    TooMany {
        /// Where it was noticed.
        path: PathBuf,
        /// What there is too much of.
        what: &'static str,
        /// How many are allowed.
        limit: usize,
    },
    /// A document is neither YAML nor JSON, or is nested too deep, or has a duplicate key.
    #[error("{place}: {message}")]
    Syntax {
        /// The document.
        place: Place,
        /// What the parser says, with line and column.
        message: String,
    },
    /// A field does not hold what it may.
    #[error("{place}: {problem}")]
    Field {
        /// Where the object was read.
        place: Place,
        /// The field. Boxed: it is large, and a `Result` is as large as its error.
        problem: Box<FieldProblem>,
    },
    /// A field that the object's kind does not have.
    #[error("{place}: {object}: {field} is not a field of {}{}", object.kind, did_you_mean(nearest.as_deref()))]
    UnknownField {
        /// Where the object was read.
        place: Place,
        /// The object.
        object: ObjectRef,
        /// The field's path.
        field: String,
        /// The path of the field that has nearly the same name, if one does.
        nearest: Option<String>,
    },
    /// One object is given twice.
    #[error("{second}: duplicate {object}, first defined at {first}")]
    Duplicate {
        /// The object.
        object: ObjectRef,
        /// Where it was read first.
        first: Box<Place>,
        /// Where it was read again.
        second: Box<Place>,
    },
    /// An object cannot be written as text.
    #[error("failed to serialize as {format}: {message}")]
    Unwritable {
        /// YAML or JSON.
        format: &'static str,
        /// What the writer says.
        message: String,
    },
    /// The input takes too much memory once it is parsed.
    #[error(
        "{place}: the input takes more than {} MiB once it is parsed and its aliases are expanded: apply less at a \
         time, each part as its own --set",
        limit >> 20
    )]
    OverBudget {
        /// Where the budget ran out.
        place: Place,
        /// The budget, in bytes.
        limit: usize,
    },
    /// The rest of the input was not read.
    #[error("stopped after {errors} errors")]
    Stopped {
        /// How many were found.
        errors: usize,
    },
}

/// The end of a sentence about an unknown name.
pub fn did_you_mean(nearest: Option<&str>) -> String {
    nearest.map(|nearest| format!("; did you mean {nearest}?")).unwrap_or_default()
}
