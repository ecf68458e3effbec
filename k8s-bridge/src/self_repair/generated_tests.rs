//! Runs the planner against a model of Kubernetes, in generated orders of events.
//!
//! Nodes are drained, lose power, are deleted and return. Each controller acts after a random
//! delay, the leader changes, and a plan may end after any of its steps. Users delete PVCs and
//! change the template, and volumes attach slowly.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_test_size::choose_size;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec};
use kube::ResourceExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::label::REPAIR_LABEL;
use super::pacing::Pacing;
use super::plan::{DELETIONS_MAX, Member, Plan, Step, plan_repair};
use super::snapshot::{Snapshot, find_named};
use super::tests::{parse, term};
use super::volume::{HOSTNAME_LABEL, RETAIN, find_claim_uid, is_retained};

/// All times are in seconds.
const TICK: u64 = 2;
const GRACE: u64 = 15;
const POD_COLLECTION: u64 = 40;
const TIME: &str = "2026-01-01T00:00:00Z";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Storage {
    Local,
    Static,
    Provisioned,
    /// Provisioned, and usable on every Node.
    Network,
}

/// What a new PVC asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Template {
    class: &'static str,
    gibibytes: u8,
}

impl Template {
    fn format_size(self) -> serde_json::Value {
        json!({"storage": format!("{}Gi", self.gibibytes)})
    }

    fn has_room_on(self, volume: &PersistentVolume) -> bool {
        let capacity = volume.spec.as_ref().unwrap().capacity.as_ref().unwrap();
        capacity["storage"]
            .0
            .trim_end_matches("Gi")
            .parse::<u8>()
            .unwrap()
            >= self.gibibytes
    }

    fn fits(self, volume: &PersistentVolume) -> bool {
        let class = volume.spec.as_ref().unwrap().storage_class_name.as_deref();
        self.has_room_on(volume) && class.unwrap_or_default() == self.class
    }
}

#[derive(Debug, Default)]
struct Machine {
    is_off: bool,
    is_cordoned: bool,
    lacks_image: bool,
    deleted_at: Option<u64>,
}

#[derive(Debug, Default)]
struct Claim {
    uid: String,
    template: Template,
    volume: Option<String>,
    is_terminating: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pod {
    uid: u64,
    attached_at: u64,
    node: Option<usize>,
    is_running: bool,
    is_terminating: bool,
}

#[derive(Debug, Default)]
struct Replica {
    id: u64,
    /// The directory that has the data of that ID.
    data: String,
    pod: Option<Pod>,
    claim: Option<Claim>,
    answered_at: u64,
    silent_at: u64,
    /// The PVCs that self-repair has deleted since the replica was ready.
    deletions: u8,
}

struct Cluster {
    storage: Storage,
    policy: &'static str,
    random: StdRng,
    start: Instant,
    now: u64,
    machines: Vec<Machine>,
    replicas: [Replica; 3],
    volumes: BTreeMap<String, PersistentVolume>,
    template: Template,
    attach_time: u64,
    is_provisioner_down: bool,
    pacing: [Pacing; 3],
    plans: [usize; 3],
    obstacle: String,
    is_leader_stable: bool,
    log: Vec<String>,
}

fn node_of(volume: &PersistentVolume) -> Option<usize> {
    let pin = super::volume::find_node_pin(volume, &parse(json!({})))?;
    pin.node[1..].parse().ok()
}

fn spec_of<'a>(
    volumes: &'a mut BTreeMap<String, PersistentVolume>,
    name: &str,
) -> &'a mut PersistentVolumeSpec {
    volumes.get_mut(name).unwrap().spec.as_mut().unwrap()
}

impl Cluster {
    fn start(seed: usize, spares: usize) -> Cluster {
        let storage = [Storage::Local, Storage::Static, Storage::Provisioned][seed % 3];
        Cluster::start_on(storage, seed, spares)
    }

