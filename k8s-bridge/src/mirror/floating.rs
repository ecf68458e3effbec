//! Writes a Pod's floating IPs and its readiness gate, and reports why the IPs do not work.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_gateway_core::IpOwner;
use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object, Pod};
use holdfast_k8s_translate::{floating, pod_is_gone, split_pod_name};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::{Family, Ledger, PoolId, PoolKind, pool_spec};
use jiff::Timestamp;
use tokio::task::yield_now;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::floating_hosting::Hosting;
use super::floating_patch::FloatingPod;
use super::requests::{Failure, patch_workload};
use crate::events::Event;
use crate::events::feedback::Feedback;
use crate::events::floating::FloatingState;
use crate::events::floating_cause::FloatingCause;
use crate::gateway::GatewayStatus;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::{Objects, WorkQueues};

/// A problem gets an Event once it has lasted this long, and is looked at this often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Events expire after an hour.
const REMINDER_INTERVAL: Duration = Duration::from_mins(30);

pub struct FloatingWriter {
    pub ledger: TermLedger,
    pub objects: Arc<Objects>,
    pub queues: Arc<WorkQueues>,
    pub feedback: Arc<Feedback>,
    pub gateway: Option<Arc<GatewayStatus>>,
}

#[derive(Default)]
struct Progress {
    /// When the problem of each Pod is due for an Event.
    events: BTreeMap<Key, Instant>,
}

impl FloatingWriter {
    /// Runs until the future is dropped.
    pub async fn run(self) {
        let mut progress = Progress::default();
        loop {
            for key in self.queues.floating.take_due().await {
                self.reconcile_pod(key, &mut progress).await;
                yield_now().await;
            }
        }
    }

    async fn reconcile_pod(&self, key: Key, progress: &mut Progress) {
        let live = self.objects.cache.get(&key);
        let found = live.as_deref().and_then(|live| match &live.object {
            Ok(Object::Pod(pod)) if !pod_is_gone(pod) => Some((live, pod)),
            _ => None,
        });
        let Some((live, pod)) = found else {
            self.queues.floating.reset_backoff(&key);
            return self.forget_state(&key, progress);
        };
        let addresses = self
            .ledger
            .read(|ledger| ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid));

        let cause = if floating::is_requested(pod) || !addresses.is_empty() {
            let verdict = self.compute_pod_state(&key, live, pod, &addresses);
            let cause = verdict.find_cause().cloned();
            self.report_state(&key, live, verdict, progress);
            cause
        } else {
            self.forget_state(&key, progress);
            Some(FloatingCause::NotRequested)
        };

