//! Leaders and modelled Nodes, with late messages, lost streams, restarts and slow clocks.

use std::collections::VecDeque;

use holdfast_statemachine::session::Liveness;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const LEASE: Duration = Duration::from_secs(3);
const LAST_LEASE: Duration = Duration::from_secs(20);
/// The election timeout is only a further margin, so the argument must hold without it.
const OPTIONS: GatewayOptions =
    GatewayOptions { liveness: Liveness::Session, lease: LEASE, election: Duration::ZERO, vanish_share: 50 };

/// A Node's kernel and agent. Two machines have the name `n0`.
#[derive(Default)]
struct Machine {
    name: Name,
    carried: Vec<v1::CarriedAddress>,
    lease_end: Option<Instant>,
    /// When each lease was armed.
    armed: Vec<Instant>,
    obeyed: u64,
    is_stopping: bool,
    /// Whether the present leader listens to its stream.
    is_heard: bool,
    reports: VecDeque<v1::NodeReport>,
    orders: VecDeque<v1::NodeOrder>,
}

struct World {
    now: Instant,
    leader: Sessions,
    ledger: BTreeMap<Name, Session>,
    entry: Option<Vec<(Name, Option<Session>)>>,
    decided: Placements,
    machines: Vec<Machine>,
}

impl World {
    fn new() -> World {
        let (now, names) = (Instant::now(), ["n0", "n1", "n2", "n3", "n0"].map(Name::from));
        let address = |last| {
            let address = IpAddr::from([192, 0, 2, last]);
            let assignment = v1::Assignment { address: address.to_string(), ..Default::default() };
            Item { egress: "e".into(), address, place: Place::Nowhere, assignment, at: 0 }
        };
        let nodes = names.iter().map(|name| (name.clone(), true)).collect();
        let decided = Placements { addresses: (0..4).map(address).collect(), nodes, ..Placements::default() };
        let machines = names.map(|name| Machine { name, ..Machine::default() }).into();
        World { now, leader: Sessions::new(OPTIONS, [], now), ledger: BTreeMap::new(), entry: None, decided, machines }
    }

    fn place(&mut self, address: usize, machine: usize) {
        let address = &mut self.decided.addresses[address];
        address.place = Place::On(self.machines[machine].name.clone());
        address.assignment.epoch += 1;
    }

    fn connect(&mut self, at: usize) {
        let name = self.machines[at].name.clone();
        if self.leader.open(&name, format!("boot{at}").into(), self.now) {
            self.machines.iter_mut().filter(|it| it.name == name).for_each(|it| it.is_heard = false);
            let machine = &mut self.machines[at];
            (machine.reports, machine.orders, machine.obeyed, machine.is_stopping) = Default::default();
            machine.is_heard = true;
        }
    }

    fn beat(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.armed.push(self.now);
        machine.reports.push_back(v1::NodeReport {
            lease: u32::try_from(machine.armed.len()).expect("few"),
            obeyed: machine.obeyed,
            carried: machine.carried.clone(),
            last_lease_ms: machine.is_stopping.then_some(LAST_LEASE.as_secs() * 1000),
            ..Default::default()
        });
    }

    fn deliver(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if let Some(report) = machine.reports.pop_front().filter(|_| machine.is_heard) {
            self.leader.hear(&machine.name, report, at == 3, self.now);
        }
    }

    fn obey(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let Some(order) = machine.orders.pop_front() else { return };
        let carry = |it: v1::Assignment| v1::CarriedAddress {
            address: it.address,
            epoch: it.epoch,
            realised: true,
            ..Default::default()
        };
        if let Some(assignments) = order.assignments {
            machine.carried = assignments.items.into_iter().map(carry).collect();
        }
        machine.obeyed = order.number;
        if order.lease != 0 {
            let length = if order.farewell { LAST_LEASE } else { LEASE };
            machine.lease_end = Some(machine.armed[order.lease as usize - 1] + length.mul_f64(1.03));
        }
    }

    fn commit(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        for (node, session) in entry {
            self.ledger.remove(&node);
            self.ledger.extend(session.map(|session| (node, session)));
        }
        self.leader.recorded();
    }

    fn elect(&mut self) {
        (self.leader, self.entry) = (Sessions::new(OPTIONS, self.ledger.clone(), self.now), None);
        self.machines.iter_mut().for_each(|machine| machine.is_heard = false);
    }

