//! Watches a kind whose CRD is another project's. It may be missing, or be installed later.

use std::collections::BTreeSet;

use holdfast_k8s_client::{
    AbsenceCheck, Availability, OptionalResource, RequestError, Watchable, Watched,
};
use holdfast_k8s_objects::Kind;
use kube::api::ApiResource;
use kube::{Api, Resource};
use tokio::sync::watch;
use tracing::warn;

use super::cache::SyncState;
use super::informer::Informer;

impl Informer {
    /// Watches the kind whenever its CRD is installed, until the future is dropped.
    pub async fn watch_optional_kind<T: Watchable>(self)
    where
        Watched<T>: Resource<DynamicType = ()>,
    {
        self.set_sync_state(T::KIND, SyncState::Pending);
        let resource = ApiResource::erase::<Watched<T>>(&());
        let api = Api::all_with(self.objects.client.clone(), &resource);
        let mut resource = OptionalResource::new(api, None, AbsenceCheck::Discovery(resource));
        loop {
            match resource
                .probe_after_backoff(self.objects.probe_trigger(T::KIND))
                .await
            {
                Availability::Served => {
                    self.set_sync_state(T::KIND, SyncState::Pending);
                    let (sender, mut listed) = watch::channel(false);
                    // The watch ends when the CRD is deleted.
                    tokio::join!(self.clone().watch_kind::<T>(sender), async {
                        if listed.wait_for(|is_listed| *is_listed).await.is_ok() {
                            self.set_sync_state(T::KIND, SyncState::Synced);
                        }
                    });
                    self.report.change(|state| state.watches.remove(&T::KIND));
                }
                Availability::Missing => {
                    self.evict_unlisted(T::KIND, &BTreeSet::new());
                    self.set_sync_state(T::KIND, SyncState::Missing);
                }
                Availability::Unknown(RequestError::Kube(kube::Error::Api(status)))
                    if status.code == 403 =>
                {
                    if self.set_sync_state(T::KIND, SyncState::Denied) {
                        warn!(
                            kind = T::KIND.name(),
                            why = status.message,
                            "cannot watch this kind; ignoring it"
                        );
                    }
                }
                // The watches of the other kinds report API server failures.
                Availability::Unknown(_) => {}
            }
        }
    }

    /// Queues what depends on the state, if it has changed. Returns whether it has.
    fn set_sync_state(&self, kind: Kind, state: SyncState) -> bool {
        let has_changed = self.objects.cache.set_sync_state(kind, state);
        match kind {
            _ if !has_changed => {}
            Kind::Network if matches!(state, SyncState::Synced | SyncState::Denied) => {
                self.queue_network_users("");
            }
            Kind::CiliumPolicy => self.queues.cilium.notify_one(),
            _ => {}
        }
        has_changed
    }
}
