//! Looks up and validates the Pod of a CNI ADD on the leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use holdfast_k8s_objects::network::{Selection, selects_networks};
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::{Kind, Object, ObjectMeta};
use holdfast_k8s_translate::{self as translate, PodRequest, record};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::set_aside::{PodIdentity, SetAside};
use holdfast_statemachine::{Ledger, Name};
use parking_lot::Mutex;

use crate::events::feedback::Feedback;
pub use crate::events::floating::{FloatingIpState, FloatingState};
pub use crate::events::floating_cause::FloatingCause;
pub use crate::events::node_problems::NodeProblems;
use holdfast_k8s_client::{Live, with_timeout};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::launcher::Launcher;

use crate::reconcile::{filter_preferences, limit_to_tenant};
use crate::watch::{Objects, SyncState};

pub use holdfast_k8s_objects::static_pod::runtime_uid;

/// The most recorded addresses of one Pod: R21.23.
const PREFERENCES_MAX: usize = 32;

/// The current leader session's view of the Pods.
#[derive(Debug, Default)]
pub struct PodView {
    objects: Mutex<Weak<Objects>>,
    feedback: Mutex<Weak<Feedback>>,
    /// The problems that keep Nodes from giving their Pods addresses.
    pub node_problems: NodeProblems,
}

/// A validated Pod.
#[derive(Clone, Debug)]
pub struct ResolvedPod {
    /// Its address request.
    pub request: PodRequest,
    /// The identity under which its addresses outlive it.
    pub identity: Option<PodIdentity>,
    recorded: Vec<SetAside>,
    /// The networks of a StatefulSet's Pod that the leader has not observed.
    unobserved_networks: Vec<Selection>,
}

impl ResolvedPod {
    /// Fails while the leader has not observed the network of a secondary interface. Multus has
    /// read that network, and the Pod would get an IP of its own instead of its ordinal's.
    pub fn check_network(&self, interface: &Name) -> Result<(), Unserved> {
        let Some(network) = self
            .unobserved_networks
            .iter()
            .find(|network| network.interface == *interface)
        else {
            return Ok(());
        };
        Err(Unserved::NotYet(format!(
            "the leader has not yet observed NetworkAttachmentDefinition {}/{}",
            network.namespace, network.name
        )))
    }

    /// The addresses that a restored Pod records and that are still to be set aside. Its ADD may
    /// overtake its reconcile.
    pub fn list_preferences(&self, ledger: &Ledger) -> Vec<SetAside> {
        let mut preferences = self
            .recorded
            .iter()
            .take(PREFERENCES_MAX)
            .cloned()
            .collect();
        limit_to_tenant(
            ledger,
            Some(&self.request.namespace_labels),
            &mut preferences,
        );
        filter_preferences(ledger, preferences)
    }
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

    /// Serves the verdicts of this leader session until it ends.
    pub(crate) fn set_feedback(&self, feedback: &Arc<Feedback>) {
        *self.feedback.lock() = Arc::downgrade(feedback);
    }

    /// The verdict on each Pod that has floating IPs or asks for them. `None` without a leader
    /// session.
    pub fn list_floating_states(&self) -> Option<BTreeMap<Key, FloatingState>> {
        let feedback = self.feedback.lock().upgrade()?;
        Some(feedback.floating.list_all())
    }

    fn objects(&self) -> Result<Arc<Objects>, Unserved> {
        self.objects.lock().upgrade().ok_or(Unserved::Unknown(
            "the leader is not watching the Kubernetes API".to_owned(),
        ))
    }

    /// The UID of an IPAMClaim, which must be of the CNI network that a Pod of its Namespace joins.
    pub fn resolve_claim(
        &self,
        namespace: &Name,
        name: &Name,
        network: &Name,
    ) -> Result<Name, Unserved> {
        let objects = self.objects()?;
        let key = Key {
            kind: Kind::IpamClaim,
            namespace: namespace.clone(),
            name: name.clone(),
        };
        let live = objects.cache.get(&key);
        match live.as_ref().map(|live| (&live.object, &live.uid)) {
            Some((Ok(Object::IpamClaim(claim)), uid)) if claim.spec.network == *network => {
                Ok(uid.clone())
            }
            Some((Ok(Object::IpamClaim(claim)), _)) => {
                let remedy = if claim.spec.network.is_empty() {
                    "set \"name\" in the network's configuration, and patch the claim's spec.network to that name".to_owned()
                } else {
                    "if the NIC has moved, patch the claim's spec.network, and then set its status.ips to []".to_owned()
                };
                Err(Unserved::Refused(format!(
                    "{key} is for network {:?}, not {network:?}: {remedy}",
                    claim.spec.network
                )))
            }
            // KubeVirt's controller may make the claim after the Pod.
            _ => {
                objects.request_probe(Kind::IpamClaim);
                Err(Unserved::NotYet(format!(
                    "{key} does not exist, or the controller may not list it"
                )))
            }
        }
    }

    /// The VM of a Pod. `None` if it runs none, or is deleted.
    pub fn find_launcher(&self, pod: &PodRef) -> Option<Launcher> {
        let live = self
            .objects()
            .ok()?
            .cache
            .get(&Key::pod(&pod.namespace, &pod.name))
            .filter(|live| live.uid == pod.uid)?;
        Launcher::from_pod(live.object.as_ref().ok()?.metadata())
    }

