//! The error result of the CNI specification.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The specification's error codes. Those from 100 on are left to plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The plugin does not support this version, or the version lacks the command.
    IncompatibleVersion = 1,
    /// The configuration has a key that the plugin does not know.
    UnsupportedField = 2,
    /// The attachment is not known.
    UnknownContainer = 3,
    /// A variable of the environment is missing or wrong.
    InvalidVariable = 4,
    /// A file or a socket cannot be used.
    Io = 5,
    /// The input is not JSON.
    Undecodable = 6,
    /// A value of the configuration is not allowed.
    InvalidConfiguration = 7,
    /// The call may succeed later.
    TryAgainLater = 11,
    /// The plugin cannot serve ADD.
    NotAvailable = 50,
    /// CHECK found other addresses than the attachment has.
    OtherAddresses = 100,
}

impl Code {
    /// An error of this code.
    pub fn because(self, why: impl fmt::Display) -> Error {
        Error {
            code: self as u32,
            msg: why.to_string(),
        }
    }

    /// An error of this code about the value of a field.
    pub fn not_allowed(
        self,
        field: &str,
        value: impl fmt::Display,
        allowed: impl fmt::Display,
    ) -> Error {
        self.because(format_args!(
            "{field}: {value} is not allowed; expected {allowed}"
        ))
    }

    /// An error about a value that cannot be deserialized. The cause says what was expected.
    pub(crate) fn malformed(
        self,
        field: &str,
        value: impl fmt::Display,
        cause: &serde_json::Error,
    ) -> Error {
        self.because(format_args!("{field}: {value} is malformed: {cause}"))
    }
}

/// The error result of a CNI call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// A [`Code`]. It is a number, so that a plugin can pass on the codes of a newer agent.
    pub code: u32,
    /// The full message. `kubectl describe pod` shows it.
    pub msg: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.msg)
    }
}

impl std::error::Error for Error {}
