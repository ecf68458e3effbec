//! The memory limit for parsing manifests, shared by all files and documents of one input.
//!
//! Sizes are slight overestimates. Most bytes stay counted after their document is dropped, so the budget also bounds
//! the parsing time.

use serde_json::Value;

/// The memory limit for a parsed input, in bytes. Ordinary objects reach [`FILE_MAX`](super::FILE_MAX) first, and the
/// process stays below 1 GiB.
pub const PARSED_MAX: usize = 512 << 20;
/// The maximum nesting depth of lists and objects. The parsers, and all code that walks a value, recurse.
pub(super) const NESTING_MAX: usize = 100;

/// A value or a key, in a container that may be half empty.
const VALUE: usize = 80;
/// The first node of a map's B-tree.
const MAP: usize = 640;
/// An object that is kept, with its place and its command.
pub(super) const OBJECT: usize = 2_048;
/// The cost factor for text that an alias repeats. No file size bounds it, and it may be copied and escaped later.
const REPEATED: usize = 8;

/// An error in parsing a document.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unread {
    Spent,
    /// The document is invalid. The message has the position.
    Invalid(String),
}

/// The memory that has been charged so far, in bytes.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: usize,
    /// The part of `used` that is refunded when the current document is dropped.
    maps: usize,
}

impl Budget {
    pub(super) fn is_spent(&self) -> bool {
        self.spent > PARSED_MAX
    }

    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), Unread> {
        self.spent = self.spent.saturating_add(bytes);
        if self.is_spent() { Err(Unread::Spent) } else { Ok(()) }
    }

    /// Charges for a scalar, a key or an empty container.
    pub(super) fn value(&mut self, text: usize) -> Result<(), Unread> {
        self.spend(VALUE + text)
    }

    /// Charges for the first field of a map.
    pub(super) fn map(&mut self) -> Result<(), Unread> {
        self.maps += MAP;
        self.spend(MAP)
    }

    /// Clones a value for use at this nesting depth, if the budget allows that.
    pub(super) fn copy(&mut self, value: &Value, depth: usize) -> Result<Value, Unread> {
        self.pay_for_copy(value, depth).map(|()| value.clone())
    }

    fn pay_for_copy(&mut self, value: &Value, depth: usize) -> Result<(), Unread> {
        if depth > NESTING_MAX {
            return Err(Unread::Invalid(format!("aliases nest deeper than {NESTING_MAX} levels")));
        }
        self.value(REPEATED * value.as_str().map_or(0, str::len))?;
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.pay_for_copy(item, depth + 1)),
            Value::Object(fields) if !fields.is_empty() => {
                self.map()?;
                fields.iter().try_for_each(|(key, value)| {
                    self.value(REPEATED * key.len())?;
                    self.pay_for_copy(value, depth + 1)
                })
            }
            _ => Ok(()),
        }
    }

    /// Refunds the maps of a document that is dropped.
    pub(super) fn end_document(&mut self) {
        if !self.is_spent() {
            self.spent -= std::mem::take(&mut self.maps);
        }
    }
}
