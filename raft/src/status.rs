//! The status of a replica, and its view of the Raft cluster.

use std::time::Duration;

use holdfast_statemachine::Revision;
use holdfast_statemachine::rules::{FLOOR, NEWEST, Rules};

use crate::types::{ClusterId, NodeId};

/// The status of a replica, and its view of the Raft cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The cluster ID; `None` before bootstrap.
    pub cluster: Option<ClusterId>,
    /// This replica's id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// `host:port` where the other replicas reach it.
    pub address: String,
    /// Whether it is a cluster member yet.
    pub phase: Phase,
    /// Its Raft role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The leader, while this replica is in contact with it.
    pub leader: Option<MemberId>,
    /// The last index in its log.
    pub last_log: Option<u64>,
    /// The last index known to be committed.
    pub committed: Option<u64>,
    /// The last index applied.
    pub applied: Option<u64>,
    /// The last index in its newest snapshot.
    pub snapshot: Option<u64>,
    /// The last index that was purged from its log.
    pub purged: Option<u64>,
    /// The local ledger's revision.
    pub revision: Revision,
    /// The cluster version, and what blocks a newer one.
    pub rules: RulesStatus,
    /// The size of the log on disk, in bytes.
    pub log_bytes: u64,
    /// By how many milliseconds this replica's clock is ahead of the ledger's. `None` until it has
    /// applied a proposal since the start. A proposal that it applied late counts as skew until the
    /// next one.
    pub clock_skew_ms: Option<i64>,
    /// The free space on its data disk, in bytes.
    pub free_bytes: u64,
    /// Whether it is the leader, and refuses commands because too few voters have disk space.
    pub disks_full: bool,
    /// The type of the file system that has its data, if a reboot or a restart can erase it.
    pub ephemeral_storage: Option<&'static str>,
    /// Whether its ledger failed its latest regular check.
    pub ledger_broken: bool,
    /// Whether it leads, and has found rows that differ while no majority agrees.
    pub rows_disputed: bool,
    /// The staleness bound of a local read; see [`Node::staleness`](crate::Node::staleness).
    pub staleness: Option<Duration>,
    /// The members, ordered by name.
    pub members: Vec<MemberStatus>,
}

/// Whether a replica is a cluster member yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It waits for the other initial members, to bootstrap the Raft cluster.
    Forming {
        /// The condition that bootstrap is waiting for.
        why: String,
    },
    /// Its data directory is empty, and the Raft cluster already exists. It waits for `member add`
    /// or `member replace`.
    Outside {
        /// Instructions for the operator, with the command to run.
        why: String,
    },
    /// It is a cluster member.
    Member,
}

/// A replica's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is not a cluster member yet.
    None,
    /// It receives entries and does not vote.
    Learner,
    /// It votes, and follows a leader if there is one.
    Follower,
    /// It is running an election, or it was elected and has lost its lease.
    Candidate,
    /// It leads.
    Leader,
    /// It is stopping or has failed.
    Stopped,
}

/// A member's id, name and address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberId {
    /// Its id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// `host:port` where the other replicas reach it.
    pub address: String,
}

/// A member as this replica sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct MemberStatus {
    /// Its id, name and address.
    pub id: MemberId,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it leads.
    pub leader: bool,
    /// Whether this replica cannot reach it. Only a replica without a leader checks that.
    pub unreachable: bool,
    /// The last index up to which its log is known to match the leader's. Only the leader knows it.
    pub matched: Option<u64>,
    /// Its free space in bytes at the last poll. Only the leader knows it.
    pub free_bytes: Option<u64>,
    /// Its build at the last poll. Only the leader knows it.
    pub build: Option<Build>,
    /// Whether this replica has learned since its start that the member's ledger differs from the
    /// majority's.
    pub diverged: bool,
}

/// The build that a replica runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    /// The newest cluster version that it supports.
    pub rules: Rules,
    /// Its release version, for display.
    pub version: String,
}

impl Build {
    pub(crate) fn current() -> Build {
        // No release below the floor is built for the system tests.
        let seems_old = cfg!(debug_assertions) && std::env::var_os("FAILPOINT_OLD_BUILD").is_some();

        Build {
            rules: if seems_old { FLOOR - 1 } else { NEWEST },
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

/// The cluster version at a replica, and what blocks a newer one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulesStatus {
    /// The current cluster version.
    pub in_force: Rules,
    /// The newest cluster version that this replica's build supports.
    pub known: Rules,
    /// The reasons why the cluster version is below the newest one that any member supports. Only
    /// the leader knows them.
    pub held_back: Vec<HeldBack>,
}

/// A reason why the cluster version is not raised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeldBack {
    /// A member's build does not support it.
    Member {
        /// Its name.
        name: String,
        /// The newest cluster version that its build supports; `None` if it is unreachable or
        /// reports none.
        known: Option<Rules>,
    },
    /// An operator has set a hold.
    Operator {
        /// The newest cluster version that the setting allows.
        hold: Rules,
    },
    /// All members support it, but the upgrade may still be rolled back.
    RollbackWindow {
        /// The time until the version is raised.
        remaining: Duration,
    },
}
