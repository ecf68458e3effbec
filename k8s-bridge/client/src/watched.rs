//! The watched kinds. Objects are deserialized straight into their reduced, cached form, because
//! 50,000 whole Pods would take hundreds of MiB.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::MIGRATION_LABEL;
use holdfast_k8s_objects::network::{DEFAULT_NETWORK, NETWORK_STATUS, NETWORKS};
use holdfast_k8s_objects::{self as objects, Kind, Object, PodKeys, static_pod};
use holdfast_k8s_translate::{annotations, check_pod_keys, is_suspect_label};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;
use kube::api::ObjectMeta;
use kube::core::{ClusterResourceScope, NamespaceResourceScope};
use kube::{Api, Client, Resource};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::live::Live;

/// A kind that is watched.
pub trait Watchable: Clone + fmt::Debug + Send + Sync + 'static {
    /// The kind.
    const KIND: Kind;
    /// The path segment of its collection.
    const PLURAL: &'static str;
    /// kube's scope type: namespaced or cluster-wide.
    type Scope;
    /// The type that responses are deserialized into.
    type Wire: DeserializeOwned;

    /// Reduces an object to its cached form.
    fn reduce_for_cache(wire: Self::Wire)
    -> Result<(objects::ObjectMeta, Live), serde_json::Error>;

    /// Deserializes an object into its cached form, which may have more than [`Self::Wire`].
    fn deserialize_for_cache<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<(objects::ObjectMeta, Live), D::Error> {
        Self::reduce_for_cache(Self::Wire::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// An object of a watched kind, with the metadata that kube's watcher needs.
#[derive(Clone, Debug)]
pub struct Watched<T> {
    meta: ObjectMeta,
    key: Key,
    /// The cached form.
    pub live: Arc<Live>,
    /// The labels, which `live` may have dropped.
    pub labels: Labels,
    kind: std::marker::PhantomData<T>,
}

impl<T: Watchable> Watched<T> {
    /// The key of the object in the cache and the work queues.
    pub fn key(&self) -> Key {
        self.key.clone()
    }

    /// The API of the kind, across all Namespaces.
    pub fn api(client: Client) -> Api<Watched<T>> {
        Api::all(client)
    }
}

impl<'de, T: Watchable> Deserialize<'de> for Watched<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (metadata, live) = T::deserialize_for_cache(deserializer)?;
        let text = |name: &Name| Some(name.to_string());
        let meta = ObjectMeta {
            name: text(&metadata.name),
            namespace: metadata.namespace.as_ref().and_then(text),
            uid: text(&live.uid),
            resource_version: text(&live.resource_version),
            ..ObjectMeta::default()
        };
        let key = Key {
            kind: T::KIND,
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name,
        };
        Ok(Watched {
            meta,
            key,
            live: Arc::new(live),
            labels: metadata.labels,
            kind: std::marker::PhantomData,
        })
    }
}

impl<T: Watchable> Resource for Watched<T> {
    type DynamicType = ();
    type Scope = T::Scope;

    fn kind((): &()) -> Cow<'_, str> {
        T::KIND.name().into()
    }

    fn group((): &()) -> Cow<'_, str> {
        T::KIND
            .api_version()
            .rsplit_once('/')
            .map_or("", |(group, _)| group)
            .into()
    }

    fn version((): &()) -> Cow<'_, str> {
        T::KIND
            .api_version()
            .rsplit_once('/')
            .map_or(T::KIND.api_version(), |(_, version)| version)
            .into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        T::PLURAL.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.meta
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.meta
    }
}

