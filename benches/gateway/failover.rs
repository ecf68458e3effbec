//! Egress failover: power cuts with the default lease and with one of 1 s, drains, and false
//! failovers under CPU load.

use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::busy_loop::BusyLoop;
use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cilium::{Cilium, Verdict};
use holdfast_e2e::lab::crowd::Crowd;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, NODES, SECOND, SELECTED, V4};
use holdfast_e2e::lab::route::Route;
use serde_json::json;

const LEASE: Duration = Duration::from_secs(1);
/// The pause between two datagrams, and so the resolution of a gap.
const PAUSE: Duration = Duration::from_millis(2);
/// So many of the observer's rounds last a little longer than the longest time between two
/// heartbeats.
const HEARTBEAT_ROUNDS: u64 = 102;
const BUSY_LOOPS: usize = 2;

/// Returns the rows of the table, each a case and its result. The lab must have no Egress.
pub fn run(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let (cuts, drains) = if is_quick { (3, 2) } else { (60, 20) };
    lab.main_egress_on(1);
    let [default_median, default_high] =
        measure_gaps(lab, drains, |lab, node| cut_power(lab, node).1);
    shorten_lease(lab);
    let [median, high] = measure_gaps(lab, cuts, |lab, node| cut_power(lab, node).1)
        .map(|it| it.div_duration_f64(LEASE));
    let [drain_median, drain_high] = measure_gaps(lab, drains, drain);
    vec![
        (
            format!(
                "A Node's power cut with the default lease, until packets leave by the next Node ({drains} cuts)"
            ),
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

/// The same for drains of a Node with many connections. Their Pod's Node never hosts the IP.
pub fn run_with_connections(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let (connections, drains) = if is_quick { (1_000, 2) } else { (100_000, 3) };
    lab.main_egress_on(2);
    lab.replicas.holdfast("drain node1");
    let crowd = Crowd::open(lab, Host::Pod(1, 'a'), connections);

    let mut broken = 0;
    let mut gaps = Vec::new();
    for node in [2, 3, 4].into_iter().cycle().take(drains) {
        gaps.push(drain(lab, node));
        broken += crowd.count_broken();
    }

    assert_eq!(broken, 0, "flows broke");
    gaps.sort_unstable();
    let case = format!(
        "A drain with {connections} UDP flows: the gap until packets leave by the next Node ({drains} drains)"
    );
    vec![(
        case,
        format!(
            "p50 {:.2?}, at worst {:.2?}; no flow broke",
            gaps[drains / 2],
            gaps[drains - 1]
        ),
    )]
}

/// The same for false failovers.
pub fn run_under_load(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let seconds = if is_quick { 5 } else { 600 };
    lab.main_egress_on(1);
    shorten_lease(lab);
    let (failovers, lapses) = watch(lab, Duration::from_secs(seconds));
    let case = format!("A lease of 1 s for {seconds} s, beside {BUSY_LOOPS} busy loops");
    vec![(
        case,
        format!("{failovers} false failovers, {lapses} expired leases"),
    )]
}

/// The same for a Cilium policy. Its IP is on the Node of the Egress, so each cut measures both.
pub fn run_with_cilium(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let cuts = if is_quick { 3 } else { 11 };
    let cilium = Cilium::start(lab);
    let address = SECOND[V4];
    let annotations =
        json!({"holdfast.dev/external-ip-pool": "four", "holdfast.dev/egress-ip": address});
    let gateway = json!({"nodeSelector": {"matchLabels": {"no": "node"}}});
    let spec =
        json!({"selectors": [], "destinationCIDRs": ["0.0.0.0/0"], "egressGateway": gateway});
    // A new leader looks for the CRD at once.
    lab.replicas.holdfast("leader transfer");
    lab.objects.create(
        Kind::CiliumPolicy,
        &json!({"metadata": {"name": "shop", "annotations": annotations}, "spec": spec}),
    );
    lab.main_egress_on(1);
    cilium.expect_gateway("shop", address, 0);
    let measure = |node| {
        lab.replicas.move_to("cilium:shop", &[address], node);
        cilium.expect("shop", |it| it == Verdict::Snat(node, address));
        let (cut_at, own) = cut_power(lab, node);
        let (_, moved_at) = cilium.expect(
            "shop",
            |it| matches!(it, Verdict::Snat(other, _) if other != node),
        );
        (moved_at - cut_at).div_duration_f64(own)
    };
    let mut ratios: Vec<f64> = NODES.into_iter().cycle().take(cuts).map(measure).collect();
    ratios.sort_by(f64::total_cmp);
    let case = format!(
        "A power cut: until a Cilium policy names the next Node ÷ an Egress's failover ({cuts} cuts)"
    );
    vec![(
        case,
        format!(
            "p50 {:.2}, at worst {:.2}",
            ratios[cuts / 2],
            ratios[cuts - 1]
        ),
    )]
}

fn shorten_lease(lab: &mut Lab) {
    lab.replicas.set_options(&["--egress-lease=1s"]);
    lab.expect_sessions();
    // The witnesses of the default lease retire meanwhile.
    lab.observer.watch_for(4 * LEASE);
}

/// Returns the p50 and the p99.
fn measure_gaps(lab: &mut Lab, count: usize, fault: fn(&mut Lab, u8) -> Duration) -> [Duration; 2] {
    let mut times: Vec<_> = NODES
        .into_iter()
        .cycle()
        .take(count)
        .map(|node| fault(lab, node))
        .collect();
    times.sort_unstable();
    [50, 99].map(|percent: usize| times[(times.len() * percent).div_ceil(100) - 1])
}

/// Moves the IPs to a Node, and sends traffic through it from another. Returns a moment at which
/// that passed.
fn begin_on(lab: &mut Lab, node: u8) -> (Flows, SystemTime) {
    lab.replicas.move_to("main", &MAIN, node);
    let flows = Flows::start(&Route::to_partner(&[Host::Pod(node % 4 + 1, 'a')]), PAUSE);
    flows.expect_answers();
    lab.judge();
    let began = SystemTime::now();
    // This chooses the moment between two heartbeats.
    lab.observer
        .watch(2 + rand::random_range(0..HEARTBEAT_ROUNDS));
    (flows, began)
}

/// Returns the moment of the cut, and the gap.
fn cut_power(lab: &mut Lab, node: u8) -> (Instant, Duration) {
    lab.expect_witnesses(&NODES);
    let (_flows, began) = begin_on(lab, node);
    let cut_at = Instant::now();
    let cut = Cut::off_the_lan(node);
    lab.agent(node).kill();
    let gap = lab.observer.expect_gap(node, began);
    cut.mend();
    lab.revive();
    (cut_at, gap)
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
    let lapses = |lab: &mut Lab| {
        NODES
            .into_iter()
            .map(|it| lab.agent(it).count("lease_lapses", ""))
            .sum::<u64>()
    };
    lab.expect_witnesses(&NODES);
    for (address, node) in MAIN.into_iter().zip([2, 3]) {
        lab.replicas.move_to("main", &[address], node);
    }
    let flows = Flows::to_partner(&SELECTED);
    let began = Instant::now();
    let before = lapses(lab);
    let mut placed = lab.replicas.placements();
    let mut failovers = 0;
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
