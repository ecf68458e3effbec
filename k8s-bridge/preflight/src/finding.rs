//! The result of one preflight check, with its remedy.

use serde::Serialize;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The subject of the check.
    pub about: String,
    /// The observed state.
    pub found: String,
    /// The remedy, as a sentence or as shell commands. `None` if the check passed.
    pub todo: Option<String>,
}

impl Finding {
    /// A check that passed.
    pub fn passed(about: impl Into<String>, found: impl Into<String>) -> Finding {
        Finding {
            about: about.into(),
            found: found.into(),
            todo: None,
        }
    }

    /// A check that failed, with its remedy.
    pub fn failed(
        about: impl Into<String>,
        found: impl Into<String>,
        todo: impl Into<String>,
    ) -> Finding {
        Finding {
            about: about.into(),
            found: found.into(),
            todo: Some(todo.into()),
        }
    }

    /// A check whose subject could not be read.
    pub fn unknown(about: impl Into<String>, error: &str) -> Finding {
        // The message of an API server error contains its status code.
        let todo = if error.split([' ', ':']).any(|word| word == "403") {
            "use a kubeconfig with RBAC permission to read it"
        } else {
            "check that kubectl can read it with the same kubeconfig, and run preflight again"
        };
        Finding::failed(about, format!("cannot be read: {error}"), todo)
    }
}