    fn start_on(storage: Storage, seed: usize, spares: usize) -> Cluster {
        let mut cluster = Cluster {
            storage,
            policy: if storage == Storage::Local || seed.is_multiple_of(2) {
                RETAIN
            } else {
                "Delete"
            },
            random: StdRng::seed_from_u64(seed as u64),
            start: Instant::now(),
            now: 0,
            machines: (0..3 + spares).map(|_| Machine::default()).collect(),
            replicas: Default::default(),
            volumes: BTreeMap::new(),
            template: Template {
                class: if storage == Storage::Local {
                    ""
                } else {
                    "disks"
                },
                gibibytes: 4,
            },
            attach_time: 0,
            is_provisioner_down: false,
            pacing: Default::default(),
            plans: [0; 3],
            obstacle: String::new(),
            is_leader_stable: true,
            log: vec![format!("seed {seed}, {storage:?}")],
        };

        for ordinal in 0..3 {
            let name = format!("ns-data-holdfast-{ordinal}");
            cluster.add_volume(&name, ordinal, cluster.template);
            cluster.create_pod(ordinal);
            cluster.bind(ordinal, &name);
            cluster.replicas[ordinal].data = cluster.directory_of(&name);
            cluster.replicas[ordinal].id = 1;
        }
        for spare in (3..3 + spares).filter(|_| storage == Storage::Static) {
            cluster.add_volume(&format!("spare-{spare}"), spare, cluster.template);
        }
        cluster.expect_ready_within(60);
        cluster
    }

    fn has_provisioner(&self) -> bool {
        matches!(self.storage, Storage::Provisioned | Storage::Network)
    }

    fn add_volume(&mut self, name: &str, node: usize, template: Template) {
        let terms = [term(HOSTNAME_LABEL, &[&format!("n{node}")])];
        let affinity = json!({"required": {"nodeSelectorTerms": terms}});
        let spec = json!({
            "storageClassName": template.class,
            "capacity": template.format_size(),
            "persistentVolumeReclaimPolicy": self.policy,
            "nodeAffinity": (self.storage != Storage::Network).then_some(affinity),
        });
        self.volumes.insert(
            name.to_owned(),
            parse(json!({"metadata": {"name": name}, "spec": spec})),
        );
    }

    fn directory_of(&self, volume: &str) -> String {
        if self.storage == Storage::Local {
            node_of(&self.volumes[volume]).unwrap().to_string()
        } else {
            volume.to_owned()
        }
    }

    fn mounted_directory(&self, ordinal: usize) -> Option<String> {
        Some(self.directory_of(self.replicas[ordinal].claim.as_ref()?.volume.as_ref()?))
    }

    fn has_own_data(&self, ordinal: usize) -> bool {
        self.mounted_directory(ordinal).as_ref() == Some(&self.replicas[ordinal].data)
    }

    fn is_ready(&self, ordinal: usize) -> bool {
        self.replicas[ordinal].pod.is_some_and(|pod| pod.is_running) && self.has_own_data(ordinal)
    }

    fn count_ready(&self) -> usize {
        (0..3).filter(|ordinal| self.is_ready(*ordinal)).count()
    }

    #[track_caller]
    fn check(&self, holds: bool, what: &str) {
        assert!(
            holds,
            "{what} at {}: {:#?}\n{:?}\n{:?}",
            self.now, self.log, self.replicas, self.machines
        );
    }

    fn bind(&mut self, ordinal: usize, volume: &str) {
        let claim = self.replicas[ordinal].claim.as_mut().unwrap();
        claim.volume = Some(volume.to_owned());
        let name = format!("data-holdfast-{ordinal}");
        spec_of(&mut self.volumes, volume).claim_ref =
            parse(json!({"namespace": "ns", "name": name, "uid": claim.uid}));
    }

    /// The StatefulSet controller.
    fn create_pod(&mut self, ordinal: usize) {
        let replica = &mut self.replicas[ordinal];
        let uid = format!("{ordinal}-{:031}", self.now);
        if replica.pod.is_none()
            && !replica
                .claim
                .get_or_insert(Claim {
                    uid,
                    template: self.template,
                    ..Claim::default()
                })
                .is_terminating
        {
            replica.pod = Some(Pod {
                uid: self.random.random(),
                ..Pod::default()
            });
        }
    }

