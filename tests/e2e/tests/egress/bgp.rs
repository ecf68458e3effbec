//! Egress IPs that are in no Node's subnet, in two racks with real routers (`lan/racks`).

use std::time::{Duration, Instant, SystemTime};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Pod, Router};
use holdfast_e2e::lab::host::{MAIN, NODES, OTHERS, SECOND, SELECTED, mac};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{Lab, racks};
use serde_json::json;

/// The speaker's hold time, and its restart time unless it stops for a restart.
const HOLD_TIME: Duration = Duration::from_secs(3);

pub fn a_policy_announces_both_families_and_a_wrong_password_is_shown(lab: &mut Lab) {
    racks::build_with_speakers(lab);
    lab.main_egress_on(1);
    assert_eq!(racks::has_routes(1, MAIN), [true; 2]);

    lab.replicas.move_to("main", &MAIN, 4);
    expect_sources(&SELECTED, MAIN);
    assert_eq!(racks::has_routes(4, MAIN), [true; 2]);
    until(
        "node1 withdraws its routes",
        || racks::has_routes(1, MAIN),
        |it| *it == [false; 2],
    );

    let set_password = |password: &str| {
        lab.objects.patch(
            Kind::Secret,
            racks::PASSWORDS,
            &json!({"stringData": {"10.51.0.254-65001": password}}),
        );
    };
    let list = || lab.replicas.holdfast("node list");
    let flows = Flows::to_partner(&SELECTED);
    set_password("a wrong one");
    let listed = until("the list blames the password", list, |it| {
        it.contains("password")
    });
    assert!(
        listed.contains("10.51.0.254") && !listed.contains("a wrong one"),
        "{listed}"
    );
    racks::expect_peers(6);
    set_password("of-rack-1");
    racks::expect_peers(8);
    until("the list no longer does", list, |it| {
        !it.contains("password")
    });
    flows.expect_no_loss();
}

pub fn a_power_cut_costs_little_more_than_on_l2(lab: &mut Lab) {
    lab.main_egress_on(1);
    let on_l2 = power_cut(lab, 1, 2);
    println!("power cut on L2: {on_l2:.2?}");
    lab.judge();
    lab.heal();

    racks::build_with_speakers(lab);
    lab.main_egress_on(1);
    for (topology, from, to) in [
        ("one FRR", 1, 2),
        ("one BIRD", 3, 4),
        ("a router for each rack", 2, 3),
    ] {
        racks::expect_peers(8);
        let took = power_cut(lab, from, to);
        println!(
            "power cut with {topology}: {took:.2?}, {:.2} times that on L2",
            took.div_duration_f64(on_l2)
        );
        assert!(
            took <= on_l2.mul_f64(1.25),
            "{took:?} with {topology}, and {on_l2:?} on L2"
        );
    }
}

/// The time from a power cut just after a heartbeat, until a Pod gets answers again in both
/// families.
fn power_cut(lab: &mut Lab, from: u8, to: u8) -> Duration {
    let (cut, took) = with_only(lab, from, to, |lab, flows| {
        lab.agent(from).expect_renewals(1);
        let began = Instant::now();
        let cut = Cut::off_the_lan(from);
        lab.agent(from).kill();
        flows.expect_answers();
        (cut, began.elapsed())
    });
    cut.mend();
    lab.revive();
    lab.expect_working_links();
    lab.replicas.expect_realised(&MAIN, |_| true);
    took
}

/// Puts `main` on one Node, and makes a fault there, after which only one other Node can take it.
fn with_only<T>(lab: &mut Lab, from: u8, to: u8, fault: impl FnOnce(&mut Lab, &Flows) -> T) -> T {
    lab.replicas.move_to("main", &MAIN, from);
    let others: Vec<u8> = NODES
        .into_iter()
        .filter(|node| ![from, to].contains(node))
        .collect();
    for node in &others {
        lab.replicas.holdfast(&format!("drain node{node}"));
    }
    let flows = Flows::to_partner(&[Pod(others[0], 'a')]);
    flows.expect_answers();
    let outcome = fault(lab, &flows);
    lab.replicas.expect_realised(&MAIN, |carrier| carrier == to);
    for node in &others {
        lab.replicas.holdfast(&format!("undrain node{node}"));
    }
    outcome
}

