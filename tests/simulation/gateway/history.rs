//! A random history: rounds of overlapping operations and faults or of one fault, each followed by a
//! recovery, and then a Node's loss.
//!
//! It keeps to the assumptions of `gateway/FENCING.md`. A Node is off while it is deleted or out of
//! service, and a restore begins while the agents run.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_statemachine::command::{Drain, RaiseRules, Undrain};
use holdfast_statemachine::rules::{FLOOR, NEWEST};
use holdfast_statemachine::{Action, Key, Row};
use rand::RngExt;

use crate::api::{IPS, NodeObject, egress_ip};
use crate::controller::ControllerFault;
use crate::floating::{LONG_WAIT, LONGEST_WAIT};
use crate::floating_set::FloatingSet;
use crate::machine::{FloatingLease, NodeFault, StopCause};
use crate::world::World;

const ROUNDS: usize = 4;
/// From the end of all faults until every IP is hosted: a restart lease, the witnesses' grace, and
/// a failover.
const RECOVERY_MS: u64 = 35_000;
/// After this long, no lease, vouch or presumption from before a recovery is left.
const CALM_MS: u64 = 13_000;
const FOREVER: u64 = 1_000_000;
/// The time until an agent misses its gateway, the longest wait before IPs leave, and their move.
const GATEWAY_WAIT_MS: u64 = 132_000;

/// A seed has one history for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Egresses,
    /// Also a StatefulSet whose Pods have floating IPs. The agents start with the short lease.
    WithShortLeases,
    /// The same with outages that outlast the long lease.
    WithLongLeases,
}

impl Workload {
    /// How much longer an IP may wait for a Node that is gone.
    fn long_wait(self) -> u64 {
        if self == Workload::Egresses {
            0
        } else {
            LONGEST_WAIT
        }
    }
}

/// Durations are in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Event {
    Drain(usize),
    Pin(u8, usize),
    Cordon(usize),
    ReplaceEgress(u8),
    /// So many further Pods use an IP.
    Scale(u8, u16),
    /// Those are replaced by others with the same IPs.
    Rollout(u8),
    /// They get each other's IPs, as after a reboot.
    Renumber(u8),
    /// The agent restarts, and its successor lacks witnesses or not.
    Upgrade(usize, bool),
    Controller(ControllerFault, u64),
    LeaderChange(u64),
    LeaseChange(u64),
    Node(usize, NodeFault, u64),
    Crash(usize, u64),
    PowerCut(usize, u64),
    /// SIGTERM to the agent, and for some causes a reboot.
    Stop(usize, StopCause),
    WipeRunDirectory(usize, u64),
    DeleteNode(usize),
    OutOfService(usize),
    /// The Nodes that stay with the leader, one bit each.
    Partition(u8, u64),
    EndRollbackWindow,
    /// A pin, and within its next moments a slow holder, a broken stream or a new leader.
    TroubledMove(u8, usize, u64),
    Rebalance,
    /// An ordinal's next Pod, on this Node. The previous one is deleted by force.
    StartPod(u8, usize),
    /// The same without a sandbox.
    SchedulePod(u8, usize),
    StartSandbox(u8),
    DeletePod(u8),
    /// The agent restarts with this option, and its successor starts after this time.
    Reconfigure(usize, FloatingLease, u64),
}

fn choose_stop_cause(number: u64) -> StopCause {
    match number % 3 {
        0 => StopCause::FailedProbe,
        1 => StopCause::Shutdown,
        _ => StopCause::ReportedShutdown,
    }
}

/// What a round has done so far, and thus which leases may expire.
#[derive(Default)]
struct Damage {
    failed_nodes: BTreeSet<usize>,
    restarted_nodes: BTreeSet<usize>,
    stalled_nodes: BTreeSet<usize>,
    has_lost_leader: bool,
    has_stalled: bool,
    has_changed_lease: bool,
}

struct History {
    world: World,
    workload: Workload,
    backup: Vec<(Key, Row)>,
    damage: Damage,
    /// Whether some agents may run without witnesses.
    may_lack_witnesses: bool,
    /// Whether the ledger has had all port certificates.
    has_stored_ports: bool,
}

