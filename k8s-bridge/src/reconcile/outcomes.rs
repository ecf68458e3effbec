//! Reports reconcile outcomes: rejected objects, and Pods that do not use their reserved address.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::{ConditionReason, EventReason};
use holdfast_k8s_objects::{Kind, Object, Pod};
use holdfast_k8s_status::Refusal;
use holdfast_statemachine::Action;
use holdfast_statemachine::row::Holder;
use jiff::Timestamp;
use tracing::{debug, info, warn};

use super::desired::Desired;
use super::reconciler::Reconciler;
use crate::events::{Event, last_repetition_due};

/// The delay before a refused object is retried, because the reason may be gone.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_secs(30);

impl Reconciler {
    /// Handles an object whose desired state the ledger now reflects.
    pub(super) fn handle_accepted(&self, desired: &Desired) {
        self.queues.reconcile.reset_backoff(&desired.key);
        self.objects
            .cache
            .forget_removed_pod(&desired.key, desired.live.as_ref().map(|live| &live.uid));
        let Some(live) = &desired.live else {
            return self.objects.cache.forget_deleted(&desired.key);
        };

        // The other actions of a Pod that yields its floating IP are accepted all the while.
        if !desired.invalid_annotations.is_empty() {
            self.refuse_malformed(&desired.key, live, &desired.invalid_annotations);
        } else if !self.is_yielding(&desired.key) {
            self.clear_refusal(&desired.key);
        }

        match &live.object {
            Ok(Object::Pod(pod)) => {
                self.warn_if_address_unused(&desired.key, live, pod);
                if live.read_pod_progress().is_some() {
                    self.queues.floating.add(desired.key.clone());
                }
                if matches!(desired.action, Action::Adopt(_)) {
                    self.queue_claims_of_vm(&pod.metadata);
                }
            }
            Ok(Object::IpPool(_)) => self.queue_pods_for_import(&desired.key, live),
            Ok(Object::IpamClaim(claim)) => self.record_reconciled_claim(&desired.key, live, claim),
            _ => {}
        }
        self.warn_holders(&desired.key, &desired.action);
        self.queues.queue_record(&desired.key);
    }

    /// Warns the holders of the addresses that these commands withhold.
    pub(super) fn warn_holders_of_named(&self, actions: &[Action]) {
        for action in actions {
            let held = self.ledger.read(|ledger| ledger.list_held_withheld(action));
            if let Some(pool) = held.first().and_then(|(address, ..)| {
                self.ledger
                    .read(|ledger| ledger.pool_with(*address).map(Key::pool))
            }) {
                self.warn_holders(&pool, action);
            }
        }
    }

    /// Warns the holders of addresses that this pool or Node withholds. For a holder that is no
    /// Kubernetes object, the Event is about the pool or the Node.
    fn warn_holders(&self, key: &Key, action: &Action) {
        for (address, holder, why) in self.ledger.read(|ledger| ledger.list_held_withheld(action)) {
            let about = match &holder {
                Holder::Ordinal { id, .. } => Key::owner_of(id),
                Holder::Egress { name } => Key::egress(name),
                Holder::Pod { pod, .. } => Key::pod(&pod.namespace, &pod.name),
                Holder::Named { .. } | Holder::Observed { .. } => key.clone(),
            };
            // The holder's lane may not have listed its kind yet.
            let recorded = || self.ledger.recorded_uid(&about.object()?);
            let uid = self
                .objects
                .cache
                .uid(&about)
                .or_else(recorded)
                .unwrap_or_default();
            let note = why.kept_by(address, &holder);
            self.feedback.recorder.record(Event::new(
                about,
                uid,
                EventReason::AddressWithheld,
                note,
            ));
        }
    }

    pub(super) fn handle_rejected(
        &self,
        desired: &Desired,
        reason: ConditionReason,
        message: String,
    ) {
        let Some(live) = &desired.live else {
            // The ledger holds the name for another source, and nothing for the object that is
            // gone.
            info!(object = %desired.key, why = message, "ignoring a deletion that does not affect the ledger");
            return self.objects.cache.forget_deleted(&desired.key);
        };
        self.record_refusal(
            &desired.key,
            live,
            Refusal {
                reason,
                message,
                generation: live.generation,
            },
        );
        self.queues
            .reconcile
            .add_after(desired.key.clone(), REFUSAL_RETRY_DELAY);
    }

    pub(super) fn refuse_malformed(&self, key: &Key, live: &Live, problems: &[FieldProblem]) {
        let message = problems
            .iter()
            .map(FieldProblem::message)
            .collect::<Vec<_>>()
            .join("; ");
        self.record_refusal(
            key,
            live,
            Refusal {
                reason: ConditionReason::MALFORMED,
                message,
                generation: live.generation,
            },
        );
    }

