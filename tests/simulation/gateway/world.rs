//! A cluster, and the loop that advances it.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use holdfast_statemachine::command::Pin;
use holdfast_statemachine::rules::NEWEST;
use holdfast_statemachine::{Action, Name};

use crate::api::{Api, IPS, egress_ip};
use crate::checker::Checker;
use crate::controller::{Controller, ControllerFault};
use crate::machine::{Machine, NodeFault};
use crate::network::Network;

pub struct World {
    pub network: Network,
    pub api: Api,
    pub controller: Controller,
    pub machines: Vec<Machine>,
    pub checker: Checker,
    policy_ip_hosts: BTreeSet<Name>,
    /// What was done to the cluster, for the message of a failure.
    log: Vec<String>,
}

impl World {
    pub fn new(seed: u64, nodes: usize) -> World {
        World::at_version(seed, nodes, NEWEST)
    }

    /// A cluster whose ledger is at an earlier cluster version, as in the rollback window.
    pub fn at_version(seed: u64, nodes: usize, version: u32) -> World {
        let network = Network::new(seed);
        World {
            controller: Controller::new(version, &network),
            network,
            api: Api::new(nodes),
            machines: (0..nodes).map(Machine::new).collect(),
            checker: Checker::default(),
            policy_ip_hosts: BTreeSet::new(),
            log: vec![format!("seed {seed}, {nodes} Nodes")],
        }
    }

    pub fn log_event(&mut self, what: &dyn Debug) {
        self.network.trace(what);
        self.log.push(format!(
            "{:.1?} {what:?}",
            self.network.now - self.network.start
        ));
    }

    #[track_caller]
    pub fn fail(&self, why: &str) -> ! {
        panic!(
            "at {:.3?}, {why}: {}",
            self.network.now - self.network.start,
            self.log.join("; ")
        )
    }

    pub fn run_for(&mut self, millis: u64) {
        let end = self.network.now + Duration::from_millis(millis);
        while self.network.now < end {
            self.step();
        }
    }

    #[track_caller]
    pub fn expect_within(&mut self, millis: u64, what: &str, is_met: impl Fn(&World) -> bool) {
        let end = self.network.now + Duration::from_millis(millis);
        while !is_met(self) {
            if self.network.now > end {
                let states: Vec<_> = self.api.status.values().map(|it| &it.state).collect();
                self.fail(&format!("not within {millis} ms: {what}: {states:?}"));
            }
            self.step();
        }
    }

    /// Advances the time by up to 120 ms, and delivers all that has arrived by then.
    fn step(&mut self) {
        self.network.now = self.network.draw_time(100) + Duration::from_millis(20);
        self.controller
            .advance_time(&mut self.api, &mut self.network);
        let term = self.controller.serving_term();

        self.update_policy();
        self.machines
            .iter_mut()
            .for_each(|it| it.advance_time(term, &mut self.network));
        let now = self.network.now;
        self.checker
            .gates
            .record_faults(&self.api, &self.machines, now);
        for round in 0..1_000 {
            self.checker.gates.observe(&self.api, &self.machines, now);
            self.record_policy_ip_hosts();
            if let Some(violation) = self.checker.find_violation(&self.machines, now) {
                self.fail(&violation);
            }
            self.controller.run_leader(
                round == 0,
                &mut self.api,
                &self.machines,
                &mut self.network,
            );
            if let Some(violation) = self.controller.violation.take() {
                self.fail(&violation);
            }
            self.open_gates();
            self.deliver_datagrams();
            if self
                .machines
                .iter_mut()
                .filter_map(|it| it.handle_next(&mut self.network))
                .count()
                == 0
            {
                return;
            }
        }
        self.fail("messages cause each other without end");
    }

