//! The result of one preflight check, with its remedy.

use serde::Serialize;

/// What was found about one thing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// What it is about.
    pub about: String,
    /// What was found.
    pub found: String,
    /// What to do, as a sentence or as commands of a shell. `None` if it is as it must be.
    pub todo: Option<String>,
}

impl Finding {
    /// Something that is as it must be.
    pub fn fit(about: impl Into<String>, found: impl Into<String>) -> Finding {
        Finding { about: about.into(), found: found.into(), todo: None }
    }

    /// Something that must be put right.
    pub fn unfit(about: impl Into<String>, found: impl Into<String>, todo: impl Into<String>) -> Finding {
        Finding { about: about.into(), found: found.into(), todo: Some(todo.into()) }
    }

    /// Something that could not be read.
    pub fn unknown(about: impl Into<String>, error: &str) -> Finding {
        // An error of the API server is described with its status code.
        let todo = if error.split([' ', ':']).any(|word| word == "403") {
            "use a kubeconfig with RBAC permission to read it"
        } else {
            "check that kubectl can read it with the same kubeconfig, and run preflight again"
        };
        Finding::unfit(about, format!("cannot be read: {error}"), todo)
    }
}
