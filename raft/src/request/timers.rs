//! Proposes an entry when a deadline in the ledger expires, or the history is above its bounds, and
//! no client is writing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_statemachine::{Millis, Store, TIME_STEP_MAX};
use tokio::sync::watch;

use super::group_commit::GroupCommit;
use crate::config::Timings;
use crate::election::Leadership;
use crate::storage::applied::Applied;
use crate::storage::disk::Watermark;
use crate::time::leader_clock::{CLOCK_TOLERANCE, follow_wall_clock, wall_clock_ms};

/// The minimum interval between two attempts to apply expired deadlines. The first may have no
/// effect, because the leader's clock may be slightly behind the ledger's.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum interval between two checks of the clock, because the wall clock may be stepped.
const POLL_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// Proposes empty entries while this replica serves, whenever something in the ledger is due.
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
        let mut term = self.leadership.subscribe_to_serving();
        // The term and the time of the last proposal that only the wall clock had called for.
        let mut last_clock_check: Option<(Option<u64>, Instant)> = None;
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
            let has_room = self.watermark.check_space_for(&[]).is_ok();

            // Only a proposal gets the voters to confirm a wall clock that is ahead, as it is after a
            // downtime. If they have not, it is ignored for a while.
            let wall = wall_clock_ms();
            let trusted =
                follow_wall_clock(wall, self.applied.borrow().ledger_now(), CLOCK_TOLERANCE);
            last_clock_check.take_if(|(of_term, at)| {
                *of_term != current || trusted >= wall || at.elapsed() >= POLL_INTERVAL_MAX
            });
            let now: Millis = if last_clock_check.is_some() {
                trusted
            } else {
                trusted.max(wall)
            };

            let wait = if self.store.has_trim_backlog() {
                Some(Duration::ZERO)
            } else {
                due.map(|due| Duration::from_millis(due.saturating_sub(now)))
            };
            if wait == Some(Duration::ZERO) && has_room {
                if now > trusted {
                    last_clock_check = Some((current, Instant::now()));
                }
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
            tracing::warn!(%error, will_retry = true, "failed to apply expired deadlines; retrying");
        }
    }
}
