//! Disaster recovery after the loss of a quorum: creates a one-member Raft cluster from what
//! remains of the old one.
//!
//! The replica and the cluster get new IDs, so that no old member can join. The whole log is
//! applied, including entries not known to be committed. The result becomes the new cluster's first
//! snapshot, at an index and a revision beyond any that the old cluster may have returned to a
//! client.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_statemachine::{Millis, Revision, Store};
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};

use super::replica::open_store;
use crate::divergence::ensure_not_diverged;
use crate::error::Error;
use crate::log::{LogStore, Segment};
use crate::snapshot::{SnapshotDir, to_raft_meta, verify_snapshot};
use crate::state_machine::StateMachine;
use crate::storage::applied::Position;
use crate::storage::data_dir::{
    ClusterRecord, DirLock, Identity, Marker, PreviousMembers, ensure_not_first_format,
    ensure_not_half_restored,
};
use crate::time::leader_clock::wall_clock_ms;
use crate::types::{ClusterId, Entry, LeaderId, LogId, Member, Membership, StoredMembership, Vote};

/// For `SnapshotDir::keep`: no leader sends snapshots during a restore, so none waits to be
/// installed.
const NO_PENDING_INSTALL: Option<u64> = Some(u64::MAX);

/// The files that a restore from a snapshot writes to a data directory.
const RESTORED_FILES: [&str; 7] = [
    "identity",
    "group",
    "former",
    "log",
    "log-used",
    "ledger",
    "snapshots",
];

/// The data directory of one surviving replica, opened for recovery.
pub struct Remains {
    data_dir: PathBuf,
    name: String,
    address: Option<String>,
    log: LogStore,
    store: Arc<Store>,
    snapshots: Arc<SnapshotDir>,
    /// Whether this data is known to include every write of the old cluster.
    is_lossless: bool,
    _lock: DirLock,
}

/// A summary of a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The replica's name.
    pub name: String,
    /// The cluster ID; `None` if the data came from a snapshot file.
    pub cluster: Option<ClusterId>,
    /// The names of the members.
    pub members: Vec<String>,
    /// The last entry of the log.
    pub last_log: u64,
    /// That entry's term.
    pub term: u64,
    /// The last entry applied to the ledger. Later ones are applied when the new Raft cluster is
    /// created.
    pub applied: u64,
    /// The ledger's revision at `applied`.
    pub revision: Revision,
    /// The ledger's time at `applied`, in milliseconds since the Unix epoch.
    pub time: Millis,
}

impl Remains {
    /// Opens and repairs the data directory of a stopped replica, as a start would. In the new Raft
    /// cluster the replica is at `address`, or at its previous address.
    pub fn open(data_dir: &Path, address: Option<String>) -> Result<Remains, Error> {
        ensure_not_first_format(data_dir)?;
        ensure_not_half_restored(data_dir)?;
        let missing = || Error::Config {
            key: "data_dir",
            why: format!("{} has no replica's data", data_dir.display()),
        };
        let identity = Identity::load(data_dir)?.ok_or_else(missing)?;
        let lock = DirLock::acquire(data_dir)?;
        ensure_not_diverged(data_dir, &identity.name)?;
        ClusterRecord::load(data_dir)?.ok_or_else(missing)?;
        Remains::open_locked(data_dir, identity.name, address, lock)
    }

    /// Copies a snapshot file into an empty data directory, for the replica of this name or else
    /// for the first member by name. Until the new Raft cluster is created, no replica starts
    /// there, and this may be repeated.
    pub fn from_snapshot(
        file: &Path,
        data_dir: &Path,
        name: Option<String>,
        address: Option<String>,
    ) -> Result<Remains, Error> {
        let meta = verify_snapshot(file, &format!("the snapshot {}", file.display()))?;
        let members = meta.last_membership.membership();
        let name = name
            .or_else(|| members.nodes().map(|(_, member)| member.name.clone()).min())
            .unwrap_or_default();
        if address.is_none() {
            find_member_address(members, &name)?;
        }
        let lock = DirLock::acquire(data_dir)?;
        begin_restoring(data_dir)?;
        let snapshots = SnapshotDir::open(&data_dir.join("snapshots"), 1)?;
        let part = snapshots.new_part_file();
        std::fs::copy(file, &part.path).map_err(Error::io("copy", file))?;
        let copied = std::fs::File::open(&part.path).and_then(|copy| copy.sync_all());
        copied.map_err(Error::io("sync", &part.path))?;
        snapshots.keep(&part, &meta, NO_PENDING_INSTALL)?;
        Remains::open_locked(data_dir, name, address, lock)
    }

