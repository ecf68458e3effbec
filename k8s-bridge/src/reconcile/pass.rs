//! The reconcile loop: each pass handles all due keys of a lane as one batch.

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use tokio::time::Instant;
use tracing::debug;

use super::reconciler::Reconciler;
use super::span::build_span;
use crate::ledger::term_ledger::Deposed;

impl Reconciler {
    /// Reconciles a lane's due keys until this replica is deposed. Keys that arrive during a pass
    /// wait for the next. A pass blocks only on the ledger, never on the API server.
    pub async fn run(&self, lane: Lane) {
        loop {
            let keys = self.queues.reconcile.for_lane(lane).take_due().await;
            if self.reconcile_keys(keys).await.is_err() {
                return;
            }
        }
    }

    /// Reconciles the keys that are due in a lane now, if any.
    pub async fn run_once(&self, lane: Lane) -> Result<(), Deposed> {
        let queue = self.queues.reconcile.for_lane(lane);
        if queue.due_count() == 0 {
            Ok(())
        } else {
            self.reconcile_keys(queue.take_due().await).await
        }
    }

    /// Proposes the actions of these objects. A command that may free addresses in use is left to a
    /// later pass, after its Pods have been looked up in the API server.
    pub async fn reconcile_keys(&self, keys: Vec<Key>) -> Result<(), Deposed> {
        let began = Instant::now();
        let is_protected = self.protect_addresses(&keys).await?;
        let (lost, mut desired) = self.compute_desired(keys.clone()).await;
        if !is_protected {
            // Deletions and Nodes allocate nothing. They go on, because they may be what frees the
            // disks or moves an IP.
            desired.retain(|desired| desired.live.is_none() || desired.key.kind == Kind::Node);
            for key in &keys {
                let _span = build_span(key).entered();
                debug!("IPs that objects record or name are not protected yet; retrying");
                self.queues.reconcile.retry(key.clone());
            }
        }

        // Without its record, the ledger would free the IPs of a lost Pod that may still run.
        let unrecorded = self.record_lost_pods(lost).await?;
        for key in &unrecorded {
            let _span = build_span(key).entered();
            debug!("the lost Pod is not recorded yet; retrying");
        }
        desired.retain(|desired| !unrecorded.contains(&desired.key));

        let mut desired = desired.into_iter().peekable();
        // Each kind is proposed by itself, because the addresses that one kind puts at risk depend
        // on the outcomes of the kinds before it. Deletions are proposed by themselves, because a
        // ledger whose disks are nearly full refuses an entry that takes addresses, and still
        // accepts one that only deletes.
        while let Some(first) = desired.next() {
            let is_deletion = first.live.is_none();
            let kind = first.key.kind;
            let mut step = vec![first];
            while let Some(next) =
                desired.next_if(|next| (next.live.is_none(), next.key.kind) == (is_deletion, kind))
            {
                step.push(next);
            }
            self.propose(step).await?;
        }
        self.confirm_addresses(&keys).await?;

        self.feedback
            .report
            .metrics
            .reconcile
            .observe(began.elapsed().as_secs_f64());
        Ok(())
    }
}
