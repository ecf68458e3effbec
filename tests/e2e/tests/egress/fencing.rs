//! Faults at every step of an agent, while the witness asks and the Pods of all Nodes send.
//!
//! By default each fault comes once, in a random order and on a random Node.
//! A soak makes 500.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::frame::Content;
use holdfast_e2e::lab::host::{Host, MAIN, SELECTED, mac};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::wait::until;
use holdfast_test_support::seed;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

const HEARTBEAT: [&str; 5] = ["arming", "armed", "sent", "answered", "renewed"];
const GIVING_UP: [&str; 2] = ["fenced", "released"];
const TAKING: [&str; 6] = ["assigned", "probed", "imported", "mapped", "addressed", "announced"];
/// How often the witness asks while a Node that was lost has the chance to answer again.
const RELAPSE_ROUNDS: u64 = 40;
/// The default lease, and the ticks of the kernel's clock by which its end may be late.
const LEASE: Duration = Duration::from_millis(3_020);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The agent is stopped at a step, and continued after another Node has taken over.
    Stop(&'static str),
    /// The agent is killed at a step. Its successor starts at once, or after another Node has taken over.
    Kill(&'static str),
    /// The leader is killed while the agent is at a step.
    KillLeader(&'static str),
    CutOffTheGroup,
    CutOffTheLan,
    /// The Node comes back without its agent, so only the kernel keeps it silent.
    LoseNode,
    LoseNodeAndLeader,
}

fn all_faults() -> Vec<Fault> {
    let steps = HEARTBEAT.into_iter().chain(GIVING_UP).chain(TAKING);
    let at_steps = steps.flat_map(|step| [Fault::Stop(step), Fault::Kill(step), Fault::KillLeader(step)]);
    at_steps.chain([Fault::CutOffTheGroup, Fault::CutOffTheLan, Fault::LoseNode, Fault::LoseNodeAndLeader]).collect()
}

pub fn random_faults_never_give_an_address_two_nodes(lab: &mut Lab) {
    let mut faults = all_faults();
    let count = if holdfast_test_support::soak() { 500 } else { faults.len() };
    let mut random = StdRng::seed_from_u64(seed());
    faults.shuffle(&mut random);
    lab.main_egress_on(1);
    let mut run = Run { lab, random, flows: Flows::to_partner(&SELECTED), times: BTreeMap::new() };
    for (number, fault) in (1..=count).zip(faults.into_iter().cycle()) {
        let victim: u8 = run.random.random_range(1..=4);
        println!("fault {number} of {count}: {fault:?} on node{victim}");
        run.play(fault, victim);
    }
    for (what, mut times) in run.times {
        times.sort_unstable();
        let [median, high, most] = [50, 99, 100].map(|percent: usize| times[(times.len() * percent).div_ceil(100) - 1]);
        println!("{what}: p50 {median:.2?}, p99 {high:.2?}, at most {most:.2?}, in {} faults", times.len());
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
            Fault::Stop(step) | Fault::Kill(step) | Fault::KillLeader(step) => self.lead_to(step, victim),
            _ => {
                self.begin_on(victim);
                // A replica that the last fault has restarted votes again by then.
                self.lab.agent(victim).expect_renewals(if matches!(fault, Fault::LoseNodeAndLeader) { 4 } else { 0 });
                // This chooses the moment between two heartbeats.
                self.lab.witness.watch(self.random.random_range(0..100));
            }
        }
        let began = SystemTime::now();
        let lost = self.strike(fault, victim, leader);
        self.lab.revive();
        self.lab.replicas.expect_realised(&MAIN, |_| true);
        self.flows.expect_answers();
        if let Some(lost) = lost {
            self.lab.assert_silent(victim, lost);
            until("the lost Node has no Egress address", || Host::Node(victim).egress_addresses(), Vec::is_empty);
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
        let (from, to) = if TAKING.contains(&step) { (other, victim) } else { (victim, other) };
        self.begin_on(from);
        let lab = &mut *self.lab;
        lab.agent(victim).stop_at(step);
        if step == "probed" {
            // A planned move does not probe, so the addresses come from nowhere.
            lab.objects.confine(&POOLS, Some("nobody"));
            lab.objects.expect_unassigned("main", "");
            until("the former Node has no Egress address", || Host::Node(from).egress_addresses(), Vec::is_empty);
            lab.agent(from).expect_renewals(2);
            lab.objects.confine(&POOLS, Some(&Host::Node(victim).to_string()));
            lab.agent(victim).expect_stopped();
            lab.objects.confine(&POOLS, None);
        } else if !HEARTBEAT.contains(&step) {
            lab.replicas.pin("main", &MAIN, to);
        }
        lab.agent(victim).expect_stopped();
    }

    /// Returns when the victim was seen to be lost, if the fault lasts that long.
    fn strike(&mut self, fault: Fault, victim: u8, leader: usize) -> Option<SystemTime> {
        let (lab, heads) = (&mut *self.lab, self.random.random::<bool>());
        let cut = match fault {
            Fault::Stop(step) => {
                // An agent that wakes up without the group has its stale answer, and no order that corrects it.
                let cut = (heads || matches!(step, "sent" | "answered")).then(|| Cut::off_the_group(victim));
                let lost = lab.expect_takeover(victim);
                lab.agent(victim).process().go_on();
                lab.witness.watch(RELAPSE_ROUNDS);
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
            Fault::CutOffTheGroup => Cut::off_the_group(victim),
            Fault::CutOffTheLan | Fault::LoseNode | Fault::LoseNodeAndLeader => Cut::off_the_lan(victim),
        };
        if matches!(fault, Fault::LoseNodeAndLeader) {
            lab.replicas.kill(leader);
        }
        if matches!(fault, Fault::LoseNode | Fault::LoseNodeAndLeader) {
            lab.agent(victim).kill();
        }
        let lost = lab.expect_takeover(victim);
        cut.mend();
        lab.witness.watch(RELAPSE_ROUNDS);
        Some(lost)
    }

    /// Notes the times of a fault that struck a Node while it carried the addresses.
    fn measure(&mut self, fault: Fault, victim: u8, began: SystemTime) {
        let (what, stays_on_lan) = match fault {
            Fault::Stop(step) | Fault::Kill(step) if !HEARTBEAT.contains(&step) => return,
            Fault::LoseNodeAndLeader => ("Node and leader lost, until packets leave by the next Node", false),
            _ => {
                ("Node lost, until packets leave by the next", !matches!(fault, Fault::CutOffTheLan | Fault::LoseNode))
            }
        };
        let (old, new): (Vec<_>, Vec<_>) =
            self.lab.witness.since(began).into_iter().partition(|it| it.mac == mac(victim));
        let first = |address| new.iter().find(|it| it.source == address && it.content == Content::Udp).map(|it| it.at);
        let flows_again = MAIN.into_iter().filter_map(first).max();
        let gone = old.last().filter(|_| stays_on_lan).map(|it| it.at);
        if let Some(gone) = gone.filter(|_| matches!(fault, Fault::Stop(_) | Fault::Kill(_))) {
            // The agent was stopped before `began`, and the kernel has stamped the frame, so no load can delay this.
            assert!(
                gone <= began + LEASE,
                "node{victim} sent a frame {:?} after it was lost",
                gone.duration_since(began)
            );
        }
        for (what, moment) in [(what, flows_again), ("Node lost, until its own last frame", gone)] {
            if let Some(moment) = moment {
                self.times.entry(what).or_default().push(moment.duration_since(began).unwrap_or_default());
            }
        }
    }
}
