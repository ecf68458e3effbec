//! Reads Kubernetes objects, from the cache or directly from the API server.

use std::sync::Arc;

use holdfast_k8s_client::{
    Absent, CiliumPolicies, Egresses, ExternalIpPools, IpPools, IpamClaims, Live, Namespaces,
    Networks, Nodes, Pods, StatefulSets, Watchable, Watched, or_absent,
};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Network, Object};
use holdfast_k8s_translate::ObjectLookup;
use holdfast_statemachine::command::ReservationId;
use kube::{Api, Client, Resource};
use tokio::sync::Notify;

use super::cache::Cache;

/// The client and the informer cache of one leader session.
pub struct Objects {
    pub client: Client,
    /// Absence from the cache never proves that an object is gone.
    pub cache: Cache,
    networks_wanted: Notify,
    claims_wanted: Notify,
    is_reserved: Box<dyn Fn(&ReservationId) -> bool + Send + Sync>,
}

impl ObjectLookup for Objects {
    fn object(&self, key: &Key) -> Option<Object> {
        self.cache.object(key)
    }

    fn has_networks(&self) -> bool {
        self.cache.has_networks()
    }

    fn find_networks(&self, is_wanted: &dyn Fn(&Network) -> bool) -> Vec<Network> {
        self.cache.find_networks(is_wanted)
    }

    fn is_reserved(&self, id: &ReservationId) -> bool {
        (self.is_reserved)(id)
    }
}

impl Objects {
    pub fn new(client: Client) -> Objects {
        Objects {
            client,
            cache: Cache::default(),
            networks_wanted: Notify::new(),
            claims_wanted: Notify::new(),
            is_reserved: Box::new(|_| false),
        }
    }

    /// Lets translations look up whether the ledger has a reservation.
    pub fn with_reservations(
        self,
        is_reserved: impl Fn(&ReservationId) -> bool + Send + Sync + 'static,
    ) -> Objects {
        Objects {
            is_reserved: Box::new(is_reserved),
            ..self
        }
    }

    /// Has the CRD of an optional kind looked for at once, because an object refers to the kind.
    pub fn request_probe(&self, kind: Kind) {
        self.probe_trigger(kind)
            .into_iter()
            .for_each(Notify::notify_one);
    }

    pub(super) fn probe_trigger(&self, kind: Kind) -> Option<&Notify> {
        match kind {
            Kind::Network => Some(&self.networks_wanted),
            Kind::IpamClaim => Some(&self.claims_wanted),
            _ => None,
        }
    }

    /// GETs an object, or proves its absence.
    ///
    /// The request has no resourceVersion, so etcd serves it and not the API server's cache.
    pub async fn fetch(&self, key: &Key) -> Result<Result<Arc<Live>, Absent>, kube::Error> {
        async fn get<T: Watchable>(
            api: Api<Watched<T>>,
            key: &Key,
        ) -> Result<Result<Arc<Live>, Absent>, kube::Error>
        where
            Watched<T>: Resource<DynamicType = ()>,
        {
            let answer = api.get(&key.name).await.map(|object| object.live);
            or_absent::<Watched<T>, _>(answer, &(), &key.name)
        }

        let client = self.client.clone();
        match key.kind {
            Kind::Namespace => get(Watched::<Namespaces>::api(client), key).await,
            Kind::IpPool => get(Watched::<IpPools>::api(client), key).await,
            Kind::ExternalIpPool => get(Watched::<ExternalIpPools>::api(client), key).await,
            Kind::Egress => get(Watched::<Egresses>::api(client), key).await,
            Kind::Node => get(Watched::<Nodes>::api(client), key).await,
            Kind::Network => {
                get(
                    Api::<Watched<Networks>>::namespaced(client, &key.namespace),
                    key,
                )
                .await
            }
            Kind::IpamClaim => {
                get(
                    Api::<Watched<IpamClaims>>::namespaced(client, &key.namespace),
                    key,
                )
                .await
            }
            Kind::CiliumPolicy => get(Watched::<CiliumPolicies>::api(client), key).await,
            Kind::Pod => {
                get(
                    Api::<Watched<Pods>>::namespaced(client, &key.namespace),
                    key,
                )
                .await
            }
            Kind::StatefulSet => {
                get(
                    Api::<Watched<StatefulSets>>::namespaced(client, &key.namespace),
                    key,
                )
                .await
            }
        }
    }
}