    fn lead(&mut self) -> Vec<AddressState> {
        self.leader.expire(&self.decided, self.now);
        let standings = self.leader.assign(&self.decided);
        self.entry = self.entry.take().or_else(|| Some(self.leader.propose()).filter(|it| !it.is_empty()));
        for machine in self.machines.iter_mut().filter(|machine| machine.is_heard) {
            let agent = self.leader.agents.get_mut(&machine.name).filter(|agent| agent.has_stream());
            machine.is_heard = agent.is_some();
            machine.orders.extend(agent.and_then(|agent| agent.order(false)));
        }
        standings
    }

    /// These machines work well for so many heartbeats, and the others are silent.
    fn run(&mut self, machines: std::ops::Range<usize>, heartbeats: usize) -> Vec<AddressState> {
        for _ in 0..heartbeats {
            self.now += Duration::from_millis(500);
            for at in machines.clone() {
                if !self.machines[at].is_heard {
                    self.connect(at);
                }
                self.beat(at);
                self.deliver(at);
                self.commit();
                self.lead();
                (0..self.machines[at].orders.len()).for_each(|_| self.obey(at));
            }
        }
        self.lead()
    }

    fn assert_fenced(&self, seed: u64) {
        let leased = self.machines.iter().filter(|machine| machine.lease_end > Some(self.now));
        let mut answered: Vec<_> = leased.flat_map(|machine| &machine.carried).map(|it| &it.address).collect();
        answered.sort();
        assert!(answered.is_sorted_by(|a, b| a < b), "seed {seed}: {answered:?}\n{:#?}", self.leader.agents);
    }
}

#[test]
fn no_two_nodes_ever_answer_for_one_address_and_in_the_end_one_does() {
    for seed in 0..100 {
        let (mut random, mut world) = (StdRng::seed_from_u64(seed), World::new());
        (0..4).for_each(|at| world.place(at, at));
        let mut stalled = [false; 5];
        for _ in 0..2_000 {
            let at = random.random_range(0..5);
            match random.random_range(0..200) {
                0 => world.elect(),
                1..4 => stalled[at] = random.random_bool(0.4),
                4..9 => world.place(random.random_range(0..4), at),
                9..15 => world.commit(),
                15..35 => world.now += Duration::from_millis(random.random_range(0..400)),
                _ if stalled[at] => {}
                35..37 => world.machines[at].is_stopping = true,
                37..40 => world.connect(at),
                40..60 if !world.machines[at].is_heard => world.connect(at),
                40..85 => world.beat(at),
                85..140 => world.deliver(at),
                _ => world.obey(at),
            }
            world.lead();
            world.assert_fenced(seed);
        }
        (0..4).for_each(|at| world.connect(at));
        let standings = world.run(0..4, 60);
        assert!(standings.iter().all(|it| matches!(it, AddressState::Carried(_))), "seed {seed}: {standings:?}");
    }
}

#[test]
fn sessions_that_end_at_once_vanish_and_those_that_end_in_turn_do_not() {
    let states = |world: &World| world.ledger.values().map(|it| it.state.name()).collect::<Vec<_>>().join(" ");
    let mut world = World::new();
    world.run(0..4, 4);
    world.run(0..3, 1);
    world.run(0..2, 60);
    assert_eq!(states(&world), "active active vanished vanished");
    world.run(0..3, 10);
    assert_eq!(states(&world), "active active active vanished");
    world.run(0..3, 12);
    world.run(0..2, 10);
    world.run(0..1, 10);
    assert_eq!(states(&world), "active");
}

#[test]
fn silence_does_not_count_while_the_leader_does_not_run() {
    let mut world = World::new();
    world.run(0..1, 4);
    world.now += LEASE * 10;
    world.leader.excuse(LEASE * 10);
    assert!(!world.leader.expire(&world.decided, world.now + LEASE));
    assert!(world.leader.expire(&world.decided, world.now + with_margin(LEASE)));
}

#[test]
fn a_node_that_does_not_give_an_address_up_loses_it_however_often_it_connects() {
    let mut world = World::new();
    world.place(0, 0);
    world.run(0..2, 4);
    world.place(0, 1);
    for _ in 0..20 {
        world.connect(0);
        world.beat(0);
        world.deliver(0);
        world.run(1..2, 1);
    }
    assert_eq!(world.lead()[0], AddressState::Carried("n1".into()));
}

#[test]
fn no_lease_is_granted_before_the_ledger_has_it() {
    let mut world = World::new();
    world.connect(0);
    for is_stopping in [false, true] {
        world.machines[0].is_stopping = is_stopping;
        world.beat(0);
        world.deliver(0);
        world.lead();
        assert_eq!(world.machines[0].orders, []);
        world.commit();
        world.lead();
        let order = world.machines[0].orders.pop_front().expect("it is answered now");
        assert_eq!((order.lease != 0, order.farewell), (true, is_stopping));
    }
}
