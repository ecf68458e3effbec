//! The errors of this crate, with names and numbers in their fields.

use std::path::PathBuf;

use holdfast_statemachine::StoreError;
use holdfast_statemachine::codec::CodecError;
use holdfast_statemachine::rules::Rules;

use crate::types::NodeId;

/// The command that empties a replica's data directory. Unlike deleting the files, it can be
/// undone.
pub(crate) const SET_ASIDE_COMMAND: &str = "`holdfast snapshot set-aside --data-dir DIR`";

/// Recovery instructions for a replica whose data is unusable. A sole member has no peer to copy
/// from.
fn recovery_advice(name: &str) -> String {
    format!(
        "check `holdfast status`. If the other members have a leader, run {SET_ASIDE_COMMAND}, start this replica, and run \
         `holdfast member replace {name}`. If they have none, see `holdfast recover --help`. If this is the only \
         member, run `holdfast snapshot restore FILE --replace --data-dir DIR` with the newest backup or file of \
         DIR/snapshots. None of these deletes data"
    )
}

/// The remedy if an error is about permissions, and otherwise nothing.
fn permission_advice(error: &std::io::Error) -> &'static str {
    if error.kind() == std::io::ErrorKind::PermissionDenied {
        ": the replica's user must own the data directory and all files in it, as after `chown -R USER DIR`"
    } else {
        ""
    }
}

