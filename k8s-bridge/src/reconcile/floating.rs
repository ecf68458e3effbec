//! Keeps the ledger's record of a Pod with floating IPs current.

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_translate::{floating, pod_is_gone};
use holdfast_statemachine::{Action, Ledger, Name};

use super::reconciler::Reconciler;
use crate::events::floating::UNSUPPORTED;

impl Reconciler {
    pub(super) fn build_float_action(&self, key: &Key, live: &Live) -> Option<Action> {
        let Ok(object @ Object::Pod(pod)) = &live.object else {
            return None;
        };
        // A Pod keeps its floating IPs until it ends, whatever becomes of its annotation.
        let is_recorded = || {
            self.ledger
                .read(|ledger| ledger.tables().floating().contains_key(&live.uid))
        };
        if !floating::is_requested(pod) && !is_recorded() {
            return None;
        }

        self.queues.floating.add(key.clone());
        if pod_is_gone(pod)
            || self.is_terminating_on_fenced_node(live)
            || !self.ledger.read(Ledger::supports_floating_ips)
        {
            return None;
        }

        let namespace = self.objects.cache.namespace(&key.namespace);
        let mut float = floating::translate_pod(pod, object, namespace.as_ref(), &*self.objects)
            .unwrap_or_else(|_| floating::locate_pod(pod));
        let held_pools: Vec<_> = self.ledger.read(|ledger| {
            let held = ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid);
            held.iter()
                .filter_map(|address| Some(ledger.tables().grants().get(address)?.pool.name))
                .collect()
        });

        // Its next sandbox must be recorded even if its request would be rejected by now.
        if !held_pools.is_empty() {
            float.addresses.clear();
        }
        if float.pools.is_empty() {
            float.pools = held_pools;
        }
        (!float.pools.is_empty()).then_some(Action::Float(float))
    }

    /// The lease fences such a Pod, so its release need not wait for the state of its Node.
    pub(super) fn has_only_floating_ips(&self, pod: &Key, uid: &Name) -> bool {
        self.ledger.read(|ledger| {
            let floating = ledger.list_floating_ips_of(&pod.namespace, &pod.name, uid);
            let mut all = ledger.addresses_of_pod(&pod.namespace, &pod.name, uid);
            all.extend(ledger.granted_to_pod(&pod.namespace, &pod.name, uid));
            !floating.is_empty() && all.iter().all(|address| floating.contains(address))
        })
    }

    /// Warns of a floating reservation that the ledger cannot have yet. The StatefulSet's others go
    /// on.
    pub(super) fn is_action_supported(&self, key: &Key, live: &Live, action: &Action) -> bool {
        let is_unsupported = matches!(action, Action::Reserve(reserve) if reserve.id.is_floating())
            && !self.ledger.read(Ledger::supports_floating_ips);
        if is_unsupported {
            self.emit_warning(
                key,
                live,
                EventReason::AnnotationIgnored,
                UNSUPPORTED.to_owned(),
            );
        }
        !is_unsupported
    }
}
