//! The queries about Pods that the Egress gateway sends to the leader's bridge.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use holdfast_k8s_client::{Nodes, RequestError, Watched, with_timeout};
use holdfast_k8s_objects::Object;
use holdfast_k8s_selection::PodSelection;
use holdfast_statemachine::Name;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};
use tokio::sync::{mpsc, oneshot};

/// A request to the tracker to explain one Pod.
#[derive(Debug)]
pub struct ExplainRequest {
    pub namespace: Name,
    pub name: Name,
    pub reply: oneshot::Sender<Option<PodSelection>>,
}

/// Reads single Pods from the API server, for answers that cannot wait for the list of all.
#[derive(Clone)]
pub struct PodReader(pub Client);

impl PodReader {
    /// Whether a Node has a Pod with this UID and without a `deletionTimestamp`.
    pub async fn read_is_running(&self, node: &str, uid: &str) -> Result<bool, RequestError> {
        // The API server has an index for this field, and none for UIDs.
        let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let pods = with_timeout(Api::<Pod>::all(self.0.clone()).list_metadata(&on_node)).await?;

        Ok(pods.iter().any(|pod| {
            pod.metadata.uid.as_deref() == Some(uid) && pod.metadata.deletion_timestamp.is_none()
        }))
    }

    /// Whether a Node's kubelet reports a graceful shutdown.
    pub async fn read_is_shutting_down(&self, node: &str) -> Result<bool, RequestError> {
        let nodes = Watched::<Nodes>::api(self.0.clone());
        let Some(found) = with_timeout(nodes.get_opt(node)).await? else {
            return Ok(false);
        };

        Ok(matches!(&found.live.object, Ok(Object::Node(node)) if node.is_shutting_down()))
    }
}

impl fmt::Debug for PodReader {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("PodReader")
    }
}

/// The query state that the current leader session's tracker shares. It is cleared when that
/// session ends.
#[derive(Debug, Default)]
pub struct PodQueries {
    /// The UIDs of the hostNetwork Pods without a `deletionTimestamp`.
    pub on_host: HashSet<Name>,
    /// The number of Pods of each Egress.
    pub selected: BTreeMap<Name, u32>,
    pub reader: Option<PodReader>,
    /// The channel for explain requests, once the Pods are listed.
    pub explainer: Option<mpsc::Sender<ExplainRequest>>,
}
