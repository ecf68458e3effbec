//! Queues the StatefulSets, Pods and IPAMClaims that depend on a `NetworkAttachmentDefinition`.

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::network::{DEFAULT_NETWORK, NETWORKS};
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate as translate;
use holdfast_k8s_translate::ObjectLookup;
use holdfast_k8s_translate::annotations::{FIXED, FLOATING_POOLS};

use super::informer::Informer;

/// Whether a network annotation of a StatefulSet's Pod template contains this text.
fn mentions_network(set: &Live, text: &str) -> bool {
    let Ok(Object::StatefulSet(set)) = &set.object else {
        return false;
    };
    let annotations = &set.spec.template.metadata.annotations;
    [NETWORKS, DEFAULT_NETWORK].iter().any(|key| {
        annotations
            .get(*key)
            .is_some_and(|value| value.contains(text))
    })
}

/// Whether the ranges of ExternalIPPools decide which of its fixed addresses are floating IPs.
fn may_fix_floating_ips(set: &Live) -> bool {
    let Ok(Object::StatefulSet(set)) = &set.object else {
        return false;
    };
    let annotations = &set.spec.template.metadata.annotations;
    annotations.contains_key(FIXED) && annotations.contains_key(FLOATING_POOLS)
}

impl Informer {
    /// Queues the objects whose reservations on networks may differ after a change of this one.
    pub(super) fn queue_for_networks(&self, key: &Key, before: Option<&Live>) {
        let now = self.objects.cache.get(key);
        let version = |live: &Live| (live.uid.clone(), live.generation);
        let is_other_spec = before.map(version) != now.as_deref().map(version);
        match key.kind {
            Kind::Network => {
                self.objects.request_probe(Kind::IpamClaim);
                self.queue_network_users(&key.name);
            }
            Kind::IpamClaim => self.objects.request_probe(Kind::Network),
            Kind::IpPool if is_other_spec && self.objects.has_networks() => {
                self.queue_network_users("");
            }
            Kind::ExternalIpPool if is_other_spec => {
                let sets = self.objects.cache.list(Kind::StatefulSet).into_iter();
                let affected = sets.filter(|(_, set)| may_fix_floating_ips(set));
                self.queues.reconcile.add_all(affected.map(|(key, _)| key));
            }
            Kind::StatefulSet
                if is_other_spec && now.as_deref().is_some_and(|set| mentions_network(set, "")) =>
            {
                self.objects.request_probe(Kind::Network);
                self.queues
                    .reconcile
                    .add_all(self.objects.cache.list_pods_by_set_name(key));
            }
            // A restore may have created its Pods before it.
            Kind::StatefulSet
                if before.map(|live| &live.uid) != now.as_ref().map(|live| &live.uid) =>
            {
                self.queues
                    .reconcile
                    .add_all(self.objects.cache.list_pods_by_set_name(key));
            }
            Kind::Pod => self.queue_claims_of(now.as_deref()),
            _ => {}
        }
    }

    /// Queues the IPAMClaims that a Pod names, whose IPs may follow it.
    pub(super) fn queue_claims_of(&self, pod: Option<&Live>) {
        let Some(Ok(Object::Pod(pod))) = pod.map(|live| &live.object) else {
            return;
        };
        let key = |name| Key {
            kind: Kind::IpamClaim,
            namespace: pod.metadata.namespace(),
            name,
        };
        self.queues.reconcile.add_all(
            translate::list_claim_names(&pod.metadata)
                .into_iter()
                .map(key),
        );
    }

    /// Queues the StatefulSets whose networks annotation contains a text, together with their Pods,
    /// and all IPAMClaims.
    pub(super) fn queue_network_users(&self, text: &str) {
        let cache = &self.objects.cache;
        self.queues.reconcile.add_all(cache.keys(Kind::IpamClaim));
        self.queues.mirror.add_all(cache.keys(Kind::IpamClaim));
        let sets = cache.list(Kind::StatefulSet).into_iter();
        let sets = sets.filter(|(_, set)| mentions_network(set, text));
        self.queues.reconcile.add_all(
            sets.flat_map(|(key, _)| cache.list_pods_by_set_name(&key).into_iter().chain([key])),
        );
    }
}