    pub(super) fn record_refusal(&self, key: &Key, live: &Live, refusal: Refusal) {
        // Only an accepted command replaces the record of an earlier Pod of this name.
        let pod = key.object().filter(|_| key.kind == Kind::Pod);
        let recorded = pod.and_then(|pod| self.ledger.recorded_uid(&pod));
        if recorded.is_some_and(|uid| uid != live.uid) {
            self.deletion_checks.add_all([key.clone()]);
        }

        let now = Timestamp::now();
        let message = refusal.message.clone();
        // A new leader finds every refusal of its predecessors again. It does not know when each
        // began, but most refused objects were invalid from their creation.
        let is_found_again = !self.feedback.report.is_working();
        let created = || live.object.as_ref().ok()?.metadata().creation_timestamp;
        let since = if is_found_again {
            created().unwrap_or(now)
        } else {
            now
        };

        // A refused object is retried, and the same refusal deserves no second warning.
        if !self.feedback.set_refusal(key, refusal, since) {
            debug!(object = %key, why = message, "still rejected");
            return;
        }

        warn!(object = %key, why = message, "object rejected; the last accepted spec stays in effect");
        let event = Event::new(key.clone(), live.uid.clone(), EventReason::Refused, message);
        self.feedback.recorder.record(if is_found_again {
            event.into_repetition(last_repetition_due(since, now))
        } else {
            event
        });
        self.queues.queue_write(key);
    }

    /// Clears an object's refusal, and emits an Event if it had one.
    pub(super) fn clear_refusal(&self, key: &Key) {
        if self.feedback.clear_refusal(key) {
            let uid = self.objects.cache.uid(key).unwrap_or_default();
            let note = "the current spec is accepted".to_owned();
            self.feedback.recorder.record(Event::new(
                key.clone(),
                uid,
                EventReason::Accepted,
                note,
            ));
            self.queues.queue_write(key);
        }
    }

    pub(super) fn forget_object(&self, key: &Key) {
        if self.feedback.floating.contains(key) {
            self.queues.floating.add(key.clone());
        }
        self.template_waits.remove(key);
        self.waiting_rivals.remove(key);
        self.misaddressed.remove(key);
        self.unobserved_pods.remove(key);
        self.importing.remove(key);
        self.cleared_claims.remove(key);
        self.queues.read_records.remove(key);
        self.queues.reconciled_claims.remove(key);
        self.feedback.forget_object(key);
        self.queues.queue_write(key);
    }

    /// Reports and requeues an object that would free an address which the Pod of another ordinal
    /// uses.
    pub(super) fn defer_release(&self, key: Key, address: IpAddr, user: &Key) {
        let why = format!(
            "cannot release {address}: {user} still uses it, although it is reserved for another ordinal"
        );
        warn!(object = %key, why, will_retry = true, "address still in use; retrying");
        self.feedback.report.failed(&format_args!("{key}: {why}"));
        self.queues.reconcile.retry(key);
    }

    /// Warns, once, of a Pod that runs without an address that is reserved for it.
    fn warn_if_address_unused(&self, key: &Key, live: &Live, pod: &Pod) {
        if self.misaddressed.contains(key, &live.uid) {
            return;
        }
        // Only the status of a running Pod shows which IPs it uses.
        if pod.status.phase.as_deref() != Some("Running") || pod.status.pod_ips.is_empty() {
            return;
        }

        let reserved = self.ledger.read(|ledger| {
            let floating = ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid);
            let mut all = ledger.addresses_of_pod(&key.namespace, &key.name, &live.uid);
            all.retain(|address| !floating.contains(address));
            all
        });
        let used: Vec<IpAddr> = pod
            .reported_addresses()
            .into_iter()
            .map(|shown| shown.address)
            .collect();

        // The status shows only the first interface of a Pod.
        let is_attached = |address: &IpAddr| {
            self.ledger.read(|ledger| {
                ledger
                    .attachments_of(*address)
                    .any(|(_, row)| row.pod.uid == live.uid)
            })
        };
        let (attached, unused): (Vec<IpAddr>, Vec<IpAddr>) = reserved
            .into_iter()
            .filter(|address| !used.contains(address))
            .partition(is_attached);

        if !unused.is_empty() {
            let unused: Vec<String> = unused.iter().map(ToString::to_string).collect();
            let used: Vec<String> = used.iter().map(ToString::to_string).collect();
            let note = format!(
                "the Pod uses {} instead of the reserved {}",
                used.join(", "),
                unused.join(", ")
            );
            // If there is no room for the Event, the Pod's next change leads to another.
            if self.emit_warning(key, live, EventReason::AddressNotUsed, note) {
                self.misaddressed.insert(key, &live.uid);
            }
        } else if !attached.is_empty() {
            // The attachment may end while the status still says that the Pod runs.
            self.misaddressed.insert(key, &live.uid);
        }
    }

    /// Emits a Warning Event. Returns `false` if the queue was full.
    pub(super) fn emit_warning(
        &self,
        key: &Key,
        live: &Live,
        reason: EventReason,
        note: String,
    ) -> bool {
        self.feedback
            .recorder
            .record(Event::new(key.clone(), live.uid.clone(), reason, note))
    }
}
