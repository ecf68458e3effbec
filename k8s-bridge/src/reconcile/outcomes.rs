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
use tracing::{info, warn};

use super::desired::Desired;
use super::reconciler::Reconciler;
use crate::events::{Event, last_due};
use crate::ledger::Ledger;

/// The delay before a refused object is retried, because the reason may be gone.
const AGAIN: Duration = Duration::from_secs(30);

impl<L: Ledger> Reconciler<L> {
    /// Handles an object whose desired state the ledger now reflects.
    pub(super) fn accepted(&self, asked: &Desired) {
        self.queues.reconcile.succeeded(&asked.key);
        self.objects.cache.forget_former(&asked.key, asked.live.as_ref().map(|live| &live.uid));
        let Some(live) = &asked.live else { return self.objects.cache.forget_deleted(&asked.key) };
        if asked.unread.is_empty() {
            self.accept(&asked.key);
        } else {
            self.refuse_malformed(&asked.key, live, &asked.unread);
        }
        match &live.object {
            Ok(Object::Pod(pod)) => self.check_address(&asked.key, live, pod),
            Ok(Object::IpPool(_)) => self.import_into(&asked.key, live),
            _ => {}
        }
        self.warn_holders(&asked.key, &asked.action);
    }

    /// Warns the holders of addresses that this pool or Node withholds. For a holder that is no Kubernetes object, the
    /// Event is about the pool or the Node.
    fn warn_holders(&self, key: &Key, action: &Action) {
        for (address, holder, why) in self.ledger.read(|ledger| ledger.held_though_withheld(action)) {
            let about = match &holder {
                Holder::Ordinal { id, .. } => Key::stateful_set(id),
                Holder::Egress { name } => Key::cluster(Kind::Egress, name.clone()),
                Holder::Pod { pod, .. } => Key::pod(&pod.namespace, &pod.name),
                Holder::Named { .. } | Holder::Observed { .. } => key.clone(),
            };
            // The holder's lane may not have listed its kind yet.
            let recorded = || self.ledger.recorded(&about.object()?);
            let uid = self.objects.cache.uid(&about).or_else(recorded).unwrap_or_default();
            let note = why.kept_by(address, &holder);
            self.feedback.recorder.record(Event::new(about, uid, EventReason::AddressWithheld, note));
        }
    }

    pub(super) fn refused(&self, asked: &Desired, reason: ConditionReason, message: String) {
        let Some(live) = &asked.live else {
            // The ledger holds the name for another source, and nothing for the object that is gone.
            info!(object = %asked.key, why = message, "ignoring a deletion that does not affect the ledger");
            return self.objects.cache.forget_deleted(&asked.key);
        };
        self.refuse(&asked.key, live, Refusal { reason, message, generation: live.generation });
        self.queues.reconcile.add_after(asked.key.clone(), AGAIN);
    }

    pub(super) fn refuse_malformed(&self, key: &Key, live: &Live, problems: &[FieldProblem]) {
        let message = problems.iter().map(FieldProblem::message).collect::<Vec<_>>().join("; ");
        self.refuse(key, live, Refusal { reason: ConditionReason::MALFORMED, message, generation: live.generation });
    }

    fn refuse(&self, key: &Key, live: &Live, refusal: Refusal) {
        let (now, message) = (Timestamp::now(), refusal.message.clone());
        // A new leader finds every refusal of its predecessors again. It does not know when each began, but most
        // refused objects were invalid from their creation.
        let is_found_again = !self.feedback.report.is_working();
        let created = || live.object.as_ref().ok()?.metadata().creation_timestamp;
        let since = if is_found_again { created().unwrap_or(now) } else { now };
        if !self.feedback.refuse(key, refusal, since) {
            return;
        }
        warn!(object = %key, why = message, "object rejected; the last accepted spec stays in effect");
        let event = Event::new(key.clone(), live.uid.clone(), EventReason::Refused, message);
        self.feedback.recorder.record(if is_found_again { event.again(last_due(since, now)) } else { event });
        self.queues.mirror_if_written(key);
    }

    /// Clears an object's refusal, and emits an Event if it had one.
    pub(super) fn accept(&self, key: &Key) {
        if self.feedback.accept(key) {
            let uid = self.objects.cache.uid(key).unwrap_or_default();
            let note = "the current spec is accepted".to_owned();
            self.feedback.recorder.record(Event::new(key.clone(), uid, EventReason::Accepted, note));
            self.queues.mirror_if_written(key);
        }
    }

    pub(super) fn forget(&self, key: &Key) {
        self.misaddressed.remove(key);
        self.ahead.remove(key);
        self.importing.remove(key);
        self.feedback.forget(key);
        self.queues.mirror_if_written(key);
    }

    /// Reports and requeues an object that would free an address which the Pod of another ordinal uses.
    pub(super) fn keep(&self, key: Key, address: IpAddr, user: &Key) {
        let why =
            format!("cannot release {address}: {user} still uses it, although it is reserved for another ordinal");
        warn!(object = %key, why, "address still in use; retrying");
        self.feedback.report.failed(&format_args!("{key}: {why}"));
        self.queues.reconcile.retry(key);
    }

    /// Warns, once, of a Pod that runs without an address that is reserved for it.
    fn check_address(&self, key: &Key, live: &Live, pod: &Pod) {
        if self.misaddressed.contains(key, &live.uid) {
            return;
        }
        if pod.status.phase.as_deref() != Some("Running") || pod.status.pod_ips.is_empty() {
            return;
        }
        let reserved = self.ledger.read(|ledger| ledger.addresses_of_pod(&key.namespace, &key.name, &live.uid));
        let used: Vec<IpAddr> = pod.shown_addresses().into_iter().map(|it| it.address).collect();
        // The status shows only the first interface of a Pod.
        let is_attached = |address: &IpAddr| {
            self.ledger.read(|ledger| ledger.attachments_of(*address).any(|(_, row)| row.pod.uid == live.uid))
        };
        let (attached, unused): (Vec<IpAddr>, Vec<IpAddr>) =
            reserved.into_iter().filter(|it| !used.contains(it)).partition(is_attached);
        if !unused.is_empty() {
            let unused: Vec<String> = unused.iter().map(ToString::to_string).collect();
            let used: Vec<String> = used.iter().map(ToString::to_string).collect();
            let note = format!("the Pod uses {} instead of the reserved {}", used.join(", "), unused.join(", "));
            // If there is no room for the Event, the Pod's next change leads to another.
            if self.warn(key, live, EventReason::AddressNotUsed, note) {
                self.misaddressed.insert(key, &live.uid);
            }
        } else if !attached.is_empty() {
            // The attachment may end while the status still says that the Pod runs.
            self.misaddressed.insert(key, &live.uid);
        }
    }

    /// Emits a Warning Event. Returns `false` if the queue was full.
    pub(super) fn warn(&self, key: &Key, live: &Live, reason: EventReason, note: String) -> bool {
        self.feedback.recorder.record(Event::new(key.clone(), live.uid.clone(), reason, note))
    }
}
