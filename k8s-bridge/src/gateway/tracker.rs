//! Updates the Pod selection from the watches and the ledger, and sends the changes to the Egress
//! gateway.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_gateway_core::Update;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::steering::Steering;
use holdfast_k8s_objects::{AppliedTo, Egress, Kind, Object, ObjectMeta, Pod};
use holdfast_k8s_preflight::CniSettings;
use holdfast_k8s_selection::{NodeSandboxes, PodSelection, Rule, RunningPod, Selection};
use holdfast_k8s_translate::{self as translate, annotations};
use holdfast_statemachine::command::{Labels, ObjectId};
use holdfast_statemachine::row::CreationKey;
use holdfast_statemachine::{Event, Name, Revision, address};
use kube::Client;
use tokio::sync::mpsc;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};

use super::cluster::ClusterParts;
use super::cni_bypass::{check_cni, poll_cni_settings};
use super::count_rate_limit::CountRateLimit;
use super::egress_status::GatewayStatus;
use super::pod_queries::{ExplainRequest, PodReader};
use super::pod_ranges::{CniRange, ExemptRanges, list_ranges_of_new_pods, poll_pod_ranges};
use super::service_cidrs::poll_service_cidrs;
use super::view::{GatewayView, Source};
use crate::ledger::term_ledger::TermLedger;
use crate::watch::WatchEvent;

/// The maximum number of watch events or ledger changes per batch: one page of a list.
const BATCH: usize = 500;
/// The maximum number of queued explain requests. They are interactive, and further callers wait.
const REQUESTS_MAX: usize = 16;

/// Keeps the gateway's view up to date during one leader session.
pub struct Tracker {
    ledger: TermLedger,
    view: Arc<GatewayView>,
    source: u64,
    findings: Arc<GatewayStatus>,
    selection: Selection,
    cluster: ClusterParts,
    exempt_ranges: ExemptRanges,
    /// The rule of each Egress as the API server has it, accepted by the ledger or not, and whether
    /// all of its annotations are valid.
    live_rules: HashMap<Name, (Rule, bool)>,
    /// The Egresses that the API server has without a valid selector.
    selectorless: BTreeSet<Name>,
    /// The Node of each non-terminated hostNetwork Pod.
    host_pods: HashMap<Key, Name>,
    rate_limit: CountRateLimit,
    /// The kinds whose first list is not complete.
    unlisted: BTreeSet<Kind>,
    /// The subscriber to which Node events are forwarded.
    node_events: Option<mpsc::UnboundedSender<WatchEvent>>,
    checks_cni: bool,
}

impl Tracker {
    /// Creates a tracker that sends updates until `source` is dropped.
    pub fn new(ledger: TermLedger, source: &Source, findings: Arc<GatewayStatus>) -> Tracker {
        Tracker {
            ledger,
            view: source.view.clone(),
            source: source.number,
            findings,
            selection: Selection::default(),
            cluster: ClusterParts::default(),
            exempt_ranges: ExemptRanges::default(),
            live_rules: HashMap::new(),
            selectorless: BTreeSet::new(),
            host_pods: HashMap::new(),
            rate_limit: CountRateLimit::default(),
            unlisted: [Kind::Namespace, Kind::Node, Kind::Pod, Kind::Egress].into(),
            node_events: None,
            checks_cni: true,
        }
    }

    /// Takes the operator's word that the CNI does not bypass the gateway.
    pub fn ignore_cni_bypass(&mut self) {
        self.checks_cni = false;
        self.view.put_cni_verdict(self.source, Ok(()));
    }

