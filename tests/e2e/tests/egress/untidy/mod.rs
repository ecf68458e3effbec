//! Generated Nodes and faults, judged by a plain SNAT on the same paths (`lan/reference`).
//!
//! A seed chooses what each Node has besides its uplink, and then injects and undoes one fault after
//! the other. Each time, an IP must pass the packets that the reference passes by its best Node,
//! after at most one failover. Its status must be green exactly if all of them pass.

mod fault;
mod site;
mod subject;

use std::time::{Duration, Instant};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::Router;
use holdfast_e2e::lab::wait::until_within;
use holdfast_test_support::{seed, soak};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use self::fault::FAULTS;
use self::site::Site;
use self::subject::Subject;

const FAULTS_PER_SEED: usize = 4;
/// A lost gateway counts after 7 s of probes and 8 s of waiting, and lost replies after 25 s.
const RECOVERY: Duration = Duration::from_mins(1);
/// Longer than an agent takes to withdraw, so that an IP does not pass only because its Node has not
/// reacted yet.
const STEADY: Duration = Duration::from_secs(4);

/// `HOLDFAST_SITES` sets the number of seeds.
pub fn every_ip_passes_what_a_plain_snat_passes(lab: &mut Lab) {
    let count = match std::env::var("HOLDFAST_SITES") {
        Ok(count) => count.parse().expect("HOLDFAST_SITES is a number"),
        Err(_) if soak() => 40,
        Err(_) => 3,
    };

    let first = seed();
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        println!("seed {seed}");
        run_seed(lab, &mut StdRng::seed_from_u64(seed));
        lab.judge();
        lab.heal();
    }
}

fn run_seed(lab: &mut Lab, random: &mut StdRng) {
    let mut faults = FAULTS;
    faults.shuffle(random);

    // A leader remembers the faults of the previous seed, and would back off.
    lab.replace_leader();

    let site = Site::build(lab, random);
    lab.change(Router, "./reference add", "./reference delete");
    let subjects = subject::create_all(lab, &site, random);
    expect_agreement(lab, &subjects);
    for subject in &subjects {
        subject.assert_reference_works();
    }

    for fault in &faults[..FAULTS_PER_SEED] {
        let (host, script, undo) = fault.choose_scripts(lab, &site, random);
        expect_recovery(lab, &subjects, |lab| lab.change(host, &script, &undo));
        expect_recovery(lab, &subjects, Lab::undo_last_change);
    }
    site.remove(lab);
}

fn expect_recovery(lab: &mut Lab, subjects: &[Subject], change: impl FnOnce(&mut Lab)) {
    let began = Instant::now();
    let revision = lab.replicas.revision();
    change(lab);
    Router.shell("./reference repair");

    let summary = expect_agreement(lab, subjects);
    println!("    after {:.0?}: {summary}", began.elapsed());
    for subject in subjects {
        subject.assert_few_moves(lab, revision);
    }
}

/// Waits until all IPs have agreed with the reference for a while, and returns what passes.
fn expect_agreement(lab: &Lab, subjects: &[Subject]) -> String {
    let mut since = Instant::now();
    let look = || {
        let judged = subjects.iter().map(|subject| subject.judge(lab));
        let verdict: Result<Vec<String>, String> = judged.collect();
        if verdict.is_err() {
            since = Instant::now();
        }
        (verdict, since.elapsed())
    };

    let (verdict, _) = until_within(
        RECOVERY,
        "every IP agrees with the reference",
        look,
        |(_, steady)| *steady >= STEADY,
    );
    verdict.expect("they agree").join(", ")
}
