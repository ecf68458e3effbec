//! Egress failover with a lease of 1 s: power cuts, drains, and false failovers under CPU load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, NODES, SELECTED};
use holdfast_e2e::lab::route::Route;

const LEASE: Duration = Duration::from_secs(1);
/// The pause between two datagrams, and so the resolution of a gap.
const PAUSE: Duration = Duration::from_millis(2);
/// So many of the observer's rounds last a little longer than the time between two heartbeats.
const HEARTBEAT_ROUNDS: u64 = 34;
const BUSY_LOOPS: usize = 2;

/// Returns the rows of the table, each a case and its result. The lab must have no Egress.
pub fn run(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let (cuts, drains, seconds) = if is_quick { (3, 2, 5) } else { (60, 20, 600) };
    lab.replicas.set_options(&["--egress-lease=1s"]);
    lab.expect_sessions();
    lab.main_egress_on(1);
    // The witnesses of the default lease retire meanwhile.
    lab.observer.watch_for(4 * LEASE);
    let mut repeat = |count: usize, fault: fn(&mut Lab, u8) -> Duration| {
        percentiles(NODES.into_iter().cycle().take(count).map(|node| fault(lab, node)).collect())
    };
    let [median, high] = repeat(cuts, power_cut).map(|it| it.div_duration_f64(LEASE));
    let [drain_median, drain_high] = repeat(drains, drain);
    let (failovers, lapses) = watch(lab, Duration::from_secs(seconds));
    vec![
        (
            format!("A Node's power cut with a lease of 1 s, until packets leave by the next Node ({cuts} cuts)"),
            format!("p50 {median:.2} leases, p99 {high:.2} leases"),
        ),
        (
            format!("A drain: the gap until packets leave by the next Node ({drains} drains)"),
            format!("p50 {drain_median:.0?}, p99 {drain_high:.0?}"),
        ),
        (
            format!("A lease of 1 s for {seconds} s, beside {BUSY_LOOPS} busy loops"),
            format!("{failovers} false failovers, {lapses} expired leases"),
        ),
    ]
}

fn percentiles(mut times: Vec<Duration>) -> [Duration; 2] {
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

/// Keeps a core busy, at the priority of the lab's replicas and agents, until it is dropped.
struct BusyLoop(Arc<AtomicBool>);

impl BusyLoop {
    fn start() -> BusyLoop {
        let is_done = Arc::new(AtomicBool::new(false));
        let shared = is_done.clone();
        std::thread::spawn(move || {
            while !shared.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        BusyLoop(is_done)
    }
}

impl Drop for BusyLoop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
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
