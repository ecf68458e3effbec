//! Periodic work of every replica, and of the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use crate::config::Timings;
use crate::divergence::DivergenceDetector;
use crate::election::Leadership;
use crate::membership::MemberChanger;
use crate::membership::cluster_version::{MemberBuilds, VersionUpgrader};
use crate::membership::poller::{MemberPoller, MemberReport};
use crate::snapshot::SnapshotSchedule;
use crate::storage::disk::{DataDisk, DiskReserve, Watermark};
use crate::types::NodeId;

/// Runs all periodic work of a replica, one piece after another.
pub(crate) struct Housekeeping {
    pub(crate) snapshots: SnapshotSchedule,
    pub(crate) disk: DataDisk,
    pub(crate) reserve: Arc<DiskReserve>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) poller: MemberPoller,
    pub(crate) builds: Arc<MemberBuilds>,
    pub(crate) comparison: Arc<DivergenceDetector>,
    pub(crate) version_upgrader: VersionUpgrader,
    pub(crate) changer: Arc<MemberChanger>,
    pub(crate) timings: Timings,
}

impl Housekeeping {
    pub(crate) async fn run(mut self) {
        let mut leads = self.leadership.subscribe();
        loop {
            self.snapshots.take_if_due().await;
            self.snapshots.purge_log().await;
            self.check_local_disk().await;
            let term = *leads.borrow_and_update();
            self.poll_members(term).await;
            if self.leadership.term().is_some() {
                self.changer
                    .finish_abandoned_change(Instant::now() + self.timings.election_max)
                    .await;
                self.changer
                    .update_own_address(Instant::now() + self.timings.election_max)
                    .await;
            }

            // A new leader may have to raise the cluster version before it serves.
            tokio::select! {
                () = tokio::time::sleep(self.timings.housekeeping) => {}
                Ok(()) = leads.changed() => {}
            }
        }
    }

    async fn check_local_disk(&self) {
        let Some(free) = self.disk.free_bytes() else {
            return;
        };
        self.watermark.set_own_free_bytes(free);
        let reserve = self.reserve.clone();
        let watermark = self.watermark.bytes();
        // This may write the reserve's megabytes, which would block the runtime's other tasks. It
        // cannot panic.
        drop(
            tokio::task::spawn_blocking(move || reserve.release_or_restore(free, watermark)).await,
        );
    }

    /// Polls all members on the leader. On a follower, clears the results of earlier polls.
    async fn poll_members(&mut self, term: Option<u64>) {
        let reports = if term.is_some() {
            self.poller.poll_all().await
        } else {
            BTreeMap::new()
        };
        let voters = || reports.iter().filter(|(_, report)| report.voter);
        self.watermark.set_voter_space(
            voters()
                .map(|(node, report)| (*node, (report.name.clone(), report.free)))
                .collect(),
        );
        self.builds.update_from_reports(&reports);
        self.comparison
            .compare_digests(
                &voters()
                    .map(|(node, report)| (*node, report.checkpoints.clone()))
                    .collect(),
            )
            .await;
        if let Some(term) = term {
            self.version_upgrader
                .raise_if_supported(term, &reports)
                .await;
            self.hand_over_in_rollback(&reports).await;
        }
    }

    async fn hand_over_in_rollback(&self, reports: &BTreeMap<NodeId, MemberReport>) {
        let Some(to) = self.version_upgrader.floor.find_successor(reports) else {
            return;
        };

        tracing::info!(
            to,
            "the replicas are being rolled back, so one of the previous release should lead"
        );
        let deadline = Instant::now() + self.timings.election_max * 4;
        if let Err(error) = self.changer.transfer.run(Some(to), deadline).await {
            tracing::warn!(to, %error, will_retry = true, "failed to transfer leadership");
        }
    }
}
