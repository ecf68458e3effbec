//! Writes each Reservation that differs from its desired state.

use std::sync::Arc;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::{Observed, complete, is_newer_in, shows_reservation};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::cache::ReservationCache;
use super::requests;
use super::view::View;
use super::wanted::{NotKnown, Owner, Wanted, wanted};
use crate::events::feedback::Feedback;
use crate::ledger::Ledger;
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::requests::Failure;
use crate::requests::RateLimit;
use crate::watch::{Objects, WorkQueues};

/// The rate limit in requests per second, and also the burst.
const RATE: u64 = 50;

/// Keeps a Reservation for each StatefulSet that has one, during one leader session.
pub struct Reservations<L> {
    pub(super) ledger: TermLedger<L>,
    pub(super) objects: Arc<Objects>,
    pub(super) queues: Arc<WorkQueues>,
    pub(super) feedback: Arc<Feedback>,
    pub(super) shown: Arc<ReservationCache>,
    budget: RateLimit,
}

impl<L: Ledger> Reservations<L> {
    pub fn new(
        ledger: TermLedger<L>,
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
    ) -> Reservations<L> {
        let (shown, budget) = (Arc::default(), RateLimit::new(RATE, RATE));
        Reservations { ledger, objects, queues, feedback, shown, budget }
    }

    /// Writes whatever is due until the future is dropped.
    pub async fn run(self) {
        tokio::join!(self.follow(), self.write());
    }

    /// There is one request at a time, so that these writes never hold up others for long.
    pub(super) async fn write(&self) {
        loop {
            for key in self.queues.reservations.take().await {
                match self.pass(&key).await {
                    Ok(()) => self.queues.reservations.succeeded(&key),
                    Err(failure) => self.failed(key, failure),
                }
                // Most passes never block, and a new leader checks all Reservations.
                yield_now().await;
            }
        }
    }

    fn failed(&self, key: Key, failure: Failure) {
        if let Failure::Again(after, why) | Failure::Refused(after, why) = failure {
            warn!(reservation = %key, why, "failed to write a Reservation; retrying with backoff");
            self.feedback.report.failed(&format_args!("Reservation of {key}: {why}"));
            if let Some(after) = after {
                return self.queues.reservations.add_after(key, after);
            }
        }
        // Otherwise the object has changed or is gone. The backoff gives the watch time to report that.
        self.queues.reservations.retry(key);
    }

    async fn pass(&self, key: &Key) -> Result<(), Failure> {
        // The current state is unknown until the initial list is complete. Then all Reservations are queued.
        let there = match &*self.shown.all() {
            Some(views) => views.get(key).cloned(),
            None => return Ok(()),
        };
        let revision = self.ledger.read(|rows| rows.tables().clock().revision);
        let is_newer = |there: &Arc<View>| {
            is_newer_in("revision", &there.status, &there.managers, self.ledger.cluster(), revision)
        };
        if there.as_ref().is_some_and(is_newer) {
            // Another replica leads already.
            return Ok(());
        }
        let wanted = wanted(&self.ledger, &self.feedback, &self.objects, key);
        // The next check of the pool's list has more information.
        let wanted = wanted.map_err(|NotKnown| Failure::Outdated)?;
        match (wanted, there) {
            (None, None) => Ok(()),
            (None, Some(there)) => {
                self.take_turn().await;
                requests::delete(&self.objects.client, key, &there).await?;
                self.shown.remove(key, &there.uid);
                Ok(())
            }
            (Some(wanted), there) => self.show(key, wanted, there).await,
        }
    }

    /// Creates or updates a Reservation.
    async fn show(&self, key: &Key, wanted: Wanted, there: Option<Arc<View>>) -> Result<(), Failure> {
        let Wanted { owner, mut status } = wanted;
        let client = &self.objects.client;
        let owner = match &owner {
            Owner::StatefulSet(uid) => Some(Some(uid)),
            Owner::Nobody => Some(None),
            Owner::AsItIs => None,
        };
        let there = match (there, owner) {
            (None, None) => return Ok(()),
            (None, Some(owner)) => {
                let namespace = self.objects.cache.namespace(&key.namespace);
                if namespace.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
                    // The Namespace is terminating, or is not cached yet.
                    return Err(Failure::Outdated);
                }
                self.take_turn().await;
                self.answered(key, requests::create(client, key, owner).await?)
            }
            (Some(there), Some(owner)) if !there.owners.iter().eq(owner) => {
                self.take_turn().await;
                self.answered(key, requests::set_owner(client, key, &there, owner).await?)
            }
            (Some(there), _) => there,
        };
        complete(&mut status, &there.status, Observed::Generation(there.generation));
        if !shows_reservation(&there.status, &status) {
            self.take_turn().await;
            self.answered(key, requests::put_status(client, key, &there, &status).await?);
        }
        Ok(())
    }

    fn answered(&self, key: &Key, view: Arc<View>) -> Arc<View> {
        self.shown.put(key.clone(), view.clone());
        view
    }

    async fn take_turn(&self) {
        sleep_until(self.budget.take(Instant::now())).await;
    }
}