    fn open_locked(
        data_dir: &Path,
        name: String,
        address: Option<String>,
        lock: DirLock,
    ) -> Result<Remains, Error> {
        let log = LogStore::open(&data_dir.join("log"), &data_dir.join("log-used"), &name)?;
        let snapshots = Arc::new(SnapshotDir::open(&data_dir.join("snapshots"), 1)?);
        let store = Arc::new(open_store(data_dir, &name, &log, &snapshots)?);
        Ok(Remains {
            data_dir: data_dir.to_owned(),
            name,
            address,
            log,
            store,
            snapshots,
            is_lossless: false,
            _lock: lock,
        })
    }

    /// Declares that no write is missing: the ledger keeps its revision, and its history gets no
    /// gap.
    pub(super) fn assume_lossless(self) -> Remains {
        Remains {
            is_lossless: true,
            ..self
        }
    }

    /// Summarizes the directory's current contents.
    pub fn summary(&self) -> Result<Summary, Error> {
        let applied = self.position()?.applied;
        let clock = self.store.read(|ledger| ledger.tables().clock());
        let last = self.log.last_log_id().max(applied);
        let mut members: Vec<_> = self
            .members()?
            .nodes()
            .map(|(_, member)| member.name.clone())
            .collect();
        members.sort();
        Ok(Summary {
            name: self.name.clone(),
            cluster: ClusterRecord::load(&self.data_dir)?.map(|group| group.cluster),
            members,
            last_log: last.map_or(0, |id| id.index),
            term: last.map_or(0, |id| id.leader_id.term),
            applied: applied.map_or(0, |id| id.index),
            revision: clock.revision,
            time: clock.time,
        })
    }

    /// Applies those entries of an archive that the ledger lacks. They have to follow it without a
    /// gap.
    pub async fn replay(&self, segment: &Segment) -> Result<(), Error> {
        let wanted = self.next_index()?;
        let mut entries = segment.entries()?;
        entries.retain(|entry| entry.log_id.index >= wanted);
        if let Some(found) = entries
            .first()
            .map(|entry| entry.log_id.index)
            .filter(|found| *found != wanted)
        {
            return Err(Error::ArchiveGap { wanted, found });
        }
        self.apply(entries).await
    }

    /// Makes the replica the only member of a new Raft cluster, whose index and revision are higher
    /// by at least `raise`. An interrupted restore may be repeated from the start.
    pub async fn found_group(mut self, raise: u64) -> Result<Summary, Error> {
        let members = self.members()?;
        let address = self
            .address
            .take()
            .map_or_else(|| find_member_address(&members, &self.name), Ok)?;
        let mut former = PreviousMembers::load(&self.data_dir)?;
        former.0.extend(members.nodes().map(|(node, _)| *node));
        let identity = Identity::new(&self.name);

        // From here on the replica cannot talk to its previous cluster, which the following steps
        // would corrupt.
        ClusterRecord::new(BTreeMap::new()).store(&self.data_dir)?;
        identity.store(&self.data_dir)?;
        former.store(&self.data_dir)?;

        loop {
            let entries = self.log.read_batch(self.next_index()?, u64::MAX)?;
            if entries.is_empty() {
                break;
            }
            self.apply(entries).await?;
        }

        let failed = |error| Error::Store(format!("the log cannot be written: {error}"));
        let voted = self
            .log
            .read_vote()
            .await
            .map_err(failed)?
            .map_or(0, |vote| vote.leader_id.term);
        let term = voted.max(self.summary()?.term) + 1;
        self.log
            .save_vote(&Vote::new(term, identity.node))
            .await
            .map_err(failed)?;

        let first = LogId::new(
            LeaderId {
                term,
                node_id: identity.node,
            },
            self.next_index()? + raise,
        );
        let member = Member {
            name: identity.name,
            address,
        };
        let only = Membership::from(BTreeMap::from([(identity.node, member)]));
        self.install_first_snapshot(
            &Position {
                applied: Some(first),
                membership: StoredMembership::new(Some(first), only),
            },
            raise,
        )?;
        self.log.purge(first).await.map_err(failed)?;

        for marker in [Marker::Removed, Marker::Superseded, Marker::Restoring] {
            marker.clear(&self.data_dir)?;
        }
        self.summary()
    }

