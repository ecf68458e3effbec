//! Runs one lane of the bridge for one Raft term.

use std::panic::resume_unwind;
use std::sync::Arc;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::lane::Lane;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::info;

use super::ended::SessionEnd;
use crate::diagnostics::report::Phase;
use crate::mirror::{Context, Strategy, Writers};
use crate::reconcile::Reconciler;

/// The progress of a kind's initial list.
#[derive(Clone)]
pub struct InitialList {
    pub kind: Kind,
    pub is_complete: watch::Receiver<bool>,
}

/// The inputs of one lane. Lanes share everything except their queues.
pub struct LaneSession {
    pub lane: Lane,
    /// The initial lists of its kinds.
    pub lists: Vec<InitialList>,
    pub reconciler: Arc<Reconciler>,
    /// The state that all writers share, such as the rate limits.
    pub context: Arc<Context>,
}

impl LaneSession {
    /// Begins as soon as the lane's own kinds are listed, and works until the term is over. Nothing
    /// is written before all listed objects have been compared with the ledger.
    pub async fn run<S: Strategy>(self, strategy: S) -> SessionEnd {
        let LaneSession {
            lane,
            lists,
            reconciler,
            context,
        } = self;
        let feedback = context.feedback.clone();
        if !wait_for_lists(lists).await {
            return SessionEnd::Failed;
        }
        feedback.report.enter_lane(lane, Phase::Comparing);
        reconciler.queue_deletion_checks(lane);
        if reconciler.run_once(lane).await.is_err() {
            return SessionEnd::Deposed;
        }
        feedback.report.enter_lane(lane, Phase::Working);
        info!(lane = lane.name(), "working");
        // Dropping the set ends the task in it.
        let mut writing = JoinSet::new();
        writing.spawn(Writers::new(lane, strategy, context).run());
        tokio::select! {
            () = reconciler.run(lane) => SessionEnd::Deposed,
            ended = writing.join_next() => match ended {
                // The caller reports the panic.
                Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
                _ => SessionEnd::Failed,
            },
        }
    }
}

/// Waits until all of these lists are complete. Returns `false` if an informer has ended.
pub async fn wait_for_lists(lists: Vec<InitialList>) -> bool {
    for InitialList {
        mut is_complete, ..
    } in lists
    {
        if is_complete
            .wait_for(|is_complete| *is_complete)
            .await
            .is_err()
        {
            return false;
        }
    }
    true
}
