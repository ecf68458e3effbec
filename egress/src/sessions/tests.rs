//! A simulation of leaders and Nodes with delayed messages, lost streams, restarts, outages and slow clocks.
//!
//! A simulated witness grants every renewal request, because safety must not depend on when it does.

mod idle;
mod operations;

use std::collections::VecDeque;

use holdfast_statemachine::command::Selector;
use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::witness::{WitnessSet, Witnesses};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::placements::{Host, NO_WITNESS_LABEL, Pool};

const LEASE: Duration = Duration::from_secs(3);
const LAST_LEASE: Duration = Duration::from_secs(20);
/// The election timeout is only a further margin, so the argument must hold without it.
const OPTIONS: GatewayOptions = GatewayOptions {
    liveness: Liveness::Session,
    lease: LEASE,
    restart_lease: LAST_LEASE,
    election: Duration::ZERO,
    vanish_share: 50,
};

/// A Node's kernel and agent. Two machines have the name `n0`.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Machine {
    name: Name,
    /// How often it has been rebooted, and reinstalled.
    boots: u32,
    installs: u32,
    carried: Vec<v1::CarriedAddress>,
    lease_end: Option<Instant>,
    /// When each lease was armed.
    armed: Vec<Instant>,
    received: u64,
    obeyed: u64,
    is_stopping: bool,
    has_farewell: bool,
    /// Until when it need not send a heartbeat.
    idle_until: Option<Instant>,
    /// Whether the present leader listens to its stream.
    is_heard: bool,
    reports: VecDeque<v1::NodeReport>,
    orders: VecDeque<v1::NodeOrder>,
    is_candidate: bool,
    witnesses: v1::WitnessConfig,
    vouches: u64,
    /// When the lease was armed that it asks the witnesses for, and those that have vouched.
    ballot: Option<(Instant, BTreeSet<Name>)>,
}

impl Machine {
    fn generation(&self) -> u64 {
        self.witnesses.sets.last().map_or(0, |set| set.generation)
    }
}

struct World {
    now: Instant,
    leader: Sessions,
    ledger: BTreeMap<Name, Session>,
    entry: Option<Vec<(Name, Option<Session>)>>,
    cluster: u64,
    witnesses: Option<Witnesses>,
    witness_entry: Option<Witnesses>,
    extensions: usize,
    decided: Placements,
    machines: Vec<Machine>,
    /// See [`Watchlist::sample`].
    sample: usize,
    idle_grants: usize,
}

impl World {
    fn new(has_witnesses: bool) -> World {
        World::of(["n0", "n1", "n2", "n3", "n0"].map(Name::from).into(), has_witnesses)
    }

    fn of(names: Vec<Name>, has_witnesses: bool) -> World {
        let now = Instant::now();
        let address = |last| {
            let address = IpAddr::from([192, 0, 2, last]);
            let assignment = v1::Assignment { address: address.to_string(), ..Default::default() };
            Item { egress: "e".into(), address, pool: Some("p".into()), place: Place::Nowhere, assignment, at: 0 }
        };
        let nodes = names.iter().map(|name| (name.clone(), Host { is_ready: true, ..Host::default() })).collect();
        let pools = vec![Pool { name: "p".into(), selector: Selector::default(), message: <_>::default() }];
        let decided = Placements { addresses: (0..4).map(address).collect(), nodes, pools, ..Placements::default() };
        let machines =
            names.into_iter().map(|name| Machine { name, is_candidate: has_witnesses, ..Machine::default() }).collect();
        let leader = Sessions::new(OPTIONS, [], WitnessSets::new(1, None, now), now);
        World {
            now,
            leader,
            ledger: BTreeMap::new(),
            entry: None,
            cluster: 1,
            witnesses: None,
            witness_entry: None,
            extensions: 0,
            decided,
            machines,
            sample: usize::MAX,
            idle_grants: 0,
        }
    }

    fn place(&mut self, address: usize, machine: usize) {
        let address = &mut self.decided.addresses[address];
        address.place = Place::On(self.machines[machine].name.clone());
        address.assignment.epoch += 1;
    }

