//! Writes a Pod's floating IPs into its annotation, and reports why they do not work.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object, Pod};
use holdfast_k8s_preflight::find_cilium_bypass;
use holdfast_k8s_status::Realised;
use holdfast_k8s_translate::annotations::FLOATING_IPS;
use holdfast_k8s_translate::{floating, pod_is_gone, split_pod_name};
use holdfast_statemachine::owner_kind::name_floating_owner;
use holdfast_statemachine::{Ledger, Name};
use tokio::task::yield_now;
use tokio::time::Instant;
use tracing::warn;

use super::requests::{Failure, patch_annotation};
use crate::events::Event;
use crate::events::feedback::Feedback;
use crate::events::floating::UNSUPPORTED;
use crate::gateway::GatewayStatus;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::{Objects, WorkQueues};

/// A problem gets an Event once it has lasted this long, and is looked at this often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Events expire after an hour.
const REMINDER_INTERVAL: Duration = Duration::from_mins(30);
const CNI_CHECK_INTERVAL: Duration = Duration::from_mins(1);

const LEAK: &str = "the Pod's outbound traffic leaks, with the Node's IP as its source";
const NO_NODE: &str = "the Pod is not scheduled";
const NO_SANDBOX: &str = "the Pod has no IP yet";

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
    bypass: Option<String>,
    cni_checked_at: Option<Instant>,
}

impl FloatingWriter {
    /// Runs until the future is dropped.
    pub async fn run(self) {
        let mut progress = Progress::default();
        loop {
            let keys = self.queues.floating.take_due().await;
            if self.gateway.is_some()
                && progress
                    .cni_checked_at
                    .is_none_or(|at| at.elapsed() > CNI_CHECK_INTERVAL)
            {
                progress.cni_checked_at = Some(Instant::now());
                progress.bypass = find_cilium_bypass(&self.objects.client)
                    .await
                    .unwrap_or(progress.bypass);
            }

            for key in keys {
                self.reconcile_pod(key, &mut progress).await;
                yield_now().await;
            }
        }
    }

    async fn reconcile_pod(&self, key: Key, progress: &mut Progress) {
        let live = self.objects.cache.get(&key);
        let found = live.as_deref().and_then(|live| {
            let Ok(Object::Pod(pod)) = &live.object else {
                return None;
            };
            let addresses = self
                .ledger
                .read(|ledger| ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid));
            (floating::is_requested(pod) || !(addresses.is_empty() || pod_is_gone(pod)))
                .then_some((live, pod, addresses))
        });
        let Some((live, pod, addresses)) = found else {
            self.queues.floating.reset_backoff(&key);
            progress.events.remove(&key);
            self.record_state(&key, None);
            return;
        };

        // A new leader knows nothing until the agents have reported.
        let owner = name_floating_owner(&key.namespace, &key.name);
        if self
            .gateway
            .as_ref()
            .is_some_and(|gateway| gateway.realised(&owner).is_none())
        {
            self.queues
                .floating
                .add_after(key.clone(), RECHECK_INTERVAL);
            return self.write_annotation(key, live, pod, &addresses).await;
        }

        let state = self
            .check_grant(&key, live, pod, &addresses)
            .and_then(|()| self.check_hosting(&key, pod, &addresses, progress.bypass.as_deref()));
        if self.record_state(&key, Some(&state)) {
            progress.events.remove(&key);
        }

