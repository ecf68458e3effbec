//! Writes each Reservation that differs from its desired state.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::{Observed, complete, is_newer_in, json_bytes, shows_reservation};
use serde_json::Value;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use super::cache::ReservationCache;
use super::requests;
use super::view::View;
use super::wanted::{DesiredReservation, ListingUnknown, Owner, build_desired_reservation};
use crate::events::feedback::Feedback;
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::requests::Failure;
use crate::requests::{PodRateLimit, RateLimit};
use crate::watch::{Objects, WorkQueues};

/// The rate limit in requests per second, and also the burst.
const RATE: u64 = 50;

/// Keeps a Reservation for each StatefulSet that has one, during one leader session.
pub struct Reservations {
    pub(super) ledger: TermLedger,
    pub(super) objects: Arc<Objects>,
    pub(super) queues: Arc<WorkQueues>,
    pub(super) feedback: Arc<Feedback>,
    pub(super) reservation_cache: Arc<ReservationCache>,
    rate_limit: RateLimit,
    /// The limit in bytes, if tenants are rate-limited. A status may list thousands of ranges.
    pods_budget: Option<Arc<PodRateLimit>>,
}

impl Reservations {
    pub fn new(
        ledger: TermLedger,
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
        pods_budget: Option<Arc<PodRateLimit>>,
    ) -> Reservations {
        let reservation_cache = Arc::default();
        let rate_limit = RateLimit::new(RATE, RATE);
        Reservations {
            ledger,
            objects,
            queues,
            feedback,
            reservation_cache,
            rate_limit,
            pods_budget,
        }
    }

    /// Writes whatever is due until the future is dropped.
    pub async fn run(self) {
        tokio::join!(self.run_watch(), self.run_writer());
    }

    /// There is one request at a time, so that these writes never hold up others for long.
    pub(super) async fn run_writer(&self) {
        loop {
            for key in self.queues.reservations.take_due().await {
                match self.reconcile_reservation(&key).await {
                    Ok(()) => self.queues.reservations.reset_backoff(&key),
                    Err(failure) => self.retry_failed_write(key, failure),
                }
                // Most passes never block, and a new leader checks all Reservations.
                yield_now().await;
            }
        }
    }

    fn retry_failed_write(&self, key: Key, failure: Failure) {
        if let Failure::Unavailable(after, why) | Failure::Refused(after, why) = failure {
            warn!(reservation = %key, why, will_retry = true, "failed to write a Reservation; retrying with backoff");
            self.feedback
                .report
                .failed(&format_args!("Reservation of {key}: {why}"));
            if let Some(after) = after {
                return self.queues.reservations.add_after(key, after);
            }
        }
        // Otherwise the object has changed or is gone. The backoff gives the watch time to report
        // that.
        self.queues.reservations.retry(key);
    }

    async fn reconcile_reservation(&self, key: &Key) -> Result<(), Failure> {
        // The current state is unknown until the initial list is complete. Then all Reservations
        // are queued.
        let there = match &*self.reservation_cache.lock() {
            Some(views) => views.get(key).cloned(),
            None => return Ok(()),
        };
        let revision = self.ledger.read(|rows| rows.tables().clock().revision);
        let is_newer = |there: &Arc<View>| {
            is_newer_in(
                "revision",
                &there.status,
                &there.managers,
                self.ledger.cluster(),
                revision,
            )
        };
        if there.as_ref().is_some_and(is_newer) {
            // Another replica leads already.
            return Ok(());
        }
        let present = there.as_ref().map(|there| &there.status);
        let wanted =
            build_desired_reservation(&self.ledger, &self.feedback, &self.objects, key, present);
        // The next check of the pool's list has more information.
        let wanted = wanted.map_err(|ListingUnknown| Failure::Conflict)?;
        match (wanted, there) {
            (None, None) => Ok(()),
            (None, Some(there)) => {
                self.wait_for_rate_limit().await;
                requests::delete(&self.objects.client, key, &there).await?;
                self.reservation_cache.remove(key, &there.uid);
                Ok(())
            }
            (Some(wanted), there) => self.create_or_update(key, wanted, there).await,
        }
    }

    /// Creates or updates a Reservation.
    async fn create_or_update(
        &self,
        key: &Key,
        wanted: DesiredReservation,
        there: Option<Arc<View>>,
    ) -> Result<(), Failure> {
        let DesiredReservation { owner, mut status } = wanted;
        let client = &self.objects.client;
        let owner = match &owner {
            Owner::StatefulSet(uid) => Some(Some(uid)),
            Owner::Nobody => Some(None),
            Owner::Unchanged => None,
        };

        let there = match (there, owner) {
            (None, None) => return Ok(()),
            (None, Some(owner)) => {
                let namespace = self.objects.cache.namespace(&key.namespace);
                if namespace.is_none_or(|namespace| namespace.metadata.deletion_timestamp.is_some())
                {
                    // The Namespace is terminating, or is not cached yet.
                    return Err(Failure::Conflict);
                }
                self.wait_for_rate_limit().await;
                self.cache_response(key, requests::create(client, key, owner).await?)
            }
            (Some(there), Some(owner)) if !there.owners.iter().eq(owner) => {
                self.wait_for_rate_limit().await;
                self.cache_response(key, requests::set_owner(client, key, &there, owner).await?)
            }
            (Some(there), _) => there,
        };

        complete(
            &mut status,
            &there.status,
            Observed::Generation(there.generation),
        );
        if shows_reservation(&there.status, &status) {
            return Ok(());
        }
        self.write_status(key, &there, &status).await
    }

    /// Writes a status, or queues the Reservation again if its Namespace is over its limit. To wait
    /// for that limit would hold up the other Namespaces.
    async fn write_status(&self, key: &Key, there: &View, status: &Value) -> Result<(), Failure> {
        if let Some(budget) = &self.pods_budget {
            let now = Instant::now();
            let bytes = json_bytes(status);
            let namespaces = BTreeSet::from([key.namespace.clone()]);

            let delay = budget.available_at(now, bytes, &namespaces) - now;
            if !delay.is_zero() {
                debug!(reservation = %key, bytes, ?delay, "the Namespace is over its rate limit; delaying the status");
                self.queues.reservations.add_after(key.clone(), delay);
                return Ok(());
            }
            budget.charge(now, bytes, &namespaces);
        }

        self.wait_for_rate_limit().await;
        let written = requests::put_status(&self.objects.client, key, there, status).await?;
        self.cache_response(key, written);
        Ok(())
    }

    fn cache_response(&self, key: &Key, view: Arc<View>) -> Arc<View> {
        self.reservation_cache.put(key.clone(), view.clone());
        view
    }

    async fn wait_for_rate_limit(&self) {
        sleep_until(self.rate_limit.reserve(Instant::now())).await;
    }
}
