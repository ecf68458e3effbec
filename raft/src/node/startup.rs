//! Starts openraft and the components around it once a replica is a cluster member.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::housekeeping::Housekeeping;
use super::replica::Replica;
use super::running::Running;
use crate::config::NodeConfig;
use crate::divergence::{DivergenceDetector, FileCheck, RowComparer};
use crate::election::{Leadership, PreVote, Standing, Voter, probes, send_keep_alives};
use crate::error::Error;
use crate::membership::cluster_version::VersionUpgrader;
use crate::membership::floor::FloorCheck;
use crate::membership::poller::MemberPoller;
use crate::membership::{
    ChangeRouter, LeadershipTransfer, MemberChanger, RemovalCheck, Resignation, SupersededCheck,
};
use crate::network::Network;
use crate::network::members::Members;
use crate::request::read_index::{ReadIndex, ReadIndexRounds};
use crate::request::{ConfirmClock, GroupCommit, Proposer, ReadClocks, Timers};
use crate::snapshot::{ScheduleInputs, SnapshotSchedule};
use crate::state_machine::{Recency, StateMachine};
use crate::status::Phase;
use crate::storage::compaction::Compaction;
use crate::storage::data_dir::{ClusterRecord, read_bootstrap_version};
use crate::time::deadline::millis;
use crate::time::leader_lease::LeaderLease;
use crate::types::{LeaderId, Raft};

/// The length of openraft's own leader lease. `LeaderLease` and `Voter` keep the one that counts.
const ENDLESS_LEASE: Duration = Duration::from_hours(365 * 24);

impl Replica {
    /// Starts Raft for a cluster whose record is already on disk. The caller holds the lock of
    /// `cluster_record`.
    ///
    /// A restarted bootstrap may call this again with another cluster ID. Only the ID in messages
    /// changes then.
    pub(crate) async fn start_as_member(&self, group: &ClusterRecord) -> Result<(), Error> {
        self.peers.set_cluster(group.cluster);
        let Some(machine) = self.take_state_machine() else {
            return Ok(());
        };
        machine.set_recency(Recency {
            contact: self.contact.clone(),
            leader_term: self.leader_term.subscribe(),
        });

        let network = self.build_network();
        let raft = self.start_raft(machine, network.clone()).await?;
        let running = Startup::new(self, raft, network.lease.clone()).run(network);
        if self.running.set(running).is_err() {
            unreachable!("the state machine is taken once");
        }
        self.phase.send_replace(Phase::Member);
        tracing::info!(cluster = %group.cluster, node = self.node_id(), "this replica is a Raft cluster member");
        Ok(())
    }

    fn build_network(&self) -> Network {
        Network {
            peers: self.peers.clone(),
            node: self.node_id(),
            lease: Arc::default(),
            outages: Arc::default(),
            fitness: self.fitness.clone(),
            transfers: self.transfers.clone(),
            lifecycle: self.lifecycle.clone(),
            heartbeat: self.config.timings.heartbeat,
            lease_time: self.config.timings.election_min,
            applied: self.applied.clone(),
            started: self.started,
            raft: Arc::downgrade(&self.raft),
            telemetry: self.telemetry.clone(),
        }
    }

    async fn start_raft(&self, machine: StateMachine, network: Network) -> Result<Raft, Error> {
        let config = Arc::new(raft_config(&self.config)?);
        self.log
            .time_first_sync()
            .map_err(Error::io("write", self.log.dir()))?;

        let raft = Raft::new(self.node_id(), config, network, self.log.clone(), machine).await;
        let raft = raft.map_err(|error| Error::Raft(error.to_string()))?;
        drop(self.raft.set(raft.clone()));
        Ok(raft)
    }
}

/// Builds the components around openraft and spawns their tasks.
struct Startup<'a> {
    replica: &'a Replica,
    raft: Raft,
    members: Members,
    leadership: Arc<Leadership>,
}

