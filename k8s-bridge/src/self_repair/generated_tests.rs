//! Runs the planner against a model of Kubernetes, in generated orders of events.
//!
//! Nodes are drained, lose power, are deleted and return. Each controller acts after a random
//! delay, the leader changes, and a plan may end after any of its steps.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_test_size::choose_size;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeSpec};
use kube::ResourceExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::pacing::Pacing;
use super::plan::{Member, Plan, REPAIR_LABEL, Step, plan_repair};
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
    volume: Option<String>,
    is_terminating: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pod {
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
    pacing: Pacing,
    is_leader_stable: bool,
    log: Vec<String>,
}

fn node_of(volume: &PersistentVolume) -> usize {
    let pin = super::volume::find_node_pin(volume, &parse(json!({}))).unwrap();
    pin.node[1..].parse().unwrap()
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
            pacing: Pacing::default(),
            is_leader_stable: true,
            log: vec![format!("seed {seed}, {storage:?}")],
        };

        for ordinal in 0..3 {
            let name = format!("ns-data-holdfast-{ordinal}");
            cluster.add_volume(&name, ordinal);
            cluster.create_pod(ordinal);
            cluster.bind(ordinal, &name);
            cluster.replicas[ordinal].data = cluster.directory_of(&name);
            cluster.replicas[ordinal].id = 1;
        }
        for spare in (3..3 + spares).filter(|_| storage == Storage::Static) {
            cluster.add_volume(&format!("spare-{spare}"), spare);
        }
        cluster.expect_ready_within(60);
        cluster
    }

    fn class(&self) -> &'static str {
        if self.storage == Storage::Local {
            ""
        } else {
            "disks"
        }
    }

    fn add_volume(&mut self, name: &str, node: usize) {
        let terms = [term(HOSTNAME_LABEL, &[&format!("n{node}")])];
        let spec = json!({
            "storageClassName": self.class(),
            "persistentVolumeReclaimPolicy": self.policy,
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        });
        self.volumes.insert(
            name.to_owned(),
            parse(json!({"metadata": {"name": name}, "spec": spec})),
        );
    }

    fn directory_of(&self, volume: &str) -> String {
        if self.storage == Storage::Local {
            node_of(&self.volumes[volume]).to_string()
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
        let uid = format!("{ordinal}-{}", self.now);
        if replica.pod.is_none()
            && !replica
                .claim
                .get_or_insert(Claim {
                    uid,
                    ..Claim::default()
                })
                .is_terminating
        {
            replica.pod = Some(Pod::default());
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
        let is_unbound = replica
            .claim
            .as_ref()
            .is_some_and(|claim| claim.volume.is_none());
        if let Some(volume) = released {
            self.check(is_retained(&self.volumes[&volume]), "a volume is erased");
        }

        let name = Some(format!("data-holdfast-{ordinal}"));
        let reserved = self.volumes.values().find(|volume| {
            let reference = volume.spec.as_ref().unwrap().claim_ref.as_ref();
            reference.is_some_and(|claim| claim.name == name) && find_claim_uid(volume).is_none()
        });
        if let Some(volume) = reserved.filter(|_| is_unbound) {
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

        let mut here = self
            .volumes
            .values()
            .filter(|volume| node_of(volume) == node);
        match &claim.volume {
            Some(bound) => here.map(ResourceExt::name_any).find(|name| name == bound),
            None if self.storage == Storage::Provisioned => Some(format!("pvc-{}", claim.uid)),
            None => here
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
        let choices = (0..self.machines.len())
            .filter_map(|node| Some((node, self.find_volume_on(ordinal, node)?)));
        let count_volumes = |node| {
            self.volumes
                .values()
                .filter(|volume| node_of(volume) == node)
                .count()
        };
        let Some((node, volume)) = choices.min_by_key(|(node, _)| count_volumes(*node)) else {
            return;
        };

        if !self.volumes.contains_key(&volume) {
            self.add_volume(&volume, node);
        }
        self.bind(ordinal, &volume);
        self.replicas[ordinal].pod.as_mut().unwrap().node = Some(node);
    }

    /// The kubelet, and the collector of Pods whose Node is gone.
    fn sync_pod(&mut self, ordinal: usize) {
        let slot = &mut self.replicas[ordinal].pod;
        let Some(pod) = slot else { return };
        let Some(machine) = pod.node.map(|node| &self.machines[node]) else {
            return;
        };

        pod.is_running = !machine.is_off && !machine.lacks_image;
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
                parse(json!({
                    "metadata": {
                        "name": format!("holdfast-{ordinal}"),
                        "deletionTimestamp": pod.is_terminating.then_some(TIME),
                    },
                    "spec": {"containers": [], "nodeName": pod.node.map(|node| format!("n{node}"))},
                    "status": condition(self.is_ready(ordinal)),
                }))
            }));
            objects.claims.extend(replica.claim.as_ref().map(|claim| parse(json!({
                "metadata": {
                    "namespace": "ns",
                    "name": format!("data-holdfast-{ordinal}"),
                    "uid": claim.uid,
                    "deletionTimestamp": claim.is_terminating.then_some(TIME),
                    "annotations": (self.storage == Storage::Provisioned).then_some(&provisioner),
                },
                "spec": {
                    "volumeName": claim.volume,
                    "storageClassName": self.class(),
                    "selector": (self.storage == Storage::Local).then(|| json!({})),
                },
            }))));
        }
        objects
    }

    fn take_step(&mut self, ordinal: usize, step: Step) {
        match step {
            Step::Retain { volume, label } => {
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
            Step::DeletePod => {
                self.check(!self.is_ready(ordinal), "a ready Pod is deleted");
                self.delete_pod(ordinal);
            }
            Step::DeleteClaim => {
                let scheduled = self.replicas[ordinal].pod.filter(|pod| pod.node.is_some());
                let is_used =
                    scheduled.is_some_and(|pod| !pod.is_terminating || self.has_own_data(ordinal));
                self.check(!is_used, "a PVC is deleted under its Pod");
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
        let plan = plan_repair(&member, pod, &objects);
        let is_due = self.pacing.is_due(
            &member.name,
            &plan,
            self.start + Duration::from_secs(self.now),
        );
        let (true, Plan::Act { steps, note, .. }) = (is_due, plan) else {
            return;
        };

        self.log.push(format!("{}: {note}", self.now));
        for step in steps
            .into_iter()
            .take_while(|step| has_leader || !step.needs_leader())
        {
            if !self.is_leader_stable && self.random.random_bool(0.15) {
                self.pacing = Pacing::default();
                return;
            }
            self.take_step(ordinal, step);
        }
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
fn a_replica_with_a_terminating_claim_does_not_stay_on_an_unusable_node() {
    for seed in 0..6 {
        let mut cluster = Cluster::start(seed, 1);
        cluster.machines[3].lacks_image = true;
        cluster.replicas[0].claim.as_mut().unwrap().is_terminating = true;
        cluster.pass(10);

        let node = cluster.delete_node(0);
        cluster.pass(80);
        cluster.machines[node] = Machine::default();
        cluster.expect_ready_within(60);
    }
}
