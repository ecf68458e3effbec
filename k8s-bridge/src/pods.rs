//! Looks up and validates the Pod of a CNI ADD on the leader.

use std::sync::{Arc, Weak};

use holdfast_statemachine::Name;
use holdfast_statemachine::row::PodRef;
use parking_lot::Mutex;

pub use crate::events::node_problems::NodeProblems;
use holdfast_k8s_client::{Live, with_timeout};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_k8s_objects::network::selects_networks;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{self as translate, PodRequest};

use crate::watch::Objects;
use crate::watch::SyncState;

pub use holdfast_k8s_objects::static_pod::runtime_uid;

/// The current leader session's view of the Pods.
#[derive(Debug, Default)]
pub struct PodView {
    objects: Mutex<Weak<Objects>>,
    /// The problems that keep Nodes from giving their Pods addresses.
    pub node_problems: NodeProblems,
}

/// Why a Pod gets no address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unserved {
    /// The lookup failed: there is no leader session, or the API server does not respond.
    Unknown(String),
    /// The leader's cache is behind. A retry will succeed.
    NotYet(String),
    /// The Pod does not match the Node's request, or its annotations are invalid.
    Refused(String),
}

impl PodView {
    /// Serves lookups from these objects until their leader session ends.
    pub(crate) fn set_objects(&self, objects: &Arc<Objects>) {
        *self.objects.lock() = Arc::downgrade(objects);
    }

    fn objects(&self) -> Result<Arc<Objects>, Unserved> {
        self.objects
            .lock()
            .upgrade()
            .ok_or(Unserved::Unknown("the leader is not watching the Kubernetes API".to_owned()))
    }

    /// The UID of an IPAMClaim, which must be of the CNI network that a Pod of its Namespace joins.
    pub fn resolve_claim(&self, namespace: &Name, name: &Name, network: &Name) -> Result<Name, Unserved> {
        let (objects, key) =
            (self.objects()?, Key { kind: Kind::IpamClaim, namespace: namespace.clone(), name: name.clone() });
        let live = objects.cache.get(&key);
        match live.as_ref().map(|live| (&live.object, &live.uid)) {
            Some((Ok(Object::IpamClaim(claim)), uid)) if claim.spec.network == *network => Ok(uid.clone()),
            Some((Ok(Object::IpamClaim(claim)), _)) => {
                Err(Unserved::Refused(format!("{key} is for network {:?}, not {network:?}", claim.spec.network)))
            }
            // KubeVirt's controller may make the claim after the Pod.
            _ => {
                objects.request_probe(Kind::IpamClaim);
                Err(Unserved::NotYet(format!("{key} does not exist, or the controller may not list it")))
            }
        }
    }

    /// The VM of a Pod. `None` if it runs none, or is deleted.
    pub fn find_launcher(&self, pod: &PodRef) -> Option<Launcher> {
        let live =
            self.objects().ok()?.cache.get(&Key::pod(&pod.namespace, &pod.name)).filter(|it| it.uid == pod.uid)?;
        Launcher::from_pod(live.object.as_ref().ok()?.metadata())
    }

    /// Validates a Pod of `node` and returns its address request. `pod.uid` is the container runtime's, or empty.
    pub async fn resolve_request(&self, node: &Name, pod: &PodRef) -> Result<PodRequest, Unserved> {
        let objects = self.objects()?;
        let key = Key::pod(&pod.namespace, &pod.name);
        let live = match objects.cache.get(&key) {
            // Without a UID, an earlier Pod of this name in the cache could not be detected.
            Some(live) if !pod.uid.is_empty() && find_mismatch(&key, &live, node, pod).is_none() => live,
            // The kubelet's watch may be ahead of ours.
            _ => fetch(&objects, &key).await?,
        };
        if let Some(why) = find_mismatch(&key, &live, node, pod) {
            return Err(Unserved::Refused(why));
        }
        // The reconciler would mistake this Pod for the earlier one, and free its addresses.
        if objects.cache.uid(&key).is_some_and(|seen| seen != live.uid) {
            return Err(Unserved::NotYet(format!(
                "the leader has not yet observed the deletion of the previous {key}"
            )));
        }
        let within = Key::cluster(Kind::Namespace, pod.namespace.clone());
        let namespace = match objects.cache.get(&within) {
            Some(namespace) => namespace,
            None => fetch(&objects, &within).await?,
        };
        let (Ok(object), Ok(Object::Namespace(namespace))) = (&live.object, &namespace.object) else {
            return Err(Unserved::Refused(format!("{key} or its Namespace is invalid")));
        };
        if objects.cache.sync_state(Kind::Network) == Some(SyncState::Pending)
            && selects_networks(&object.metadata().annotations)
        {
            return Err(Unserved::NotYet("the leader has not yet listed the NetworkAttachmentDefinitions".to_owned()));
        }
        let wish = translate::pod_request_with_networks(object, namespace, &*objects).map_err(|problems| {
            Unserved::Refused(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
        })?;
        if let Some(set) = wish.lacking.as_ref().map(Key::stateful_set) {
            let version = |live: Arc<Live>| (live.uid.clone(), live.generation);
            let seen = objects.cache.get(&set).map(version);
            match fetch(&objects, &set).await.map(version) {
                Ok(newest) if Some(&newest) != seen.as_ref() => {
                    return Err(Unserved::NotYet(format!("the leader has not yet observed the newest {set}")));
                }
                Err(unknown @ Unserved::Unknown(_)) => return Err(unknown),
                _ => {}
            }
        }
        Ok(wish)
    }

    #[doc(hidden)]
    #[deprecated = "use `resolve_request`"]
    pub async fn wish(&self, node: &Name, pod: &PodRef) -> Result<PodRequest, Unserved> {
        self.resolve_request(node, pod).await
    }
}

async fn fetch(objects: &Objects, key: &Key) -> Result<Arc<Live>, Unserved> {
    let answer = with_timeout(objects.fetch(key)).await;
    let answer =
        answer.map_err(|why| Unserved::Unknown(format!("failed to get {key} from the Kubernetes API: {why}")))?;
    answer.map_err(|_| Unserved::Refused(format!("{key} not found")))
}

/// Why an object is not the running Pod in the Node's request.
fn find_mismatch(key: &Key, live: &Live, node: &Name, named: &PodRef) -> Option<String> {
    match &live.object {
        Ok(Object::Pod(pod)) if pod.spec.node_name.as_ref() != Some(node) => {
            Some(format!("{key} is not on Node {node}"))
        }
        _ if !named.uid.is_empty() && runtime_uid(&live.uid) != &*named.uid => {
            Some(format!("{key} does not have the UID {}", named.uid))
        }
        Ok(Object::Pod(pod)) if translate::pod_is_gone(pod) => Some(format!("{key} has terminated")),
        Ok(Object::Pod(pod)) if pod.spec.host_network => Some(format!("{key} uses hostNetwork")),
        _ => None,
    }
}
