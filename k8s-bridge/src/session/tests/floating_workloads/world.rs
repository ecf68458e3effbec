//! A real bridge and ledger among the stand-ins, which all advance one second at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_gateway_core::KubernetesView;
use holdfast_k8s_translate::annotations::FIRST_FLOATING_IPS;
use holdfast_statemachine::Action;
use holdfast_statemachine::command::RaiseRules;
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::rules::NEWEST;
use serde_json::Value;
use tokio::time::sleep;

use super::controllers::sync_workload;
use super::gateway::Gateway;
use super::node::{NODE_COUNT, Node};
use super::pod::{Pod, Stage};
use super::pool::{Pool, PoolState, Subnet};
use super::step::{Change, REPLICAS_MAX, Step};
use super::template::Template;
use super::workload::{App, Workload};
use crate::gateway::GatewayView;
use crate::in_memory::InMemory;
use crate::ledger::Ledger;
use crate::session::Options;
use crate::session::tests::returning_owners::cluster::Cluster;
use crate::session::tests::returning_owners::manifests::path;

/// Long enough for a Pod to be replaced.
const STALL_SECONDS: u32 = 12;
/// How long the agents need to report to a new leader.
const REPORT_SECONDS: u32 = 2;

pub struct World {
    pub cluster: Cluster,
    pub now: u32,
    pub nodes: [Node; NODE_COUNT],
    pub workloads: BTreeMap<App, Workload>,
    pub gateway: Gateway,
    pools: [Pool; 3],
    view: Arc<GatewayView>,
    /// Each Pod as it was last written, by UID.
    written: BTreeMap<String, Pod>,
    /// When each stalled watch resumes.
    stalls: BTreeMap<&'static str, u32>,
    snapshot: Option<InMemory>,
    term: u64,
    elected_at: u32,
    ledgers: u32,
    scheduled: usize,
    sandboxes: u16,
}

impl World {
    pub fn new() -> World {
        let mut world = World {
            cluster: Cluster::new(InMemory::new()),
            now: 0,
            nodes: Default::default(),
            workloads: BTreeMap::new(),
            gateway: Gateway::default(),
            pools: Subnet::ALL.map(Pool::new),
            view: Arc::default(),
            written: BTreeMap::new(),
            stalls: BTreeMap::new(),
            snapshot: None,
            term: 1,
            elected_at: 0,
            ledgers: 0,
            scheduled: 0,
            sandboxes: 0,
        };

        for (number, node) in world.nodes.iter().enumerate() {
            world.cluster.create(node.build_manifest(number));
        }
        for pool in world.pools {
            world.cluster.create(pool.build_manifest());
        }
        world.start_empty_ledger(NEWEST);
        world
    }

    pub fn pool(&self, subnet: Subnet) -> &Pool {
        &self.pools[subnet as usize]
    }

    pub fn list_pods(&self) -> impl Iterator<Item = (&Workload, &Pod)> {
        let all = self.workloads.values();
        all.flat_map(|workload| workload.pods.iter().map(move |pod| (workload, pod)))
    }

    pub fn read_reservation(&self, app: App) -> Value {
        let name = app.name();
        self.cluster.api.get(&format!(
            "/apis/holdfast.dev/v1beta1/namespaces/shop/reservations/{name}"
        ))
    }

    pub fn is_upgraded(&self) -> bool {
        self.cluster
            .ledger
            .read(|ledger| ledger.tables().clock().rules == NEWEST)
    }

    fn serves_agents(&self) -> bool {
        let is_adopted = self.cluster.ledger.read(|ledger| {
            ledger
                .tables()
                .adoption()
                .is_some_and(|adoption| adoption.complete)
        });
        is_adopted && self.now >= self.elected_at + REPORT_SECONDS
    }

