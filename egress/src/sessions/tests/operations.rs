//! Generated histories of ordinary operations: stops, reboots, moves, elections and restores.

use super::*;

const NODES: usize = 7;

/// What a backup has of the gateway.
struct Backup {
    sessions: BTreeMap<Name, Session>,
    witnesses: Option<Witnesses>,
    places: Vec<Option<Name>>,
}

/// A world with a scheduler, and with agents that may be stopped.
struct Site {
    world: World,
    running: BTreeSet<usize>,
    random: StdRng,
    seed: u64,
}

impl Site {
    fn new(seed: u64) -> Site {
        let world = World::of((0..NODES).map(|at| format!("n{at}").into()).collect(), true);
        let mut site = Site { world, running: (0..NODES).collect(), random: StdRng::seed_from_u64(seed), seed };
        site.run(20);
        site
    }

    fn pick(&mut self) -> usize {
        *self.running.iter().choose(&mut self.random).expect("an agent runs")
    }

    /// One heartbeat of each agent. One without a leader asks the witnesses, as those without one vouch.
    fn step(&mut self) -> Vec<AddressState> {
        let states = self.world.run(self.running.clone(), 1);
        self.running.retain(|at| !self.world.machines[*at].has_farewell);
        for address in 0..self.world.decided.addresses.len() {
            let World { decided, ledger, machines, .. } = &self.world;
            let state = |node: &Name| ledger.get(node).map(|it| it.state.name());
            let stays = matches!(&decided.addresses[address].place, Place::On(node) if state(node).is_some());
            let live = (0..NODES).filter(|at| state(&machines[*at].name) == Some("active")).choose(&mut self.random);
            if let Some(at) = live.filter(|_| !stays) {
                self.world.place(address, at);
            }
        }
        self.world.assert_fenced(self.seed);
        states
    }

    fn run(&mut self, heartbeats: usize) -> Vec<AddressState> {
        (0..heartbeats).map(|_| self.step()).last().expect("there is one")
    }

    /// Stops some agents at once, and leaves two. Each must have its farewell before it would give up.
    fn stop_agents(&mut self) {
        let count = self.random.random_range(0..=self.running.len() - 2);
        let stopping = self.running.iter().copied().sample(&mut self.random, count);
        for at in &stopping {
            self.world.machines[*at].is_stopping = true;
        }
        self.run(7);
        assert!(stopping.iter().all(|at| !self.running.contains(at)), "seed {}: no farewell", self.seed);
    }

    fn boot(&mut self, at: usize, is_reinstalled: bool) {
        let Machine { name, boots, installs, .. } = std::mem::take(&mut self.world.machines[at]);
        let (boots, installs) = (boots + 1, installs + u32::from(is_reinstalled));
        self.world.machines[at] = Machine { name, boots, installs, is_candidate: true, ..Machine::default() };
        self.running.insert(at);
    }

    fn operate(&mut self) {
        match self.random.random_range(0..5) {
            0 => self.stop_agents(),
            1 => {
                // The next leader has only the ledger.
                self.stop_agents();
                self.world.elect();
            }
            2 => {
                let (address, at) = (self.random.random_range(0..4), self.pick());
                self.world.place(address, at);
            }
            _ => {
                let (at, is_reinstalled) = (self.random.random_range(0..NODES), self.random.random_bool(0.3));
                self.boot(at, is_reinstalled);
            }
        }
    }

    /// Waits for longer than a restart lease, and returns the machine that hosts each address.
    fn settle(&mut self) -> Vec<usize> {
        let states = self.run(80);
        let host = |state: &AddressState| match state {
            AddressState::Carried(node) => self.world.machines.iter().position(|it| it.name == *node),
            _ => None,
        };
        assert_eq!(self.world.leader.failover_blocker(self.world.now), None, "seed {}", self.seed);
        states.iter().map(host).collect::<Option<_>>().unwrap_or_else(|| panic!("seed {}: {states:?}", self.seed))
    }

    fn assert_fails_over(&mut self) {
        let failed = self.settle()[0];
        self.running.remove(&failed);
        assert_ne!(self.settle()[0], failed, "seed {}", self.seed);
    }

    fn back_up(&self) -> Backup {
        let place = |it: &Item| if let Place::On(node) = &it.place { Some(node.clone()) } else { None };
        let World { ledger, witnesses, decided, .. } = &self.world;
        Backup {
            sessions: ledger.clone(),
            witnesses: witnesses.clone(),
            places: decided.addresses.iter().map(place).collect(),
        }
    }

    /// The witnesses bridge an outage, and a new cluster begins from a backup.
    fn restore(&mut self, backup: Backup) {
        let world = &mut self.world;
        for _ in 0..20 {
            world.now += Duration::from_millis(500);
            self.running.iter().for_each(|at| world.renew(*at, self.running.clone()));
        }
        (world.cluster, world.ledger, world.witnesses) = (world.cluster + 1, backup.sessions, backup.witnesses);
        for (it, place) in world.decided.addresses.iter_mut().zip(backup.places) {
            (it.place, it.assignment.epoch) = (place.map_or(Place::Nowhere, Place::On), world.cluster << 20);
        }
        world.elect();
    }