    /// Returns a channel with the Node watch events, so that Nodes are watched only once.
    pub fn subscribe_to_nodes(&mut self) -> mpsc::UnboundedReceiver<WatchEvent> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.node_events = Some(sender);
        receiver
    }

    /// Runs until the future is dropped or the informers end.
    pub async fn run(
        mut self,
        client: Client,
        mut watch_events: mpsc::UnboundedReceiver<WatchEvent>,
    ) {
        let reader = PodReader(client.clone());
        self.view
            .update_queries(self.source, |queries| queries.reader = Some(reader));

        let mut revision = self.ledger.revision();
        let mut subscribed = self.view.watch_subscriber();
        let mut polled_ranges = poll_pod_ranges(client.clone()).boxed();
        let mut pod_ranges = None;
        let mut polled_settings = poll_cni_settings(client.clone()).boxed();
        let mut unchecked_settings = None;
        let mut services = poll_service_cidrs(client).boxed();
        // Without waiting for the first attempt, each new leader would briefly withdraw the Service
        // CIDRs.
        let mut services_were_tried = false;
        let mut has_sent = false;
        let (explainer, mut requests) = mpsc::channel(REQUESTS_MAX);
        let began = self.read_ledger().await;
        let mut after = began;
        loop {
            let mut batch = Vec::new();
            let counts_at = self.rate_limit.next_deadline();
            tokio::select! {
                received = watch_events.recv_many(&mut batch, BATCH) => if received == 0 {
                    return;
                },
                Some(networks) = services.next() => {
                    services_were_tried = true;
                    if let Some(networks) = networks {
                        self.cluster.put_services(networks);
                    }
                }
                Some(ranges) = polled_ranges.next() => pod_ranges = Some(ranges),
                Some(settings) = polled_settings.next(), if self.checks_cni => unchecked_settings = Some(settings),
                Some(request) = requests.recv() => self.handle_explain_request(request),
                () = sleep_until(counts_at.unwrap_or_else(Instant::now)), if counts_at.is_some() => {}
                Ok(()) = revision.changed() => {}
                Ok(()) = subscribed.changed() => {}
            }
            // The Pods go last, or a deleted one could be forgotten before its attachment or its
            // sandbox is known.
            revision.mark_unchanged();
            let (now, is_importing) = self.ledger.read(|ledger| {
                (
                    ledger.tables().clock().revision,
                    ledger.tables().adoption().is_some_and(|row| !row.complete),
                )
            });
            after = self.read_changes(after, now).await;
            for (node, sandboxes) in self.view.take_sandboxes(self.source) {
                self.selection.put_sandboxes(&node, sandboxes);
                consume_budget().await;
            }
            for watch_event in batch {
                self.handle_watch_event(watch_event);
                consume_budget().await;
            }
            unchecked_settings.take_if(|settings| self.publish_cni_verdict(settings));

            // Until its import ends, a restored ledger has the selectors of its backup.
            if services_were_tried
                && self.unlisted.is_empty()
                && !is_importing
                && let Some(ranges) = &pod_ranges
            {
                self.review_pod_ranges(ranges);
                if !std::mem::replace(&mut has_sent, true) {
                    self.find_orphans(began);
                }
                self.review_floating_pods();
                self.publish_pod_counts(&explainer);
                self.send_update();
            }
        }
    }

    /// Each poll of the ranges leads here, which also ends their lingering.
    fn review_pod_ranges(&mut self, ranges: &[CniRange]) {
        let find_pod = |first| self.selection.find_pod_ip_from(first);
        let exempt = self
            .exempt_ranges
            .update(ranges, find_pod, &self.cluster, Instant::now());
        self.cluster.put_cni_ranges(exempt);

        let of_new_pods = list_ranges_of_new_pods(ranges, &self.cluster);
        self.view.put_pod_ranges(self.source, of_new_pods);
    }

    /// Returns false if the verdict must wait for the list of Pods.
    fn publish_cni_verdict(&self, settings: &CniSettings) -> bool {
        let has_host_pods = |namespace: &str| {
            self.host_pods
                .keys()
                .any(|pod| &*pod.namespace == namespace)
        };
        let are_pods_listed = !self.unlisted.contains(&Kind::Pod);

        let Some(verdict) = check_cni(settings, are_pods_listed.then_some(has_host_pods)) else {
            return false;
        };
        self.view.put_cni_verdict(self.source, verdict);
        true
    }

    /// Skips attachments that are newer than the session, because the watch may not have reported
    /// their Pods yet.
    fn find_orphans(&mut self, began: Revision) {
        let node_of = |address| {
            self.ledger.read(|ledger| {
                let mut older = ledger
                    .attachments_of(address)
                    .filter(|(_, row)| row.stamp.revision <= began);
                older.next().map(|(id, _)| id.node.clone())
            })
        };
        self.selection.find_orphans(node_of);
    }

    /// Publishes the counts of selected Pods: to queries at once, and to the status of Egresses
    /// with a rate limit.
    fn publish_pod_counts(&mut self, explainer: &mpsc::Sender<ExplainRequest>) {
        let counts = self.selection.take_selected();
        self.view.update_queries(self.source, |queries| {
            queries.explainer.get_or_insert_with(|| explainer.clone());
            for (egress, count) in &counts {
                match count.or_else(|| self.selectorless.contains(egress).then_some(0)) {
                    Some(count) => queries.selected.insert(egress.clone(), count),
                    None => queries.selected.remove(egress),
                };
            }
        });
        let counts = counts
            .into_iter()
            .map(|(egress, count)| (egress, count.unwrap_or_default()));
        self.findings
            .update_pod_counts(self.rate_limit.admit(counts, Instant::now()));
    }

    fn review_floating_pods(&mut self) {
        let overridden = self.ledger.read(|ledger| {
            self.selection.enable_floating(!ledger.is_antrea_mode());
            self.selection.list_egresses_of_floating(|pod| {
                !ledger
                    .list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid)
                    .is_empty()
            })
        });
        self.findings.put_overridden(overridden);
    }

    fn handle_explain_request(
        &self,
        ExplainRequest {
            namespace,
            name,
            reply,
        }: ExplainRequest,
    ) {
        let on_host = self
            .host_pods
            .get(&Key::pod(&namespace, &name))
            .cloned()
            .map(PodSelection::for_host_network);
        // The caller may have given up.
        let _ = reply.send(on_host.or_else(|| {
            self.selection
                .explain(&namespace, &name, &self.selectorless)
        }));
    }

    fn send_update(&mut self) {
        if let Some(reach) = self.selection.take_reach() {
            self.cluster.put_reach(reach);
        }

        let pods = self.selection.take_changes();
        let awaited = self.selection.take_awaited();
        let change = Update {
            whole: false,
            pods,
            cluster: self.cluster.take_change(),
            awaited,
        };
        let whole = || Update {
            whole: true,
            pods: self.selection.whole(),
            cluster: Some(self.cluster.snapshot()),
            awaited: self.selection.whole_awaited(),
        };
        self.view.send_update(self.source, change, whole);
        if let Some(overlaps) = self.selection.take_overlaps() {
            self.findings.put_overlaps(overlaps);
        }
    }

    /// Reads all Egresses and attachments. Returns the revision after which changes have to be
    /// followed.
    async fn read_ledger(&mut self) -> Revision {
        let (mut egresses, mut addresses) = self.selection.known_egresses_and_addresses();
        let revision = self.ledger.read(|ledger| {
            let tables = ledger.tables();
            egresses.extend(tables.egresses().keys().cloned());
            addresses.extend(
                tables
                    .attachments()
                    .values()
                    .flat_map(|row| &row.addresses)
                    .map(|it| it.address),
            );
            tables.clock().revision
        });
        for name in egresses {
            self.refresh_egress_rules(&name);
            consume_budget().await;
        }
        for address in addresses {
            self.read_attachment(address);
            consume_budget().await;
        }
        revision
    }

    /// Reads the ledger's changes after a revision, at least up to `now`. Returns the last revision
    /// read.
    async fn read_changes(&mut self, mut after: Revision, now: Revision) -> Revision {
        while after < now {
            let Ok(changes) = self.ledger.changes(after, BATCH) else {
                return self.read_ledger().await;
            };
            let Some(last) = changes.last() else { break };
            after = last.revision;
            for change in changes {
                match change.event {
                    Event::Put(ObjectId::Egress(name)) | Event::Deleted(ObjectId::Egress(name)) => {
                        self.refresh_egress_rules(&name);
                    }
                    Event::Attached { address, .. }
                    | Event::Detached {
                        had: Some((address, _)),
                        ..
                    } => {
                        self.read_attachment(address);
                    }
                    _ => {}
                }
                consume_budget().await;
            }
        }
        after
    }

    /// All attachments of an address are of one Pod, or of one VM: R21.1.
    fn read_attachment(&mut self, address: IpAddr) {
        let uid = self.ledger.read(|ledger| {
            ledger
                .attachments_of(address)
                .next()
                .map(|(_, row)| row.pod.uid.clone())
        });
        self.selection.put_attachment(address, uid);
    }

    /// Applies the API server's version of an Egress as well as the ledger's. Otherwise Pods would
    /// send from their Node's address while the ledger lags or rejects their Egress.
    fn refresh_egress_rules(&mut self, name: &Name) {
        let row = self.ledger.read(|ledger| {
            let tables = ledger.tables();
            tables
                .egresses()
                .get(name)
                .map(|row| (row.created.clone(), tables.egress_rest(name)))
        });
        let row = row.map(|(created, rest)| (created, OpaqueFields::from_text(&rest)));
        let written = self
            .live_rules
            .get(name)
            .cloned()
            .map(|(written, is_readable)| match &row {
                // Without this, a mistake in the destinations would send all traffic from the
                // accepted IPs.
                Some((_, accepted)) if !is_readable => Rule {
                    steering: accepted.steering.clone().into(),
                    ..written
                },
                _ => written,
            });
        let recorded = row
            .and_then(|(created, fields)| build_rule(created, &fields.applied_to, fields.steering));
        let written = written.filter(|written| recorded.as_ref() != Some(written));
        let accepted = recorded.map(|recorded| Rule {
            is_accepted: true,
            ..recorded
        });
        self.selection
            .put_egress(name, accepted.into_iter().chain(written).collect());
    }

    fn handle_watch_event(&mut self, watch_event: WatchEvent) {
        if let Some(events) = self
            .node_events
            .as_ref()
            .filter(|_| watch_event.has_kind(Kind::Node))
        {
            drop(events.send(watch_event.clone()));
        }
        match watch_event {
            WatchEvent::Version { live, labels } => match &live.object {
                Ok(Object::Namespace(it)) => self
                    .selection
                    .put_namespace(it.metadata.name.clone(), labels),
                Ok(Object::Node(node)) => {
                    self.cluster.put_node(node);
                    self.view.put_network_state(
                        self.source,
                        &node.metadata.name,
                        node.has_unready_network(),
                    );
                }
                Ok(Object::Pod(pod)) => self.handle_pod(&live.uid, pod, labels),
                Ok(Object::Egress(egress)) => {
                    self.handle_egress(&egress.metadata.name, Some(egress));
                }
                _ => {}
            },
            WatchEvent::Gone { key, uid } => match key.kind {
                Kind::Namespace => self.selection.delete_namespace(&key.name),
                Kind::Node => {
                    self.cluster.delete_node(&key.name);
                    self.selection
                        .put_sandboxes(&key.name, NodeSandboxes::new());
                    self.view.put_network_state(self.source, &key.name, false);
                }
                Kind::Pod => {
                    self.selection.delete_pod(&uid);
                    self.handle_host_network_pod(key, &uid, None);
                }
                Kind::Egress => self.handle_egress(&key.name, None),
                _ => {}
            },
            WatchEvent::Listed(kind) => drop(self.unlisted.remove(&kind)),
        }
    }

    fn handle_egress(&mut self, name: &Name, egress: Option<&Egress>) {
        self.cluster.put_static_node(
            name,
            egress.and_then(|it| it.metadata.annotations.get(annotations::STATIC_NODE)),
        );
        let written = egress.and_then(|egress| {
            let created = CreationKey {
                seconds: created_at(&egress.metadata),
                revision: 0,
                name: name.clone(),
            };
            let (steering, is_readable) = translate::parse_steering_leniently(egress);
            Some((
                build_rule(created, &egress.spec.applied_to, steering)?,
                is_readable,
            ))
        });
        if egress.is_some() && written.is_none() {
            self.selectorless.insert(name.clone());
        } else {
            self.selectorless.remove(name);
        }
        match written {
            Some(written) => self.live_rules.insert(name.clone(), written),
            None => self.live_rules.remove(name),
        };
        self.refresh_egress_rules(name);
    }

    /// Handles an update of a hostNetwork Pod, or the deletion of any Pod.
    fn handle_host_network_pod(&mut self, key: Key, uid: &Name, pod: Option<&Pod>) {
        match pod
            .filter(|pod| !translate::pod_is_gone(pod))
            .and_then(|pod| pod.spec.node_name.clone())
        {
            Some(node) => self.host_pods.insert(key, node),
            None => self.host_pods.remove(&key),
        };
        self.view.update_queries(self.source, |queries| {
            if pod.is_some_and(|pod| pod.metadata.deletion_timestamp.is_none()) {
                queries.on_host.insert(uid.clone());
            } else {
                queries.on_host.remove(uid);
            }
        });
    }

    fn handle_pod(&mut self, uid: &Name, pod: &Pod, labels: Labels) {
        if pod.spec.host_network {
            return self.handle_host_network_pod(
                Key::pod(&pod.metadata.namespace(), &pod.metadata.name),
                uid,
                Some(pod),
            );
        }
        let Some(node) = pod.spec.node_name.clone() else {
            return;
        };
        let running = RunningPod {
            uid: uid.clone(),
            namespace: pod.metadata.namespace(),
            name: pod.metadata.name.clone(),
            node,
            addresses: pod
                .status
                .pod_ips
                .iter()
                .filter_map(|it| address::parse(&it.ip).ok())
                .collect(),
            needs_sandbox: pod.status.needs_sandbox,
            sandbox: pod.status.sandbox_changed_at.clone().unwrap_or_default(),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            created: created_at(&pod.metadata),
        };
        self.selection
            .set_floating(uid, translate::floating::is_requested(pod));
        if pod.is_system_critical()
            && let Some((prefix, _)) = running.name.rsplit_once('-')
        {
            let workload = format!("{}/{prefix}-", running.namespace);
            self.selection.set_critical(uid, workload.into());
        }
        self.selection.put_pod(running, labels);
        if translate::pod_is_gone(pod) {
            self.selection.delete_pod(uid);
        }
    }
}

fn created_at(metadata: &ObjectMeta) -> i64 {
    metadata
        .creation_timestamp
        .map_or(0, jiff::Timestamp::as_second)
}

/// Builds a rule that is not accepted yet. `None` if the Egress selects nothing.
fn build_rule(created: CreationKey, applied_to: &AppliedTo, steering: Steering) -> Option<Rule> {
    let (namespaces, pods) = translate::egress_selectors(&created.name, applied_to)?;
    Some(Rule {
        created,
        is_accepted: false,
        namespaces,
        pods,
        steering: steering.into(),
    })
}