/// Defines a built-in kind. Its objects always parse, because the API server validates their
/// schema.
macro_rules! typed {
    ($marker:ident, $type:ty, $kind:expr, $plural:literal, $scope:ty, $object:expr $(, $method:item)?) => {
        #[doc = concat!("All ", $plural, ".")]
        #[derive(Clone, Debug)]
        pub struct $marker;

        impl Watchable for $marker {
            const KIND: Kind = $kind;
            const PLURAL: &'static str = $plural;
            type Scope = $scope;
            type Wire = $type;

            fn reduce_for_cache(
                mut wire: $type,
            ) -> Result<(objects::ObjectMeta, Live), serde_json::Error> {
                if let Some(uid) =
                    static_pod::uid(&wire.metadata).filter(|_| Self::KIND == Kind::Pod)
                {
                    wire.metadata.uid = Some(uid);
                }
                let metadata = wire.metadata.clone();
                trim_metadata($kind, &mut wire.metadata);
                let live = Live {
                    uid: metadata.uid.clone().unwrap_or_default(),
                    resource_version: metadata.resource_version.clone().unwrap_or_default(),
                    generation: metadata.generation,
                    object: Ok($object(wire)),
                    status: Value::Null,
                    managers: Vec::new(),
                };
                Ok((metadata, live))
            }

            $($method)?
        }
    };
}

/// Defines a custom kind. An object that fails to parse does not affect the others.
macro_rules! custom {
    ($marker:ident, $kind:expr, $plural:literal, $scope:ty) => {
        #[doc = concat!("All ", $plural, ".")]
        #[derive(Clone, Debug)]
        pub struct $marker;

        impl Watchable for $marker {
            const KIND: Kind = $kind;
            const PLURAL: &'static str = $plural;
            type Scope = $scope;
            type Wire = Value;

            fn reduce_for_cache(
                wire: Value,
            ) -> Result<(objects::ObjectMeta, Live), serde_json::Error> {
                reduce_custom($kind, wire)
            }
        }
    };
}

typed!(
    Namespaces,
    objects::Namespace,
    Kind::Namespace,
    "namespaces",
    ClusterResourceScope,
    Object::Namespace
);
typed!(
    Nodes,
    objects::Node,
    Kind::Node,
    "nodes",
    ClusterResourceScope,
    |node| Object::Node(Box::new(node))
);
typed!(
    Pods,
    objects::Pod,
    Kind::Pod,
    "pods",
    NamespaceResourceScope,
    |mut pod: objects::Pod| {
        pod.status.pod_ips.shrink_to_fit();
        Object::Pod(Box::new(pod))
    },
    fn deserialize_for_cache<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<(objects::ObjectMeta, Live), D::Error> {
        let (pod, progress) = objects::Pod::deserialize_with_progress(deserializer)?;
        let (metadata, mut live) = Self::reduce_for_cache(pod).map_err(D::Error::custom)?;

        // Only floating IPs depend on it, so other Pods do not pay for the memory.
        let keys = [annotations::FLOATING_POOLS, annotations::FLOATING_IPS];
        let is_floating = keys
            .iter()
            .any(|key| metadata.annotations.contains_key(*key));
        if is_floating || progress.has_gate || !progress.misspelt_gates.is_empty() {
            live.status = serde_json::to_value(progress).map_err(D::Error::custom)?;
        }
        Ok((metadata, live))
    }
);
typed!(
    StatefulSets,
    objects::StatefulSet,
    Kind::StatefulSet,
    "statefulsets",
    NamespaceResourceScope,
    |set| { Object::StatefulSet(Box::new(set)) },
    fn deserialize_for_cache<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<(objects::ObjectMeta, Live), D::Error> {
        let written = Value::deserialize(deserializer)?;
        let set = objects::StatefulSet::deserialize(&written).map_err(D::Error::custom)?;
        let (metadata, mut live) = Self::reduce_for_cache(set).map_err(D::Error::custom)?;

        // They only serve warnings, so a correct StatefulSet does not pay for the memory.
        let keys = PodKeys::from_value(Kind::StatefulSet, &written);
        if let Ok(object) = &live.object
            && !check_pod_keys(object, &keys).is_empty()
        {
            live.status = serde_json::to_value(keys).map_err(D::Error::custom)?;
        }
        Ok((metadata, live))
    }
);
custom!(IpPools, Kind::IpPool, "ippools", ClusterResourceScope);
custom!(
    ExternalIpPools,
    Kind::ExternalIpPool,
    "externalippools",
    ClusterResourceScope
);
custom!(Egresses, Kind::Egress, "egresses", ClusterResourceScope);
custom!(
    Networks,
    Kind::Network,
    "network-attachment-definitions",
    NamespaceResourceScope
);
custom!(
    IpamClaims,
    Kind::IpamClaim,
    "ipamclaims",
    NamespaceResourceScope
);
custom!(
    CiliumPolicies,
    Kind::CiliumPolicy,
    "ciliumegressgatewaypolicies",
    ClusterResourceScope
);