    fn connect(&mut self, at: usize) {
        let Machine { ref name, boots, installs, .. } = self.machines[at];
        let (name, machine) = (name.clone(), format!("machine{at}.{installs}").into());
        let identity = Identity { machine, boot: format!("boot{at}.{boots}").into() };
        self.leader.witnesses.note_identity(&name, &identity);
        if self.leader.open(&name, identity, self.now) {
            self.machines.iter_mut().filter(|it| it.name == name).for_each(|it| it.is_heard = false);
            let machine = &mut self.machines[at];
            (machine.reports, machine.orders, machine.received, machine.obeyed, machine.is_stopping) =
                Default::default();
            (machine.is_heard, machine.idle_until) = (true, None);
        }
    }

    fn beat(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        machine.armed.push(self.now);
        let is_leased = machine.obeyed == 0 && machine.lease_end > Some(self.now);
        machine.reports.push_back(v1::NodeReport {
            lease: u32::try_from(machine.armed.len()).expect("few"),
            obeyed: machine.obeyed,
            carried: machine.carried.iter().map(|it| v1::CarriedAddress { is_leased, ..it.clone() }).collect(),
            last_lease_ms: machine.is_stopping.then_some(LAST_LEASE.as_secs() * 1000),
            witness: Some(v1::WitnessReport {
                is_candidate: machine.is_candidate,
                vouches: machine.vouches,
                received: machine.received,
                generation: machine.generation(),
                sets: machine.witnesses.sets.clone(),
            }),
            ..Default::default()
        });
    }

    fn ask(&mut self, at: usize) {
        self.machines[at].ballot = Some((self.now, BTreeSet::new()));
    }

    fn vouch(&mut self, witness: usize, holder: usize) {
        let (by, to) = (&self.machines[witness], &self.machines[holder]);
        let has_key = to.witnesses.keys.get(&*by.name)
            == Some(&holdfast_api::gateway::derive_key(&by.witnesses.own_key, &to.name));
        let name = by.name.clone();
        if let Some((_, vouched)) = self.machines[holder].ballot.as_mut().filter(|_| has_key) {
            vouched.insert(name);
            self.machines[witness].vouches += 1;
        }
    }

    fn extend(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        let ballot = machine.ballot.take_if(|(_, vouched)| vouched.len() > machine.witnesses.keys.len() / 2);
        if let Some((armed, _)) = ballot.filter(|_| machine.lease_end > Some(self.now)) {
            machine.lease_end = Some(armed + LEASE.mul_f64(1.03));
            self.extensions += 1;
        }
    }

    /// A machine renews its lease by these witnesses.
    fn renew(&mut self, at: usize, witnesses: impl IntoIterator<Item = usize>) {
        self.ask(at);
        witnesses.into_iter().for_each(|witness| self.vouch(witness, at));
        self.extend(at);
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
        if let Some(config) =
            order.witnesses.filter(|it| it.sets.last().is_some_and(|it| it.generation >= machine.generation()))
        {
            (machine.witnesses, machine.ballot) = (config, None);
        }
        if order.idle_ms != 0 {
            assert!(machine.carried.is_empty(), "{} is idle with {:?}", machine.name, machine.carried);
            self.idle_grants += 1;
        }
        if order.lease != 0 || order.report_now {
            let idle = Duration::from_millis(order.idle_ms.into());
            machine.idle_until = (!order.report_now).then_some(self.now + idle);
        }
        machine.received = order.number;
        if order.lease != 0 || machine.obeyed != 0 {
            machine.obeyed = order.number;
        }
        if order.lease != 0 {
            machine.has_farewell = order.farewell;
            let length = if order.farewell { LAST_LEASE } else { LEASE };
            machine.lease_end = Some(machine.armed[order.lease as usize - 1] + length.mul_f64(1.03));
        }
    }

    fn commit(&mut self) {
        if let Some(row) = self.witness_entry.take() {
            self.witnesses = Some(row);
            self.leader.witnesses.recorded(self.now);
        }
        let Some(entry) = self.entry.take() else { return };
        for (node, session) in entry {
            self.ledger.remove(&node);
            self.ledger.extend(session.map(|session| (node, session)));
        }
        self.leader.recorded();
    }