    /// The Node of a Pod. `None` if it has none, or is deleted.
    pub fn find_node(&self, namespace: &Name, name: &Name) -> Option<Name> {
        let live = self.objects().ok()?.cache.get(&Key::pod(namespace, name))?;
        let Ok(Object::Pod(pod)) = &live.object else {
            return None;
        };
        pod.spec.node_name.clone()
    }

    /// The name of the Pod from which a migration's target takes over its VM, and the IPs that it
    /// reports on an interface.
    pub fn find_migration_source(
        &self,
        namespace: &Name,
        target: &Launcher,
        interface: &Name,
    ) -> Option<(Name, Vec<IpAddr>)> {
        let sources = self.objects().ok()?.cache.find_pods(namespace, |pod| {
            Launcher::from_pod(&pod.metadata)
                .filter(|source| pod.has_sandbox() && target.is_migration_target_of(source))?;
            let reported = pod
                .reported_addresses()
                .into_iter()
                .filter(|shown| shown.interface.as_ref() == Some(interface));
            Some((
                pod.metadata.name.clone(),
                reported.map(|shown| shown.address).collect::<Vec<_>>(),
            ))
        });
        sources
            .into_iter()
            .map(|(_, source)| source)
            .find(|(_, addresses)| !addresses.is_empty())
    }

    /// Validates a Pod of `node`, and returns its address request with what lets it get earlier
    /// addresses back. `pod.uid` is the container runtime's, or empty.
    pub async fn resolve_pod(&self, node: &Name, pod: &PodRef) -> Result<ResolvedPod, Unserved> {
        let objects = self.objects()?;
        let key = Key::pod(&pod.namespace, &pod.name);
        let live = match objects.cache.get(&key) {
            // Without a UID, an earlier Pod of this name in the cache could not be detected.
            Some(live)
                if !pod.uid.is_empty() && find_mismatch(&key, &live, node, pod).is_none() =>
            {
                live
            }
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
        let (Ok(object), Ok(Object::Namespace(namespace))) = (&live.object, &namespace.object)
        else {
            return Err(Unserved::Refused(format!(
                "{key} or its Namespace is invalid"
            )));
        };
        if objects.cache.sync_state(Kind::Network) == Some(SyncState::Pending)
            && selects_networks(&object.metadata().annotations)
        {
            return Err(Unserved::NotYet(
                "the leader has not yet listed the NetworkAttachmentDefinitions".to_owned(),
            ));
        }
        let refuse = |problems: Vec<FieldProblem>| {
            Unserved::Refused(
                problems
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join("; "),
            )
        };
        let wish = translate::pod_request(object, namespace, &*objects).map_err(refuse)?;
        if let Some(set) = wish.lacking.as_ref().map(Key::owner_of) {
            let version = |live: Arc<Live>| (live.uid.clone(), live.generation);
            let seen = objects.cache.get(&set).map(version);
            match fetch(&objects, &set).await.map(version) {
                Ok(newest) if Some(&newest) != seen.as_ref() => {
                    return Err(Unserved::NotYet(format!(
                        "the leader has not yet observed the newest {set}"
                    )));
                }
                Err(unknown @ Unserved::Unknown(_)) => return Err(unknown),
                _ => {}
            }
        }

        let identity = if wish.reservations.is_empty() {
            translate::parse_identity(object).map_err(refuse)?
        } else {
            None
        };
        let recorded = record::list_preferences(
            object,
            &record::parse(object.metadata()).unwrap_or_default(),
        );
        let unobserved_networks = list_unobserved_networks(&objects, object.metadata());
        Ok(ResolvedPod {
            request: wish,
            identity,
            recorded,
            unobserved_networks,
        })
    }
}

fn list_unobserved_networks(objects: &Objects, pod: &ObjectMeta) -> Vec<Selection> {
    let may_list = matches!(
        objects.cache.sync_state(Kind::Network),
        Some(SyncState::Synced | SyncState::Missing)
    );
    if !may_list || translate::find_ordinal(pod).is_none() {
        return Vec::new();
    }

    let mut selected = Selection::all(&pod.annotations, &pod.namespace()).unwrap_or_default();
    selected.retain(|network| {
        let key = Key {
            kind: Kind::Network,
            namespace: network.namespace.clone(),
            name: network.name.clone(),
        };
        !network.replaces_default && objects.cache.get(&key).is_none()
    });
    if !selected.is_empty() {
        objects.request_probe(Kind::Network);
    }
    selected
}

async fn fetch(objects: &Objects, key: &Key) -> Result<Arc<Live>, Unserved> {
    let answer = with_timeout(objects.fetch(key)).await;
    let answer = answer.map_err(|why| {
        Unserved::Unknown(format!(
            "failed to get {key} from the Kubernetes API: {why}"
        ))
    })?;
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
        Ok(Object::Pod(pod)) if translate::pod_is_gone(pod) => {
            Some(format!("{key} has terminated"))
        }
        Ok(Object::Pod(pod)) if pod.spec.host_network => Some(format!("{key} uses hostNetwork")),
        _ => None,
    }
}
