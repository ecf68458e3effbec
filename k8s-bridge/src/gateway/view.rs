//! The state shared by a replica's bridge and Egress gateway. Either may start or stop without the
//! other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_gateway_core::{
    BgpConflicts, IpOwner, IpStatuses, KubernetesView, NotListed, Notice, OwnerStatuses,
    SpeakerConfig, Update,
};
use holdfast_k8s_selection::{NodeSandboxes, PodSelection};
use holdfast_statemachine::Name;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tracing::{info, warn};

use super::pod_queries::{ExplainRequest, PodQueries, PodReader};

/// The maximum number of warnings that are queued for Events.
const WARNINGS_MAX: usize = 64;
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The latest term in which the gateway has published, and its verdicts in that term.
pub(super) type Published = Option<(u64, BTreeMap<IpOwner, OwnerStatuses>)>;

/// The gateway's view of the Kubernetes API. A replica has one for all its terms.
#[derive(Debug, Default)]
pub struct GatewayView {
    subscription: Mutex<Subscription>,
    subscribed: watch::Sender<()>,
    published: watch::Sender<Published>,
    pub(super) bgp_conflicts: watch::Sender<BgpConflicts>,
    pub(super) pod_range_warning: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct Subscription {
    updates: Option<mpsc::UnboundedSender<Update>>,
    /// The number of the only [`Source`] that may send.
    source: u64,
    /// Whether this subscriber has received a snapshot from that source.
    has_snapshot: bool,
    /// The source's query state, kept with or without a subscriber.
    queries: PodQueries,
    /// The source's BGP configuration for each Node, and the Nodes for which it has changed.
    speakers: BTreeMap<Name, SpeakerConfig>,
    changed_speakers: BTreeSet<Name>,
    /// The Nodes whose CNI says that it is not ready, and whether the subscriber has had them.
    unready_networks: BTreeSet<Name>,
    has_unready_networks: bool,
    /// The subscriber's sandboxes of each Node, and the Nodes for which the source lacks them.
    sandboxes: BTreeMap<Name, NodeSandboxes>,
    changed_sandboxes: BTreeSet<Name>,
    cni_verdict: Option<Result<(), String>>,
    pod_ranges: Option<Vec<IpNet>>,
    exclusion_reasons: BTreeMap<Name, String>,
    warnings: Option<mpsc::Sender<(Name, String)>>,
}

impl KubernetesView for GatewayView {
    fn subscribe(&self) -> mpsc::UnboundedReceiver<Update> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut subscription = self.subscription.lock();
        subscription.updates = Some(sender);
        subscription.has_unready_networks = false;
        subscription.has_snapshot = false;

        let outdated = std::mem::take(&mut subscription.sandboxes);
        subscription.changed_sandboxes.extend(outdated.into_keys());
        self.subscribed.send_replace(());
        receiver
    }

    fn publish(&self, term: u64, statuses: IpStatuses) {
        let mut by_owner = BTreeMap::<IpOwner, OwnerStatuses>::new();
        for ((owner, address), status) in statuses {
            by_owner.entry(owner).or_default().insert(address, status);
        }

        self.published.send_modify(|published| {
            if published.as_ref().is_none_or(|(latest, _)| *latest <= term) {
                *published = Some((term, by_owner));
            }
        });
    }

    fn publish_pod_range_warning(&self, text: Option<String>) {
        self.published.send_if_modified(|_| {
            let mut shown = self.pod_range_warning.lock();
            std::mem::replace(&mut *shown, text) != *shown
        });
    }

    fn notify(&self, notice: Notice) {
        match notice {
            Notice::Exclusion(node, why) => {
                drop(self.subscription.lock().exclusion_reasons.insert(node, why));
            }
            Notice::Warning(node, text) => {
                drop(
                    self.subscription
                        .lock()
                        .warnings
                        .as_ref()
                        .map(|it| it.try_send((node, text))),
                );
            }
            Notice::BgpConflicts(all) => {
                self.bgp_conflicts
                    .send_if_modified(|it| std::mem::replace(it, all) != *it);
            }
        }
    }