    fn elect(&mut self) {
        let witnesses = WitnessSets::new(self.cluster, self.witnesses.as_ref(), self.now);
        self.leader = Sessions::new(OPTIONS, self.ledger.clone(), witnesses, self.now);
        (self.entry, self.witness_entry) = (None, None);
        self.machines.iter_mut().for_each(|machine| machine.is_heard = false);
        self.lead();
    }

    /// A new cluster begins with new epochs, and without some sessions. A restart lease must be known: FENCING.md.
    fn restore(&mut self, random: &mut StdRng) {
        self.cluster += 1;
        self.ledger.retain(|_, it| it.lease > 3_000 || random.random_bool(0.7));
        for address in 0..4 {
            self.place(address, random.random_range(0..4));
        }
        self.elect();
    }

    fn lead(&mut self) -> Vec<AddressState> {
        self.leader.expire(&self.decided, self.now);
        let standings = self.leader.assign(&self.decided);
        self.leader.watchlist.sample = self.sample;
        self.leader.watch(&self.decided, &standings, self.now);
        self.entry = self.entry.take().or_else(|| Some(self.leader.propose()).filter(|it| !it.is_empty()));
        for machine in self.machines.iter_mut().filter(|machine| machine.is_heard) {
            machine.is_heard = self.leader.agents.get(&machine.name).is_some_and(Agent::has_stream);
            machine.orders.extend(self.leader.order(&machine.name, false, self.now));
        }
        let blank = WitnessSet { generation: 1, lease: 3_000, key: rand::random(), members: Vec::new() };
        let row = self.leader.witnesses.propose(&self.leader.agents, &self.decided, &BTreeSet::new(), &blank, self.now);
        self.witness_entry = row.or(self.witness_entry.take());
        standings
    }