/// Why a replica cannot start, or must stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory of the replica could not be read or written.
    #[error("{what} {}: {source}{}", path.display(), permission_advice(source))]
    Io {
        /// The operation that failed, such as `read`.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
    /// Another process has the data directory open.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// New data would be created on an ephemeral file system.
    #[error(
        "data-dir: {} is on {file_system}, which a reboot or a restart can erase: use a persistent volume, or set \
         HOLDFAST_REQUIRE_PERSISTENT_STORAGE=false if this file system does persist",
        path.display()
    )]
    EphemeralStorage {
        /// The data directory.
        path: PathBuf,
        /// The type of its file system.
        file_system: &'static str,
    },
    /// A file is corrupt.
    #[error("{} is damaged at byte {offset}: {why}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where the damage begins, in bytes from the file's start.
        offset: u64,
        /// A description of the corruption.
        why: String,
    },
    /// The data directory belongs to another replica.
    #[error("{} belongs to replica {found}, not to {name}", path.display())]
    OtherReplica {
        /// The file that names the other replica.
        path: PathBuf,
        /// The name in that file.
        found: String,
        /// The name configured.
        name: String,
    },
    /// The replica has voted or stored entries, and its log is gone. It must not rejoin under its
    /// old ID, because it has forgotten its votes.
    #[error(
        "{} is missing or empty, but this replica has used it before: if it is on a volume of its own, mount that and \
         restart. If the log is lost for good, {}",
        path.display(),
        recovery_advice(name)
    )]
    LogLost {
        /// Where the log should be.
        path: PathBuf,
        /// The replica's name.
        name: String,
    },
    /// The ledger's store failed.
    #[error("ledger store: {0}")]
    Store(String),
    /// The log begins after the last entry that the ledger and the snapshots have.
    #[error(
        "the log is compacted up to entry {purged}, and neither the ledger nor a snapshot has those entries: if they \
         are on a volume of their own, mount that and restart. If they are lost for good, {}",
        recovery_advice(name)
    )]
    LogGap {
        /// The last index that was purged from the log.
        purged: u64,
        /// The replica's name.
        name: String,
    },
    /// The entries of an archive do not continue the ledger.
    #[error("entry {wanted} is missing: the next one is {found}")]
    ArchiveGap {
        /// The expected index.
        wanted: u64,
        /// The archive's next index.
        found: u64,
    },
    /// An entry of the log does not decode.
    #[error("entry {index} cannot be read: {why}")]
    Undecodable {
        /// The entry's index.
        index: u64,
        /// The decoder's error.
        why: String,
    },
    /// Stored data, or data from a leader, needs a cluster version that this build does not
    /// support. It is left as it is.
    #[error(
        "this build supports cluster version {known}, but {place} is at cluster version {found}: run a newer build"
    )]
    NewerRules {
        /// The data that needs the newer cluster version.
        place: String,
        /// That cluster version.
        found: Rules,
        /// The newest cluster version that this build supports.
        known: Rules,
    },
    /// Stored data, or data that a leader sent, has a format that this build does not read. It is
    /// left as it is.
    #[error("{place}: {source}: run a build that supports this format")]
    NewerFormat {
        /// The data that has the newer format.
        place: String,
        /// Both format versions.
        source: CodecError,
    },
    /// This replica's ledger differs from the majority's at the same log index.
    #[error(
        "{}: {what}: this replica has stopped, and its data directory is kept for investigation; afterwards, {}",
        path.display(),
        recovery_advice(name)
    )]
    Diverged {
        /// The data directory.
        path: PathBuf,
        /// Where the ledgers differ.
        what: String,
        /// The replica's name.
        name: String,
    },
    /// The files of the ledger's store have lost data.
    #[error(
        "{}: {why}; the disk may be failing; the next start rebuilds the ledger from the snapshot and the log",
        dir.display()
    )]
    Rotten {
        /// The store's directory.
        dir: PathBuf,
        /// A description of the lost data.
        why: String,
    },
    /// This replica was removed from the Raft cluster.
    #[error(
        "{}: {what}: this replica has stopped, and its data directory is kept; to add it again, run {SET_ASIDE_COMMAND}, \
         start the replica, and run `holdfast member add {name} --address HOST:PORT`",
        path.display()
    )]
    Removed {
        /// The data directory.
        path: PathBuf,
        /// The Raft cluster, and the entry that removed the replica.
        what: String,
        /// The replica's name.
        name: String,
    },
    /// A restored Raft cluster has superseded this replica's.
    #[error(
        "{}: {what}: this replica has stopped; keep its data directory, which may be newer than the restored data; if \
         the restore was a mistake, stop the restored replica, remove the file `superseded` here, and restart; \
         otherwise start with a new, empty directory and run `holdfast member add {name} --address HOST:PORT`",
        path.display()
    )]
    Superseded {
        /// The data directory.
        path: PathBuf,
        /// Both Raft clusters, and the replica that was restored.
        what: String,
        /// The replica's name.
        name: String,
    },
    /// A restore from a snapshot has failed or was interrupted.
    #[error("{}: a restore did not finish: repeat `holdfast snapshot restore`", path.display())]
    HalfRestored {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory has the format of commit 19a7e00. It is left as it is.
    #[error(
        "{0} has the format of commit 19a7e00, and was left unchanged: stop all replicas, and run `holdfast migrate \
         --data-dir {0}` for one of them; see docs/operations/upgrade.md",
        path.display()
    )]
    FirstFormat {
        /// The data directory.
        path: PathBuf,
    },
    /// The log of a data directory of commit 19a7e00 has commands that its store lacks.
    #[error(
        "{}: the ledger ends at entry {applied} and the log at entry {last}, so the replica was not stopped cleanly: \
         start the replicas with the build of commit 19a7e00, stop all writes, wait until `holdfast status` shows one \
         revision, stop them with SIGTERM, and migrate again",
        path.display()
    )]
    NotCleanlyStopped {
        /// The data directory.
        path: PathBuf,
        /// The last entry that the store has.
        applied: u64,
        /// The last entry of the log.
        last: u64,
    },
    /// A value of the configuration is not allowed.
    #[error("{key}: {why}")]
    Config {
        /// The field of [`NodeConfig`](crate::NodeConfig).
        key: &'static str,
        /// The constraint that the value violates.
        why: String,
    },
    /// Raft stopped.
    #[error("Raft stopped: {0}")]
    Raft(String),
}

