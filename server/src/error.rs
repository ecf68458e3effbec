//! Errors that prevent a replica from starting or running.

/// Why a replica cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A flag, a variable, the configuration file, or a file that they name is invalid.
    #[error("{0}")]
    Config(String),
    /// The replica has failed.
    #[error("{0}")]
    Replica(String),
    /// An operating system error.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

impl From<holdfast_raft::Error> for Error {
    fn from(error: holdfast_raft::Error) -> Error {
        match error {
            holdfast_raft::Error::Config { key, why } => {
                Error::Config(format!("{}: {why}", key.replace('_', "-")))
            }
            error => Error::Replica(error.to_string()),
        }
    }
}
