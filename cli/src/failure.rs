//! The CLI's errors and their exit codes.

use std::fmt::Display;
use std::io;

use holdfast_api::{ClientError, escape};
use holdfast_k8s_objects::problem::{FieldProblem, Problem};
use holdfast_raft::Error as ReplicaError;
use holdfast_server::Error as ServerError;
use holdfast_server::archive::ArchiveError;
use holdfast_server::wire::Invalid;

/// The error of a subcommand.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The controller is unreachable, or refused the call.
    #[error("{}", escape::line(.0))]
    Client(#[from] ClientError),
    /// The ledger or Kubernetes refused a request.
    #[error("{}", escape::line(.0))]
    Refused(String),
    /// Several requests were refused.
    #[error("{}", join_escaped_lines(.0))]
    Refusals(Vec<String>),
    /// Manifests that cannot be read: nothing of them was applied.
    #[error("{}\nnothing was applied", join_escaped_lines(.0))]
    Manifests(Vec<Problem>),
    /// Manifests that contradict each other: nothing of them was applied.
    #[error("{}\nnothing was applied", join_escaped_lines(.0))]
    Objects(Vec<FieldProblem>),
    /// A result cannot be serialized in the requested format.
    #[error("{0}")]
    Unwritable(#[from] Problem),
    /// The command line or the configuration is wrong.
    #[error("{0}")]
    Usage(String),
    /// A response that this release cannot decode.
    #[error("invalid response from the controller: {0}")]
    Answer(#[from] Invalid),
    /// A replica in this process failed.
    #[error("{0}")]
    Replica(String),
    /// The reader of standard output went away, as `head` does.
    #[error("standard output is closed")]
    Closed,
    /// Standard output or another file cannot be written or read.
    #[error("{0}")]
    Io(io::Error),
}

impl Failure {
    /// 0: success, 1: refused, 2: usage error, 3: no replica is reachable or there is no quorum,
    /// 4: the outcome of a write is unknown.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::Closed => 0,
            Failure::Client(error) => error.exit_code(),
            Failure::Refused(_)
            | Failure::Refusals(_)
            | Failure::Manifests(_)
            | Failure::Objects(_)
            | Failure::Unwritable(_)
            | Failure::Replica(_)
            | Failure::Io(_) => 1,
            Failure::Usage(_) => 2,
            Failure::Answer(_) => 3,
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Io(error)
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Failure {
        match error {
            ServerError::Config(why) => Failure::Usage(why),
            ServerError::Replica(why) => Failure::Replica(why),
            ServerError::Io(error) => error.into(),
        }
    }
}

impl From<ReplicaError> for Failure {
    fn from(error: ReplicaError) -> Failure {
        ServerError::from(error).into()
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Failure {
        Failure::Replica(format!("archive: {error}"))
    }
}

/// One line for each item.
pub fn join_escaped_lines(problems: &[impl Display]) -> String {
    problems
        .iter()
        .map(escape::line)
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn each_refusal_stays_on_one_line() {
    assert_eq!(Failure::Refused("a\nb".to_owned()).to_string(), "a\\nb");
    assert_eq!(
        Failure::Refusals(vec!["a\nb".to_owned(), "c".to_owned()]).to_string(),
        "a\\nb\nc"
    );
}
