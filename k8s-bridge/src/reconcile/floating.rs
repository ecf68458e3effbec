//! Keeps the ledger's record of a Pod with floating IPs current.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_translate::annotations::FLOATING_POOLS;
use holdfast_k8s_translate::{Accepted, ObjectLookup, floating, pod_is_gone, translate};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Family, Ledger, Name, Waiting};
use tracing::debug;

use super::reconciler::Reconciler;
use crate::events::floating_cause::FloatingCause;

/// How far the watch of StatefulSets is expected to lag behind that of Pods. If it lags more, the
/// ordinal keeps the IP that its Pod got first, which may lie outside the block.
const TEMPLATE_WAIT: Duration = Duration::from_secs(2);
const TEMPLATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Ordinals that swap fixed IPs wait for each other until they are scaled to zero (R6.27). Until
/// then, a new Pod requests what its ordinal still has, or a rollout would leave no Pod any IP.
fn keep_ips_during_swap(ledger: &Ledger, float: &mut Float) {
    let Some((id, ordinal)) = &float.pod.ordinal else {
        return;
    };
    let is_swap = |why: &Waiting| {
        matches!(
            why,
            Waiting::AddressHeld {
                by: Holder::Ordinal { .. },
                ..
            }
        )
    };
    if float.addresses.is_empty() || !ledger.reservation_waiting(id).iter().any(is_swap) {
        return;
    }

    let held = ledger.addresses_of_ordinal(id, *ordinal);
    let is_usable = |address: &IpAddr| {
        ledger.tables().grants().get(address).is_some_and(|grant| {
            matches!(grant.holder, Holder::Ordinal { former: false, .. })
                && float.pools.contains(&grant.pool.name)
        })
    };
    for fixed in float
        .addresses
        .iter_mut()
        .filter(|fixed| !held.contains(fixed))
    {
        let mut of_family = held
            .iter()
            .copied()
            .filter(|address| Family::of(*address) == Family::of(*fixed));
        if let Some(present) = of_family.find(is_usable) {
            debug!(%fixed, %present, "keeping the ordinal's floating IP until the swap is complete");
            *fixed = present;
        }
    }
}

impl Reconciler {
    /// The actions that give a Pod its floating IPs and record where it runs, or that release them.
    pub(super) fn build_floating_actions(&self, key: &Key, live: &Live) -> Vec<Action> {
        let Ok(object @ Object::Pod(pod)) = &live.object else {
            return Vec::new();
        };

        // A Pod keeps its floating IPs until it ends, whatever becomes of its annotation.
        let is_floating = floating::is_requested(pod)
            || self
                .ledger
                .read(|ledger| ledger.is_floating_pod(&key.namespace, &key.name, &live.uid));
        if is_floating || live.read_pod_progress().is_some() || self.feedback.floating.contains(key)
        {
            self.queues.floating.add(key.clone());
        }
        if !is_floating
            || pod_is_gone(pod)
            || self.is_terminating_on_fenced_node(live)
            || !self.ledger.is_standalone()
        {
            self.waiting_rivals.remove(key);
            return Vec::new();
        }

        let namespace = self.objects.cache.namespace(&key.namespace);
        let mut float = floating::translate_pod(pod, object, namespace.as_ref(), &*self.objects)
            .unwrap_or_else(|_| floating::locate_pod(pod));
        let held = self
            .ledger
            .read(|ledger| ledger.list_floating_ips_of(&key.namespace, &key.name, &live.uid));

        // Kubernetes itself ensures that no two Pods compete for an ordinal.
        let may_yield =
            float.pod.ordinal.is_none() && self.ledger.read(|ledger| !ledger.is_bound(&live.uid));
        if !may_yield {
            self.waiting_rivals.remove(key);
        } else if let Some(releases) = self.plan_yield(key, live, pod, &float, &held) {
            return releases;
        }

        if self.is_yielding(key) {
            self.clear_refusal(key);
        }

        // The Node decides between the pools, and is a part of a DaemonSet's identity.
        if float.node.is_none() && float.pod.ordinal.is_none() {
            return Vec::new();
        }

        // The annotation outlasts a yield, and the loss of the ledger.
        let known = floating::merge_by_family(&held, &floating::read_first_ips(pod));
        if !known.is_empty() {
            float.addresses = floating::merge_by_family(&known, &float.addresses);
        } else if self.is_ahead_of_reservation(key, &float) {
            debug!("waiting for the StatefulSet's floating reservation");
            return Vec::new();
        } else {
            self.ledger
                .read(|ledger| keep_ips_during_swap(ledger, &mut float));
        }

        // Its next sandbox must be recorded even if its annotation is gone or invalid by now.
        if float.pools.is_empty() {
            float.pools = self.list_pools_of(&held);
        }
        if float.pools.is_empty() {
            return Vec::new();
        }
        vec![Action::Float(float)]
    }

    fn list_pools_of(&self, addresses: &[IpAddr]) -> Vec<Name> {
        self.ledger.read(|ledger| {
            let grants = addresses
                .iter()
                .filter_map(|address| ledger.tables().grants().get(address));
            grants.map(|grant| grant.pool.name).collect()
        })
    }

    /// Whether a Pod would get a single IP, although its StatefulSet may be about to get a block.
    fn is_ahead_of_reservation(&self, key: &Key, float: &Float) -> bool {
        let Some((id, ordinal)) = &float.pod.ordinal else {
            return false;
        };
        if !self
            .ledger
            .read(|ledger| ledger.needs_unreserved_floating_ips(float))
        {
            self.template_waits.remove(key);
            return false;
        }

        if self.template_waits.measure_wait(key, &float.pod.uid) < TEMPLATE_WAIT {
            self.queues
                .reconcile
                .add_after(key.clone(), TEMPLATE_POLL_INTERVAL);
            return true;
        }
        self.will_be_reserved(float, id, *ordinal)
    }

    /// Whether the ledger's rule will make a Pod wait for its reservation, once the ledger has the
    /// StatefulSet's present spec.
    fn will_be_reserved(&self, float: &Float, id: &ReservationId, ordinal: u32) -> bool {
        let object = self.objects.object(&Key::owner_of(id));
        let Some(object @ Object::StatefulSet(set)) = &object else {
            return true;
        };

        let accepted = self
            .ledger
            .read(|ledger| Accepted::of(ledger.tables(), object));
        let namespace = self.objects.cache.namespace(&id.namespace);
        let translated = translate(accepted, object, namespace.as_ref(), &*self.objects);
        let actions = translated.map(|translated| translated.actions);

        let spec = actions.iter().flatten().find_map(|action| match action {
            Action::Reserve(reserve) if reserve.id == *id => Some(&reserve.spec),
            _ => None,
        });
        if let Some(spec) = spec {
            return float.matches_spec(spec, ordinal);
        }

        // A template that asks for floating IPs gets a spec once it is corrected.
        let pools = set.spec.template.metadata.annotations.get(FLOATING_POOLS);
        pools.is_some_and(|list| !list.trim().is_empty())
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

    /// Warns of a floating reservation in mode `antrea`. The StatefulSet's others go on.
    pub(super) fn is_action_supported(&self, key: &Key, live: &Live, action: &Action) -> bool {
        let is_unsupported = matches!(action, Action::Reserve(reserve) if reserve.id.is_floating())
            && !self.ledger.is_standalone();
        if is_unsupported {
            self.emit_warning(
                key,
                live,
                EventReason::AnnotationIgnored,
                FloatingCause::Unsupported.to_string(),
            );
        }
        !is_unsupported
    }
}
