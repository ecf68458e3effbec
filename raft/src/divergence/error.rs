//! The error of a row comparison.

use std::sync::Arc;

use holdfast_statemachine::store::StoreError;
use openraft::errors::{ClientWriteError, RaftError};
use tokio::task::JoinError;
use tonic::Status;

use crate::error::ProposeError;
use crate::types::TypeConfig;

/// Why the members' rows were not compared, or one member's rows were not read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CompareError {
    #[error("another comparison is in progress")]
    InProgress,
    #[error("the contacted replica is not the leader")]
    NotLeader,
    #[error(transparent)]
    Watermark(ProposeError),
    #[error(transparent)]
    MarkNotWritten(Box<RaftError<TypeConfig, ClientWriteError<TypeConfig>>>),
    #[error("the replica no longer has its rows as of entry {index}")]
    MarkExpired { index: u64 },
    #[error(transparent)]
    Store(Arc<StoreError>),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("no longer a member")]
    NotMember,
    #[error("{}", .0.message())]
    Call(#[from] Status),
    #[error("timed out")]
    TimedOut,
}
