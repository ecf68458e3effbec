//! Egress failover: power cuts with the default lease and with one of 1 s, drains, and false failovers under CPU load.

use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::busy_loop::BusyLoop;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, NODES, SELECTED};
use holdfast_e2e::lab::route::Route;

const LEASE: Duration = Duration::from_secs(1);
/// The pause between two datagrams, and so the resolution of a gap.
const PAUSE: Duration = Duration::from_millis(2);
/// So many of the observer's rounds last a little longer than the longest time between two heartbeats.
const HEARTBEAT_ROUNDS: u64 = 102;
const BUSY_LOOPS: usize = 2;

/// Returns the rows of the table, each a case and its result. The lab must have no Egress.
pub fn run(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let (cuts, drains) = if is_quick { (3, 2) } else { (60, 20) };
    lab.main_egress_on(1);
    let [default_median, default_high] = measure_gaps(lab, drains, power_cut);
    shorten_lease(lab);
    let [median, high] = measure_gaps(lab, cuts, power_cut).map(|it| it.div_duration_f64(LEASE));
    let [drain_median, drain_high] = measure_gaps(lab, drains, drain);
    vec![
        (
            format!("A Node's power cut with the default lease, until packets leave by the next Node ({drains} cuts)"),
            format!("p50 {default_median:.2?}, p99 {default_high:.2?}"),
        ),
        (
            format!("The same with a lease of 1 s ({cuts} cuts)"),
            format!("p50 {median:.2} leases, p99 {high:.2} leases"),
        ),
        (
            format!("A drain: the gap until packets leave by the next Node ({drains} drains)"),
            format!("p50 {drain_median:.0?}, p99 {drain_high:.0?}"),
        ),
    ]
}

/// The same for false failovers.
pub fn run_under_load(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let seconds = if is_quick { 5 } else { 600 };
    lab.main_egress_on(1);
    shorten_lease(lab);
    let (failovers, lapses) = watch(lab, Duration::from_secs(seconds));
    let case = format!("A lease of 1 s for {seconds} s, beside {BUSY_LOOPS} busy loops");
    vec![(case, format!("{failovers} false failovers, {lapses} expired leases"))]
}

fn shorten_lease(lab: &mut Lab) {
    lab.replicas.set_options(&["--egress-lease=1s"]);
    lab.expect_sessions();
    // The witnesses of the default lease retire meanwhile.
    lab.observer.watch_for(4 * LEASE);
}

/// Returns the p50 and the p99.
fn measure_gaps(lab: &mut Lab, count: usize, fault: fn(&mut Lab, u8) -> Duration) -> [Duration; 2] {
    let mut times: Vec<_> = NODES.into_iter().cycle().take(count).map(|node| fault(lab, node)).collect();
    times.sort_unstable();
    [50, 99].map(|percent: usize| times[(times.len() * percent).div_ceil(100) - 1])
}

/// Moves the IPs to a Node, and sends traffic through it from another. Returns a moment at which that passed.
fn begin_on(lab: &mut Lab, node: u8) -> (Flows, SystemTime) {
    lab.replicas.move_to("main", &MAIN, node);
    let flows = Flows::start(&Route::to_partner(&[Host::Pod(node % 4 + 1, 'a')]), PAUSE);
    flows.expect_answers();
    lab.judge();
    let began = SystemTime::now();
    // This chooses the moment between two heartbeats.
    lab.observer.watch(2 + rand::random_range(0..HEARTBEAT_ROUNDS));
    (flows, began)
}

fn power_cut(lab: &mut Lab, node: u8) -> Duration {
    lab.expect_witnesses(&NODES);
    let (_flows, began) = begin_on(lab, node);
    let cut = Cut::off_the_lan(node);
    lab.agent(node).kill();
    let gap = lab.observer.expect_gap(node, began);
    cut.mend();
    lab.revive();
    gap
}

fn drain(lab: &mut Lab, node: u8) -> Duration {
    let (_flows, began) = begin_on(lab, node);
    lab.replicas.holdfast(&format!("drain node{node}"));
    let gap = lab.observer.expect_gap(node, began);
    lab.replicas.holdfast(&format!("undrain node{node}"));
    gap
}

/// Returns how often the placements changed, and how many leases expired, while nothing failed.
fn watch(lab: &mut Lab, length: Duration) -> (u32, u64) {
    let lapses = |lab: &mut Lab| NODES.into_iter().map(|it| lab.agent(it).count("lease_lapses", "")).sum::<u64>();
    lab.expect_witnesses(&NODES);
    for (address, node) in MAIN.into_iter().zip([2, 3]) {
        lab.replicas.move_to("main", &[address], node);
    }
    let flows = Flows::to_partner(&SELECTED);
    let (began, before, mut placed, mut failovers) = (Instant::now(), lapses(lab), lab.replicas.placements(), 0);
    let busy = [(); BUSY_LOOPS].map(|()| BusyLoop::start());
    while began.elapsed() < length {
        lab.observer.watch_for(LEASE);
        // Each move changes the epoch, so none is missed between two looks.
        let now = lab.replicas.placements();
        failovers += u32::from(now != placed);
        placed = now;
    }
    drop(busy);
    flows.expect_answers();
    (failovers, lapses(lab) - before)
}