    /// Does what a step says. The caller lets time pass.
    pub async fn apply(&mut self, step: Step) {
        if matches!(step, Step::Upgrade | Step::LoseLedger) && !self.is_upgraded() {
            self.remove_first_ips();
        }

        match step {
            Step::Create(app) => {
                let template = Template {
                    pools: vec![self.pool(Subnet::Lan).name],
                    ..Template::default()
                };
                self.workloads
                    .entry(app)
                    .or_insert(Workload::new(app, template));
            }
            Step::Change(app, change) => self.change_workload(app, change),
            Step::EditPool(subnet, state) => {
                self.pools[subnet as usize].state = state;
                self.write_pool(subnet).await;
            }
            Step::RenamePool(subnet) => self.rename_pool(subnet).await,
            Step::KillNode(number) => {
                self.nodes[number].dead_for.get_or_insert(0);
                self.nodes[number].silent_for.get_or_insert(0);
            }
            Step::KillAgent(number) => {
                self.nodes[number].silent_for.get_or_insert(0);
            }
            Step::Revive(number) => self.revive_node(number),
            Step::StallWatch(plural) => {
                self.cluster.api.set_watches_stalled(plural, true);
                self.stalls.insert(plural, self.now + STALL_SECONDS);
            }
            Step::ChangeLeader(seconds) => {
                self.cluster.ledger.set_leader_term(None);
                self.term += 1;
                self.elected_at = self.now + seconds;
            }
            Step::SaveSnapshot => self.snapshot = Some(self.copy_ledger()),
            Step::Restore => {
                let ledger = self.snapshot.take().unwrap_or_else(|| self.copy_ledger());
                self.start_ledger(ledger);
            }
            Step::LoseLedger => self.start_empty_ledger(NEWEST),
            Step::BeginAtVersion5 => self.start_empty_ledger(5),
            Step::Upgrade if !self.is_upgraded() => {
                let raise = Action::RaiseRules(RaiseRules { to: NEWEST });
                self.cluster.ledger.apply(vec![raise]);
            }
            Step::UseReuseLast => {
                let order = Action::PutAllocationOrder(AllocationOrder::ReuseLast);
                self.cluster.ledger.apply(vec![order]);
            }
            Step::Upgrade | Step::Wait(_) | Step::Settle => {}
        }

        self.write_stateful_sets();
        self.write_pods().await;
    }

    fn change_workload(&mut self, app: App, change: Change) {
        let Some(workload) = self.workloads.get_mut(&app) else {
            return;
        };
        let name_pools = |subnets: &[Subnet]| {
            subnets
                .iter()
                .map(|subnet| self.pools[*subnet as usize].name)
                .collect()
        };
        let count = workload.pods.len();

        match change {
            Change::NamePools(subnets) => workload.edit_template(|template| {
                template.pools = name_pools(subnets);
                template.fixed.clear();
            }),
            // All Pods of a DaemonSet would ask for one IP.
            Change::FixIps(_) if app.is_daemon_set() => {}
            Change::FixIps(offset) => workload.edit_template(|template| {
                let first = 100 + 10 * app as u8 + offset;
                let length = if app.is_stateful_set() {
                    REPLICAS_MAX
                } else {
                    1
                };
                if let Some(pool) = template.pools.first() {
                    template.fixed = (first..first + length)
                        .map(|host| pool.subnet.ip(host))
                        .collect();
                }
            }),
            Change::SetImage(image) => workload.edit_template(|template| template.image = image),
            Change::SelectNode(node) => workload.edit_template(|template| template.node = node),
            Change::ListGate => workload.edit_template(|template| template.has_gate = true),
            Change::Restart => workload.edit_template(|template| template.restarts += 1),
            Change::Undo => workload.undo(),
            Change::SetStrategy(strategy) => workload.strategy = strategy,
            Change::Scale(replicas) => workload.replicas = replicas.into(),
            Change::EvictOutdated => {
                for pod in &mut workload.pods {
                    if pod.revision != workload.update_revision || !pod.previous_pools.is_empty() {
                        pod.delete();
                    }
                }
            }
            _ if count == 0 => {}
            Change::Evict(number) => workload.pods[number % count].delete(),
            Change::ForceDelete(number) => workload.pods[number % count].stage = Stage::Gone,
            Change::Fail(number) => {
                let pod = &mut workload.pods[number % count];
                let stays = matches!(app, App::Web | App::Ldap) && !pod.is_terminating();
                if pod.node.is_some_and(|node| self.nodes[node].is_alive()) {
                    pod.stage = if stays { Stage::Failed } else { Stage::Stopped };
                    pod.is_ready = false;
                }
            }
            Change::AnnotatePod(number, subnets) => {
                let pod = &mut workload.pods[number % count];
                let previous = std::mem::replace(&mut pod.template.pools, name_pools(subnets));
                pod.previous_pools.push(previous);
            }
        }
    }