        let facts = FloatingPod {
            live,
            pod,
            addresses: &addresses,
            cause: cause.as_ref(),
        };
        self.write_pod(key, facts).await;
    }

    fn forget_state(&self, pod: &Key, progress: &mut Progress) {
        progress.events.remove(pod);
        self.record_state(pod, None);
    }

    /// Reports a Pod's state to its Reservation, and a lasting problem in an Event.
    fn report_state(
        &self,
        key: &Key,
        live: &Live,
        verdict: FloatingState,
        progress: &mut Progress,
    ) {
        // A new leader knows nothing until the agents have reported.
        let owner = IpOwner::from_pod(&key.namespace, &key.name);
        if self
            .gateway
            .as_ref()
            .is_some_and(|gateway| gateway.find_statuses(&owner).is_none())
        {
            return self
                .queues
                .floating
                .add_after(key.clone(), RECHECK_INTERVAL);
        }

        let cause = verdict.find_cause().cloned();
        if self.record_state(key, Some(verdict)) {
            progress.events.remove(key);
        }
        let Some(cause) = cause.filter(FloatingCause::needs_event) else {
            return;
        };

        let now = Instant::now();
        let due = progress
            .events
            .entry(key.clone())
            .or_insert(now + RECHECK_INTERVAL);
        if now >= *due {
            *due = now + REMINDER_INTERVAL;
            self.feedback.recorder.record(Event::new(
                key.clone(),
                live.uid.clone(),
                EventReason::FloatingIPNotHosted,
                cause.to_string(),
            ));
        }
        self.queues
            .floating
            .add_after(key.clone(), RECHECK_INTERVAL);
    }

    /// Returns whether it has changed.
    fn record_state(&self, pod: &Key, state: Option<FloatingState>) -> bool {
        let has_changed = self.feedback.floating.set(pod, state);
        if has_changed && let Some((set, _)) = split_pod_name(&pod.name) {
            self.queues.queue_write(&Key {
                kind: Kind::StatefulSet,
                namespace: pod.namespace.clone(),
                name: set.into(),
            });
        }
        has_changed
    }

    fn compute_pod_state(
        &self,
        key: &Key,
        live: &Live,
        pod: &Pod,
        addresses: &[IpAddr],
    ) -> FloatingState {
        let owner = IpOwner::from_pod(&key.namespace, &key.name);
        let gateway = self.gateway.as_ref();
        let published = gateway.map(|gateway| gateway.find_statuses(&owner).unwrap_or_default());

        // A tenant can keep its Pod terminating. On a dead Node, Kubernetes does that to every Pod.
        let node = pod.spec.node_name.as_ref();
        let should_run = pod.metadata.deletion_timestamp.is_none()
            || node.is_some_and(|node| self.ledger.read(|ledger| ledger.is_node_down(node)));

        let hosting = Hosting {
            live,
            pod,
            published: published.as_ref(),
            should_run,
        };
        let ips = addresses
            .iter()
            .map(|address| (*address, hosting.compute_state(*address)));
        let grant = self.check_grant(key, live, pod, addresses);
        FloatingState::new(live.uid.clone(), pod, grant.err(), ips.collect())
    }

    /// Checks that a Pod has a floating IP of each family that it asks for.
    fn check_grant(
        &self,
        key: &Key,
        live: &Live,
        pod: &Pod,
        addresses: &[IpAddr],
    ) -> Result<(), FloatingCause> {
        if !self.ledger.is_standalone() {
            return Err(FloatingCause::Unsupported);
        }
        if addresses.is_empty() && pod.metadata.deletion_timestamp.is_some() {
            return Err(FloatingCause::Terminating);
        }

        let object = live.object.as_ref();
        let object = object.map_err(|problem| FloatingCause::NotGranted(problem.message()))?;
        let request = match floating::translate_pod(pod, object, None, &*self.objects) {
            Ok(request) => request,
            Err(_) if !addresses.is_empty() => return Ok(()),
            Err(problems) => {
                let why: Vec<String> = problems.iter().map(FieldProblem::message).collect();
                let text = format!("the Pod has no floating IP: {}", why.join("; "));
                return Err(FloatingCause::NotGranted(text));
            }
        };

        let is_gate_open = live
            .read_pod_progress()
            .is_some_and(|progress| progress.is_gate_open);
        let unserved = self
            .ledger
            .read(|ledger| find_unserved_pool(ledger, &request, addresses, is_gate_open));
        let (lacking, fallback) = match unserved {
            _ if addresses.is_empty() => (String::new(), "none is reserved for it"),
            Some(pool) => (
                format!(" from {pool}"),
                "the pool is missing, full, or closed to the Pod or its Node",
            ),
            None => return Ok(()),
        };

        // The ledger keeps no waiting request of a Pod.
        self.queues
            .reconcile
            .add_after(key.clone(), RECHECK_INTERVAL / 3);

        let why = match self.explain_wait(key, &request) {
            Some(why) => why,
            None if request.node.is_none() => return Err(FloatingCause::NotScheduled),
            None => fallback.to_owned(),
        };
        let mut lost = floating::read_first_ips(pod);
        lost.retain(|address| !addresses.contains(address));
        let remedy = floating::format_ips(&lost).map_or_default(|lost| {
            format!("; it has had {lost}, and only a new Pod can get another IP")
        });
        let text = format!("the Pod has no floating IP{lacking}: {why}{remedy}");
        Err(FloatingCause::NotGranted(text))
    }

    /// Why the Pod's request was rejected, or else why its reservation waits.
    fn explain_wait(&self, key: &Key, request: &Float) -> Option<String> {
        if let Some(refusal) = self.feedback.refusal(key) {
            return Some(refusal.message);
        }

        let (id, _) = request.pod.ordinal.as_ref()?;
        let waiting = self.ledger.read(|ledger| ledger.reservation_waiting(id));
        waiting.first().map(ToString::to_string)
    }

    async fn write_pod(&self, key: Key, facts: FloatingPod<'_>) {
        let Some(patch) = facts.build_patch(Timestamp::now()) else {
            return self.queues.floating.reset_backoff(&key);
        };

        debug!(object = %key, ?patch, "writing the Pod's floating IPs");
        match patch_workload(&self.objects.client, &key, patch).await {
            Ok(()) | Err(Failure::Gone(_)) => self.queues.floating.reset_backoff(&key),
            Err(Failure::Conflict) => self.queues.floating.retry(key),
            Err(Failure::Refused(_, why) | Failure::Unavailable(_, why)) => {
                warn!(object = %key, why, will_retry = true, "failed to write the Pod's floating IPs; retrying with backoff");
                self.queues.floating.retry(key);
            }
        }
    }
}

/// A pool that a Pod names, and of whose family it has no floating IP.
fn find_unserved_pool(
    ledger: &Ledger,
    request: &Float,
    held: &[IpAddr],
    is_gate_open: bool,
) -> Option<PoolId> {
    let is_lacking = |family: Family| held.iter().all(|ip| Family::of(*ip) != family);

    let mut missing = Vec::new();
    let mut unexplained = held.to_vec();
    for name in &request.pools {
        let pool = PoolId {
            kind: PoolKind::ExternalIpPool,
            name: name.clone(),
        };
        let row = ledger.tables().pools().get(&pool);
        match row.and_then(|row| pool_spec::family(&row.wanted)) {
            Some(family) if is_lacking(family) => return Some(pool),
            Some(_) => unexplained.retain(|address| ledger.pool_with(*address) != Some(&pool)),
            None => missing.push(pool),
        }
    }

    // A missing pool has no family. It may be a misspelt pool of the Pod's second family, unless it
    // gave an IP before it was renamed, or the open gate shows that the Pod has had all families.
    let may_lack_family = !is_gate_open
        && missing.len() > unexplained.len()
        && request.pod_ips.iter().any(|ip| is_lacking(Family::of(*ip)));
    if may_lack_family { missing.pop() } else { None }
}
