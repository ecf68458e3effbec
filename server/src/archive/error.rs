//! Archive errors.

/// Why an archive cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The directory or bucket returned an error, or timed out.
    #[error(transparent)]
    Store(#[from] object_store::Error),
    /// A file cannot be copied.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The replica's snapshot or log cannot be read.
    #[error(transparent)]
    Replica(#[from] holdfast_raft::Error),
}