    fn put_sandboxes(&self, node: Name, sandboxes: NodeSandboxes) {
        let mut subscription = self.subscription.lock();
        subscription.changed_sandboxes.insert(node.clone());
        subscription.sandboxes.insert(node, sandboxes);
        self.subscribed.send_replace(());
    }

    fn runs_on_host(&self, pod_uid: &str) -> bool {
        self.subscription.lock().queries.on_host.contains(pod_uid)
    }

    fn read_is_pod_running<'a>(
        &'a self,
        node: &'a str,
        pod_uid: &'a str,
    ) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let reader = self.await_reader().await;
            let read = reader.read_is_running(node, pod_uid).await;
            read.inspect_err(|error| {
                warn!(node, %error, "failed to read the Pod of a stopping agent");
            })
            .ok()
        })
    }

    fn read_is_shutting_down<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let reader = self.await_reader().await;
            let read = reader.read_is_shutting_down(node).await;
            read.inspect_err(|error| {
                warn!(node, %error, "failed to read the Node of a stopping agent");
            })
            .ok()
        })
    }

    fn selected_pods(&self) -> BTreeMap<Name, u32> {
        self.subscription.lock().queries.selected.clone()
    }

    fn explain_pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<PodSelection>, NotListed>> {
        Box::pin(async move {
            let explainer = self
                .subscription
                .lock()
                .queries
                .explainer
                .clone()
                .ok_or(NotListed)?;
            let (reply, answer) = oneshot::channel();
            let request = ExplainRequest {
                namespace: namespace.into(),
                name: name.into(),
                reply,
            };
            // Either channel closes only when the leader session ends.
            explainer.send(request).await.map_err(|_| NotListed)?;
            answer.await.map_err(|_| NotListed)
        })
    }

    fn speaker(&self, node: &str) -> Option<SpeakerConfig> {
        self.subscription.lock().speakers.get(node).cloned()
    }

    fn take_changed_speakers(&self) -> BTreeSet<Name> {
        std::mem::take(&mut self.subscription.lock().changed_speakers)
    }

    fn take_unready_networks(&self) -> Option<BTreeSet<Name>> {
        let mut subscription = self.subscription.lock();
        (!std::mem::replace(&mut subscription.has_unready_networks, true))
            .then(|| subscription.unready_networks.clone())
    }

    fn cni_verdict(&self) -> Option<Result<(), String>> {
        self.subscription.lock().cni_verdict.clone()
    }

    fn pod_ranges(&self) -> Option<Vec<IpNet>> {
        self.subscription.lock().pod_ranges.clone()
    }
}

impl GatewayView {
    /// The reason for a Node's last exclusion from a pool.
    pub(crate) fn exclusion_reason(&self, node: &Name) -> Option<String> {
        self.subscription
            .lock()
            .exclusion_reasons
            .get(node)
            .cloned()
    }

    /// Subscribes to the warnings about Nodes, and ends the previous subscription.
    pub(crate) fn subscribe_to_warnings(&self) -> mpsc::Receiver<(Name, String)> {
        let (sender, receiver) = mpsc::channel(WARNINGS_MAX);
        self.subscription.lock().warnings = Some(sender);
        receiver
    }

    async fn await_reader(&self) -> PodReader {
        loop {
            let reader = self.subscription.lock().queries.reader.clone();
            match reader {
                Some(reader) => return reader,
                None => sleep(SESSION_POLL_INTERVAL).await,
            }
        }
    }

    /// Records whether a Node's CNI says that it is not ready, unless the source has ended.
    pub(super) fn put_network_state(&self, source: u64, node: &Name, is_unready: bool) {
        let mut subscription = self.subscription.lock();
        if subscription.source != source {
            return;
        }

        let nodes = &mut subscription.unready_networks;
        let has_changed = if is_unready {
            nodes.insert(node.clone())
        } else {
            nodes.remove(node)
        };
        subscription.has_unready_networks &= !has_changed;
    }