        // The scheduler and the kubelet explain these two.
        if let Some(why) = state
            .err()
            .filter(|why| ![NO_NODE, NO_SANDBOX].contains(&why.as_str()))
        {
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
                    why,
                ));
            }
            self.queues
                .floating
                .add_after(key.clone(), RECHECK_INTERVAL);
        }
        self.write_annotation(key, live, pod, &addresses).await;
    }

    /// Returns whether it has changed.
    fn record_state(&self, pod: &Key, state: Option<&Result<(), String>>) -> bool {
        let has_changed = self.feedback.floating.set(pod, state);
        if let Some((set, _)) = split_pod_name(&pod.name).filter(|_| has_changed) {
            self.queues.queue_write(&Key {
                kind: Kind::StatefulSet,
                namespace: pod.namespace.clone(),
                name: set.into(),
            });
        }
        has_changed
    }

    fn check_grant(
        &self,
        key: &Key,
        live: &Live,
        pod: &Pod,
        addresses: &[IpAddr],
    ) -> Result<(), String> {
        if !self.ledger.read(Ledger::supports_floating_ips) {
            return Err(UNSUPPORTED.to_owned());
        }
        let (Ok(object), []) = (&live.object, addresses) else {
            return Ok(());
        };

        let why = match floating::translate_pod(pod, object, None, &*self.objects)
            .map(|float| float.pod.ordinal)
        {
            Err(problems) => problems
                .first()
                .map(holdfast_k8s_objects::problem::FieldProblem::message),
            Ok(Some((id, _))) => self.ledger.read(|ledger| {
                ledger
                    .reservation_waiting(&id)
                    .first()
                    .map(ToString::to_string)
            }),
            Ok(None) => {
                // The ledger keeps no waiting request of such a Pod.
                self.queues
                    .reconcile
                    .add_after(key.clone(), RECHECK_INTERVAL / 3);
                self.feedback.refusal(key).map(|refusal| refusal.message)
            }
        };
        Err(format!(
            "the Pod has no floating IP: {}",
            why.as_deref().unwrap_or("none is reserved for it")
        ))
    }

    fn check_hosting(
        &self,
        key: &Key,
        pod: &Pod,
        addresses: &[IpAddr],
        bypass: Option<&str>,
    ) -> Result<(), String> {
        let Some(gateway) = &self.gateway else {
            return Err(format!(
                "the Egress gateway is off, so {LEAK}: set the chart's agent.egressGateway"
            ));
        };
        if let Some(modes) = bypass {
            return Err(format!("Cilium bypasses netfilter with {modes}, so {LEAK}"));
        }
        if pod.spec.node_name.is_none() {
            return Err(NO_NODE.to_owned());
        }

        let realised = gateway
            .realised(&name_floating_owner(&key.namespace, &key.name))
            .unwrap_or_default();
        for address in addresses {
            let why = match realised.get(address).map(|reported| &reported.state) {
                Some(Realised::On(_) | Realised::Impaired(..)) if pod.status.pod_ips.is_empty() => {
                    return Err(NO_SANDBOX.to_owned());
                }
                Some(Realised::On(node)) if Some(node) == pod.spec.node_name.as_ref() => continue,
                Some(
                    Realised::Pending(why) | Realised::Blocked(why) | Realised::Impaired(_, why),
                ) => why,
                _ => "no agent has confirmed it",
            };
            return Err(format!("floating IP {address} does not work: {why}"));
        }
        Ok(())
    }

    async fn write_annotation(&self, key: Key, live: &Live, pod: &Pod, addresses: &[IpAddr]) {
        let listed: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        let value = (!listed.is_empty()).then(|| listed.join(","));
        if value.as_deref() == pod.metadata.annotations.get(FLOATING_IPS).map(Name::as_str) {
            return;
        }

        match patch_annotation(
            &self.objects.client,
            &key,
            &live.uid,
            FLOATING_IPS,
            value.as_deref(),
        )
        .await
        {
            Ok(()) | Err(Failure::Gone(_)) => self.queues.floating.reset_backoff(&key),
            Err(Failure::Conflict) => self.queues.floating.retry(key),
            Err(Failure::Refused(_, why) | Failure::Unavailable(_, why)) => {
                warn!(object = %key, why, "failed to write the Pod's floating IPs; retrying with backoff");
                self.queues.floating.retry(key);
            }
        }
    }
}