pub struct Outcome {
    /// Of all messages.
    pub digest: u64,
}

pub fn run_history(seed: u64, workload: Workload) -> Outcome {
    let mut history = History::start(seed, workload);
    if workload != Workload::Egresses {
        history.start_floating_pods();
    }

    for _ in 0..ROUNDS {
        history.begin_round();
        if history.draw(3) == 0 {
            history.change_workers();
            history.strike_one_host();
        } else {
            history.run_overlapping_events();
        }
        history.recover();
    }
    history.lose_a_host();

    Outcome {
        digest: history.world.network.digest(),
    }
}

impl History {
    fn start(seed: u64, workload: Workload) -> History {
        // Floating IPs need agents that forward.
        let has_floating_ips = workload != Workload::Egresses;
        let version = if seed % 5 > 1 { NEWEST } else { FLOOR };
        let mut world = World::at_version(seed, [3, 4, 5, 7][(seed % 4) as usize], version);
        let random = &mut world.network.random;
        // In a large cluster, the Nodes that are neither hosts nor witnesses are idle.
        world.controller.small_cluster = if random.random() { 0 } else { 64 };
        let replicas = world.machines.iter().filter(|_| random.random_ratio(1, 3));
        world.controller.replica_hosts = replicas.map(|machine| machine.name.clone()).collect();
        let may_lack_witnesses = random.random_ratio(1, 8);
        let has_small_hand_overs = random.random_ratio(1, 4);
        for machine in &mut world.machines {
            // This is just within the leader's margin.
            machine.timer_lag = Duration::from_millis(if random.random() { 480 } else { 0 });
            machine.hand_over_max = (has_small_hand_overs && random.random()).then_some(3);
            if workload == Workload::WithShortLeases {
                machine.floating_lease = FloatingLease::Short;
            }
        }
        world.machines[0].lacks_witnesses = may_lack_witnesses;
        // Every third history has a Cilium policy, and half of those have agents without a tunnel
        // or witnesses.
        world.api.cilium_gateway = seed.is_multiple_of(3).then(|| serde_json::json!({}));
        world
            .machines
            .iter_mut()
            .for_each(|it| it.is_cilium_mode = seed.is_multiple_of(6) && !has_floating_ips);
        world.log_event(&(world.controller.small_cluster, may_lack_witnesses));
        world.expect_within(5_000, "the first placements", World::hosts_all_ips);
        world.run_for(3_000);

        // Cilium does the SNAT of its policies.
        for ip in (0..IPS).filter(|ip| !world.api.is_of_policy(*ip)) {
            world.checker.ports.start_flows(egress_ip(ip));
        }
        History {
            backup: world.controller.back_up(),
            world,
            workload,
            damage: Damage::default(),
            may_lack_witnesses,
            has_stored_ports: version == NEWEST,
        }
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.world.network.random.random_range(0..below)
    }

    fn draw_node(&mut self) -> usize {
        let nodes = self.world.machines.len();
        self.world.network.random.random_range(0..nodes)
    }

    fn start_floating_pods(&mut self) {
        for ordinal in 0..FloatingSet::REPLICAS {
            let node = self.draw_node();
            self.run_event(Event::StartPod(ordinal, node));
        }
        self.world.settle_floating_ips(5_000);

        // The other backups are older than the StatefulSet.
        if self.draw(4) > 0 {
            self.backup = self.world.controller.back_up();
        }
    }

    /// Call when the cluster is at rest.
    fn begin_round(&mut self) {
        self.damage = Damage::default();
        self.update_healthy_nodes();
        self.world.watch_floating_ips();
        self.world.run_for(1);
    }