    /// Records whether the CNI bypasses the gateway, unless the source has ended.
    pub(super) fn put_cni_verdict(&self, source: u64, verdict: Result<(), String>) {
        let mut subscription = self.subscription.lock();
        if subscription.source != source || subscription.cni_verdict.as_ref() == Some(&verdict) {
            return;
        }

        if let Err(why) = &verdict {
            warn!(why, "no Egress or floating IP works");
        } else if subscription.cni_verdict.is_some() {
            info!("the CNI no longer bypasses the gateway");
        }
        subscription.cni_verdict = Some(verdict);
    }

    /// Records the CNI's ranges for new Pods, unless the source has ended.
    pub(super) fn put_pod_ranges(&self, source: u64, ranges: Vec<IpNet>) {
        let mut subscription = self.subscription.lock();
        if subscription.source == source {
            subscription.pod_ranges = Some(ranges);
        }
    }

    /// Changes or removes the BGP configuration of some Nodes, unless the source has ended.
    pub(super) fn put_speakers(&self, source: u64, changes: Vec<(Name, Option<SpeakerConfig>)>) {
        let mut subscription = self.subscription.lock();
        if subscription.source != source {
            return;
        }
        for (node, config) in changes {
            match config {
                Some(config) => subscription.speakers.insert(node.clone(), config),
                None => subscription.speakers.remove(&node),
            };
            subscription.changed_speakers.insert(node);
        }
    }

    /// Updates the query state, unless the source has ended.
    pub(super) fn update_queries(&self, source: u64, change: impl FnOnce(&mut PodQueries)) {
        let mut subscription = self.subscription.lock();
        if subscription.source == source {
            change(&mut subscription.queries);
        }
    }

    /// Watches the verdicts that the gateway publishes.
    pub(super) fn published(&self) -> watch::Receiver<Published> {
        self.published.subscribe()
    }

    /// The sandboxes of the Nodes for which this source has not had the latest.
    pub(super) fn take_sandboxes(&self, source: u64) -> Vec<(Name, NodeSandboxes)> {
        let mut subscription = self.subscription.lock();
        if subscription.source != source {
            return Vec::new();
        }

        let changed = std::mem::take(&mut subscription.changed_sandboxes);
        let with_sandboxes = |node: Name| {
            let sandboxes = subscription.sandboxes.get(&node).cloned();
            (node, sandboxes.unwrap_or_default())
        };
        changed.into_iter().map(with_sandboxes).collect()
    }

    /// Watches for a new subscriber, and for its sandboxes.
    pub(super) fn watch_subscriber(&self) -> watch::Receiver<()> {
        self.subscribed.subscribe()
    }

    /// Sends a delta, or a snapshot if the subscriber has not had one from this source.
    pub(super) fn send_update(&self, source: u64, change: Update, whole: impl FnOnce() -> Update) {
        let mut subscription = self.subscription.lock();
        let Some(updates) = subscription
            .updates
            .as_ref()
            .filter(|_| subscription.source == source)
        else {
            return;
        };
        let update = if subscription.has_snapshot {
            change
        } else {
            whole()
        };
        let has_news =
            update.cluster.is_some() || !update.pods.is_empty() || !update.awaited.is_empty();
        if has_news && updates.send(update).is_err() {
            subscription.updates = None;
        }
        subscription.has_snapshot = true;
    }
}

/// A leader session's permit to send updates. Dropping it revokes the permit at once, whereas the
/// session's tasks may run on until their next await. Only one exists at a time.
pub struct Source {
    /// The view that receives the updates.
    pub view: Arc<GatewayView>,
    pub(super) number: u64,
}

impl Source {
    /// Creates the permit of a new leader session.
    pub fn new(view: Arc<GatewayView>) -> Source {
        let number = view.subscription.lock().source;
        Source { view, number }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        let mut subscription = self.view.subscription.lock();
        subscription.source += 1;
        subscription.queries = PodQueries::default();
        subscription.speakers.clear();
        subscription.unready_networks.clear();
        subscription.has_unready_networks = false;
        subscription.cni_verdict = None;
        subscription.changed_sandboxes = subscription.sandboxes.keys().cloned().collect();
        subscription.exclusion_reasons.clear();
        subscription.has_snapshot = false;
    }
}
