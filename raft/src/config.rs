//! The configuration of a replica.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_api::connection::Connect;

use holdfast_statemachine::command::PutSettings;
use holdfast_statemachine::row::AllocationOrder;

use crate::error::Error;
use crate::storage::data_dir::EphemeralStorage;
use crate::storage::disk::FreeSpace;

/// The configuration of a replica.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The replica's name, unique in the Raft cluster. It must be in `initial_members` to bootstrap
    /// a cluster.
    pub name: String,
    /// The replica's data directory. Nothing else may write there.
    pub data_dir: PathBuf,
    /// `host:port` where the other replicas reach it.
    pub address: String,
    /// The name and `host:port` of each replica that bootstraps the Raft cluster. The first one
    /// coordinates. Only a replica that is not a member yet reads this.
    pub initial_members: Vec<(String, String)>,
    /// A replica bootstraps a Raft cluster only with replicas that have the same token.
    pub cluster_token: String,
    /// Bounds on proposals.
    pub limits: Limits,
    /// When snapshots are taken, and what is kept.
    pub snapshots: SnapshotPolicy,
    /// Raft's timeouts.
    pub timings: Timings,
    /// The disk watermark in bytes. While fewer than a quorum of voters have this much free, the
    /// leader accepts only commands that release something or report a Node's state. Below a
    /// quarter of it, the leader accepts none.
    pub disk_watermark: u64,
    /// The policy for a `data_dir` on overlayfs or tmpfs.
    pub ephemeral_storage: EphemeralStorage,
    /// How long the leader waits, once all members support a newer cluster version, before it
    /// raises the version.
    pub rollback_window: Duration,
    /// Whether data that belongs to a removed member is moved away, so that the replica starts empty.
    pub has_self_repair: bool,
    /// The order of a new ledger. An upgraded or restored one keeps its own.
    pub allocation_order: Option<AllocationOrder>,
    /// The settings of a new ledger, in the same way.
    pub initial_settings: PutSettings,
    /// No cluster is bootstrapped with this replica, for this reason, until
    /// [`Node::set_bootstrap_objection`](crate::Node::set_bootstrap_objection) withdraws it.
    pub bootstrap_objection: Option<String>,
    /// How free space is measured.
    pub free_space: FreeSpace,
    /// How the other replicas are reached.
    pub connect: Connect,
    /// How the log is written.
    #[doc(hidden)]
    pub log_writes: LogWrites,
}

/// Bounds on proposals. A proposal that exceeds one is refused at once and never queued.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of commands in one entry. An entry is applied atomically, so this bounds
    /// how long readers wait.
    pub entry_commands: usize,
    /// The maximum size of one entry, in bytes. An entry must fit into one append of 3 MiB with
    /// room to spare.
    pub entry_bytes: usize,
    /// The maximum number of queued commands.
    pub waiting_commands: usize,
    /// The maximum total size of the queued commands, in bytes.
    pub waiting_bytes: usize,
    /// The maximum number of entries that are proposed and not yet applied. A second one keeps the
    /// disk busy while the followers acknowledge the first.
    pub entries_in_flight: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            entry_commands: 256,
            entry_bytes: 1 << 20,
            waiting_commands: 16_384,
            waiting_bytes: 16 << 20,
            entries_in_flight: 1,
        }
    }
}

/// When snapshots are taken, and what is kept.
#[derive(Clone, Debug)]
pub struct SnapshotPolicy {
    /// A snapshot is taken after this many entries since the last one.
    pub entries: u64,
    /// A snapshot is taken after this many bytes of log since the last one.
    pub log_bytes: u64,
    /// Entries kept in the log before a snapshot's last one. After a short outage, a replica
    /// catches up from them and needs no snapshot.
    pub keep_entries: u64,
    /// The number of snapshot files to keep; at least 1.
    pub keep_files: usize,
}

impl Default for SnapshotPolicy {
    fn default() -> SnapshotPolicy {
        SnapshotPolicy {
            entries: 100_000,
            log_bytes: 64 << 20,
            keep_entries: 1_000,
            keep_files: 2,
        }
    }
}