    /// One fault of an IP's host, which is what most clusters see. Its outcome is certain.
    fn strike_one_host(&mut self) {
        let Some(host) = self.world.find_host(0) else {
            self.world.fail("the cluster is not at rest");
        };

        match self.draw(8) {
            0 => {
                self.run_event(Event::Node(host, NodeFault::GatewayLost, FOREVER));
                self.world.expect_within(
                    GATEWAY_WAIT_MS,
                    "a move to a Node with a gateway",
                    |world| world.find_host(0).is_some_and(|now| now != host),
                );
            }
            2 => {
                // A planned move whose import fails.
                for node in 0..self.world.machines.len() {
                    self.world.add_fault(node, NodeFault::ConntrackFull, 8_000);
                }
                self.run_event(Event::Drain(host));
                self.world.run_for(8_000);
            }
            1 => self.upgrade_with_leader(host),
            _ => {
                let event = self.draw_host_fault(host);
                self.run_event(event);

                // An operator may react before the failover has ended.
                let pause = self.draw(6_000);
                self.world.run_for(pause);
                if self.draw(2) == 0 {
                    let next = self.draw_node();
                    self.run_event(Event::Pin(0, next));
                }
                self.world.run_for(8_000);
            }
        }
    }

    fn draw_host_fault(&mut self, host: usize) -> Event {
        let millis = 2_000 + self.draw(12_000);
        match self.draw(8) {
            0 => Event::Crash(host, millis),
            1 => Event::Stop(host, choose_stop_cause(millis)),
            2 => Event::Drain(host),
            3 => Event::OutOfService(host),
            4 => Event::Node(host, NodeFault::Paused, millis),
            5 => Event::Node(host, NodeFault::CutToLeader, millis),
            _ => Event::PowerCut(host, millis),
        }
    }

    /// As Helm does it. No IP may be interrupted, however long the next leader lists Pods.
    fn upgrade_with_leader(&mut self, host: usize) {
        let election = self.draw(500);
        let listing = self.draw(20_000);
        self.world.checker.kept_ip = Some((egress_ip(0), host));

        self.run_event(Event::Upgrade(host, false));
        self.run_event(Event::LeaderChange(election));
        self.run_event(Event::Controller(ControllerFault::Listing, listing));
        self.world.run_for(listing + 8_000);
        self.world.checker.kept_ip = None;
    }

    fn run_overlapping_events(&mut self) {
        match self.draw(8) {
            0 => self.backup = self.world.controller.back_up(),
            1 | 2 => self.restore(),
            3 => self.deselect_nodes(),
            _ => {}
        }
        let has_outage = self.workload == Workload::WithLongLeases && self.draw(2) == 0;
        if has_outage {
            self.strand_pod();
        }

        // Each round has its own few kinds of events, so that rare combinations and long runs of
        // one kind both occur.
        let kinds: Vec<u64> = (0..=self.draw(5)).map(|_| self.draw(32)).collect();
        for _ in 0..2 + self.draw(8) {
            let kind = kinds[self.world.network.random.random_range(0..kinds.len())];
            let event = self.draw_event(kind);
            self.run_event(event);
            self.change_workers();
            if self.world.api.floating.exists && self.draw(3) > 0 {
                let delay = self.draw(300);
                self.world.run_for(delay);
                let event = self.draw_floating_event();
                self.run_event(event);
            }

            let pause = if self.draw(2) == 0 {
                self.draw(300)
            } else {
                self.draw(5_000)
            };
            self.world.run_for(pause);
        }

        if has_outage {
            let rest = self.draw(LONG_WAIT + 10_000);
            self.world.run_for(rest);
        }
    }

    /// Pods come and go, so that blocks are divided and pass to others.
    fn change_workers(&mut self) {
        let random = &mut self.world.network.random;
        let ip = random.random_range(0..IPS);
        let event = match random.random_range(0..8_u8) {
            0 | 1 => Event::Scale(ip, random.random_range(0..12)),
            2 => Event::Rollout(ip),
            3 => Event::Renumber(ip),
            _ => return,
        };
        self.run_event(event);
    }