impl Startup<'_> {
    fn new(replica: &Replica, raft: Raft, lease: Arc<LeaderLease>) -> Startup<'_> {
        let times = (
            replica.config.timings.election_min,
            replica.config.timings.election_max,
        );
        let (standing, watcher) = Standing::watch(&raft);
        replica.tasks.spawn(watcher);
        let leadership = Arc::new(Leadership::new(
            raft.clone(),
            standing,
            lease,
            times,
            [replica.leader_term.clone(), replica.serving_term.clone()],
            replica.applied.clone(),
        ));
        Startup {
            replica,
            members: Members::new(raft.clone()),
            raft,
            leadership,
        }
    }

    fn run(self, network: Network) -> Running {
        let Startup {
            replica,
            raft,
            leadership,
            ..
        } = &self;
        let limits = replica.config.limits.clone();
        let (group_commit, batcher) = GroupCommit::new(
            raft.clone(),
            replica.store.clone(),
            limits,
            leadership.subscribe(),
            replica.applied.clone(),
            self.build_clock_confirmer(),
            self.build_clock_reader(),
        );
        let (reads, rounds) =
            ReadIndex::new(self.build_read_index_rounds(), replica.applied.clone());
        let group_commit = Arc::new(group_commit);
        let reads = Arc::new(reads);
        let proposer = Arc::new(self.build_proposer(&group_commit, &reads));
        let pre_vote = Arc::new(self.build_pre_vote());
        let comparison = Arc::new(self.build_divergence_detector());
        let changer = Arc::new(self.build_member_changer(&group_commit));
        let member_changes = self.build_change_router(&changer);
        let housekeeping = self.build_housekeeping(&proposer, &changer, &comparison);

        let tasks = &replica.tasks;
        tasks.spawn(batcher);
        tasks.spawn(rounds);
        self.spawn_term_tracker();
        tasks.spawn(pre_vote.clone().run_election_timer());
        tasks.spawn(housekeeping.run());
        tasks.spawn(send_keep_alives(
            network,
            self.members.clone(),
            leadership.clone(),
        ));
        self.spawn_fitness_tasks(&group_commit);
        tasks.spawn(self.build_compaction().run());
        tasks.spawn(self.build_removal_check().run());
        tasks.spawn(self.build_superseded_check().run());
        tasks.spawn(self.build_timers(&group_commit).run());
        tasks.spawn(self.build_file_check().run());
        tasks.spawn(
            comparison
                .clone()
                .run(replica.store.clone(), replica.config.timings.row_check),
        );
        let Startup {
            raft,
            members,
            leadership,
            ..
        } = self;
        Running {
            raft,
            members,
            leadership,
            pre_vote,
            group_commit,
            proposer,
            reads,
            member_changes,
            comparison,
        }
    }

    /// The task also reports why openraft has stopped, unless it was asked to.
    fn spawn_term_tracker(&self) {
        let replica = self.replica;
        let tracker = self
            .leadership
            .clone()
            .track_term(replica.config.timings.heartbeat);
        let metrics = self.raft.metrics();
        let log = replica.log.clone();
        let lifecycle = replica.lifecycle.clone();

        replica.tasks.spawn(async move {
            tracker.await;
            if lifecycle.is_stopping() {
                return;
            }

            if let Some(why) = log.find_write_failure() {
                lifecycle.report_write_failure("the log", &why);
            } else if let Err(fatal) = &metrics.borrow_watched().running_state {
                lifecycle.report_fatal(fatal);
            } else {
                lifecycle.report_fatal(&"Raft exited");
            }
        });
    }

    fn spawn_fitness_tasks(&self, group_commit: &Arc<GroupCommit>) {
        let Replica {
            tasks,
            fitness,
            applied,
            peers,
            config,
            ..
        } = self.replica;
        let resignation = Resignation {
            transfer: self.build_leadership_transfer(group_commit),
            applied: applied.clone(),
            snapshots: self.replica.transfers.clone(),
            interval: config.timings.heartbeat,
        };

        tasks.spawn(resignation.run());
        tasks.spawn(probes::probe_apply(
            self.raft.clone(),
            applied.clone(),
            fitness.clone(),
        ));
        tasks.spawn(probes::probe_leader(
            self.members.clone(),
            peers.clone(),
            fitness.clone(),
        ));
        tasks.spawn(probes::log_fitness_changes(fitness.clone()));
    }

    fn build_compaction(&self) -> Compaction {
        let replica = self.replica;
        Compaction {
            store: replica.store.clone(),
            disk: replica.disk.clone(),
            disk_watermark: replica.config.disk_watermark,
            lifecycle: replica.lifecycle.clone(),
            failures: replica.telemetry.compactions_failed.clone(),
        }
    }

    fn build_read_index_rounds(&self) -> ReadIndexRounds {
        ReadIndexRounds {
            raft: self.raft.clone(),
            leadership: self.leadership.clone(),
            members: self.members.clone(),
            peers: self.replica.peers.clone(),
            heartbeat: self.replica.config.timings.heartbeat,
        }
    }

    fn build_proposer(&self, group_commit: &Arc<GroupCommit>, reads: &Arc<ReadIndex>) -> Proposer {
        let replica = self.replica;
        Proposer {
            node: replica.node_id(),
            group_commit: group_commit.clone(),
            reads: reads.clone(),
            leadership: self.leadership.clone(),
            members: self.members.clone(),
            applied: replica.applied.clone(),
            watermark: replica.watermark.clone(),
            contact: replica.contact.clone(),
            peers: replica.peers.clone(),
            lifecycle: replica.lifecycle.clone(),
            limits: replica.config.limits.clone(),
            timings: replica.config.timings.clone(),
        }
    }

    fn build_timers(&self, group_commit: &Arc<GroupCommit>) -> Timers {
        Timers {
            store: self.replica.store.clone(),
            applied: self.replica.applied.clone(),
            leadership: self.leadership.clone(),
            watermark: self.replica.watermark.clone(),
            group_commit: group_commit.clone(),
            timings: self.replica.config.timings.clone(),
        }
    }

    fn build_pre_vote(&self) -> PreVote {
        let replica = self.replica;
        PreVote {
            node: replica.node_id(),
            raft: self.raft.clone(),
            members: self.members.clone(),
            leadership: self.leadership.clone(),
            contact: replica.contact.clone(),
            voter: Voter {
                raft: self.raft.clone(),
                leadership: self.leadership.clone(),
                contact: replica.contact.clone(),
                appending: replica.appending.clone(),
                voted: parking_lot::Mutex::default(),
                own_request: parking_lot::Mutex::default(),
                election_min: replica.config.timings.election_min,
            },
            log: replica.log.clone(),
            handover: tokio::sync::watch::Sender::new(LeaderId {
                term: 0,
                node_id: 0,
            }),
            fitness: replica.fitness.clone(),
            peers: replica.peers.clone(),
            lifecycle: replica.lifecycle.clone(),
            timings: replica.config.timings.clone(),
            started: replica.started,
            has_prior_state: replica.has_prior_state,
        }
    }

    fn build_divergence_detector(&self) -> DivergenceDetector {
        let replica = self.replica;
        let rows = RowComparer {
            node: replica.node_id(),
            raft: self.raft.clone(),
            members: self.members.clone(),
            peers: replica.peers.clone(),
            leadership: self.leadership.clone(),
            watermark: replica.watermark.clone(),
            applied: replica.applied.clone(),
            marks: replica.marks.clone(),
            comparing: tokio::sync::Mutex::default(),
        };
        DivergenceDetector {
            rows,
            diverged: parking_lot::Mutex::default(),
            telemetry: replica.telemetry.clone(),
            checkpoints: replica.checkpoints.clone(),
            members: self.members.clone(),
            peers: replica.peers.clone(),
            lifecycle: replica.lifecycle.clone(),
            node: replica.node_id(),
            name: replica.config.name.clone(),
            data_dir: replica.config.data_dir.clone(),
            timeout: replica.config.timings.election_min,
        }
    }

    fn build_file_check(&self) -> FileCheck {
        let replica = self.replica;
        FileCheck {
            store: replica.store.clone(),
            disk: replica.disk.clone(),
            disk_watermark: replica.config.disk_watermark,
            lifecycle: replica.lifecycle.clone(),
            interval: replica.config.timings.file_check,
            skipped: replica.telemetry.file_checks_skipped.clone(),
        }
    }

    fn build_poller(&self) -> MemberPoller {
        MemberPoller {
            node: self.replica.node_id(),
            members: self.members.clone(),
            peers: self.replica.peers.clone(),
            disk: self.replica.disk.clone(),
            checkpoints: self.replica.checkpoints.clone(),
        }
    }

    fn build_clock_confirmer(&self) -> ConfirmClock {
        let poller = self.build_poller();
        let clock = self.replica.clock;
        Box::new(move || {
            let poller = poller.clone();
            Box::pin(async move { poller.confirm_clock(clock).await })
        })
    }

    fn build_clock_reader(&self) -> ReadClocks {
        let own_node = self.replica.node_id();
        let own_clock = self.replica.clock;
        let members = self.members.clone();
        let fitness = self.replica.fitness.clone();

        Box::new(move || {
            let read = |node| {
                if node == own_node {
                    own_clock.now_if_steady()
                } else {
                    fitness.find_peer_clock(node)
                }
            };
            members.voters().into_iter().map(read).collect()
        })
    }

    fn build_removal_check(&self) -> RemovalCheck {
        let replica = self.replica;
        RemovalCheck {
            node: replica.node_id(),
            name: replica.config.name.clone(),
            data_dir: replica.config.data_dir.clone(),
            store: replica.store.clone(),
            join_client: replica.join_client(),
            leadership: self.leadership.clone(),
            contact: replica.contact.clone(),
            lifecycle: replica.lifecycle.clone(),
            timings: replica.config.timings.clone(),
        }
    }

    fn build_superseded_check(&self) -> SupersededCheck {
        let replica = self.replica;
        SupersededCheck {
            node: replica.node_id(),
            name: replica.config.name.clone(),
            data_dir: replica.config.data_dir.clone(),
            raft: self.raft.clone(),
            join_client: replica.join_client(),
            duplicate_restore_check: replica.duplicate_restore_check(),
            contact: replica.contact.clone(),
            lifecycle: replica.lifecycle.clone(),
        }
    }

    fn build_member_changer(&self, group_commit: &Arc<GroupCommit>) -> MemberChanger {
        MemberChanger {
            node: self.replica.node_id(),
            address: self.replica.config.address.clone(),
            raft: self.raft.clone(),
            members: self.members.clone(),
            join_client: self.replica.join_client(),
            poller: self.build_poller(),
            applied: self.replica.applied.clone(),
            transfer: self.build_leadership_transfer(group_commit),
            changing: Arc::default(),
            chosen_successors: parking_lot::Mutex::default(),
        }
    }

    fn build_leadership_transfer(&self, group_commit: &Arc<GroupCommit>) -> LeadershipTransfer {
        LeadershipTransfer {
            node: self.replica.node_id(),
            raft: self.raft.clone(),
            members: self.members.clone(),
            leadership: self.leadership.clone(),
            group_commit: group_commit.clone(),
            peers: self.replica.peers.clone(),
            poller: self.build_poller(),
            fitness: self.replica.fitness.clone(),
            election_min: self.replica.config.timings.election_min,
        }
    }

    fn build_change_router(&self, changer: &Arc<MemberChanger>) -> ChangeRouter {
        ChangeRouter {
            changer: changer.clone(),
            leadership: self.leadership.clone(),
            members: self.members.clone(),
            peers: self.replica.peers.clone(),
            heartbeat: self.replica.config.timings.heartbeat,
        }
    }

    fn build_snapshot_schedule(&self) -> SnapshotSchedule {
        let replica = self.replica;
        let inputs = ScheduleInputs {
            raft: self.raft.clone(),
            log: replica.log.clone(),
            snapshots: replica.snapshots.clone(),
            transfers: replica.transfers.clone(),
            applied: replica.applied.clone(),
            disk: replica.disk.clone(),
        };
        SnapshotSchedule::new(
            inputs,
            replica.config.snapshots.clone(),
            replica.config.disk_watermark,
        )
    }

    fn build_housekeeping(
        &self,
        proposer: &Arc<Proposer>,
        changer: &Arc<MemberChanger>,
        comparison: &Arc<DivergenceDetector>,
    ) -> Housekeeping {
        let replica = self.replica;
        let version_upgrader = VersionUpgrader {
            store: replica.store.clone(),
            members: self.members.clone(),
            proposer: proposer.clone(),
            changing: changer.changing.clone(),
            timeout: replica.config.timings.election_max,
            window: replica.rollback_window.clone(),
            bootstrap_version: read_bootstrap_version(&replica.config.data_dir),
            initial_order: replica.config.allocation_order,
            initial_settings: replica.config.initial_settings.clone(),
            leadership: self.leadership.clone(),
            floor: FloorCheck::default(),
        };
        Housekeeping {
            snapshots: self.build_snapshot_schedule(),
            disk: replica.disk.clone(),
            reserve: replica.reserve.clone(),
            watermark: replica.watermark.clone(),
            leadership: self.leadership.clone(),
            poller: self.build_poller(),
            builds: replica.builds.clone(),
            comparison: comparison.clone(),
            version_upgrader,
            changer: changer.clone(),
            timings: replica.config.timings.clone(),
        }
    }
}

fn raft_config(config: &NodeConfig) -> Result<openraft::Config, Error> {
    let timings = &config.timings;
    let config = openraft::Config {
        cluster_name: config.name.clone(),
        heartbeat_interval: millis(timings.heartbeat),
        // `PreVote` decides when to start an election, also after a restart.
        enable_elect: false,
        enable_leader_restore: Some(false),
        election_timeout_min: millis(timings.election_min),
        election_timeout_max: millis(ENDLESS_LEASE),
        // A follower whose disk was reverted gets its entries again. Otherwise the leader would
        // resend the later ones without a pause, and go on counting those that are lost.
        allow_log_reversion: Some(true),
        install_snapshot_timeout: millis(timings.snapshot),
        // `LogStore` bounds an append by its bytes.
        max_payload_entries: 4_096,
        // `SnapshotSchedule` decides when a snapshot is taken and how far the log is purged.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        ..openraft::Config::default()
    };
    config.validate().map_err(|error| Error::Config {
        key: "timings",
        why: error.to_string(),
    })
}