    /// Writes the new cluster's first snapshot and installs it. Once it has its name, a start would
    /// install it, too.
    fn install_first_snapshot(&self, position: &Position, raise: u64) -> Result<(), Error> {
        let failed = |error| Error::from_store_error("the new Raft cluster's snapshot", error);
        let position = position
            .encode()
            .map_err(|error| Error::Store(error.to_string()))?;
        let part = self.snapshots.new_part_file();
        let info = if self.is_lossless {
            self.store
                .advance(&position)
                .and_then(|()| self.store.begin_snapshot().write_to(&part.path))
        } else {
            self.store
                .write_restored(&part.path, &position, raise, wall_clock_ms())
        };
        let info = info.map_err(failed)?;
        let file = self
            .snapshots
            .keep(&part, &to_raft_meta(&info)?, NO_PENDING_INSTALL)?;
        self.store.install(&file.path).map(drop).map_err(failed)
    }

    async fn apply(&self, entries: Vec<Entry>) -> Result<(), Error> {
        let machine = StateMachine::new(self.store.clone(), self.snapshots.clone())?;
        machine
            .apply_entries(entries)
            .await
            .map(drop)
            .map_err(|error| Error::Store(error.to_string()))
    }

    /// The members at the end of the log.
    fn members(&self) -> Result<Membership, Error> {
        let mut members = self.position()?.membership.membership().clone();
        let mut next = self.next_index()?;
        loop {
            let entries = self.log.read_batch(next, u64::MAX)?;
            if entries.is_empty() {
                return Ok(members);
            }
            for entry in entries {
                next = entry.log_id.index + 1;
                if let EntryPayload::Membership(later) = entry.payload {
                    members = later;
                }
            }
        }
    }

    fn position(&self) -> Result<Position, Error> {
        Position::decode(self.store.position().as_deref())
    }

    /// The index of the first entry that the ledger lacks.
    fn next_index(&self) -> Result<u64, Error> {
        Ok(self.position()?.applied.map_or(0, |id| id.index + 1))
    }
}

/// Marks a directory as being restored. Leftovers of an unfinished restore are removed, because
/// they may come from another snapshot.
fn begin_restoring(data_dir: &Path) -> Result<(), Error> {
    let is_repeated = Marker::Restoring.read(data_dir)?.is_some();
    for path in RESTORED_FILES
        .iter()
        .map(|name| data_dir.join(name))
        .filter(|path| path.exists())
    {
        if !is_repeated {
            let why = format!(
                "{} already has a replica's data: restore into an empty directory",
                data_dir.display()
            );
            return Err(Error::Config {
                key: "data_dir",
                why,
            });
        }
        let removed = if path.is_dir() {
            std::fs::remove_dir_all(&path)
        } else {
            std::fs::remove_file(&path)
        };
        removed.map_err(Error::io("remove", path))?;
    }
    Marker::Restoring
        .write(data_dir, "")
        .map_err(Error::io("write", data_dir))
}

/// Looks the member up by name, because an interrupted restore has changed its ID.
fn find_member_address(members: &Membership, name: &str) -> Result<String, Error> {
    let own = members
        .nodes()
        .find(|(_, member)| member.name == name)
        .map(|(_, member)| member.address.clone());
    own.ok_or_else(|| Error::Config {
        key: "address",
        why: format!("is required: the original Raft cluster had no member {name}"),
    })
}