    async fn rename_pool(&mut self, subnet: Subnet) {
        let previous = *self.pool(subnet);
        self.pools[subnet as usize].name.is_renamed ^= true;
        self.write_pool(subnet).await;

        let renamed = self.pool(subnet).name;
        for workload in self.workloads.values_mut() {
            workload.edit_template(|template| {
                for name in template
                    .pools
                    .iter_mut()
                    .filter(|name| name.subnet == subnet)
                {
                    *name = renamed;
                }
            });
        }
        self.cluster.delete(&previous.build_manifest()).await;
    }

    fn revive_node(&mut self, number: usize) {
        if std::mem::take(&mut self.nodes[number]).is_alive() {
            return;
        }

        self.write_node(number);
        for pod in self
            .workloads
            .values_mut()
            .flat_map(|workload| &mut workload.pods)
        {
            if pod.node == Some(number) && pod.has_sandbox() {
                pod.stage = Stage::NoSandbox;
                pod.is_ready = false;
            }
        }
    }

    fn name_next_cluster(&mut self) -> String {
        self.ledgers += 1;
        format!("c{}", self.ledgers)
    }

    /// This bridge stands in for that of 0.5.0, which wrote no such annotation.
    fn remove_first_ips(&self) {
        for (_, pod) in self.list_pods() {
            self.cluster.api.put(&pod.path(), |pod| {
                if let Some(annotations) = pod["metadata"]["annotations"].as_object_mut() {
                    annotations.remove(FIRST_FLOATING_IPS);
                }
            });
        }
    }

    fn copy_ledger(&mut self) -> InMemory {
        let id = self.name_next_cluster();
        self.cluster.ledger.restore_copy_as(&id)
    }

    fn start_empty_ledger(&mut self, version: u32) {
        let ledger = InMemory::at_version(&self.name_next_cluster(), version);
        self.start_ledger(ledger);
    }

    fn start_ledger(&mut self, ledger: InMemory) {
        self.cluster.stop();
        self.cluster.ledger = ledger;
        self.term = 1;
        self.elected_at = self.now;
        self.view = Arc::default();
        self.cluster.spawn_bridge(Options {
            gateway: Some(self.view.clone()),
            ..Options::default()
        });
    }

    /// Lets one second pass. Returns whether everything was at rest.
    pub async fn tick(&mut self) -> bool {
        let nodes = self.nodes;
        let workloads = self.workloads.clone();
        let gateway = self.gateway.clone();
        self.now += 1;

        // The bridge may see a new template before its controller does.
        sleep(Duration::from_millis(100)).await;
        self.end_outages();
        self.run_nodes();
        self.run_pods();
        self.write_pods().await;

        self.workloads.values_mut().for_each(sync_workload);
        self.write_pods().await;
        self.write_stateful_set_statuses();
        sleep(Duration::from_millis(400)).await;

        self.run_gateway();
        sleep(Duration::from_millis(500)).await;
        self.read_pods();

        let is_unchanged =
            nodes == self.nodes && workloads == self.workloads && gateway == self.gateway;
        is_unchanged && self.stalls.is_empty() && self.serves_agents()
    }

    fn end_outages(&mut self) {
        for (plural, _) in self.stalls.extract_if(.., |_, until| *until <= self.now) {
            self.cluster.api.set_watches_stalled(plural, false);
        }
        if self.now == self.elected_at {
            self.cluster.ledger.set_leader_term(Some(self.term));
        }
    }

    fn run_nodes(&mut self) {
        for number in 0..NODE_COUNT {
            let was_ready = self.nodes[number].is_ready();
            self.nodes[number].advance();
            if was_ready != self.nodes[number].is_ready() {
                self.write_node(number);
            }
        }
    }

    /// The scheduler, which knows nothing of pools, the taint manager and the kubelets.
    fn run_pods(&mut self) {
        for (app, workload) in &mut self.workloads {
            for pod in &mut workload.pods {
                if let Some(node) = pod.node.map(|number| self.nodes[number]) {
                    if node.evicts_pods() && !app.is_daemon_set() {
                        pod.delete();
                    }
                    pod.advance(node, &mut self.sandboxes);
                } else if pod.is_terminating() {
                    pod.stage = Stage::Gone;
                } else {
                    pod.node = (0..NODE_COUNT)
                        .map(|offset| (self.scheduled + offset) % NODE_COUNT)
                        .filter(|number| self.nodes[*number].is_ready())
                        .find(|number| pod.template.node.is_none_or(|only| only == *number));
                    self.scheduled += usize::from(pod.node.is_some());
                }
            }
        }
    }

