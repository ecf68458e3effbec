//! The limits for parsing manifests, shared by all files and documents of one input.
//!
//! Sizes are slight overestimates. Most bytes stay counted after their document is dropped, so the
//! budget also bounds the parsing time.

use serde_json::Value;

/// The memory limit for a parsed input, in bytes. Ordinary objects reach
/// [`FILE_MAX`](super::FILE_MAX) first, and the process stays below 1 GiB.
pub const PARSED_MAX: usize = 512 << 20;
/// The maximum nesting depth of lists and objects. The parsers, and all code that walks a value,
/// recurse.
pub(super) const NESTING_MAX: usize = 100;
/// The number of errors after which reading stops.
pub(super) const PROBLEMS_MAX: usize = 100;

/// A value or a key, in a container that may be half empty.
const VALUE_BYTES: usize = 80;
/// The first node of a map's B-tree.
const MAP_BYTES: usize = 640;
/// An object that is kept, with its place and its command.
pub(super) const OBJECT_BYTES: usize = 2_048;
/// The cost factor for text that an alias repeats. No file size bounds it, and it may be copied and
/// escaped later.
const REPEATED_TEXT_FACTOR: usize = 8;

/// An error in parsing a document.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ParseError {
    OverBudget,
    /// The document is invalid. The message has the position.
    Invalid(String),
}

/// The memory that has been charged so far, in bytes.
#[derive(Debug, Default)]
pub(super) struct Budget {
    used: usize,
    /// The part of `used` that is refunded when the current document is dropped.
    maps: usize,
}

impl Budget {
    pub(super) fn is_exhausted(&self) -> bool {
        self.used > PARSED_MAX
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), ParseError> {
        self.used = self.used.saturating_add(bytes);
        if self.is_exhausted() {
            Err(ParseError::OverBudget)
        } else {
            Ok(())
        }
    }

    /// Charges for a scalar, a key or an empty container.
    pub(super) fn charge_value(&mut self, text: usize) -> Result<(), ParseError> {
        self.charge(VALUE_BYTES + text)
    }

    /// Charges for the first field of a map.
    pub(super) fn charge_map(&mut self) -> Result<(), ParseError> {
        self.maps += MAP_BYTES;
        self.charge(MAP_BYTES)
    }

    /// Clones a value for use at this nesting depth, if the budget allows that.
    pub(super) fn clone_value(&mut self, value: &Value, depth: usize) -> Result<Value, ParseError> {
        self.charge_copy(value, depth).map(|()| value.clone())
    }

    fn charge_copy(&mut self, value: &Value, depth: usize) -> Result<(), ParseError> {
        if depth > NESTING_MAX {
            return Err(ParseError::Invalid(format!(
                "aliases nest deeper than {NESTING_MAX} levels"
            )));
        }
        self.charge_value(REPEATED_TEXT_FACTOR * value.as_str().map_or(0, str::len))?;
        match value {
            Value::Array(items) => items
                .iter()
                .try_for_each(|item| self.charge_copy(item, depth + 1)),
            Value::Object(fields) if !fields.is_empty() => {
                self.charge_map()?;
                fields.iter().try_for_each(|(key, value)| {
                    self.charge_value(REPEATED_TEXT_FACTOR * key.len())?;
                    self.charge_copy(value, depth + 1)
                })
            }
            _ => Ok(()),
        }
    }

    /// Refunds the maps of a document that is dropped.
    pub(super) fn end_document(&mut self) {
        if !self.is_exhausted() {
            self.used -= std::mem::take(&mut self.maps);
        }
    }
}