    /// Takes the agent from a Pod with a floating IP, or changes its options.
    fn strand_pod(&mut self) {
        let ordinal = self
            .world
            .network
            .random
            .random_range(0..FloatingSet::REPLICAS);
        let Some(node) = self
            .world
            .api
            .floating
            .pods
            .get(&ordinal)
            .map(|pod| pod.node)
        else {
            return;
        };

        let millis = self.draw(90_000);
        let event = match self.draw(10) {
            7 => Event::WipeRunDirectory(node, millis / 4),
            8 => Event::PowerCut(node, millis / 4),
            9 => Event::Stop(node, choose_stop_cause(millis)),
            0 => Event::Crash(node, millis),
            1 => Event::Node(node, NodeFault::InMinority, millis),
            2 => Event::Node(node, NodeFault::CutToLeader, millis),
            3 => Event::Node(node, NodeFault::CommitsBlocked, millis),
            4 => Event::Reconfigure(node, FloatingLease::Long, millis),
            5 => Event::Reconfigure(node, FloatingLease::LongExceptRestarts, millis / 4),
            _ => Event::Reconfigure(node, FloatingLease::Short, millis / 4),
        };
        self.run_event(event);
    }

    fn draw_event(&mut self, kind: u64) -> Event {
        use NodeFault::{
            CommitsBlocked, CutFromLeader, CutFromPeers, CutToLeader, CutToPeers, Paused,
            SlowToPeers,
        };
        let random = &mut self.world.network.random;
        let node = random.random_range(0..self.world.machines.len());
        let ip = random.random_range(0..IPS);
        let millis = random.random_range(0..12_000);
        let fault = [
            CommitsBlocked,
            CutFromLeader,
            CutFromPeers,
            CutToLeader,
            CutToPeers,
            Paused,
            SlowToPeers,
        ][random.random_range(0..7)];
        match kind {
            0 => Event::Drain(node),
            1 | 27 => Event::Pin(ip, node),
            2 => Event::Cordon(node),
            3 => Event::ReplaceEgress(ip),
            4 | 5 => Event::Upgrade(node, self.may_lack_witnesses && random.random()),
            6 => Event::Controller(ControllerFault::DisksFull, millis * 2),
            7 => Event::Controller(ControllerFault::ApiDown, millis),
            8 => Event::Controller(ControllerFault::Stalled, millis),
            9 => Event::Controller(ControllerFault::Paused, millis),
            10 => Event::Controller(ControllerFault::NoQuorum, millis),
            11 => Event::LeaderChange(millis / 8),
            12 => Event::LeaderChange(millis),
            13 => Event::LeaseChange(random.random_range(3..=6) * 1_000),
            14..=16 => Event::Node(node, fault, millis),
            17 if millis.is_multiple_of(3) => Event::WipeRunDirectory(node, millis),
            17 => Event::Crash(node, millis),
            18 => Event::PowerCut(node, millis),
            19 => Event::Stop(node, choose_stop_cause(millis)),
            20 => Event::DeleteNode(node),
            21 => Event::OutOfService(node),
            22 | 23 => Event::Partition(random.random(), millis),
            24 => Event::EndRollbackWindow,
            25 => Event::Node(node, NodeFault::ConntrackFull, millis),
            26 => Event::Node(node, NodeFault::StalledDataPlane, millis),
            28 => Event::Node(node, NodeFault::GatewayLost, millis * 3),
            29 => Event::Controller(ControllerFault::Listing, millis * 2),
            _ => Event::TroubledMove(ip, node, millis),
        }
    }

    /// An event for a Pod with a floating IP, or for its Node.
    fn draw_floating_event(&mut self) -> Event {
        let next = self.draw_node();
        let random = &mut self.world.network.random;
        let pods = &self.world.api.floating.pods;

        // The Pod of a failed Node is the one whose replacement needs the fence.
        let stranded = pods
            .iter()
            .find(|(_, pod)| self.damage.failed_nodes.contains(&pod.node));
        if let Some((ordinal, _)) = stranded
            && random.random_ratio(1, 2)
        {
            return Event::StartPod(*ordinal, next);
        }

        let ordinal = random.random_range(0..FloatingSet::REPLICAS);
        let Some(pod) = pods.get(&ordinal) else {
            return Event::StartPod(ordinal, next);
        };
        match random.random_range(0..10_u8) {
            0 | 1 => Event::StartPod(ordinal, next),
            2 => Event::StartPod(ordinal, pod.node),
            3 => Event::SchedulePod(ordinal, next),
            4 => Event::StartSandbox(ordinal),
            5 => Event::DeletePod(ordinal),
            6 => Event::Cordon(pod.node),
            7 => Event::Drain(pod.node),
            8 => Event::Rebalance,
            _ => Event::Node(
                pod.node,
                NodeFault::PoolUnserved,
                random.random_range(0..12_000),
            ),
        }
    }