impl Error {
    pub(crate) fn io(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Error {
        let path = path.into();
        move |source| Error::Io { what, path, source }
    }

    /// Wraps an error of the ledger's store or of a snapshot. `place` names the data that was read.
    pub(crate) fn from_store_error(place: impl Into<String>, error: StoreError) -> Error {
        match error {
            StoreError::Rules { found, known } => Error::NewerRules {
                place: place.into(),
                found,
                known,
            },
            StoreError::Value { source, .. } if source.is_newer() => Error::NewerFormat {
                place: place.into(),
                source,
            },
            error => Error::Store(error.to_string()),
        }
    }

    pub(crate) fn undecodable_entry(index: u64, source: CodecError) -> Error {
        if source.is_newer() {
            return Error::NewerFormat {
                place: format!("entry {index}"),
                source,
            };
        }
        Error::Undecodable {
            index,
            why: source.to_string(),
        }
    }

    /// The error for an entry that activates a cluster version which this build does not support.
    pub(crate) fn unsupported_entry_version(index: u64, found: Rules) -> Error {
        let place = format!("the Raft cluster from entry {index} on");
        Error::NewerRules {
            place,
            found,
            known: holdfast_statemachine::rules::NEWEST,
        }
    }

    /// Whether the data is intact, but only a newer build can read it.
    pub(crate) fn needs_newer_build(&self) -> bool {
        matches!(self, Error::NewerRules { .. } | Error::NewerFormat { .. })
    }
}

/// Why a proposal has no outcome. Only after [`Unknown`](ProposeError::Unknown) may its commands
/// have been applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Too many commands are waiting already. Nothing was done; try again later.
    #[error("too many pending proposals ({commands} commands, {bytes} bytes)")]
    Overloaded {
        /// The number of queued commands.
        commands: usize,
        /// Their size in bytes.
        bytes: usize,
    },
    /// The commands do not fit into one entry. Nothing was done.
    #[error("{size} {unit} in one proposal; at most {max} are allowed")]
    TooLarge {
        /// The unit of `size` and `max`: `commands` or `bytes`.
        unit: &'static str,
        /// The size of the proposal.
        size: usize,
        /// The limit.
        max: usize,
    },
    /// Fewer than a quorum of the voters have enough free space for these commands. Nothing was
    /// done. Releases and deletions still succeed while a quorum has a quarter of the watermark
    /// free.
    #[error(
        "fewer than a quorum of replicas have {watermark} bytes of free disk space: {free:?}; free up space on their \
         disks"
    )]
    DiskFull {
        /// The free space that a quorum must have, in bytes.
        watermark: u64,
        /// The voters' names and their free space in bytes, where it is known.
        free: Vec<(String, Option<u64>)>,
    },
    /// The commands may or may not be applied, now or later. Repeating them is safe, because
    /// commands are idempotent.
    #[error("outcome unknown: {why}")]
    Unknown {
        /// The cause.
        why: String,
    },
    /// The commands were not proposed before the deadline. Nothing was done.
    #[error("timed out before the write was proposed: {why}")]
    Deadline {
        /// The reason for the last failed attempt.
        why: String,
    },
    /// This replica does not lead, and the proposal must not be forwarded. Nothing was done.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// This replica is not a cluster member yet. Nothing was done.
    #[error("not ready: {why}")]
    NotReady {
        /// The condition that the replica is waiting for.
        why: String,
    },
    /// This replica is stopping. Nothing was done.
    #[error("this replica is stopping")]
    Stopping,
}

/// Why a linearizable read is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No read index was confirmed before the deadline.
    #[error("timed out waiting for a linearizable read: {why}")]
    Deadline {
        /// The reason for the last failed attempt.
        why: String,
    },
    /// This replica is not a cluster member yet.
    #[error("not ready: {why}")]
    NotReady {
        /// The condition that the replica is waiting for.
        why: String,
    },
    /// This replica is stopping.
    #[error("this replica is stopping")]
    Stopping,
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// No member has this name.
    #[error("no member is named {name}")]
    Unknown {
        /// The name.
        name: String,
    },
    /// The member that was to be replaced has its data.
    #[error("{name} is a member and still has its data: there is nothing to replace")]
    NothingToReplace {
        /// The member's name.
        name: String,
    },
    /// The Raft cluster's state does not allow the change.
    #[error("{why}")]
    Refused {
        /// The reason.
        why: String,
    },
    /// The replica's build does not support the current cluster version.
    #[error(
        "{name} supports cluster version {known}, but the cluster is at version {in_force}: run it with a newer build"
    )]
    Rules {
        /// The replica's name.
        name: String,
        /// The newest cluster version that its build supports; 0 if it does not report one.
        known: Rules,
        /// The current cluster version.
        in_force: Rules,
    },
    /// The change was not complete before the deadline. It may still complete, and repeating it is
    /// safe.
    #[error("timed out: {why}")]
    Deadline {
        /// The step that did not finish.
        why: String,
    },
    /// This replica is not a cluster member yet.
    #[error("not ready: {why}")]
    NotReady {
        /// The condition that the replica is waiting for.
        why: String,
    },
}