/// Whether an object is a mirror Pod. Its deletion does not prove that the static Pod is gone.
pub fn is_mirror_pod(live: &Live) -> bool {
    static_pod::hash(&live.uid).is_some()
}

/// Drops the labels and annotations that nothing reads from the cache.
fn trim_metadata(kind: Kind, metadata: &mut objects::ObjectMeta) {
    if kind != Kind::Node
        && kind != Kind::Namespace
        && !metadata
            .annotations
            .contains_key(annotations::IDENTITY_LABELS)
    {
        let kept = if metadata.controller().is_some() {
            MIGRATION_LABEL
        } else {
            objects::POD_NAME_LABEL
        };
        // Unlike `retain`, this frees the map's last node.
        metadata.labels = std::mem::take(&mut metadata.labels)
            .into_iter()
            .filter(|(key, _)| &**key == kept || is_suspect_label(key))
            .collect();
    }
    let foreign: &[&str] = if kind == Kind::Node {
        &objects::Node::CALICO_ADDRESSES
    } else {
        &[NETWORKS, DEFAULT_NETWORK, NETWORK_STATUS]
    };
    metadata
        .annotations
        .retain(|key, _| annotations::is_read(key) || foreign.contains(&&**key));
    if metadata.annotations.is_empty() {
        // Unlike `retain`, this frees the map's last node.
        metadata.annotations.clear();
    }
    metadata.owner_references.shrink_to_fit();
}

fn reduce_custom(
    kind: Kind,
    mut wire: Value,
) -> Result<(objects::ObjectMeta, Live), serde_json::Error> {
    let metadata: objects::ObjectMeta =
        Deserialize::deserialize(wire.get("metadata").unwrap_or(&Value::Null))?;
    let managers = wire
        .pointer_mut("/metadata/managedFields")
        .map_or_default(Value::take);
    let managers: Vec<_> = serde_json::from_value(managers).unwrap_or_default();

    let mut object = Object::from_value(kind, &wire);
    if let Ok(Object::Egress(egress)) = &mut object {
        egress.record_managers(&managers);
    }

    let status = wire.get_mut("status").map_or_default(Value::take);
    let live = Live {
        object,
        uid: metadata.uid.clone().unwrap_or_default(),
        resource_version: metadata.resource_version.clone().unwrap_or_default(),
        generation: metadata.generation,
        status,
        managers,
    };
    Ok((metadata, live))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn annotated<T: Watchable>(namespace: &str, name: &str, hash: &str) -> Live {
        let annotations = json!({"kubernetes.io/config.mirror": hash});
        let metadata =
            json!({"namespace": namespace, "name": name, "uid": "own", "annotations": annotations});
        let wire = serde_json::from_value(json!({"metadata": metadata, "spec": {"template": {}}}))
            .expect("is an object");
        T::reduce_for_cache(wire).expect("is kept").1
    }

    #[test]
    fn only_a_pod_with_a_short_hash_is_a_mirror_pod() {
        assert!(is_mirror_pod(&annotated::<Pods>(
            "db",
            "pg",
            &"a".repeat(64)
        )));
        for other in [
            annotated::<Pods>("db", "pg", ""),
            annotated::<Pods>("db", "pg", &"a".repeat(65)),
            annotated::<StatefulSets>("db", "pg", "hash"),
        ] {
            assert_eq!((&*other.uid, is_mirror_pod(&other)), ("own", false));
        }
    }

    #[test]
    fn no_pod_gets_the_uid_of_another_by_its_hash() {
        let uid = annotated::<Pods>("db", "pg", "hash").uid;
        assert_eq!(static_pod::hash(&uid), Some("hash"));
        for (namespace, name, hash) in [
            ("web", "pg", "hash"),
            ("db", "other", "hash"),
            ("web", "pg", &*uid),
        ] {
            assert_ne!(annotated::<Pods>(namespace, name, hash).uid, uid);
        }
    }
}