    fn run_event(&mut self, event: Event) {
        self.world.log_event(&event);
        self.record_damage(event);
        self.apply_event(event);
    }

    fn apply_event(&mut self, event: Event) {
        let world = &mut self.world;
        let now = world.network.now;
        match event {
            Event::Drain(node) => {
                world.operate(Action::Drain(Drain {
                    node: world.machines[node].name.clone(),
                    force: false,
                }));
            }
            Event::Pin(ip, node) => _ = world.pin_ip(ip, node),
            Event::Cordon(node) => world.api.edit_node(node).is_cordoned ^= true,
            Event::ReplaceEgress(ip) => {
                world.api.generations[usize::from(ip)] += 1;
                world.api.has_changed = true;
            }
            Event::Scale(ip, pods) => world.api.edit_workers(ip).count = pods,
            Event::Rollout(ip) => world.api.edit_workers(ip).generation += 1,
            Event::Renumber(ip) => world.api.edit_workers(ip).shift += 1,
            Event::Upgrade(node, lacks_witnesses) => {
                world.machines[node].lacks_witnesses = lacks_witnesses;
                world.machines[node].terminate_agent(true, &mut world.network);
            }
            Event::Controller(fault, millis) => {
                _ = world
                    .controller
                    .faults
                    .insert(fault, now + Duration::from_millis(millis));
            }
            Event::LeaderChange(millis) => {
                world
                    .controller
                    .depose_leader(now + Duration::from_millis(millis), &mut world.network);
            }
            Event::LeaseChange(millis) => {
                world.controller.options.lease = Duration::from_millis(millis);
                world.controller.depose_leader(now, &mut world.network);
            }
            Event::Node(node, fault, millis) => world.add_fault(node, fault, millis),
            Event::Crash(node, _) | Event::PowerCut(node, _) | Event::WipeRunDirectory(node, _)
                if !world.machines[node].has_agent() => {}
            Event::Crash(node, millis) => {
                world.add_fault(node, NodeFault::Down, millis);
                world.machines[node].kill_agent(&mut world.network);
            }
            Event::PowerCut(node, millis) => world.cut_power(node, millis),
            Event::Stop(node, cause) => world.machines[node].stop_agent(cause, &mut world.network),
            Event::WipeRunDirectory(node, millis) => {
                world.add_fault(node, NodeFault::Down, millis);
                world.machines[node].wipe_run_directory(&mut world.network);
            }
            Event::DeleteNode(node) => {
                world.cut_power(node, FOREVER);
                world.api.edit_node(node).is_deleted = true;
            }
            Event::OutOfService(node) => {
                world.cut_power(node, FOREVER);
                world.api.edit_node(node).is_out_of_service = true;
            }
            Event::Partition(nodes, millis) => {
                world.controller.isolate_leader(&mut world.network);
                for node in (0..world.machines.len()).filter(|node| nodes >> node & 1 == 1) {
                    world.add_fault(node, NodeFault::InMinority, millis);
                }
            }
            Event::EndRollbackWindow => {
                _ = world.operate(Action::RaiseRules(RaiseRules { to: NEWEST }));
            }
            Event::TroubledMove(ip, node, millis) => self.trouble_move(ip, node, millis),
            Event::Rebalance => _ = world.rebalance_ips(),
            Event::StartPod(ordinal, node) => world.start_floating_pod(ordinal, node),
            Event::SchedulePod(ordinal, node) => world.schedule_floating_pod(ordinal, node),
            Event::StartSandbox(ordinal) => world.api.edit_floating_set().start_sandbox(ordinal),
            Event::DeletePod(ordinal) => world.delete_floating_pod(ordinal),
            Event::Reconfigure(node, lease, millis) => {
                world.add_fault(node, NodeFault::Down, millis);
                world.machines[node].floating_lease = lease;
                world.machines[node].terminate_agent(true, &mut world.network);
            }
        }
    }

