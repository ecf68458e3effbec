//! Fencing: faults at every step of an agent, while the observer probes and Pods on all Nodes send
//! traffic.
//!
//! By default each fault comes once, in a random order and on a random Node.
//! A soak makes 500, or as many as `HOLDFAST_FAULTS` says.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::frame::Content;
use holdfast_e2e::lab::host::{Host, MAIN, NODES, SELECTED, mac};
use holdfast_e2e::lab::nftables::{FLUSH, hold_commit_mutex};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{self, Lab, racks, uplink};
use holdfast_test_support::{seed, soak};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::neighbours::excuse_leaks;

const HEARTBEAT: [&str; 5] = ["arming", "armed", "sent", "answered", "renewed"];
const GIVING_UP: [&str; 2] = ["fenced", "released"];
const TAKING: [&str; 6] = [
    "assigned",
    "probed",
    "imported",
    "mapped",
    "addressed",
    "announced",
];
/// How often the observer asks while a Node that was lost has the chance to answer again.
const RELAPSE_ROUNDS: u64 = 40;
/// The default lease, and the ticks of the kernel's clock by which its end may be late.
const LEASE: Duration = lab::LEASE.saturating_add(Duration::from_millis(20));

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The agent is stopped at a step, and continued after another Node has taken over.
    Stop(&'static str),
    /// The agent is killed at a step. Its successor starts at once, or after another Node has taken
    /// over.
    Kill(&'static str),
    /// The leader is killed while the agent is at a step.
    KillLeader(&'static str),
    CutOffTheGroup,
    CutOffTheLan,
    /// The Node comes back without its agent, so only the kernel keeps it silent.
    LoseNode,
    LoseNodeAndLeader,
    /// All replicas are down for a random time. The partition begins before or in it, and ends in
    /// or after it.
    Outage(Partition),
    /// Another program holds the commit mutex of nftables for longer than a lease.
    LongTransaction {
        is_cut_off: bool,
    },
    /// Another program flushes the ruleset beside the live agent.
    Flush {
        is_cut_off: bool,
    },
    /// The uplink is deleted and made again. Then the agent is killed, so only the new link's fence
    /// keeps it silent.
    RecreateUplink,
}

#[derive(Clone, Copy, Debug)]
enum Partition {
    None,
    /// The Node reaches the witnesses, but not the replicas.
    Replicas,
    /// The Node reaches neither, and keeps the LAN.
    ReplicasAndTunnel,
    Lan,
    /// The Node and one other reach no agent, so nobody has a majority of the witnesses.
    TwoTunnels,
}

fn all_faults() -> Vec<Fault> {
    let steps = HEARTBEAT.into_iter().chain(GIVING_UP).chain(TAKING);
    let at_steps = steps.flat_map(|step| {
        [
            Fault::Stop(step),
            Fault::Kill(step),
            Fault::KillLeader(step),
        ]
    });
    let of_nodes = [
        Fault::CutOffTheGroup,
        Fault::CutOffTheLan,
        Fault::LoseNode,
        Fault::LoseNodeAndLeader,
    ];
    let partitions = [
        Partition::None,
        Partition::Replicas,
        Partition::ReplicasAndTunnel,
        Partition::Lan,
        Partition::TwoTunnels,
    ];
    let of_neighbours = [false, true]
        .into_iter()
        .flat_map(|is_cut_off| {
            [
                Fault::LongTransaction { is_cut_off },
                Fault::Flush { is_cut_off },
            ]
        })
        .chain([Fault::RecreateUplink]);
    at_steps
        .chain(of_nodes)
        .chain(partitions.map(Fault::Outage))
        .chain(of_neighbours)
        .collect()
}

pub fn random_faults_never_give_an_address_two_nodes(lab: &mut Lab) {
    play_all(lab, all_faults());
}

/// No probe finds a Node in another rack, so only the fence keeps two Nodes apart. A soak makes all
/// kinds of faults.
pub fn faults_never_give_a_routed_address_two_nodes(lab: &mut Lab) {
    let mut faults = vec![
        Fault::Stop("answered"),
        Fault::Stop("fenced"),
        Fault::Kill("addressed"),
        Fault::CutOffTheGroup,
        Fault::CutOffTheLan,
        Fault::LoseNodeAndLeader,
        Fault::Outage(Partition::ReplicasAndTunnel),
        Fault::Flush { is_cut_off: true },
    ];
    if soak() {
        faults = all_faults();
        // A routed address is not probed for, and a new uplink would not be in a rack.
        faults.retain(|fault| match fault {
            Fault::Stop(step) | Fault::Kill(step) | Fault::KillLeader(step) => *step != "probed",
            _ => !matches!(fault, Fault::RecreateUplink),
        });
    }
    racks::build_with_speakers(lab);
    play_all(lab, faults);
}

fn play_all(lab: &mut Lab, mut faults: Vec<Fault>) {
    let asked =
        std::env::var("HOLDFAST_FAULTS").map(|it| it.parse().expect("HOLDFAST_FAULTS is a number"));
    let count = if soak() {
        asked.unwrap_or(500)
    } else {
        faults.len()
    };
    let mut random = StdRng::seed_from_u64(seed());
    faults.shuffle(&mut random);
    lab.main_egress_on(1);
    let mut run = Run {
        lab,
        random,
        flows: Flows::to_partner(&SELECTED),
        times: BTreeMap::new(),
    };
    for (number, fault) in (1..=count).zip(faults.into_iter().cycle()) {
        let victim: u8 = run.random.random_range(1..=4);
        println!("fault {number} of {count}: {fault:?} on node{victim}");
        run.play(fault, victim);
    }
    for (what, mut times) in run.times {
        times.sort_unstable();
        let [median, high, most] =
            [50, 99, 100].map(|percent: usize| times[(times.len() * percent).div_ceil(100) - 1]);
        println!(
            "{what}: p50 {median:.2?}, p99 {high:.2?}, at most {most:.2?}, in {} faults",
            times.len()
        );
    }
}

struct Run<'a> {
    lab: &'a mut Lab,
    random: StdRng,
    flows: Flows,
    times: BTreeMap<&'static str, Vec<Duration>>,
}

impl Run<'_> {
    fn play(&mut self, fault: Fault, victim: u8) {
        let leader = self.lab.replicas.group.leader();
        match fault {
            Fault::Stop(step) | Fault::Kill(step) | Fault::KillLeader(step) => {
                self.lead_to(step, victim);
            }
            _ => {
                if matches!(fault, Fault::Outage(_)) {
                    self.lab.expect_witnesses(&NODES);
                }
                self.begin_on(victim);
                // A replica that the last fault has restarted votes again by then.
                self.lab.agent(victim).expect_renewals(
                    if matches!(fault, Fault::LoseNodeAndLeader) {
                        4
                    } else {
                        0
                    },
                );
                // This chooses the moment between two heartbeats.
                self.lab.observer.watch(self.random.random_range(0..100));
            }
        }
        let began = SystemTime::now();
        let lost = self.strike(fault, victim, leader);
        self.lab.revive();
        if matches!(fault, Fault::Outage(_)) {
            self.lab.expect_working_links();
        }
        self.lab.replicas.expect_realised(&MAIN, |_| true);
        self.flows.expect_answers();
        if let Some(lost) = lost {
            self.lab.assert_silent(victim, lost);
            until(
                "the lost Node has no egress IP",
                || Host::Node(victim).egress_addresses(),
                Vec::is_empty,
            );
            self.measure(fault, victim, began);
        }
        self.lab.judge();
    }

    fn begin_on(&mut self, node: u8) {
        self.lab.replicas.move_to("main", &MAIN, node);
        self.flows.expect_answers();
        self.lab.judge();
    }

    /// Gives an agent the work that has this step, and waits until it has stopped there.
    fn lead_to(&mut self, step: &str, victim: u8) {
        let other = (victim + self.random.random_range(0..3_u8)) % 4 + 1;
        let (from, to) = if TAKING.contains(&step) {
            (other, victim)
        } else {
            (victim, other)
        };
        self.begin_on(from);
        let lab = &mut *self.lab;
        lab.agent(victim).stop_at(step);
        if step == "probed" {
            // A planned move does not probe, so the addresses come from nowhere.
            lab.objects.confine(&POOLS, Some("nobody"));
            lab.objects.expect_unassigned("main", "");
            until(
                "the former Node has no egress IP",
                || Host::Node(from).egress_addresses(),
                Vec::is_empty,
            );
            lab.agent(from).expect_renewals(2);
            lab.objects
                .confine(&POOLS, Some(&Host::Node(victim).to_string()));
            lab.agent(victim).expect_stopped();
            lab.objects.confine(&POOLS, None);
        } else if !HEARTBEAT.contains(&step) {
            lab.replicas.pin("main", &MAIN, to);
        }
        lab.agent(victim).expect_stopped();
    }

    /// Returns when the victim was seen to be lost, if the fault lasts that long.
    fn strike(&mut self, fault: Fault, victim: u8, leader: usize) -> Option<SystemTime> {
        let lab = &mut *self.lab;
        let heads = self.random.random::<bool>();
        let cut = match fault {
            Fault::Stop(step) => {
                // An agent that wakes up while the controller is unreachable has its stale answer,
                // and no order that corrects it.
                let cut = (heads || matches!(step, "sent" | "answered"))
                    .then(|| Cut::off_the_group(victim));
                let lost = lab.expect_takeover(victim);
                lab.agent(victim).process().go_on();
                lab.observer.watch(RELAPSE_ROUNDS);
                if let Some(cut) = cut {
                    cut.mend();
                }
                return Some(lost);
            }
            Fault::Kill(_) => {
                lab.agent(victim).kill();
                return heads.then(|| lab.expect_takeover(victim));
            }
            Fault::KillLeader(_) => {
                lab.replicas.kill(leader);
                lab.agent(victim).process().go_on();
                lab.replicas.describe();
                return None;
            }
            Fault::Outage(partition) => return self.outage(partition, victim),
            Fault::LongTransaction { is_cut_off } => {
                return lab.alone(|lab| long_transaction(lab, victim, is_cut_off));
            }
            Fault::Flush { is_cut_off } => return self.flush(victim, is_cut_off),
            Fault::RecreateUplink => return Some(self.recreate_uplink(victim)),
            Fault::CutOffTheGroup => Cut::off_the_group(victim),
            Fault::CutOffTheLan | Fault::LoseNode | Fault::LoseNodeAndLeader => {
                Cut::off_the_lan(victim)
            }
        };
        if matches!(fault, Fault::LoseNodeAndLeader) {
            lab.replicas.kill(leader);
        }
        if matches!(fault, Fault::LoseNode | Fault::LoseNodeAndLeader) {
            lab.agent(victim).kill();
        }
        let lost = lab.expect_takeover(victim);
        cut.mend();
        lab.observer.watch(RELAPSE_ROUNDS);
        Some(lost)
    }

    fn outage(&mut self, partition: Partition, victim: u8) -> Option<SystemTime> {
        let longest = if soak() { 8_000 } else { 2_500 };
        let [before, during, after] =
            [(); 3].map(|()| Duration::from_millis(self.random.random_range(0..longest)));
        let begins_first = self.random.random::<bool>();
        let ends_last = self.random.random::<bool>();
        println!(
            "  for {before:?}, {during:?} and {after:?}; cut first: {begins_first}, mended last: {ends_last}"
        );
        let cut = || match partition {
            Partition::None => vec![],
            Partition::Replicas => vec![Cut::off_the_group(victim)],
            Partition::ReplicasAndTunnel => {
                vec![Cut::off_the_group(victim), Cut::off_the_tunnel(victim)]
            }
            Partition::Lan => vec![Cut::off_the_lan(victim)],
            Partition::TwoTunnels => vec![
                Cut::off_the_tunnel(victim),
                Cut::off_the_tunnel(victim % 4 + 1),
            ],
        };
        let lab = &mut *self.lab;
        let lapses = lab.agent(victim).count("lease_lapses", "");
        let early = begins_first.then(|| {
            let cuts = cut();
            lab.observer.watch_for(before);
            cuts
        });
        lab.replicas.kill_all();
        let mut cuts = early.unwrap_or_else(|| {
            lab.observer.watch_for(before);
            cut()
        });
        lab.observer.watch_for(during);
        if !ends_last {
            cuts.drain(..).for_each(Cut::mend);
            lab.observer.watch_for(after);
        }
        lab.replicas.heal();
        let is_lost = ends_last && !matches!(partition, Partition::None | Partition::TwoTunnels);
        let lost = is_lost.then(|| lab.expect_takeover(victim));
        cuts.into_iter().for_each(Cut::mend);
        if matches!(partition, Partition::None) {
            lab.agent(victim).expect_renewals(1);
            assert_eq!(
                lab.agent(victim).count("lease_lapses", ""),
                lapses,
                "the witnesses keep the lease alive"
            );
        }
        lost
    }

    fn flush(&mut self, victim: u8, is_cut_off: bool) -> Option<SystemTime> {
        let lab = &mut *self.lab;
        let is_early = self.random.random::<bool>();
        let cut = is_cut_off.then(|| Cut::off_the_group(victim));
        let mut lost = (is_cut_off && !is_early).then(|| lab.expect_takeover(victim));
        if lost.is_some() {
            until(
                "the lapse removes the addresses",
                || Host::Node(victim).egress_addresses(),
                Vec::is_empty,
            );
        }
        let repairs = lab.agent(victim).count("egress_repairs", "tables");
        Host::Node(victim).shell(FLUSH);
        let flushed = SystemTime::now();
        until(
            "the repair is counted",
            || lab.agent(victim).count("egress_repairs", "tables"),
            |it| *it > repairs,
        );
        if let Some(cut) = cut {
            lost = lost.or_else(|| Some(lab.expect_takeover(victim)));
            lab.observer.watch(RELAPSE_ROUNDS);
            cut.mend();
        }
        excuse_leaks(lab, flushed);
        lost
    }

    fn recreate_uplink(&mut self, victim: u8) -> SystemTime {
        uplink::recreate(victim);
        self.lab.expect_sessions();
        self.lab.expect_working_links();
        self.begin_on(victim);
        self.lab.agent(victim).kill();
        self.lab.expect_takeover(victim)
    }

    /// Notes the times of a fault that struck a Node while it hosted the addresses.
    fn measure(&mut self, fault: Fault, victim: u8, began: SystemTime) {
        let (what, stays_on_lan) = match fault {
            Fault::Stop(step) | Fault::Kill(step) if !HEARTBEAT.contains(&step) => return,
            Fault::Outage(_)
            | Fault::LongTransaction { .. }
            | Fault::Flush { .. }
            | Fault::RecreateUplink => return,
            Fault::LoseNodeAndLeader => (
                "Node and leader lost, until packets leave by the next Node",
                false,
            ),
            _ => (
                "Node lost, until packets leave by the next",
                !matches!(fault, Fault::CutOffTheLan | Fault::LoseNode),
            ),
        };
        let (old, new): (Vec<_>, Vec<_>) = self
            .lab
            .observer
            .since(began)
            .into_iter()
            .partition(|it| it.mac == mac(victim));
        let first = |address| {
            new.iter()
                .find(|it| it.source == address && it.content == Content::Udp)
                .map(|it| it.at)
        };
        let flows_again = MAIN.into_iter().filter_map(first).max();
        let gone = old.last().filter(|_| stays_on_lan).map(|it| it.at);
        if let Some(gone) = gone.filter(|_| matches!(fault, Fault::Stop(_) | Fault::Kill(_))) {
            // The agent was stopped before `began`, and the kernel has stamped the frame, so no
            // load can delay this.
            assert!(
                gone <= began + LEASE,
                "node{victim} sent a frame {:?} after it was lost",
                gone.duration_since(began)
            );
        }
        for (what, moment) in [
            (what, flows_again),
            ("Node lost, until its own last frame", gone),
        ] {
            if let Some(moment) = moment {
                self.times
                    .entry(what)
                    .or_default()
                    .push(moment.duration_since(began).unwrap_or_default());
            }
        }
    }
}

fn long_transaction(lab: &mut Lab, victim: u8, is_cut_off: bool) -> Option<SystemTime> {
    if !is_cut_off {
        let lapses = lab.agent(victim).count("lease_lapses", "");
        hold_commit_mutex(victim, LEASE);
        assert_eq!(
            lab.agent(victim).count("lease_lapses", ""),
            lapses,
            "a renewal needs no transaction"
        );
        return None;
    }
    // The agent gets its session back while it cannot commit the removal of the addresses that it
    // has lost.
    std::thread::scope(|scope| {
        scope.spawn(|| hold_commit_mutex(victim, 2 * LEASE));
        let cut = Cut::off_the_group(victim);
        // The next Node cannot take over before the end, because all Nodes share this kernel's lock
        // of nfnetlink.
        lab.replicas.expect_session(victim, "none");
        let lost = SystemTime::now();
        cut.mend();
        Some(lost)
    })
}
