//! Decides when a Pod outside a StatefulSet gives up its floating IPs before it ends.
//!
//! A wrong decision never gives an IP two hosts: the gateway assigns it to the next Node only after
//! the previous one has released it, or its lease has expired.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_objects::{Kind, Pod};
use holdfast_k8s_status::Refusal;
use holdfast_k8s_translate::floating::{merge_by_family, read_first_ips};
use holdfast_statemachine::command::{OwnerRef, ReleaseGrant};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::set_aside::ADDRESSES_MAX;
use holdfast_statemachine::{Action, Ledger, PoolId, PoolKind, Rejection, Revision};
use jiff::Timestamp;
use tracing::info;

use super::floating_waits::Claim;
use super::reconciler::Reconciler;

/// How often a terminating Pod is checked. No watch reports that its deletion has become overdue.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Reconciler {
    /// The releases of a Pod that must have no floating IP now. `None` if it may have them.
    pub(super) fn plan_yield(
        &self,
        key: &Key,
        live: &Live,
        pod: &Pod,
        request: &Float,
        held: &[IpAddr],
    ) -> Option<Vec<Action>> {
        let progress = live.read_pod_progress().unwrap_or_default();
        let deadline = pod.metadata.deletion_timestamp;
        let node = request.node.as_ref();
        let is_node_ready =
            node.is_some_and(|node| !self.ledger.read(|ledger| ledger.is_node_down(node)));

        // The status of a Pod on an unready Node says nothing about the present.
        let is_waiting =
            held.is_empty() && progress.is_running && is_node_ready && deadline.is_none();
        // Most Pods get their IPs at the first attempt, and need no search.
        if is_waiting
            && self.feedback.refusal(key).is_some()
            && let Some(claim) = Claim::from_request(request)
            && self.waits_only_for_competitors(pod, request)
        {
            self.record_rival(key, claim);
        } else {
            self.waiting_rivals.remove(key);
        }

        if let Some(deadline) = deadline {
            // No kubelet will finish the deletion, and Kubernetes has replaced the Pod by now.
            let is_overdue = !is_node_ready && deadline <= Timestamp::now();
            if is_overdue || held.is_empty() {
                let why = "its deletion is overdue on an unready Node";
                return Some(self.build_releases(key, live, held, why));
            }
            self.queues
                .reconcile
                .add_after(key.clone(), OVERDUE_CHECK_INTERVAL);
        }

        // A container that has started may have announced the IP.
        if progress.has_started {
            return None;
        }
        let claim = Claim::from_request(request)?;
        let rival = self.waiting_rivals.find_rival(&key.namespace, &claim)?;

        let message =
            format!("it has not started, and yields its floating IP to {rival}, which runs");
        let releases = self.build_releases(key, live, held, &message);
        if releases.is_empty() {
            let refusal = Refusal {
                reason: ConditionReason::NOT_HOSTED,
                message,
                generation: live.generation,
            };
            self.record_refusal(key, live, refusal);
        }
        Some(releases)
    }

    /// Whether a Pod was last refused because it yields to a rival.
    pub(super) fn is_yielding(&self, key: &Key) -> bool {
        let refusal = self.feedback.refusal(key);
        refusal.is_some_and(|refusal| refusal.reason == ConditionReason::NOT_HOSTED)
    }

    /// Whether a Pod would get its IPs if its competitors released theirs, at once or when those
    /// are no longer set aside.
    fn waits_only_for_competitors(&self, pod: &Pod, request: &Float) -> bool {
        let mut request = request.clone();
        request.addresses = merge_by_family(&read_first_ips(pod), &request.addresses);
        let contested = self.list_contested_ips(&request);

        let releases: Vec<Action> = contested
            .iter()
            .filter_map(|address| self.find_floating_grant(*address))
            .map(|(holder, revision)| build_release(holder, revision))
            .collect();
        let is_granted_after = |more: &[Action]| {
            let entry = [&releases, more, &[Action::Float(request.clone())]].concat();
            self.ledger.preview_entry(&entry).is_ok()
        };
        if is_granted_after(&[]) {
            return true;
        }

        // A yield must not change the answer, or the Pod that has yielded would take its IPs back.
        let mut set_aside = self.ledger.read(|ledger| list_set_aside(ledger, &request));
        set_aside.extend(contested);
        let endings: Vec<Action> = set_aside
            .chunks(ADDRESSES_MAX)
            .map(|addresses| Action::ReleaseSetAside(addresses.to_vec()))
            .collect();
        is_granted_after(&endings)
    }

    /// The requested IPs, and all floating IPs of the Pods that hold one of them, or the identity.
    fn list_contested_ips(&self, request: &Float) -> Vec<IpAddr> {
        let with_identity = match self.ledger.preview_entry(&[Action::Float(request.clone())]) {
            Err(Rejection::OtherPod { pod }) => Some(pod),
            _ => None,
        };
        let holders: Vec<PodRef> = request
            .addresses
            .iter()
            .filter_map(|address| Some(self.find_floating_grant(*address)?.0))
            .chain(with_identity)
            .collect();

        let mut contested: BTreeSet<IpAddr> = request.addresses.iter().copied().collect();
        self.ledger.read(|ledger| {
            for pod in &holders {
                contested.extend(ledger.list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid));
            }
        });
        contested.into_iter().collect()
    }

    /// Records what a running Pod waits for, and queues the Pods that may have to yield to it.
    fn record_rival(&self, key: &Key, claim: Claim) {
        if !self.waiting_rivals.insert(key, claim) {
            return;
        }

        let cache = &self.objects.cache;
        let mut unstarted = cache.keys_in_namespace(Kind::Pod, &key.namespace);
        unstarted.retain(|pod| {
            let progress = cache.get(pod).and_then(|live| live.read_pod_progress());
            progress.is_some_and(|progress| !progress.has_started)
        });
        self.queues.reconcile.add_all(unstarted);
    }

    fn build_releases(&self, key: &Key, live: &Live, held: &[IpAddr], why: &str) -> Vec<Action> {
        let release = |address: &IpAddr| {
            let (holder, revision) = self
                .find_floating_grant(*address)
                .filter(|(holder, _)| holder.uid == live.uid)?;
            info!(object = %key, %address, why, "releasing a Pod's floating IP");
            Some(build_release(holder, revision))
        };
        held.iter().filter_map(release).collect()
    }

    /// The Pod outside a StatefulSet that has this floating IP, and the revision of its grant.
    fn find_floating_grant(&self, address: IpAddr) -> Option<(PodRef, Revision)> {
        let grant = self
            .ledger
            .read(|ledger| ledger.tables().grants().get(&address))
            .filter(|grant| grant.holder.is_floating())?;
        match grant.holder {
            Holder::Pod { pod, .. } => Some((pod, grant.stamp.revision)),
            _ => None,
        }
    }
}

/// The command names one grant by its revision, so the IPs of the Pod's interfaces stay.
fn build_release(holder: PodRef, revision: Revision) -> Action {
    Action::ReleaseGrant(ReleaseGrant {
        owner: OwnerRef::Pod(holder.namespace, holder.name),
        uid: holder.uid,
        revision: Some(revision),
    })
}

/// The IPs of a request's pools that are set aside for Pods of its Namespace.
fn list_set_aside(ledger: &Ledger, request: &Float) -> Vec<IpAddr> {
    let tables = ledger.tables();
    let pools = request.pools.iter().filter_map(|name| {
        tables.pools().get(&PoolId {
            kind: PoolKind::ExternalIpPool,
            name: name.clone(),
        })
    });

    let is_of_namespace = |holder: &Holder| match holder {
        Holder::Pod { pod, .. } => pod.namespace == request.pod.namespace,
        _ => false,
    };
    pools
        .flat_map(|pool| &pool.ranges)
        .flat_map(|range| ledger.list_set_aside(range.first()..=range.last()))
        .filter(|(_, set_aside)| is_of_namespace(&set_aside.owner))
        .map(|(address, _)| address)
        .collect()
}