    fn run_gateway(&mut self) {
        let ledger = &self.cluster.ledger;
        // A leader proposes empty entries while the ledger has work left.
        if ledger.leads_now(self.term) && ledger.read(|rows| rows.next_deadline() == Some(0)) {
            ledger.apply(Vec::new());
        }

        self.gateway.expire_leases(&self.nodes);
        if self.serves_agents() {
            let states = ledger.read(|rows| self.gateway.follow_ledger(rows, &self.nodes));
            self.view.publish(self.term, states);
        }
    }

    /// As `kubectl apply`.
    fn apply_manifest(&mut self, manifest: &Value) {
        self.cluster.create(manifest.clone());
        let live = self.cluster.api.get(&path(manifest));
        let mut applied = live.clone();

        if live["spec"] != manifest["spec"] {
            let generation = live["metadata"]["generation"].as_u64().unwrap();
            applied["metadata"]["generation"] = (generation + 1).into();
            applied["spec"] = manifest["spec"].clone();
        }
        for (key, value) in manifest["metadata"]["annotations"]
            .as_object()
            .into_iter()
            .flatten()
        {
            applied["metadata"]["annotations"][key] = value.clone();
        }
        if applied != live {
            self.cluster
                .api
                .put(&path(manifest), |object| *object = applied);
        }
    }

    async fn write_pool(&mut self, subnet: Subnet) {
        let manifest = self.pool(subnet).build_manifest();
        if self.pool(subnet).state == PoolState::Deleted {
            self.cluster.delete(&manifest).await;
        } else {
            self.apply_manifest(&manifest);
        }
    }

    fn write_node(&self, number: usize) {
        let manifest = self.nodes[number].build_manifest(number);
        self.cluster.edit(&manifest, |node| {
            node["spec"] = manifest["spec"].clone();
            node["status"] = manifest["status"].clone();
        });
    }

    fn list_stateful_sets(&self) -> impl Iterator<Item = &Workload> {
        self.workloads
            .values()
            .filter(|workload| workload.app.is_stateful_set())
    }

    fn write_stateful_sets(&mut self) {
        let manifests: Vec<_> = self
            .list_stateful_sets()
            .map(Workload::build_stateful_set)
            .collect();
        for manifest in manifests {
            self.apply_manifest(&manifest);
        }
    }

    fn write_stateful_set_statuses(&self) {
        for set in self.list_stateful_sets() {
            let path = format!(
                "/apis/apps/v1/namespaces/shop/statefulsets/{}",
                set.app.name()
            );
            let live = self.cluster.api.get(&path);
            let status = set.build_stateful_set_status(&live["metadata"]["generation"]);
            if status != live["status"] {
                self.cluster
                    .api
                    .put(&path, |object| object["status"] = status);
            }
        }
    }

    /// Writes only changes, because a needless watch event could wake a bridge that has stalled.
    async fn write_pods(&mut self) {
        for workload in self.workloads.values_mut() {
            for pod in &workload.pods {
                if self.written.get(&pod.uid) == Some(pod) {
                    continue;
                }
                if self.written.insert(pod.uid.clone(), pod.clone()).is_none() {
                    self.cluster.create(workload.build_pod(pod, self.now));
                }

                let live = self.cluster.api.get(&pod.path());
                let mut changed = live.clone();
                pod.write_to(&mut changed);
                if pod.stage == Stage::Gone {
                    self.cluster.delete(&live).await;
                } else if changed != live {
                    self.cluster
                        .api
                        .put(&pod.path(), |object| *object = changed);
                }
            }
            workload
                .pods
                .retain(|pod| !matches!(pod.stage, Stage::Gone | Stage::Failed));
        }
    }

    fn read_pods(&mut self) {
        for pod in self
            .workloads
            .values_mut()
            .flat_map(|workload| &mut workload.pods)
        {
            pod.read_from(&self.cluster.api.get(&pod.path()));
        }
    }
}
