//! Store errors.

use std::io;
use std::path::{Path, PathBuf};

use crate::codec::CodecError;
use crate::{Revision, Rules};

/// An error of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process, or another [`Store`](super::Store) of this one, has it open.
    #[error("{} is in use by another process", dir.display())]
    InUse {
        /// The store's directory.
        dir: PathBuf,
    },
    /// The operating system refused something.
    #[error("{}: cannot {what}: {source}", path.display())]
    Io {
        /// The operation: `create`, `rename`, ...
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// sled could not read or write.
    #[error("sled: {0}")]
    Sled(#[from] sled::Error),
    /// A stored value is not what its key says, or could not be written.
    #[error("value of {key}: {source}")]
    Value {
        /// The key, in readable form.
        key: String,
        /// The underlying error.
        source: CodecError,
    },
    /// The data was written under a cluster version that this build does not support. It is left as
    /// it is.
    #[error("the data is at cluster version {found}; this build supports up to version {known}")]
    Rules {
        /// The cluster version in effect there.
        found: Rules,
        /// The newest that this build knows.
        known: Rules,
    },
    /// The database has a layout that this build does not know. It is left as it is.
    #[error(
        "the database has layout {found}; this build reads up to {known}: run the newer build that wrote it"
    )]
    Layout {
        /// The version of its layout.
        found: u32,
        /// The newest that this build knows.
        known: u32,
    },
    /// The stored data is inconsistent.
    #[error("{0}")]
    Damaged(String),
    /// The files of an open store are corrupt: see
    /// [`Store::check_files`](super::Store::check_files).
    #[error("the database files are corrupt; affected row kinds: {}", kinds.join(", "))]
    Rotten {
        /// The kinds of rows that differ or cannot be read, as in [`Key`](crate::Key), or
        /// `History`.
        kinds: Vec<&'static str>,
    },
    /// An earlier write failed, so memory and disk may differ. The store takes no more writes until
    /// it is opened again.
    #[error("the store is read-only because an earlier write failed")]
    Failed,
    /// The change right after that revision is no longer in the history.
    #[error(
        "the history after revision {after} is compacted: the oldest revision is {oldest}, the latest {newest}"
    )]
    TooOld {
        /// The requested revision.
        after: Revision,
        /// The oldest change kept. If none is kept, one more than `newest`.
        oldest: Revision,
        /// The latest change.
        newest: Revision,
    },
    /// A snapshot file that is damaged or incomplete, or no snapshot at all.
    #[error("snapshot {}, byte {at}: {why}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The offset of the invalid block.
        at: u64,
        /// The reason.
        why: String,
    },
    /// So much changed while a snapshot was written that more old values had to be set aside than
    /// allowed. The store is not affected, and another snapshot can be taken.
    #[error(
        "too many writes during a snapshot: {bytes} bytes of old values exceed the limit of {allowed}"
    )]
    SnapshotOverrun {
        /// How many bytes were set aside.
        bytes: usize,
        /// [`Options::aside_bytes`](super::Options::`aside_bytes`).
        allowed: usize,
    },
    /// Another snapshot was installed while this one was written.
    #[error("the store was replaced while its snapshot was written")]
    SnapshotReplaced,
}

impl StoreError {
    /// Whether the data was written by a newer build. It is left as it is then.
    pub fn is_newer(&self) -> bool {
        match self {
            StoreError::Rules { .. } | StoreError::Layout { .. } => true,
            StoreError::Value { source, .. } => source.is_newer(),
            _ => false,
        }
    }

    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
        move |source| StoreError::Io {
            what,
            path: path.to_owned(),
            source,
        }
    }
}