    /// These machines work well for so many heartbeats, and the others are silent.
    fn run(&mut self, machines: impl IntoIterator<Item = usize>, heartbeats: usize) -> Vec<AddressState> {
        let machines: Vec<usize> = machines.into_iter().collect();
        for _ in 0..heartbeats {
            self.now += Duration::from_millis(500);
            for &at in &machines {
                if !self.machines[at].is_heard {
                    self.connect(at);
                }
                if self.machines[at].idle_until <= Some(self.now) {
                    self.beat(at);
                }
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
    let (mut extensions, mut idle_grants) = (0, 0);
    for seed in 0..60 {
        let (mut random, mut world) = (StdRng::seed_from_u64(seed), World::new(seed % 4 != 0));
        if seed % 3 == 0 {
            world.sample = 0;
        }
        (0..4).for_each(|at| world.place(at, at));
        // A stalled machine does not reach the leader, but may reach the witnesses. In an outage all are stalled.
        let mut stalled = [false; 5];
        for _ in 0..3_000 {
            // A restore assumes that no two machines have one name.
            let restores = seed % 5 >= 3;
            let at = random.random_range(0..if restores { 4 } else { 5 });
            match random.random_range(0..300) {
                0 | 1 if restores && world.witnesses.is_some() => world.restore(&mut random),
                0 => world.elect(),
                1..4 => stalled[at] = random.random_bool(0.4),
                4..9 => world.place(random.random_range(0..4), at),
                9..15 => world.commit(),
                15..35 => world.now += Duration::from_millis(random.random_range(0..400)),
                200 if random.random_bool(0.5) => stalled = [random.random_bool(0.3); 5],
                200..203 => world.machines[at].is_candidate = seed % 4 != 0 && random.random_bool(0.9),
                203..208 => world.ask(at),
                208..230 if stalled[at] => world.vouch(random.random_range(0..5), at),
                230..240 => world.extend(at),
                240..300 if stalled[at] => world.renew(at, (0..5).filter(|it| stalled[*it] || seed % 2 == 0)),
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
        // The second machine of `n0` may be a witness, and never answers again.
        world.decided.nodes.entry("n0".into()).and_modify(|host| host.is_stopped = true);
        (0..4).for_each(|at| world.connect(at));
        let standings = world.run(0..4, 80);
        assert!(standings.iter().all(|it| matches!(it, AddressState::Carried(_))), "seed {seed}: {standings:?}");
        extensions += world.extensions;
        idle_grants += world.idle_grants;
    }
    assert!(idle_grants > 20, "only {idle_grants} grants made an agent idle");
    assert!(extensions > 1_000, "only {extensions} leases were renewed by witnesses");
}

/// Four machines are witnesses, and `n3` hosts address 0.
fn with_witnesses() -> World {
    let mut world = World::new(true);
    world.place(0, 3);
    world.run(0..4, 20);
    assert_eq!(world.witnesses.iter().flat_map(|it| &it.sets).map(|it| it.members.len()).collect::<Vec<_>>(), [4]);
    world
}

#[test]
fn a_failed_node_is_lost_a_roll_call_after_its_lease() {
    let mut world = with_witnesses();
    world.place(0, 0);
    assert_eq!(world.run(0..3, 9)[0].node(), Some(&"n0".into()));
    assert_eq!(world.machines[0].carried.len(), 1);
    world.run(0..3, 12);
    assert_eq!(world.witnesses.iter().flat_map(|it| &it.sets).map(|it| it.members.len()).collect::<Vec<_>>(), [3]);
}

#[test]
fn without_most_witnesses_an_address_stays_until_an_operator_fences_them() {
    let mut world = with_witnesses();
    world.place(0, 0);
    let state = world.run(0..1, 60).remove(0);
    assert!(matches!(&state, AddressState::Waiting(_, why) if why.contains("if n1, n2, n3 will not")), "{state:?}");
    world.decided.nodes.entry("n1".into()).and_modify(|host| host.is_stopped = true);
    assert_eq!(world.run(0..1, 14)[0], AddressState::Carried("n0".into()));
}

#[test]
fn a_restored_leader_waits_for_the_witnesses_that_its_ledger_lacks() {
    let mut world = with_witnesses();
    (world.cluster, world.ledger, world.witnesses) = (2, BTreeMap::new(), None);
    world.elect();
    world.place(0, 0);
    for _ in 0..40 {
        world.renew(3, 1..4);
        world.run(0..1, 1);
        world.assert_fenced(0);
    }
    assert!(world.machines[3].lease_end > Some(world.now));
    assert_eq!(world.run(0..3, 14)[0], AddressState::Carried("n0".into()));
    world.assert_fenced(0);
}

#[test]
fn sessions_that_end_at_once_vanish_and_those_that_end_in_turn_do_not() {
    let states = |world: &World| world.ledger.values().map(|it| it.state.name()).collect::<Vec<_>>().join(" ");
    let mut world = World::new(false);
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
    let mut world = World::new(false);
    world.run(0..1, 4);
    world.now += LEASE * 10;
    world.leader.excuse(LEASE * 10);
    assert!(!world.leader.expire(&world.decided, world.now + LEASE));
    assert!(world.leader.expire(&world.decided, world.now + with_margin(LEASE)));
}

#[test]
fn a_node_that_does_not_give_an_address_up_loses_it_however_often_it_connects() {
    let mut world = World::new(false);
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
    let mut world = World::new(false);
    world.connect(0);
    let answer = |world: &mut World| {
        world.beat(0);
        world.deliver(0);
        world.lead();
        world.machines[0].orders.pop_back().map(|order| (order.lease != 0, order.farewell))
    };
    assert_eq!(answer(&mut world), None);
    world.commit();
    assert_eq!(answer(&mut world), Some((true, false)));
    world.machines[0].is_stopping = true;
    assert_eq!(answer(&mut world), Some((true, false)), "the ledger covers only the usual lease");
    world.commit();
    assert_eq!(answer(&mut world), Some((true, true)));
}

#[test]
fn a_node_gets_its_session_back_if_the_ledger_could_not_end_it() {
    let mut world = World::new(false);
    world.place(0, 0);
    world.run(0..1, 4);
    world.now += LEASE * 2;
    world.lead();
    assert_eq!(world.entry.take(), Some(vec![("n0".into(), None)]));
    world.connect(0);
    world.beat(0);
    world.deliver(0);
    world.leader.withdraw_proposal();
    assert_eq!(world.lead()[0].node(), Some(&"n0".into()));
    assert!(world.machines[0].orders.iter().any(|order| order.lease != 0));
}