    fn count_answered(&self) -> usize {
        let leased = self.world.machines.iter().filter(|it| it.lease_end > Some(self.world.now));
        leased.map(|it| it.carried.len()).sum()
    }
}

#[test]
fn no_orderly_history_ends_failover() {
    for seed in 0..24 {
        let mut site = Site::new(seed);
        for _ in 0..6 {
            site.operate();
            site.settle();
        }
        site.assert_fails_over();
    }
}

#[test]
fn a_restore_from_a_backup_of_any_age_interrupts_no_ip_for_longer_than_a_move() {
    for seed in 0..24 {
        let (mut site, mut backups) = (Site::new(seed), Vec::new());
        for _ in 0..8 {
            site.operate();
            let heartbeats = site.random.random_range(1..4);
            site.run(heartbeats);
            backups.push(site.back_up());
            site.settle();
        }
        let backup = backups.into_iter().choose(&mut site.random).expect("there are some");
        site.restore(backup);
        let gaps = (0..80).filter(|_| (site.step(), site.count_answered()).1 < 4).count();
        assert!(gaps <= 3, "seed {seed}: an IP had no Node during {gaps} heartbeats");
        site.assert_fails_over();
    }
}

fn exclude(world: &mut World, node: &str) {
    world.decided.nodes.get_mut(node).expect("it exists").labels.insert(NO_WITNESS_LABEL.into(), "true".into());
}

#[test]
fn silent_witnesses_are_reported_and_a_label_replaces_them() {
    let mut world = with_witnesses();
    assert_eq!(world.leader.failover_blocker(world.now), None);
    world.run(3..4, 10);
    let blocker = world.leader.failover_blocker(world.now);
    assert!(
        blocker.as_ref().is_some_and(|it| it.contains("n0, n1, n2") && it.contains(NO_WITNESS_LABEL)),
        "{blocker:?}"
    );
    exclude(&mut world, "n0");
    world.run(3..4, 30);
    assert_eq!(world.leader.failover_blocker(world.now), None);
    assert!(world.witnesses.iter().flat_map(|it| &it.sets).all(|it| it.members.is_empty()), "{:?}", world.witnesses);
}

#[test]
fn a_witness_that_claims_to_vouch_is_reported_and_a_label_overrules_it() {
    let mut world = World::new(true);
    world.place(0, 2);
    world.run(0..3, 20);
    world.place(0, 0);
    let run = |world: &mut World| {
        let states = (0..40).map(|_| {
            world.machines[1].vouches += 1;
            world.run(0..2, 1).remove(0)
        });
        states.last().expect("there is one")
    };
    assert!(matches!(run(&mut world), AddressState::Waiting(..)));
    assert!(world.leader.failover_blocker(world.now).is_some_and(|it| it.contains("n1")));
    exclude(&mut world, "n1");
    assert_eq!(run(&mut world), AddressState::Carried("n0".into()));
}

#[test]
fn an_invented_witness_set_blocks_no_failover() {
    for (members, generation) in [(&["n2"][..], 1), (&["n1", "n2"], 1), (&["n1", "n2", "nobody"], u64::MAX)] {
        let mut world = World::new(false);
        let member = |node: &&str| v1::witness_set::Member { node: (*node).to_owned(), ..Default::default() };
        let set = v1::WitnessSet { generation, lease_ms: 3_000, members: members.iter().map(member).collect() };
        world.place(0, 3);
        world.run(0..4, 10);
        world.machines[2].witnesses.sets.push(set);
        world.run(0..4, 1);
        world.place(0, 0);
        assert_eq!(world.run(0..3, 20)[0], AddressState::Carried("n0".into()), "{members:?}");
    }
}

#[test]
fn an_invented_lease_is_reported_and_a_label_ends_it_and_no_ip_is_captured() {
    let mut world = World::new(false);
    world.place(0, 0);
    world.run(0..2, 10);
    let member = |node: &str| v1::witness_set::Member { node: node.to_owned(), ..Default::default() };
    let set = v1::WitnessSet { generation: 1, lease_ms: 600_000, members: vec![member("x"), member("y")] };
    let (carried, lease_end) = (world.machines[0].carried.clone(), Some(world.now + LEASE));
    world.machines[2] = Machine { name: "n2".into(), carried, lease_end, ..Machine::default() };
    world.machines[2].witnesses.sets.push(set);
    assert_eq!(world.run(0..3, 40)[0], AddressState::Carried("n0".into()));
    assert_eq!(world.machines[2].carried, []);
    assert!(world.leader.failover_blocker(world.now).is_some_and(|it| it.contains("if n2 will")));
    exclude(&mut world, "n2");
    world.machines[2].witnesses.sets.clear();
    world.place(0, 1);
    assert_eq!(world.run(0..3, 6)[0], AddressState::Carried("n1".into()));
}