    /// PVC protection, the reclaiming of volumes, and the binding of reserved ones.
    fn sync_claim(&mut self, ordinal: usize) {
        let replica = &mut self.replicas[ordinal];
        let is_used = replica.pod.is_some_and(|pod| pod.node.is_some());
        let released = replica
            .claim
            .take_if(|claim| claim.is_terminating && !is_used)
            .and_then(|claim| claim.volume);
        let unbound = replica
            .claim
            .as_ref()
            .filter(|claim| claim.volume.is_none());
        let wanted = unbound.map(|claim| claim.template);
        if let Some(volume) = released {
            self.check(is_retained(&self.volumes[&volume]), "a volume is erased");
        }

        let name = Some(format!("data-holdfast-{ordinal}"));
        let reserved = self.volumes.values().find(|volume| {
            let reference = volume.spec.as_ref().unwrap().claim_ref.as_ref();
            reference.is_some_and(|claim| claim.name == name) && find_claim_uid(volume).is_none()
        });
        // Kubernetes ignores the class of a reserved volume.
        if let Some(volume) = reserved
            && wanted.is_some_and(|wanted| wanted.has_room_on(volume))
        {
            self.bind(ordinal, &volume.name_any());
        }
    }

    /// The volume with which the scheduler could put the Pod on this Node. It may not exist yet.
    fn find_volume_on(&self, ordinal: usize, node: usize) -> Option<String> {
        let machine = &self.machines[node];
        let is_taken = self
            .replicas
            .iter()
            .any(|other| other.pod.is_some_and(|pod| pod.node == Some(node)));
        let claim = self.replicas[ordinal].claim.as_ref()?;
        if machine.is_off
            || machine.is_cordoned
            || machine.deleted_at.is_some()
            || is_taken
            || claim.is_terminating
        {
            return None;
        }

        let here = self
            .volumes
            .values()
            .filter(|volume| node_of(volume).is_none_or(|only| only == node));
        match &claim.volume {
            Some(bound) => here.map(ResourceExt::name_any).find(|name| name == bound),
            None if self.is_provisioner_down => None,
            None if self.has_provisioner() => Some(format!("pvc-{}", claim.uid)),
            None => here
                .filter(|volume| claim.template.fits(volume))
                .find(|volume| volume.spec.as_ref().unwrap().claim_ref.is_none())
                .map(ResourceExt::name_any),
        }
    }

    /// The scheduler, with the provisioner. It takes the Node with the fewest volumes.
    fn schedule_pod(&mut self, ordinal: usize) {
        if self.replicas[ordinal]
            .pod
            .is_none_or(|pod| pod.node.is_some())
        {
            return;
        }
        // The binder asks the provisioner only if no volume is reserved for the PVC.
        if self.has_provisioner() {
            self.sync_claim(ordinal);
        }
        let choices = (0..self.machines.len())
            .filter_map(|node| Some((node, self.find_volume_on(ordinal, node)?)));
        let count_volumes = |node| {
            self.volumes
                .values()
                .filter(|volume| node_of(volume) == Some(node))
                .count()
        };
        let Some((node, volume)) = choices.min_by_key(|(node, _)| count_volumes(*node)) else {
            return;
        };

        if !self.volumes.contains_key(&volume) {
            let template = self.replicas[ordinal].claim.as_ref().unwrap().template;
            self.add_volume(&volume, node, template);
        }
        self.bind(ordinal, &volume);
        let pod = self.replicas[ordinal].pod.as_mut().unwrap();
        pod.node = Some(node);
        pod.attached_at = self.now + self.attach_time;
    }