    fn deliver_datagrams(&mut self) {
        for it in self
            .network
            .datagrams
            .extract_if(.., |it| it.arrival <= self.network.now)
        {
            let machine = self
                .machines
                .iter_mut()
                .find(|machine| *machine.name == it.to)
                .expect("it is a Node");
            if !machine.has_fault(NodeFault::CutFromPeers)
                && machine.has_fault(NodeFault::InMinority) == it.is_from_minority
            {
                machine.inbox.push(it.message);
            }
        }
    }

    fn record_policy_ip_hosts(&mut self) {
        let hosts = self
            .machines
            .iter()
            .filter(|it| it.passing_ips().contains(&egress_ip(IPS - 1)));
        self.policy_ip_hosts.extend(hosts.map(|it| it.name.clone()));
    }

    /// A Cilium policy may name a Node only after that Node has had the IP.
    fn update_policy(&mut self) {
        let can_write = self.controller.serving_term().is_some()
            && self.controller.has_listed_pods()
            && ![ControllerFault::ApiDown, ControllerFault::ImportDelayed]
                .into_iter()
                .any(|it| self.controller.has_fault(it));
        if can_write
            && let Some(node) = self.api.update_policy(&self.controller.ledger)
            && !self.policy_ip_hosts.contains(&node)
        {
            self.fail(&format!(
                "the policy names {node}, which has not had its IP"
            ));
        }
    }

    /// The Node whose kernel passes an IP, if the status shows it, and all Nodes with agents route
    /// by it.
    pub fn find_host(&self, ip: u8) -> Option<usize> {
        let host = self
            .machines
            .iter()
            .position(|it| it.passing_ips().contains(&egress_ip(ip)))?;
        let name = &self.machines[host].name;
        let egress = self.api.egress_name(ip);
        let source = egress_ip(ip).to_string();
        let has_route = |at: &Machine, pods_node: &str| {
            let mut routes = at
                .boot
                .routes
                .iter()
                .filter(|it| it.node == pods_node && *it.egress == *egress);
            routes.any(|it| it.source == source && *it.egress_node == **name)
        };
        let mut running = self
            .machines
            .iter()
            .filter(|it| it.has_agent() && it.faults.is_empty());
        // A dead Node stays Ready here. `expect_stranded_pods` requires the second status.
        let mut absent = self
            .machines
            .iter()
            .filter(|it| !it.has_agent() || !it.faults.is_empty());
        let is_shown = self.api.shown_host(ip).as_ref() == Some(name)
            || absent.any(|it| self.api.shows_stranded(ip, name, &it.name));
        let is_routed = self.api.is_of_policy(ip)
            || running
                .all(|it| has_route(it, &it.name) && has_route(&self.machines[host], &it.name));
        (is_routed && self.machines[host].has_agent() && is_shown).then_some(host)
    }

    /// Waits until the status says that the Pods of a Node without an agent cannot follow an IP.
    #[track_caller]
    pub fn expect_stranded_pods(&mut self, ip: u8) {
        self.expect_within(10_000, "the status shows the stranded Pods", |world| {
            world.find_host(ip).is_some() && world.api.shown_host(ip).is_none()
        });
    }

    pub fn hosts_all_ips(&self) -> bool {
        (0..IPS).all(|ip| self.find_host(ip).is_some())
    }

    pub fn add_fault(&mut self, node: usize, fault: NodeFault, millis: u64) {
        self.machines[node]
            .faults
            .insert(fault, self.network.now + Duration::from_millis(millis));
    }

    pub fn cut_power(&mut self, node: usize, millis: u64) {
        self.add_fault(node, NodeFault::Down, millis);
        self.machines[node].cut_power(&mut self.network);
    }

    /// Runs an operator's command. Returns whether it was accepted.
    pub fn operate(&mut self, action: Action) -> bool {
        self.controller.can_write() && self.controller.commit(vec![action], &self.network)
    }

    pub fn pin_ip(&mut self, ip: u8, node: usize) -> bool {
        let egress = self.api.egress_name(ip);
        let node = self.machines[node].name.clone();
        self.operate(Action::Pin(Pin {
            egress,
            address: None,
            node,
        }))
    }
}