    fn trouble_move(&mut self, ip: u8, next: usize, millis: u64) {
        let Some(holder) = self.world.find_host(ip) else {
            return;
        };
        self.world.pin_ip(ip, next);
        let trouble = match self.draw(4) {
            0 => Event::Node(holder, NodeFault::StalledDataPlane, millis),
            1 => Event::Node(holder, NodeFault::CutToLeader, 2_000),
            2 => Event::Node(next, NodeFault::CutFromLeader, 2_000),
            _ => Event::LeaderChange(millis / 8),
        };

        let pause = self.draw(150);
        self.world.run_for(pause);
        self.run_event(trouble);
    }

    fn record_damage(&mut self, event: Event) {
        let damage = &mut self.damage;
        match event {
            Event::Drain(_)
            | Event::Pin(..)
            | Event::Cordon(_)
            | Event::ReplaceEgress(_)
            | Event::Scale(..)
            | Event::Rollout(_)
            | Event::Renumber(_)
            | Event::EndRollbackWindow
            | Event::TroubledMove(..)
            | Event::Rebalance
            | Event::StartPod(..)
            | Event::SchedulePod(..)
            | Event::StartSandbox(_)
            | Event::DeletePod(_)
            | Event::Node(
                _,
                NodeFault::ConntrackFull | NodeFault::PoolUnserved | NodeFault::GatewayLost,
                _,
            ) => {}
            Event::Node(node, NodeFault::StalledDataPlane, _) => {
                _ = damage.stalled_nodes.insert(node);
            }
            Event::Partition(nodes, _) => {
                damage.has_lost_leader = true;
                damage
                    .failed_nodes
                    .extend((0..self.world.machines.len()).filter(|node| nodes >> node & 1 == 1));
            }
            Event::Upgrade(node, _) => _ = damage.restarted_nodes.insert(node),
            Event::Controller(fault, _) => {
                damage.has_stalled |= fault == ControllerFault::Stalled;
                damage.has_lost_leader |= fault <= ControllerFault::Paused;
            }
            Event::LeaderChange(_) => damage.has_lost_leader = true,
            Event::LeaseChange(_) => damage.has_changed_lease = true,
            Event::Node(node, ..)
            | Event::Crash(node, _)
            | Event::PowerCut(node, _)
            | Event::Reconfigure(node, ..)
            | Event::Stop(node, _)
            | Event::WipeRunDirectory(node, _)
            | Event::DeleteNode(node)
            | Event::OutOfService(node) => _ = damage.failed_nodes.insert(node),
        }
        self.update_healthy_nodes();
    }

    /// A Node without a fault of its own keeps its lease while it has either the leader or the
    /// witnesses.
    fn update_healthy_nodes(&mut self) {
        let Damage {
            failed_nodes,
            restarted_nodes,
            stalled_nodes,
            has_lost_leader,
            has_stalled,
            has_changed_lease,
        } = &self.damage;
        let has_leader = !(*has_lost_leader || (*has_changed_lease && *has_stalled));
        let has_witnesses = !self.world.machines[0].is_cilium_mode
            && failed_nodes.is_empty()
            && restarted_nodes.is_empty()
            && !self.may_lack_witnesses
            && !has_changed_lease;
        // A new agent needs the coordinator for its first lease.
        let may_restart = !*has_stalled;
        let bears_stall = |node: &usize| {
            self.world.machines[*node].has_agent() && !restarted_nodes.contains(node)
        };
        let is_healthy = |node: &usize| {
            (has_leader || has_witnesses)
                && !failed_nodes.contains(node)
                && !self.world.machines[*node].is_deselected
                && (may_restart || !restarted_nodes.contains(node))
                && (bears_stall(node) || !stalled_nodes.contains(node))
        };
        self.world.checker.healthy = (0..self.world.machines.len()).filter(is_healthy).collect();
    }

