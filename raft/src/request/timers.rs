//! Proposes an entry when a deadline in the ledger expires, or the history is above its bounds, and
//! no client is writing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_statemachine::{Store, TIME_STEP_MAX};
use tokio::sync::watch;

use super::group_commit::GroupCommit;
use crate::config::Timings;
use crate::election::Leadership;
use crate::storage::applied::Applied;
use crate::storage::disk::Watermark;
use crate::time::leader_clock::{TRUSTED_CLOCK_LEAD_MAX, wall_clock_ms};

/// The minimum interval between two attempts to apply expired deadlines. The first may have no
/// effect, because the leader's clock may be slightly behind the ledger's.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum interval between two checks of the clock, because the wall clock may be stepped.
const POLL_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// Proposes empty entries while this replica leads, whenever something in the ledger is due.
pub(crate) struct Timers {
    pub(crate) store: Arc<Store>,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) group_commit: Arc<GroupCommit>,
    pub(crate) timings: Timings,
}

impl Timers {
    pub(crate) async fn run(mut self) {
        let mut term = self.leadership.subscribe();
        let mut last_term = None;
        loop {
            let Ok(current) = term.wait_for(Option::is_some).await.map(|term| *term) else {
                return;
            };
            self.applied.mark_unchanged();
            let (due, time) = self
                .store
                .read(|ledger| (ledger.next_deadline(), ledger.tables().clock().time));
            // The time of an idle ledger must advance too. Otherwise the next entry would find it
            // further behind than one entry can move it.
            let tick = (time > 0).then(|| time.saturating_add(TIME_STEP_MAX / 2));
            let due = due.into_iter().chain(tick).min();
            let wait = due
                .map(|due| Duration::from_millis(due.saturating_sub(self.applied.borrow().now())));
            let has_room = self.watermark.check_space_for(&[]).is_ok();
            // After a long downtime, only a proposal gets the wall clock confirmed, and so reveals
            // which deadlines have expired.
            let is_new_term = std::mem::replace(&mut last_term, current) != current;
            let is_far_behind =
                time > 0 && wall_clock_ms().saturating_sub(time) > TRUSTED_CLOCK_LEAD_MAX;
            let wait = if self.store.has_trim_backlog() {
                Some(Duration::ZERO)
            } else {
                wait
            };
            if (wait == Some(Duration::ZERO) || (is_new_term && is_far_behind)) && has_room {
                self.propose_empty().await;
            }
            let least = if has_room {
                RETRY_INTERVAL
            } else {
                self.timings.housekeeping
            };
            let wait = wait
                .unwrap_or(POLL_INTERVAL_MAX)
                .clamp(least, POLL_INTERVAL_MAX.max(least));
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                changed = self.applied.changed() => if changed.is_err() { return },
                changed = term.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn propose_empty(&self) {
        if self.leadership.is_transferring() {
            return;
        }
        let deadline = Instant::now() + self.timings.election_max;
        if let Err(error) = self.group_commit.propose(Arc::default(), 0, deadline).await {
            tracing::warn!(%error, "failed to apply expired deadlines; retrying");
        }
    }
}