    /// The kubelet, and the collector of Pods whose Node is gone.
    fn sync_pod(&mut self, ordinal: usize) {
        let slot = &mut self.replicas[ordinal].pod;
        let Some(pod) = slot else { return };
        let Some(machine) = pod.node.map(|node| &self.machines[node]) else {
            return;
        };

        pod.is_running = !machine.is_off && !machine.lacks_image && self.now >= pod.attached_at;
        let is_collected = machine
            .deleted_at
            .is_some_and(|at| self.now >= at + POD_COLLECTION);
        if is_collected || (pod.is_terminating && !machine.is_off) {
            *slot = None;
        }
    }

    fn delete_pod(&mut self, ordinal: usize) {
        let slot = &mut self.replicas[ordinal].pod;
        *slot = slot.filter(|pod| pod.node.is_some()).map(|pod| Pod {
            is_terminating: true,
            ..pod
        });
    }

    fn read_objects(&self) -> Snapshot {
        let condition = |holds| json!({"conditions": [{"type": "Ready", "status": if holds { "True" } else { "False" }}]});
        let mut objects = Snapshot {
            volumes: self.volumes.values().cloned().collect(),
            ..Snapshot::default()
        };

        for (number, machine) in self
            .machines
            .iter()
            .enumerate()
            .filter(|(_, machine)| machine.deleted_at.is_none())
        {
            let name = format!("n{number}");
            objects.nodes.push(parse(json!({
                "metadata": {"name": name, "labels": {HOSTNAME_LABEL: name}},
                "spec": {"unschedulable": machine.is_cordoned},
                "status": condition(!machine.is_off),
            })));
        }

        let provisioner = json!({"volume.kubernetes.io/storage-provisioner": "any"});
        for (ordinal, replica) in self.replicas.iter().enumerate() {
            objects.pods.extend(replica.pod.map(|pod| {
                let mut status = condition(self.is_ready(ordinal));
                if self.now < pod.attached_at {
                    status["containerStatuses"] =
                        json!([{"state": {"waiting": {"reason": "ContainerCreating"}}}]);
                }
                parse(json!({
                    "metadata": {
                        "name": format!("holdfast-{ordinal}"),
                        "uid": format!("{:032x}", pod.uid),
                        "deletionTimestamp": pod.is_terminating.then_some(TIME),
                    },
                    "spec": {"containers": [], "nodeName": pod.node.map(|node| format!("n{node}"))},
                    "status": status,
                }))
            }));
            objects.claims.extend(replica.claim.as_ref().map(|claim| {
                parse(json!({
                    "metadata": {
                        "namespace": "ns",
                        "name": format!("data-holdfast-{ordinal}"),
                        "uid": claim.uid,
                        "deletionTimestamp": claim.is_terminating.then_some(TIME),
                        "annotations": self.has_provisioner().then_some(&provisioner),
                    },
                    "spec": {
                        "volumeName": claim.volume,
                        "storageClassName": claim.template.class,
                        "resources": {"requests": claim.template.format_size()},
                        "selector": (self.storage == Storage::Local).then(|| json!({})),
                    },
                }))
            }));
        }
        objects
    }

    fn take_step(&mut self, ordinal: usize, step: Step) {
        match step {
            Step::Retain { volume, label } => {
                let label = label.map(|label| label.to_string());
                self.check(
                    label.iter().all(|label| label.len() <= 63),
                    "a label is too long",
                );
                spec_of(&mut self.volumes, &volume).persistent_volume_reclaim_policy =
                    Some(RETAIN.to_owned());
                let labels = self.volumes.get_mut(&volume).unwrap().labels_mut();
                labels.remove(REPAIR_LABEL);
                labels.extend(label.map(|label| (REPAIR_LABEL.to_owned(), label)));
            }
            Step::Reserve { volume } => {
                spec_of(&mut self.volumes, &volume)
                    .claim_ref
                    .as_mut()
                    .unwrap()
                    .uid = None;
            }
            Step::CreateVolume(volume) => drop(self.volumes.insert(volume.name_any(), *volume)),
            Step::CheckClaimDeletion => {}
            Step::DeletePod => {
                self.check(!self.is_ready(ordinal), "a ready Pod is deleted");
                self.delete_pod(ordinal);
            }
            Step::DeleteClaim => {
                let scheduled = self.replicas[ordinal].pod.filter(|pod| pod.node.is_some());
                let is_used =
                    scheduled.is_some_and(|pod| !pod.is_terminating || self.has_own_data(ordinal));
                self.check(!is_used, "a PVC is deleted under its Pod");
                self.replicas[ordinal].deletions += 1;
                self.check(
                    self.replicas[ordinal].deletions <= DELETIONS_MAX,
                    "the budget is exceeded",
                );
                self.replicas[ordinal]
                    .claim
                    .as_mut()
                    .unwrap()
                    .is_terminating = true;
            }
        }
    }

