//! Runs one lane of the bridge for one Raft term.

use std::panic::resume_unwind;
use std::sync::Arc;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::lane::Lane;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::info;

use super::ended::Ended;
use crate::diagnostics::report::Phase;
use crate::ledger::Ledger;
use crate::mirror::{Context, Strategy, Writers};
use crate::reconcile::Reconciler;

/// The progress of a kind's initial list.
#[derive(Clone)]
pub struct FirstList {
    pub kind: Kind,
    pub is_complete: watch::Receiver<bool>,
}

/// The inputs of one lane. Lanes share everything except their queues.
pub struct LaneSession<L> {
    pub lane: Lane,
    /// The initial lists of its kinds.
    pub lists: Vec<FirstList>,
    pub reconciler: Arc<Reconciler<L>>,
    /// The state that all writers share, such as the rate limits.
    pub context: Arc<Context>,
}

impl<L: Ledger> LaneSession<L> {
    /// Begins as soon as the lane's own kinds are listed, and works until the term is over. Nothing is written before
    /// all listed objects have been compared with the ledger.
    pub async fn run<S: Strategy>(self, strategy: S) -> Ended {
        let LaneSession { lane, lists, reconciler, context } = self;
        let feedback = context.feedback.clone();
        if !all_complete(lists).await {
            return Ended::Failed;
        }
        feedback.report.enter_lane(lane, Phase::Comparing);
        reconciler.sweep(lane);
        if reconciler.run_once(lane).await.is_err() {
            return Ended::Deposed;
        }
        feedback.report.enter_lane(lane, Phase::Working);
        info!(lane = lane.name(), "working");
        // Dropping the set ends the task in it.
        let mut writing = JoinSet::new();
        writing.spawn(Writers::new(lane, strategy, context).run());
        tokio::select! {
            () = reconciler.run(lane) => Ended::Deposed,
            ended = writing.join_next() => match ended {
                // The caller reports the panic.
                Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
                _ => Ended::Failed,
            },
        }
    }
}

/// Waits until all of these lists are complete. Returns `false` if an informer has ended.
pub async fn all_complete(lists: Vec<FirstList>) -> bool {
    for FirstList { mut is_complete, .. } in lists {
        if is_complete.wait_for(|is_complete| *is_complete).await.is_err() {
            return false;
        }
    }
    true
}
