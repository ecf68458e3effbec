//! The interface between a replica's Egress gateway and its Kubernetes bridge.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures::future::BoxFuture;
use holdfast_k8s_selection::{NodeSandboxes, PodAddress, PodSelection};
use holdfast_statemachine::Name;
use ipnet::IpNet;
use tokio::sync::mpsc;

use crate::cluster::Cluster;
use crate::ip_status::IpStatuses;
use crate::speaker_config::SpeakerConfig;

/// What the gateway asks of Kubernetes, and reports to it. A replica has one view for all its
/// terms, and the gateway and the bridge may each start or stop without the other.
pub trait KubernetesView: Send + Sync {
    /// Starts a subscription, and ends the previous one. The first update comes once this leader
    /// has listed all that it needs. It is a snapshot, as is the first of each later leader
    /// session. A session that has ended sends nothing.
    fn subscribe(&self) -> mpsc::UnboundedReceiver<Update>;

    /// Publishes the verdict on every IP. The bridge leaves the status of Egresses unchanged until
    /// the first call for its term, so that a leader change does not show there.
    fn publish(&self, term: u64, statuses: IpStatuses);

    /// Shows on every Egress that a Pod lies outside all exempt ranges, or that none does.
    fn publish_pod_range_warning(&self, text: Option<String>);

    /// Passes a notice to the bridge.
    fn notify(&self, notice: Notice);

    /// Replaces the sandboxes that a Node's agent has reported.
    fn put_sandboxes(&self, node: Name, sandboxes: NodeSandboxes);

    /// Whether this leader session's watch shows a hostNetwork Pod with this UID and without a
    /// `deletionTimestamp`, whatever its phase. It is false if that is not known.
    fn runs_on_host(&self, pod_uid: &str) -> bool;

    /// The same for a Pod of this Node, as the API server has it now. It waits for a leader
    /// session, so the caller must bound it. `None` if the request fails.
    fn read_is_pod_running<'a>(
        &'a self,
        node: &'a str,
        pod_uid: &'a str,
    ) -> BoxFuture<'a, Option<bool>>;

    /// Whether a Node's kubelet reports a graceful shutdown, read in the same way.
    fn read_is_shutting_down<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Option<bool>>;

    /// The number of non-terminated Pods of every Egress. It is empty until this leader has listed
    /// the Pods.
    fn selected_pods(&self) -> BTreeMap<Name, u32>;

    /// Explains which Egress selects a Pod. `None` if the Pod is missing, unscheduled or
    /// terminated.
    fn explain_pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<PodSelection>, NotListed>>;

    /// The configuration of a Node's BGP speaker. `None` until this leader has computed it.
    fn speaker(&self, node: &str) -> Option<SpeakerConfig>;

    /// The Nodes whose [`speaker`](KubernetesView::speaker) has changed since the last call.
    fn take_changed_speakers(&self) -> BTreeSet<Name>;

    /// The Nodes whose CNI says that it is not ready, if they have changed since the last call.
    fn take_unready_networks(&self) -> Option<BTreeSet<Name>>;

    /// Whether the CNI lets the gateway see the Pods' traffic, or why it does not. `None` until
    /// this leader knows.
    fn cni_verdict(&self) -> Option<Result<(), String>>;

    /// The CNI's ranges from which a new Pod may get its IP, even if they have no Pod yet. `None`
    /// until they are known.
    fn pod_ranges(&self) -> Option<Vec<IpNet>>;
}

/// The changes since the previous update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// Whether this is a snapshot, which replaces all earlier updates.
    pub whole: bool,
    /// Addresses of Pods, selected or not. An address with `None` is no longer known to be a Pod's.
    pub pods: Vec<(IpAddr, Option<PodAddress>)>,
    /// The cluster, if it has changed or the update is a snapshot.
    pub cluster: Option<Cluster>,
    /// Whether each Node awaits a Pod: one that an Egress selects, is neither terminated nor being
    /// deleted, and has no address or no sandbox. Lists the Nodes for which that has changed, or in
    /// a snapshot all for which it is true.
    pub awaited: Vec<(Name, bool)>,
}

/// A fact about Nodes that the bridge shows in Events and conditions.
#[derive(Clone, Debug)]
pub enum Notice {
    /// A Node is about to lose the IPs of some pools, for this reason.
    Exclusion(Name, String),
    /// A Node has a new warning.
    Warning(Name, String),
    /// All conflicts of the BGP speakers.
    BgpConflicts(BgpConflicts),
}

/// By BGPPolicy, the Nodes whose speaker leaves a router to another daemon.
pub type BgpConflicts = BTreeMap<Name, BTreeSet<Name>>;

/// This replica has not listed the Pods: it is not the leader, or the API server has not responded
/// yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the leader has not listed the Pods yet")]
pub struct NotListed;