    /// The replicas: one round for members, and one for volumes.
    fn repair(&mut self, ordinal: usize) {
        if self.is_ready(ordinal) {
            self.replicas[ordinal].deletions = 0;
        }

        let has_leader = self.count_ready() >= 2;
        let directory = self.mounted_directory(ordinal);
        let replica = &mut self.replicas[ordinal];
        if replica.pod.is_some_and(|pod| pod.is_running) {
            replica.answered_at = self.now;
        } else {
            replica.silent_at = self.now;
        }
        if has_leader
            && self.now > replica.silent_at + GRACE
            && directory.as_ref() != Some(&replica.data)
        {
            replica.id += 1;
            replica.data = directory.unwrap();
        }

        let member = Member {
            name: format!("holdfast-{ordinal}"),
            id: has_leader.then_some(replica.id),
            is_unreachable: has_leader && self.now > replica.answered_at + GRACE,
        };
        let objects = self.read_objects();
        let Some(pod) = find_named(&objects.pods, &member.name) else {
            return;
        };
        let now = self.start + Duration::from_secs(self.now);
        let data_node = self.pacing[ordinal]
            .data_node
            .as_ref()
            .and_then(|name| find_named(&objects.nodes, name));
        if !self.pacing[ordinal].try_begin_plan(&member, pod, &objects.claims, data_node, now) {
            return;
        }

        self.pacing[ordinal].data_node = objects.find_data_node(pod);
        let plan = plan_repair(&member, pod, &objects);
        self.plans[ordinal] += 1;
        if let Plan::Blocked(obstacle) = &plan {
            self.obstacle.clone_from(obstacle);
        }
        let is_due = self.pacing[ordinal].is_due(&plan, now);
        let (true, Plan::Act { steps, note, .. }) = (is_due, plan) else {
            return;
        };

        self.log.push(format!("{}: {note}", self.now));
        for step in steps
            .into_iter()
            .take_while(|step| has_leader || !step.needs_leader())
        {
            if !self.is_leader_stable && self.random.random_bool(0.15) {
                self.pacing = Default::default();
                return;
            }
            self.take_step(ordinal, step);
        }
        self.pacing[ordinal] = Pacing::default();
    }

    fn pass(&mut self, seconds: u64) {
        let controllers = [
            Cluster::create_pod,
            Cluster::sync_claim,
            Cluster::schedule_pod,
            Cluster::sync_pod,
        ];
        for _ in 0..seconds / TICK {
            self.now += TICK;
            for _ in 0..16 {
                let ordinal = self.random.random_range(0..3);
                controllers[self.random.random_range(0..4)](self, ordinal);
            }
            (0..3).for_each(|ordinal| self.repair(ordinal));
        }
    }

    #[track_caller]
    fn expect_ready_within(&mut self, seconds: u64) {
        let deadline = self.now + seconds;
        while self.count_ready() < 3 {
            self.check(self.now < deadline, "a replica is not ready");
            self.pass(TICK);
        }
    }

    /// Deletes the Node of a replica, after a drain or a power cut, and returns its number.
    fn delete_node(&mut self, ordinal: usize) -> usize {
        let node = self.replicas[ordinal].pod.unwrap().node.unwrap();
        if self.random.random() {
            self.machines[node].is_cordoned = true;
            self.delete_pod(ordinal);
            self.sync_pod(ordinal);
        }
        self.machines[node].is_off = true;
        self.sync_pod(ordinal);
        let delay = self.random.random_range(0..30);
        self.pass(delay);

        self.machines[node].deleted_at = Some(self.now);
        self.log.push(format!(
            "{}: n{node} is deleted: {:?}",
            self.now, self.machines[node]
        ));
        node
    }