/// A muted Node cannot withdraw its routes. Each move goes to the higher router ID, which would
/// lose a tie.
pub fn the_newer_placement_wins_and_a_crash_leaves_no_route(lab: &mut Lab) {
    racks::build_with_speakers(lab);
    lab.main_egress_on(1);
    let flows = Flows::to_partner(&SELECTED);
    for (from, to, is_shared) in [(1, 2, true), (2, 3, false), (3, 4, true)] {
        flows.expect_answers();
        Router.shell(&format!("./racks mute {from}"));
        let began = Instant::now();
        lab.replicas.move_to("main", &MAIN, to);
        flows.expect_answers();
        println!(
            "move from node{from}, which cannot withdraw, to node{to}: {:.2?}",
            began.elapsed()
        );
        if is_shared {
            assert_eq!(
                racks::has_routes(from, MAIN),
                [true; 2],
                "traffic flows before the stale routes are gone"
            );
        }
        Router.shell("./racks unmute");
        until(
            "the stale routes are gone",
            || racks::has_routes(from, MAIN),
            |it| *it == [false; 2],
        );
    }
    drop(flows);

    // The kernel closes the sessions, as it does in an upgrade.
    racks::expect_peers(8);
    let took = with_only(lab, 4, 1, |lab, flows| {
        let began = Instant::now();
        lab.agent(4).kill();
        lab.expect_takeover(4);
        flows.expect_answers();
        until(
            "the routes of the crashed agent are gone",
            || racks::has_routes(4, MAIN),
            |it| *it == [false; 2],
        );
        began.elapsed()
    });
    println!("crash of an agent, with a router for each rack: {took:.2?}");
    assert!(took < 3 * HOLD_TIME, "{took:?}");
}

pub fn a_drain_keeps_connections_and_an_upgrade_loses_no_packet(lab: &mut Lab) {
    racks::build_with_speakers(lab);
    lab.main_egress_on(2);
    let connections: Vec<Connection> = Route::to_partner(&SELECTED)
        .into_iter()
        .map(Route::connect)
        .collect();
    // The addresses have to leave the rack.
    for node in [1, 2] {
        lab.replicas.holdfast(&format!("drain node{node}"));
    }
    lab.replicas.expect_realised(&MAIN, |carrier| carrier > 2);
    for connection in &connections {
        connection.download(100_000);
        connection.upload(100_000);
    }
    drop(connections);

    // One Egress is behind FRR, and one behind BIRD.
    lab.replicas.holdfast("undrain node1");
    lab.replicas.move_to("main", &MAIN, 3);
    lab.objects.create_egress("second", &OTHERS, SECOND);
    lab.replicas.move_to("second", &SECOND, 1);
    expect_sources(&SELECTED, MAIN);
    expect_sources(&OTHERS, SECOND);
    let flows = Flows::to_partner(&[SELECTED, OTHERS].concat());
    let placed = lab.replicas.placements();
    for node in [1, 3] {
        lab.agent(node).terminate();
    }
    // The routes of a crashed agent would be gone after this.
    lab.observer
        .watch_for(HOLD_TIME + Duration::from_millis(1500));
    lab.revive();
    racks::expect_peers(8);
    lab.agent(1).expect_renewals(2);
    flows.expect_no_loss();
    assert_eq!(lab.replicas.placements(), placed);
}

/// node1 runs BIRD, and node3 runs FRR.
pub fn the_route_of_a_nodes_own_daemon_ends_with_the_lease(lab: &mut Lab) {
    racks::build(lab);
    Router.shell("./racks daemons");
    for node in [1, 3] {
        lab.agent(node).start(&["--egress-route-link=egress0"], &[]);
    }
    lab.expect_sessions();
    racks::expect_peers(4);
    lab.main_egress_on(1);
    lab.objects.create_egress("second", &OTHERS, SECOND);
    lab.replicas.move_to("second", &SECOND, 3);
    expect_sources(&OTHERS, SECOND);
    let flows = Flows::to_partner(&[Pod(2, 'a'), Pod(2, 'b')]);
    flows.expect_answers();

    let killed = SystemTime::now();
    for node in [1, 3] {
        lab.agent(node).kill();
    }
    let mut watched = [(1, MAIN, killed), (3, SECOND, killed)];
    let look = || {
        let now = SystemTime::now();
        let routed = racks::routed();
        for (_, addresses, last_seen) in &mut watched {
            if addresses.iter().any(|address| routed.contains(address)) {
                *last_seen = now;
            }
        }
        routed
    };
    until("the spine has no route left", look, Vec::is_empty);
    let frames = lab.observer.since(killed);
    for (node, _, last_seen) in watched {
        let lease_end = frames
            .iter()
            .rfind(|it| it.mac == mac(node))
            .expect("the lease outlasts the agent")
            .at;
        let late = last_seen.duration_since(lease_end).unwrap_or_default();
        println!("the routes of node{node} outlasted its lease by {late:.2?}");
        assert!(late <= Duration::from_secs(2), "node{node}: {late:?}");
    }
}
