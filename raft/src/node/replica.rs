//! A replica: its files, opened at startup, and the components that run once it is a cluster
//! member.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use holdfast_statemachine::Store;
use holdfast_statemachine::store::Options;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::running::Running;
use crate::config::NodeConfig;
use crate::divergence::{Checkpoints, Marks, ensure_not_diverged};
use crate::election::LeaderContact;
use crate::error::Error;
use crate::fitness::FitnessMonitor;
use crate::lifecycle::{Lifecycle, Tasks};
use crate::log::LogStore;
use crate::membership::cluster_version::MemberBuilds;
use crate::membership::rollback_window::RollbackWindow;
use crate::membership::{DuplicateRestoreCheck, ensure_not_removed, ensure_not_superseded};
use crate::network::{JoinClient, Peers};
use crate::snapshot::{SnapshotDir, SnapshotTransfers, name_snapshot};
use crate::state_machine::StateMachine;
use crate::status::Phase;
use crate::storage::applied::{Applied, Position};
use crate::storage::data_dir::{
    ClusterRecord, DirLock, Identity, PreviousMembers, ensure_not_first_format,
    ensure_not_half_restored,
};
use crate::storage::delays::DiskDelays;
use crate::storage::disk::{DataDisk, DiskReserve, Watermark};
use crate::telemetry::Telemetry;
use crate::time::leader_clock::wall_clock_ms;
use crate::time::wall_clock::WallClock;
use crate::types::{NodeId, Raft, StoredMembership};

/// Why a call has failed, by the peer's name and address.
pub(crate) type UnreachablePeers = BTreeMap<(String, String), String>;

/// A replica's state, shared by the handle, the peer service and the bootstrap task.
pub(crate) struct Replica {
    pub(crate) config: NodeConfig,
    /// Starts as [`NodeConfig::bootstrap_objection`].
    pub(crate) bootstrap_objection: parking_lot::Mutex<Option<String>>,
    pub(crate) identity: Identity,
    pub(crate) previous_members: PreviousMembers,
    pub(crate) log: LogStore,
    pub(crate) store: Arc<Store>,
    pub(crate) snapshots: Arc<SnapshotDir>,
    pub(crate) transfers: Arc<SnapshotTransfers>,
    pub(crate) peers: Peers,
    pub(crate) unreachable_peers: Mutex<UnreachablePeers>,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) marks: Arc<Marks>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) disk: DataDisk,
    pub(crate) delays: DiskDelays,
    pub(crate) fitness: Arc<FitnessMonitor>,
    /// The file system of the data directory, if the status warns of it.
    pub(crate) ephemeral_storage: Option<&'static str>,
    pub(crate) reserve: Arc<DiskReserve>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) builds: Arc<MemberBuilds>,
    pub(crate) rollback_window: Arc<RollbackWindow>,
    pub(crate) started: Instant,
    pub(crate) clock: WallClock,
    /// Whether this replica had voted or stored an entry before it started.
    pub(crate) has_prior_state: bool,
    /// Shared while openraft handles an append, and exclusive while this replica votes.
    pub(crate) appending: Arc<tokio::sync::RwLock<()>>,
    pub(crate) phase: watch::Sender<Phase>,
    /// The term in which this replica leads; see [`Leadership`](crate::election::Leadership).
    pub(crate) leader_term: watch::Sender<Option<u64>>,
    /// The term in which it also serves.
    pub(crate) serving_term: watch::Sender<Option<u64>>,
    pub(crate) lifecycle: Lifecycle,
    /// The cluster that this replica belongs to. Held while it joins one.
    pub(crate) cluster_record: tokio::sync::Mutex<Option<ClusterRecord>>,
    /// The state machine, until openraft gets it.
    pub(crate) machine: Mutex<Option<StateMachine>>,
    pub(crate) running: OnceLock<Running>,
    /// openraft, for the network that it owns.
    pub(crate) raft: Arc<OnceLock<Raft>>,
    pub(crate) tasks: Tasks,
    _lock: DirLock,
}