    /// A user deletes a replica's PVC, and later its Pod.
    fn replace_by_hand(&mut self, ordinal: usize) {
        self.replicas[ordinal]
            .claim
            .as_mut()
            .unwrap()
            .is_terminating = true;
        let delay = self.random.random_range(TICK..30);
        self.pass(delay);

        self.delete_pod(ordinal);
        self.sync_pod(ordinal);
        self.sync_claim(ordinal);
    }

    /// Changes nothing, the size, or the class.
    fn change_template(&mut self, choice: usize) {
        match choice % 3 {
            1 => self.template.gibibytes += 4,
            2 if self.storage != Storage::Local => self.template.class = "faster",
            _ => {}
        }
    }

    fn restart_all_pods(&mut self) {
        for ordinal in 0..3 {
            self.delete_pod(ordinal);
            self.sync_pod(ordinal);
        }
    }
}

#[test]
fn a_node_that_returns_at_any_moment_gets_its_replica_back() {
    for seed in 0..choose_size(12, 600) {
        let mut cluster = Cluster::start(seed, (seed / 6 + 1) % 3);
        for spare in &mut cluster.machines[3..] {
            spare.lacks_image = cluster.random.random();
        }

        for _ in 0..3 {
            let ordinal = cluster.random.random_range(0..3);
            cluster.is_leader_stable = cluster.random.random();
            let node = cluster.delete_node(ordinal);
            let absence = cluster.random.random_range(0..200);
            cluster.pass(absence);

            for spare in cluster
                .machines
                .iter_mut()
                .filter(|machine| machine.lacks_image)
            {
                spare.is_cordoned = cluster.random.random();
            }
            cluster.machines[node] = Machine::default();
            cluster.is_leader_stable = true;
            cluster
                .log
                .push(format!("{}: n{node} is back", cluster.now));
            cluster.expect_ready_within(60);
        }

        cluster.restart_all_pods();
        cluster.expect_ready_within(60);
    }
}

#[test]
fn a_deleted_node_is_replaced_within_two_minutes() {
    for seed in 0..choose_size(6, 120) {
        let mut cluster = Cluster::start(seed, 3);
        for ordinal in 0..3 {
            cluster.delete_node(ordinal);
            cluster.expect_ready_within(120);
        }
    }
}

#[test]
fn unusable_nodes_are_passed_over() {
    for seed in 0..choose_size(6, 60) {
        let mut cluster = Cluster::start(seed, 3);
        cluster.machines[3].lacks_image = true;
        cluster.machines[4].lacks_image = true;

        cluster.delete_node(0);
        cluster.expect_ready_within(400);
    }
}

#[test]
fn a_claim_stays_while_there_is_no_replacement() {
    for seed in 0..6 {
        let mut cluster = Cluster::start(seed, 1);
        if cluster.volumes.remove("spare-3").is_none() {
            cluster.machines[3].is_cordoned = true;
        }

        cluster.delete_node(0);
        cluster.pass(200);
        cluster.check(cluster.has_own_data(0), "the PVC was given up");

        cluster.plans[0] = 0;
        cluster.pass(60);
        cluster.check(
            cluster.plans[0] == 2,
            "the repair does not back off to 30 s",
        );
    }
}

#[test]
fn unprovisioned_volumes_of_terminating_claims_are_bound_again_without_a_quorum() {
    for seed in [0, 1, 4] {
        let mut cluster = Cluster::start(seed, 0);
        for replica in &mut cluster.replicas[1..] {
            replica.claim.as_mut().unwrap().is_terminating = true;
        }
        cluster.pass(10);

        cluster.restart_all_pods();
        cluster.expect_ready_within(90);
    }
}