    /// The replicas lose their data, and are restored or reinstalled.
    fn restore(&mut self) {
        self.has_stored_ports = false;
        let backup = (self.draw(4) > 0).then(|| self.backup.clone());
        let outage = self.draw(8_000);
        let import = self.draw(12_000);
        self.world.log_event(&(
            if backup.is_some() {
                "restore"
            } else {
                "reinstall"
            },
            outage,
            import,
        ));
        // Without witnesses, only the time that a restore takes ends the leases that its ledger
        // lacks.
        let outage = outage + 7_000;
        self.record_damage(Event::LeaderChange(outage));
        self.apply_event(Event::LeaderChange(outage));
        self.apply_event(Event::Controller(
            ControllerFault::ImportDelayed,
            outage + import,
        ));
        let world = &mut self.world;
        world.controller.restore(backup, &world.network);
        world.api.has_changed = true;
        world.run_for(outage + import + 500);
    }

    /// The `DaemonSet` leaves some Nodes at once, which stay Ready. Two keep their agents.
    fn deselect_nodes(&mut self) {
        let mut left = self
            .world
            .machines
            .iter()
            .filter(|it| !it.is_deselected)
            .count();
        let mut deselected = Vec::new();
        for node in 0..self.world.machines.len() {
            if left > 2
                && self.draw(3) > 0
                && !std::mem::replace(&mut self.world.machines[node].is_deselected, true)
            {
                self.record_damage(Event::Upgrade(node, false));
                self.world.machines[node].terminate_agent(true, &mut self.world.network);
                deselected.push(node);
                left -= 1;
            }
        }
        self.world.log_event(&("deselect", deselected));
        self.world.run_for(4_500);
    }

    /// Ends all faults, and undoes what the operator has done to Nodes.
    fn recover(&mut self) {
        let world = &mut self.world;
        world.log_event(&"recovery");
        // Only an agent that has not rebooted can tell a restored leader that its
        // witnesses have left. Otherwise the status asks for their labels.
        let has_forgotten = |node: usize| {
            world.machines[node].is_deselected || self.damage.failed_nodes.contains(&node)
        };
        let needs_labels = (0..world.machines.len()).all(has_forgotten);
        world.controller.faults.clear();
        for node in 0..world.machines.len() {
            world.machines[node].faults.clear();
            let is_no_witness = needs_labels && world.machines[node].is_deselected;
            let object = world.api.edit_node(node);
            *object = NodeObject {
                uid: object.uid + u32::from(object.is_deleted),
                is_no_witness,
                ..NodeObject::default()
            };
            world.operate(Action::Undrain(Undrain {
                node: world.machines[node].name.clone(),
            }));
        }

        let limit = RECOVERY_MS + self.workload.long_wait();
        world.expect_within(limit, "every IP is hosted", World::hosts_all_ips);
        world.settle_floating_ips(limit);

        world.run_for(CALM_MS);
        world.expect_within(
            RECOVERY_MS - CALM_MS,
            "every IP is still hosted",
            World::hosts_all_ips,
        );
        world.settle_floating_ips(limit - CALM_MS);
    }

    fn lose_a_host(&mut self) {
        self.begin_round();
        let host = self.world.find_host(0).expect("the cluster has recovered");
        self.record_damage(Event::PowerCut(host, FOREVER));
        self.world.log_event(&("loss", host));
        self.world.cut_power(host, FOREVER);
        self.world.watch_floating_ips();

        let lease =
            u64::try_from(self.world.controller.options.lease.as_millis()).expect("it is seconds");
        self.world
            .expect_within(2 * lease + 3_000, "a failover", World::hosts_all_ips);
        if self.has_stored_ports {
            self.world.run_for(1_000);
            self.world.expect_udp(0);
        }
        self.world.expect_stranded_pods(0);

        for ordinal in 0..FloatingSet::REPLICAS {
            let pod = self.world.api.floating.pods.get(&ordinal);
            if pod.is_some_and(|pod| pod.node == host) {
                let next = (host + 1) % self.world.machines.len();
                self.run_event(Event::StartPod(ordinal, next));
            }
        }
        self.world
            .settle_floating_ips(5_000 + self.workload.long_wait());
    }
}