/// Raft's timeouts.
#[derive(Clone, Debug)]
pub struct Timings {
    /// The time between two heartbeats. It should be longer than a round trip between the replicas.
    pub heartbeat: Duration,
    /// The minimum election timeout. For this long after its last contact with a leader, a replica
    /// neither starts an election nor votes for another. So it is also the length of the leader
    /// lease.
    pub election_min: Duration,
    /// The maximum election timeout. A replica without a leader starts an election by then, if a
    /// quorum would vote for it. A replica that has just started does not vote for this long.
    pub election_max: Duration,
    /// How long opening a connection to a peer may take; well below `election_min`.
    pub connect: Duration,
    /// How long sending and installing a snapshot may take.
    pub snapshot: Duration,
    /// The interval of housekeeping, and of bootstrap attempts.
    pub housekeeping: Duration,
    /// The time between two checks of the ledger's files. Each check reads them and writes a copy.
    pub file_check: Duration,
    /// The time between two checks of the ledger's invariants, and between two comparisons of the
    /// members' rows.
    pub row_check: Duration,
}

impl Default for Timings {
    fn default() -> Timings {
        Timings {
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_secs(1),
            election_max: Duration::from_millis(1_400),
            connect: Duration::from_millis(500),
            snapshot: Duration::from_hours(1),
            housekeeping: Duration::from_millis(500),
            file_check: Duration::from_hours(1),
            row_check: Duration::from_hours(1),
        }
    }
}

/// How the log is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogWrites {
    /// raft-log's thread writes in parallel with replication to the followers.
    #[default]
    Queued,
    /// raft-log's thread writes and the caller blocks. A simulation needs this, because its clock
    /// does not advance while a thread outside its runtime works.
    Awaited {
        /// The delay before the leader's own proposals are written, to simulate a slow disk.
        leader_delay: Duration,
    },
}

/// The maximum size of the entries in one append, which keeps the append below
/// [`MESSAGE_BYTES_MAX`].
pub(crate) const APPEND_BYTES_MAX: usize = 3 << 20;
/// The largest message that a replica sends or accepts, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 8 << 20;

impl NodeConfig {
    /// A configuration with the default bounds and timeouts.
    pub fn new(
        name: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        address: impl Into<String>,
    ) -> NodeConfig {
        NodeConfig {
            name: name.into(),
            data_dir: data_dir.into(),
            address: address.into(),
            initial_members: Vec::new(),
            cluster_token: String::new(),
            limits: Limits::default(),
            snapshots: SnapshotPolicy::default(),
            timings: Timings::default(),
            disk_watermark: 256 << 20,
            ephemeral_storage: EphemeralStorage::default(),
            rollback_window: Duration::ZERO,
            has_self_repair: false,
            allocation_order: None,
            initial_settings: PutSettings::default(),
            bootstrap_objection: None,
            free_space: FreeSpace::default(),
            connect: Connect::default(),
            log_writes: LogWrites::default(),
        }
    }

    /// Checks that the values are within their bounds and consistent with each other.
    pub fn validate(&self) -> Result<(), Error> {
        let bad = |key, why: &str| {
            Err(Error::Config {
                key,
                why: why.to_owned(),
            })
        };

        if self.name.is_empty() {
            return bad("name", "must not be empty");
        }
        for (i, (name, address)) in self.initial_members.iter().enumerate() {
            if name.is_empty() || address.is_empty() {
                return bad("initial_members", "each member needs a name and an address");
            }
            if self.initial_members[..i]
                .iter()
                .any(|(n, a)| n == name || a == address)
            {
                return bad("initial_members", "names and addresses must be unique");
            }
        }

        let limits = &self.limits;
        if limits.entry_commands == 0
            || limits.entries_in_flight == 0
            || limits.waiting_commands == 0
        {
            return bad(
                "limits",
                "limits on commands and entries must be at least 1",
            );
        }
        if limits.entry_bytes == 0 || limits.entry_bytes > APPEND_BYTES_MAX * 2 / 3 {
            return bad("limits.entry_bytes", "1 to 2097152");
        }

        if self.snapshots.entries == 0
            || self.snapshots.log_bytes == 0
            || self.snapshots.keep_files == 0
        {
            return bad(
                "snapshots",
                "entries, log_bytes and keep_files must be at least 1",
            );
        }

        let timings = &self.timings;
        if timings.heartbeat.is_zero() || timings.election_min < timings.heartbeat * 2 {
            return bad(
                "timings.election_min",
                "must be at least twice the heartbeat",
            );
        }
        // A replica starts an election no sooner than a heartbeat after the minimum: see
        // `PreVote::run_election_timer`.
        if timings.election_max
            < timings.election_min + timings.heartbeat.max(Duration::from_millis(100))
        {
            return bad(
                "timings.election_max",
                "must exceed election_min by at least one heartbeat, and by at least 100 ms",
            );
        }

        Ok(())
    }
}
