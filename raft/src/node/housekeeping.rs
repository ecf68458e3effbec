//! Periodic work of every replica, and of the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use crate::config::Timings;
use crate::divergence::Comparison;
use crate::election::Leadership;
use crate::membership::MemberChanger;
use crate::membership::cluster_version::{MemberBuilds, VersionUpgrader};
use crate::membership::survey::Survey;
use crate::snapshot::SnapshotSchedule;
use crate::storage::disk::{DataDisk, DiskReserve, Watermark};

/// Runs all periodic work of a replica, one piece after another.
pub(crate) struct Housekeeping {
    pub(crate) snapshots: SnapshotSchedule,
    pub(crate) disk: DataDisk,
    pub(crate) reserve: Arc<DiskReserve>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) survey: Survey,
    pub(crate) builds: Arc<MemberBuilds>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) rules: VersionUpgrader,
    pub(crate) changer: Arc<MemberChanger>,
    pub(crate) timings: Timings,
}

impl Housekeeping {
    pub(crate) async fn run(mut self) {
        let leads = self.leadership.subscribe();
        loop {
            self.snapshots.take_if_due().await;
            self.snapshots.purge_log().await;
            self.look_at_own_disk().await;
            let term = *leads.borrow();
            self.look_at_members(term).await;
            if self.leadership.term().is_some() {
                self.changer.complete_change(Instant::now() + self.timings.election_max).await;
                self.changer.update_own_address(Instant::now() + self.timings.election_max).await;
            }
            tokio::time::sleep(self.timings.housekeeping).await;
        }
    }

    async fn look_at_own_disk(&self) {
        let Some(free) = self.disk.free() else { return };
        self.watermark.set_own(free);
        let (reserve, watermark) = (self.reserve.clone(), self.watermark.bytes());
        // This may write the reserve's megabytes, which would block the runtime's other tasks. It cannot panic.
        drop(tokio::task::spawn_blocking(move || reserve.adjust(free, watermark)).await);
    }

    /// Polls all members on the leader. On a follower, clears the results of earlier polls.
    async fn look_at_members(&self, term: Option<u64>) {
        let reports = if term.is_some() { self.survey.ask_all().await } else { BTreeMap::new() };
        let voters = || reports.iter().filter(|(_, report)| report.voter);
        self.watermark.set_voters(voters().map(|(node, report)| (*node, (report.name.clone(), report.free))).collect());
        self.builds.set(&reports);
        self.comparison.compare(&voters().map(|(node, report)| (*node, report.checkpoints.clone())).collect()).await;
        if let Some(term) = term {
            self.rules.raise(term, &reports).await;
        }
    }
}