#[test]
fn a_local_volume_on_an_unusable_node_is_undone_whoever_has_deleted_the_claim() {
    for seed in 0..6 {
        let mut cluster = Cluster::start_on(Storage::Local, seed, 1);
        cluster.machines[3].lacks_image = true;
        cluster.replicas[0].claim.as_mut().unwrap().is_terminating = true;
        cluster.pass(10);

        let node = cluster.delete_node(0);
        cluster.pass(80);
        cluster.machines[node] = Machine::default();
        cluster.expect_ready_within(60);
    }
}

#[test]
fn a_replacement_by_hand_makes_one_volume_and_is_not_undone() {
    for seed in 0..choose_size(12, 48) {
        let storage = [
            Storage::Network,
            Storage::Provisioned,
            Storage::Static,
            Storage::Local,
        ][seed % 4];
        let mut cluster = Cluster::start_on(storage, seed, 1);
        let before = cluster.replicas[0].data.clone();
        let count = cluster.volumes.len();

        cluster.attach_time = cluster.random.random_range(20..120);
        cluster.change_template(seed);
        if storage == Storage::Static {
            cluster.add_volume("prepared", 3, cluster.template);
        }
        cluster.replace_by_hand(0);
        cluster.expect_ready_within(cluster.attach_time + 60);

        let has_moved = cluster.replicas[0].data != before;
        cluster.check(
            has_moved == (storage != Storage::Local),
            "it is on the wrong data",
        );
        cluster.check(cluster.volumes.len() == count + 1, "too many volumes");
    }
}

#[test]
fn a_kept_volume_returns_only_to_a_claim_that_it_fits() {
    for seed in 0..choose_size(6, 12) {
        let mut cluster = Cluster::start_on([Storage::Network, Storage::Static][seed % 2], seed, 0);
        let before = cluster.template;
        cluster.is_provisioner_down = true;
        cluster.change_template(seed);

        cluster.replace_by_hand(0);
        cluster.pass(360);
        cluster.check(
            cluster.has_own_data(0) == (cluster.template == before),
            "it is on the wrong data",
        );
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_repair_stops_when_its_budget_is_spent_and_the_next_has_a_new_one() {
    for seed in 0..6 {
        let mut cluster = Cluster::start_on(Storage::Provisioned, seed, 8);
        cluster.is_provisioner_down = seed % 2 == 1;
        cluster.is_leader_stable = false;
        for spare in &mut cluster.machines[3..] {
            spare.lacks_image = true;
        }

        let node = cluster.delete_node(0);
        while !cluster.obstacle.contains("self-repair has stopped") {
            cluster.check(cluster.now < 10_000, "the repair does not stop");
            cluster.pass(TICK);
        }
        cluster.pacing = Default::default();
        cluster.pass(320);
        cluster.check(
            cluster.volumes.len() < 3 + usize::from(DELETIONS_MAX),
            "too many volumes",
        );

        cluster.is_leader_stable = true;
        cluster.machines[node] = Machine::default();
        cluster.expect_ready_within(60);

        cluster.is_provisioner_down = false;
        cluster.machines.fill_with(Machine::default);
        cluster.delete_node(0);
        cluster.expect_ready_within(120);
    }
}

#[test]
fn a_node_that_comes_and_goes_makes_few_volumes_whatever_the_template() {
    for seed in 0..choose_size(3, 18) {
        let mut cluster = Cluster::start(seed + 2, 2);
        let count = cluster.volumes.len();
        cluster.attach_time = 10_000;
        cluster.is_leader_stable = cluster.random.random();
        cluster.change_template(seed / 3);

        let node = cluster.delete_node(0);
        for _ in 0..6 {
            cluster.pass(90);
            cluster.machines[node] = Machine::default();
            let presence = cluster.random.random_range(30..60);
            cluster.pass(presence);
            cluster.machines[node].is_off = true;
            cluster.machines[node].deleted_at = Some(cluster.now);
        }
        cluster.check(
            cluster.volumes.len() <= count + usize::from(DELETIONS_MAX),
            "too many volumes",
        );
    }
}
