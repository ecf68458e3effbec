//! Watches `NetworkAttachmentDefinitions`, and queues the StatefulSets and Pods that depend on them.
//!
//! Their CRD comes with Multus. It may be missing or be installed later, so only the CNI ADD of a Pod with secondary
//! networks waits for the initial list.

use std::collections::BTreeSet;

use holdfast_k8s_client::{AbsenceCheck, Availability, Live, Networks, OptionalResource, RequestError, Watched};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::network::{DEFAULT_NETWORK, NETWORKS};
use holdfast_k8s_objects::{Kind, Object};
use kube::Api;
use kube::api::ApiResource;
use tokio::sync::watch;
use tracing::warn;

use super::cache::NetworkSyncState;
use super::informer::Informer;

/// Whether a network annotation of a StatefulSet's Pod template contains this text.
fn mentions_network(set: &Live, text: &str) -> bool {
    let Ok(Object::StatefulSet(set)) = &set.object else { return false };
    let annotations = &set.spec.template.metadata.annotations;
    [NETWORKS, DEFAULT_NETWORK].iter().any(|key| annotations.get(*key).is_some_and(|it| it.contains(text)))
}

impl Informer {
    /// Watches the networks whenever their CRD is installed, until the future is dropped.
    pub async fn watch_networks(self) {
        self.objects.cache.set_network_sync_state(NetworkSyncState::Pending);
        let resource = ApiResource::erase::<Watched<Networks>>(&());
        let api = Api::all_with(self.objects.client.clone(), &resource);
        let mut resource = OptionalResource::new(api, None, AbsenceCheck::Discovery(resource));
        loop {
            match resource.probe_after_backoff(Some(&self.objects.networks_wanted)).await {
                Availability::Served => self.watch_until_crd_deleted().await,
                Availability::Missing => {
                    self.evict_unlisted(Kind::Network, &BTreeSet::new());
                    self.objects.cache.set_network_sync_state(NetworkSyncState::Off);
                }
                Availability::Unknown(RequestError::Kube(kube::Error::Api(status))) if status.code == 403 => {
                    let is_news = self.mark_networks_synced();
                    if is_news {
                        warn!(why = status.message, "cannot watch NetworkAttachmentDefinitions; ignoring them");
                    }
                }
                // The watches of the other kinds report API server failures.
                Availability::Unknown(_) => {}
            }
        }
    }

    async fn watch_until_crd_deleted(&self) {
        self.objects.cache.set_network_sync_state(NetworkSyncState::Pending);
        let (sender, mut listed) = watch::channel(false);
        tokio::join!(self.clone().watch_kind::<Networks>(sender), async {
            if listed.wait_for(|is_listed| *is_listed).await.is_ok() {
                self.mark_networks_synced();
            }
        });
        self.report.change(|state| state.watches.remove(&Kind::Network));
    }

    /// Returns whether the state changed. If so, StatefulSets are queued, to be warned of missing networks.
    fn mark_networks_synced(&self) -> bool {
        let is_news = self.objects.cache.set_network_sync_state(NetworkSyncState::Synced) != NetworkSyncState::Synced;
        if is_news {
            self.queue_sets_by_network("");
        }
        is_news
    }

    /// Queues the objects whose reservations on networks may differ after a change of this one.
    pub(super) fn queue_for_networks(&self, key: &Key, before: Option<&Live>) {
        let now = self.objects.cache.get(key);
        let version = |live: &Live| (live.uid.clone(), live.generation);
        let is_other_spec = before.map(version) != now.as_deref().map(version);
        match key.kind {
            Kind::Network => self.queue_sets_by_network(&key.name),
            Kind::IpPool if is_other_spec && self.objects.cache.network_sync_state() == NetworkSyncState::Synced => {
                self.queue_sets_by_network("");
            }
            Kind::StatefulSet if is_other_spec && now.as_deref().is_some_and(|set| mentions_network(set, "")) => {
                self.objects.networks_wanted.notify_one();
                self.queues.reconcile.add_all(self.objects.cache.list_pods_by_set_name(key));
            }
            _ => {}
        }
    }

    /// Queues the StatefulSets whose networks annotation contains a text, together with their Pods.
    fn queue_sets_by_network(&self, text: &str) {
        let cache = &self.objects.cache;
        let sets = cache.list(Kind::StatefulSet).into_iter();
        let sets = sets.filter(|(_, set)| mentions_network(set, text));
        self.queues
            .reconcile
            .add_all(sets.flat_map(|(key, _)| cache.list_pods_by_set_name(&key).into_iter().chain([key])));
    }
}
