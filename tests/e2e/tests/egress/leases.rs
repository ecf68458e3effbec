//! Agent leases while the controller, many agents or the clocks fail.

use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::clock::Clock;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, SECOND, SELECTED};
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::wait::until;
use holdfast_test_support::{seed, soak};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const KEEP: &str = "--lease-without-quorum=keep";

fn lapses(lab: &mut Lab, node: u8) -> u64 {
    lab.agent(node).count("lease_lapses", "")
}

/// Failure mode: "The leader fails".
pub fn no_address_lapses_when_leaders_are_killed(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    let before = NODES.map(|node| lapses(lab, node));
    let kills = if soak() { 100 } else { 2 };
    let mut longest = Duration::ZERO;
    let mut random = StdRng::seed_from_u64(seed());
    for kill in 1..=kills {
        // A replica that has just restarted grants no vote, which would be a second fault.
        lab.agent(2).expect_renewals(4);
        let leader = lab.replicas.group.leader();
        // This chooses the moment between two heartbeats.
        lab.observer.watch(random.random_range(0..100));
        lab.replicas.kill(leader);
        let began = Instant::now();
        lab.replicas.describe();
        longest = longest.max(began.elapsed());
        lab.agent(2).expect_renewals(1);
        lab.revive();
        assert_eq!(
            NODES.map(|node| lapses(lab, node)),
            before,
            "kill {kill}; a failover took up to {longest:?}"
        );
        flows.expect_no_loss();
    }
    assert_eq!(lab.replicas.placements(), placed);
    println!("{kills} leaders were killed, and the next one answered after {longest:.2?} at most");
}

pub fn a_lease_may_be_shorter_than_an_election(lab: &mut Lab) {
    lab.replicas.set_options(&["--egress-lease=1s"]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    // The witnesses are recorded again for this lease, and all replicas vote by then.
    lab.agent(2).expect_renewals(18);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    let before = lapses(lab, 2);
    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    lab.agent(2).expect_extensions(1);
    lab.agent(2).expect_renewals(1);
    flows.expect_no_loss();
    assert_eq!(
        (lapses(lab, 2), lab.replicas.placements()),
        (before, placed)
    );
}

/// The leader is the one that lives on, so it has to stop renewing by itself.
pub fn without_a_quorum_addresses_are_dropped_or_kept(lab: &mut Lab) {
    let keepers = [Pod(1, 'b'), Pod(3, 'b')];
    for node in [1, 3] {
        lab.agent(node).start(&[KEEP], &[]);
    }
    lab.agent(2).start(&["--lease-without-quorum=drop"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    lab.objects.create_egress("second", &keepers, SECOND);
    lab.replicas.move_to("second", &SECOND, 1);
    expect_sources(&keepers, SECOND);
    let dropped = Flows::to_partner(&SELECTED);
    let kept = Flows::to_partner(&keepers);
    let lapsed = lapses(lab, 2);

    let leader = lab.replicas.group.leader();
    for follower in (0..3).filter(|at| *at != leader) {
        lab.replicas.kill(follower);
    }
    lab.expect_silence();
    let silent = SystemTime::now();
    until("the lapse is counted", || lapses(lab, 2), |it| *it > lapsed);
    until(
        "the addresses leave the link",
        || Node(2).egress_addresses(),
        Vec::is_empty,
    );
    let readiness = lab.agent(2).get("/readyz");
    assert!(
        readiness.starts_with("HTTP/1.1 200"),
        "a rollout would stop all unready agents at once: {readiness}"
    );
    let seconds = if soak() { 60 } else { 1 };
    for _ in 0..seconds {
        lab.observer.watch(200);
    }
    lab.assert_silent(2, silent);
    kept.expect_no_loss();

    lab.replicas.heal();
    lab.expect_sessions();
    dropped.expect_answers();
    kept.expect_answers();
}

pub fn a_kept_address_is_not_taken_while_its_node_answers(lab: &mut Lab) {
    lab.agent(2).start(&[KEEP], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    let cut = Cut::off_the_group(2);
    for address in MAIN {
        lab.replicas.expect_obstacle(address, "02:88:00:00:00:02");
    }
    cut.mend();
    lab.replicas.expect_realised(&MAIN, |carrier| carrier != 2);
    flows.expect_answers();
}

pub fn placements_stay_when_half_of_the_agents_vanish(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    // Both fall silent before the test waits for either.
    for node in [2, 3] {
        lab.agent(node).process().kill();
    }
    for node in [2, 3] {
        lab.agent(node).kill();
        lab.replicas.expect_session(node, "vanished");
    }
    lab.objects.expect_unassigned("main", "stays");
    lab.expect_silence();
    lab.revive();
    lab.objects.expect_assigned("main", 2);
    flows.expect_answers();
    assert_eq!(lab.replicas.placements(), placed);
}

/// libfaketime changes what the agent reads. The kernel's timers keep their pace.
pub fn wrong_clocks_lengthen_no_lease(lab: &mut Lab) {
    let clock = Clock::real();
    let [library, ..] = clock.environment();
    lab.agent(1).start(&[], &clock.environment());
    for (node, pace) in [(2, at_pace("1.01")), (3, at_pace("0.99"))] {
        lab.agent(node).start(
            &[],
            &[
                library,
                ("FAKETIME", pace.as_str()),
                ("FAKETIME_DONT_FAKE_MONOTONIC", "0"),
            ],
        );
    }
    lab.expect_sessions();
    lab.main_egress_on(1);
    let flows = Flows::to_partner(&SELECTED);
    for offset in ["-1h", "+1h"] {
        clock.set(offset);
        lab.agent(1).expect_renewals(2);
    }
    flows.expect_no_loss();
    for node in [1, 2, 3] {
        lab.replicas.move_to("main", &MAIN, node);
        let cut = Cut::off_the_group(node);
        clock.set(&format!("-{node}d"));
        let lost = lab.expect_takeover(node);
        cut.mend();
        lab.expect_sessions();
        flows.expect_answers();
        lab.assert_silent(node, lost);
    }
}

/// The `FAKETIME` of clocks that run at this pace.
///
/// libfaketime 0.9.10 gives the monotonic clock the wall clock's value. Rust passes deadlines of
/// that clock to futex(2), where they would never come, so both clocks start at the kernel's
/// uptime.
fn at_pace(pace: &str) -> String {
    let uptime = std::fs::read_to_string("/proc/uptime").expect("Linux has it");
    let uptime: f64 = uptime
        .split(' ')
        .next()
        .and_then(|it| it.parse().ok())
        .expect("seconds");
    format!(
        "-{:.2} x{pace}",
        SystemTime::UNIX_EPOCH
            .elapsed()
            .expect("it is past")
            .as_secs_f64()
            - uptime
    )
}