impl Replica {
    /// Opens all files of a replica. A ledger's store that is damaged is rebuilt. A log that is
    /// damaged is an error, and so is data of a newer build.
    pub(crate) fn open(config: NodeConfig) -> Result<(Replica, Option<ClusterRecord>), Error> {
        config.validate()?;
        let dir = config.data_dir.clone();
        ensure_not_first_format(&dir)?;
        let ephemeral_storage = config.ephemeral_storage.check(&dir)?;
        if let Some(file_system) = ephemeral_storage {
            tracing::warn!(path = %dir.display(), file_system, "a reboot or a restart can erase the data directory");
        }

        // The lock comes first. A log that another process is writing looks like one that a crash
        // cut short.
        let lock = DirLock::acquire(&dir)?;
        ensure_not_diverged(&dir, &config.name)?;
        ensure_not_removed(&dir, &config.name)?;
        ensure_not_superseded(&dir, &config.name)?;
        ensure_not_half_restored(&dir)?;

        // On a full disk the reserve has to go before anything is written.
        let disk = DataDisk::new(&config.free_space, &dir);
        let reserve = Arc::new(DiskReserve::open(&dir, &disk));

        let identity = Identity::load_or_create(&dir, &config.name)?;
        let group = ClusterRecord::load(&dir)?;
        let log = LogStore::open(&dir.join("log"), &dir.join("log-used"), &config.name)?;
        let log = log.with_writes(config.log_writes, identity.node);
        let snapshots = Arc::new(SnapshotDir::open(
            &dir.join("snapshots"),
            config.snapshots.keep_files,
        )?);
        let store = Arc::new(open_store(&dir, &config.name, &log, &snapshots)?);
        let machine = StateMachine::new(store.clone(), snapshots.clone())?;

        let operations = store.operations().clone();
        let log = log
            .with_telemetry(machine.telemetry())
            .with_operations(operations.clone(), machine.delays.clone());

        let peers = Peers::new(config.connect.clone(), config.timings.connect);
        if let Some(group) = &group {
            peers.set_cluster(group.cluster);
        }

        let lifecycle = Lifecycle::default();
        let replica = Replica {
            bootstrap_objection: config.bootstrap_objection.clone().into(),
            transfers: Arc::default(),
            peers,
            unreachable_peers: Mutex::default(),
            applied: machine.subscribe_applied(),
            checkpoints: machine.checkpoints(),
            marks: machine.marks(),
            previous_members: PreviousMembers::load(&dir)?,
            telemetry: machine.telemetry(),
            contact: Arc::default(),
            disk: disk.with_operations(operations.clone()),
            delays: machine.delays.clone(),
            fitness: Arc::new(FitnessMonitor::new(
                operations,
                log.sync_times(),
                config.timings.election_min,
            )),
            ephemeral_storage,
            reserve,
            watermark: Arc::new(Watermark::new(&config.name, config.disk_watermark)),
            builds: Arc::default(),
            rollback_window: Arc::new(RollbackWindow::new(config.rollback_window)),
            started: Instant::now(),
            clock: WallClock::start(),
            has_prior_state: !log.is_unused(),
            appending: Arc::default(),
            phase: watch::Sender::new(Phase::Forming {
                why: "starting".to_owned(),
            }),
            leader_term: watch::Sender::new(None),
            serving_term: watch::Sender::new(None),
            cluster_record: tokio::sync::Mutex::new(group.clone()),
            machine: Mutex::new(Some(machine)),
            running: OnceLock::new(),
            raft: Arc::default(),
            tasks: Tasks::new(lifecycle.clone()),
            lifecycle,
            _lock: lock,
            config,
            identity,
            log,
            store,
            snapshots,
        };
        Ok((replica, group))
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.identity.node
    }

    /// `None` until this replica belongs to a cluster.
    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// See [`Node::has_leader`](crate::Node::has_leader).
    pub(crate) fn has_leader(&self) -> bool {
        let leads = self
            .running()
            .is_some_and(|running| running.leadership.term().is_some());
        let last_contact = self.contact.last_contact();
        leads || last_contact.is_some_and(|at| at.elapsed() < self.config.timings.election_max)
    }

    /// Why this replica is not a cluster member yet.
    pub(crate) fn not_ready_reason(&self) -> String {
        match &*self.phase.borrow() {
            Phase::Forming { why } | Phase::Outside { why } => why.clone(),
            Phase::Member => "starting".to_owned(),
        }
    }

    /// The last committed membership that this replica has applied.
    pub(crate) fn membership(&self) -> StoredMembership {
        Position::decode(self.store.position().as_deref())
            .unwrap_or_default()
            .membership
    }

    pub(crate) fn duplicate_restore_check(&self) -> DuplicateRestoreCheck {
        DuplicateRestoreCheck {
            node: self.node_id(),
            name: self.config.name.clone(),
            initial_members: self.config.initial_members.clone(),
            previous_members: self.previous_members.0.clone(),
            join_client: self.join_client(),
        }
    }

    pub(crate) fn join_client(&self) -> JoinClient {
        JoinClient {
            peers: self.peers.clone(),
            token: self.config.cluster_token.clone(),
            timings: self.config.timings.clone(),
        }
    }

    /// Only the first call returns `Some`.
    pub(crate) fn take_state_machine(&self) -> Option<StateMachine> {
        self.machine.lock().take()
    }
}

/// Opens the ledger's store. If the newest snapshot is ahead of it, the snapshot is installed,
/// because a restore and a replica outside its cluster read the ledger without openraft. Data of a
/// newer build, in the store or in the log, is an error and stays as it is.
pub(crate) fn open_store(
    data_dir: &Path,
    name: &str,
    log: &LogStore,
    snapshots: &SnapshotDir,
) -> Result<Store, Error> {
    let failed =
        |error| Error::from_store_error(format!("the data in {}", data_dir.display()), error);
    let options = Options {
        now_seconds: wall_clock_ms() / 1_000,
        ..Options::default()
    };
    let opened = Store::open(&data_dir.join("ledger"), options).map_err(failed)?;
    if let Some(aside) = opened.set_aside {
        let path = aside.path.display();
        let why = &aside.why;
        tracing::error!(%path, %why, "the ledger store was set aside; rebuilding it");
    }

    let store = opened.store;
    let position = Position::decode(store.position().as_deref())?;
    let mut applied = position.applied;
    if let Some((meta, file)) = snapshots.newest()
        && let Some(last) = meta.last_log_id
        && Some(last) >= applied
    {
        if Some(last) > applied {
            tracing::warn!(
                snapshot = name_snapshot(&meta),
                "the ledger is behind the newest snapshot; installing it"
            );
            store.install(&file.path).map_err(failed)?;
            applied = Some(last);
        }
        log.drop_if_replaced_by(last)
            .map_err(|error| Error::io("write", log.dir())(error))?;
    }

    log.check_versions_supported(applied)?;
    match log.purged() {
        Some(purged) if applied < Some(purged) => Err(Error::LogGap {
            purged: purged.index,
            name: name.to_owned(),
        }),
        _ => Ok(store),
    }
}
