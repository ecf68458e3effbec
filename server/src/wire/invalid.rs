//! The validation error for a message: the field, its value, and what is allowed.

use std::fmt;

/// The maximum bytes of a value that an [`Invalid`] quotes.
pub(super) const VALUE_MAX: usize = 256;

/// A field of a message whose value is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {value:?} is not allowed; expected {allowed}")]
pub struct Invalid {
    /// The field's path: `commands[3].put_pool.pool.name`.
    pub field: String,
    /// The value, truncated to 256 bytes.
    pub value: String,
    /// A description of the allowed values.
    pub allowed: String,
}

impl Invalid {
    /// An error for a field, with its value and a description of what is allowed.
    pub fn new(field: &str, value: impl fmt::Display, allowed: impl Into<String>) -> Invalid {
        let mut value = value.to_string();
        value.truncate(value.floor_char_boundary(VALUE_MAX));
        Invalid {
            field: field.to_owned(),
            value,
            allowed: allowed.into(),
        }
    }

    /// Prefixes the field's path with `parent`, the field of the outer message that contains it.
    #[must_use]
    pub fn within(mut self, parent: &str) -> Invalid {
        let dot = if self.field.is_empty() || self.field.starts_with('[') {
            ""
        } else {
            "."
        };
        self.field = format!("{parent}{dot}{}", self.field);
        self
    }
}

/// Adds the parent field to the path of a parse error.
pub trait Within<T> {
    /// See [`Invalid::within`].
    fn within(self, parent: &str) -> Result<T, Invalid>;
}

impl<T> Within<T> for Result<T, Invalid> {
    fn within(self, parent: &str) -> Result<T, Invalid> {
        self.map_err(|invalid| invalid.within(parent))
    }
}
