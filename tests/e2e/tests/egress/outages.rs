//! The data plane while the controller, the witnesses or the API server are down.

use std::time::{Duration, SystemTime};

use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Node, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, OTHERS, SECOND, SELECTED, mac};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};

/// On a busy machine a witness may miss its leader for a moment, and vouch once more.
const SLACK: Duration = Duration::from_secs(1);

/// `HOLDFAST_OUTAGE` sets the length of the outage in seconds.
///
/// Failure mode: "The quorum is lost".
pub fn no_packet_is_lost_without_the_controller(lab: &mut Lab) {
    let seconds = std::env::var("HOLDFAST_OUTAGE")
        .map_or(12, |it| it.parse().expect("HOLDFAST_OUTAGE is a number"));
    lab.main_egress_on(2);
    lab.objects.create_egress("second", &OTHERS, SECOND);
    lab.replicas.move_to("second", &SECOND, 3);
    expect_sources(&OTHERS, SECOND);
    lab.expect_witnesses(&NODES);
    let pods = [SELECTED, OTHERS].concat();
    let idle: Vec<Connection> = Route::to_partner(&pods)
        .into_iter()
        .map(Route::connect)
        .collect();
    let flows = Flows::to_partner(&pods);
    let placed = lab.replicas.placements();
    let lapses = NODES.map(|node| lab.agent(node).count("lease_lapses", ""));

    lab.replicas.kill_all();
    lab.observer.watch_for(Duration::from_secs(seconds));
    flows.expect_no_loss();
    for holder in [2, 3] {
        lab.agent(holder).expect_extensions(1);
    }
    expect_sources(&SELECTED, MAIN);
    expect_sources(&OTHERS, SECOND);

    lab.revive();
    // By then the last lease that the witnesses vouched for is over.
    lab.agent(2).expect_renewals(8);
    flows.expect_no_loss();
    for connection in &idle {
        connection.download(1);
        connection.upload(1);
    }
    assert_eq!(
        NODES.map(|node| lab.agent(node).count("lease_lapses", "")),
        lapses
    );
    assert_eq!(lab.replicas.placements(), placed);
}

/// Waits until a Node has removed its addresses, and asserts that it used them for no longer than a
/// lease after `cut`.
#[track_caller]
fn expect_lapse(lab: &Lab, node: u8, cut: SystemTime) {
    until(
        "the Node has removed its addresses",
        || Node(node).egress_addresses(),
        Vec::is_empty,
    );
    lab.observer.watch(20);
    assert!(
        lab.observer.since(cut).iter().any(|it| it.mac == mac(node)),
        "node{node} should still have the LAN"
    );
    lab.assert_silent(node, cut + LEASE + SLACK);
}

pub fn a_node_that_is_cut_off_during_an_outage_loses_its_addresses(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    let flows = Flows::to_partner(&SELECTED);
    lab.replicas.kill_all();
    lab.agent(2).expect_extensions(2);
    let group = Cut::off_the_group(2);
    let tunnel = Cut::off_the_tunnel(2);
    let began = SystemTime::now();
    expect_lapse(lab, 2, began);

    // Witnesses cannot bring a lapsed lease back, because a leader may have moved the addresses
    // meanwhile.
    tunnel.mend();
    lab.observer.watch_for(LEASE / 2);
    lab.replicas.heal();
    lab.expect_takeover(2);
    lab.assert_silent(2, began + LEASE + SLACK);
    group.mend();
    lab.expect_sessions();
    flows.expect_answers();
}

/// The leader cannot tell dead witnesses from those that vouch on the other side of a partition.
///
/// Failure mode: "Most witnesses fail, and the leader runs".
pub fn with_most_witnesses_dead_an_address_waits_for_an_operator(lab: &mut Lab) {
    const DEAD: [u8; 3] = [2, 3, 4];
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    // All fall silent before the test waits for any.
    for node in DEAD {
        lab.agent(node).process().kill();
    }
    for node in DEAD {
        lab.agent(node).kill();
        lab.objects.set_ready(node, "Unknown");
    }
    lab.objects.expect_denied("main", &["witnesses"]);
    lab.expect_silence();
    until(
        "node2 is fenced",
        || lab.replicas.group.holdfast(&["node", "fence", "node2"]),
        |ran| ran.code == 0,
    );
    lab.replicas.expect_realised(&MAIN, |carrier| carrier == 1);
    expect_sources(&[Pod(1, 'a')], MAIN);
}

/// The leader can record neither a restart lease nor the end of a session.
///
/// Failure mode: "Most replicas' disks are full".
pub fn with_full_disks_an_agent_restarts_and_keeps_its_addresses(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    lab.replicas.set_options(&["--disk-watermark=1000TiB"]);
    until(
        "no write is admitted",
        || lab.replicas.group.holdfast(&["drain", "node3"]).code,
        |code| *code != 0,
    );
    let flows = Flows::to_partner(&SELECTED);
    lab.agent(2).terminate();
    lab.agent(2).heal();
    lab.agent(2).expect_ready();
    lab.observer.watch_for(LEASE);
    flows.expect_no_loss();

    lab.agent(2).kill();
    lab.replicas.expect_session(2, "none");
    lab.revive();
    flows.expect_answers();
}

/// Such a leader cannot list the Pods.
///
/// Failure mode: "The API server is down".
pub fn a_leader_elected_without_the_api_server_keeps_traffic_going(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.expect_witnesses(&NODES);
    let pods = [Pod(1, 'a'), Pod(3, 'a'), Pod(4, 'a')];
    let flows = Flows::to_partner(&pods);
    lab.stop_api_server();
    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    lab.replicas.describe();
    lab.agent(2).expect_renewals(4);
    flows.expect_no_loss();

    let cut = Cut::off_the_lan(2);
    lab.agent(2).kill();
    lab.expect_takeover(2);
    flows.expect_answers();
    expect_sources(&pods, MAIN);

    cut.mend();
    lab.start_api_server();
    lab.revive();
    lab.objects.relabel(Pod(1, 'b'), &Pod(1, 'a').to_string());
    expect_sources(&[Pod(1, 'b')], MAIN);
    expect_sources(&SELECTED, MAIN);
}
