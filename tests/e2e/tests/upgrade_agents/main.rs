//! The agents of each release with the replicas of this build, and the other way round.

mod floating;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::cluster::runtime::{GROUP, Runtime};
use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, MEMORY, NODES, PARTNER, SELECTED, V4};
use holdfast_e2e::lab::pool::{ConnectionPool, churn_connections, listen};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::{LEASE, Lab};
use holdfast_e2e::lan::{self, Case, Suite};
use holdfast_e2e::tools::Release;
use holdfast_test_support::{binary, command, run};
use serde_json::json;

/// Without this, a new Raft cluster waits for the Lease of the previous one to expire.
const FREE_LEASE: [&str; 4] = [
    "delete",
    "lease/holdfast",
    "--namespace=kube-system",
    "--ignore-not-found",
];

fn main() -> ExitCode {
    let gateway: &[Case<Lab>] = &[
        case!(the_last_release_works_in_every_mix),
        case!(the_fifth_release_works_in_every_mix),
    ];
    let oldest: &[Case<Lab>] = &[
        case!(the_fourth_release_works_in_every_mix),
        case!(the_third_release_works_in_every_mix),
        case!(the_second_release_works_in_every_mix),
        case!(the_first_release_works_in_every_mix),
    ];
    let last: &[Case<Runtime>] = &[case!(async pods_of_the_last_release_keep_their_addresses)];
    let fifth: &[Case<Runtime>] = &[case!(async pods_of_the_fifth_release_keep_their_addresses)];
    let fourth: &[Case<Runtime>] = &[case!(async pods_of_the_fourth_release_keep_their_addresses)];
    let third: &[Case<Runtime>] = &[case!(async pods_of_the_third_release_keep_their_addresses)];
    let second: &[Case<Runtime>] = &[case!(async pods_of_the_second_release_keep_their_addresses)];
    let first: &[Case<Runtime>] = &[case!(async pods_of_the_first_release_keep_their_addresses)];
    let fourth_nat: &[Case<Lab>] = &[
        case!(floating::the_rollback_window_changes_no_traffic_and_an_event_says_how_to_end_it),
        case!(floating::an_old_agent_is_reported_and_its_upgrade_brings_the_ip),
    ];
    let fifth_nat: &[Case<Lab>] = &[
        case!(floating::this_cli_shows_the_floating_ips_of_the_fifth_release),
        case!(floating::the_long_lease_comes_and_goes_without_a_lost_packet),
    ];

    lan::main(vec![
        Suite::new("gateway", gateway),
        Suite::new("last-ipam", last),
        Suite::new("fifth-ipam", fifth),
        Suite::new("fifth-nat", fifth_nat).alone(),
        // `cargo xtask ci --full --release` runs those of the releases before the last two.
        Suite::new("oldest", oldest).ignored(),
        Suite::new("fourth-ipam", fourth).ignored(),
        Suite::new("fourth-nat", fourth_nat).alone().ignored(),
        Suite::new("third-ipam", third).ignored(),
        Suite::new("second-ipam", second).ignored(),
        Suite::new("first-ipam", first).ignored(),
    ])
}

/// The command that keeps the cluster at the version of a release, so that its replicas can be
/// rolled back.
fn hold(release: Release) -> String {
    format!("settings set --rules-hold {}", release.version)
}

/// The builds of the replicas and of the agents. These are an upgrade with the replicas first, and
/// the way back. Then comes an upgrade with the agents first.
fn mixes(release: Release) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let build = move |is_new| if is_new { binary() } else { release.binary() };
    let old = false;
    let new = true;
    let steps = [
        (old, old),
        (new, old),
        (new, new),
        (new, old),
        (old, old),
        (old, new),
        (new, new),
    ];
    steps
        .into_iter()
        .map(move |(replicas, agents)| (build(replicas), build(agents)))
}

async fn pods_of_the_last_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::LAST).await;
}

async fn pods_of_the_fifth_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::FIFTH).await;
}

async fn pods_of_the_fourth_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::FOURTH).await;
}

async fn pods_of_the_third_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::THIRD).await;
}

async fn pods_of_the_second_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::SECOND).await;
}

async fn pods_of_the_first_release_keep_their_addresses(runtime: &mut Runtime) {
    start_pods_in_every_mix(runtime, Release::FIRST).await;
}

async fn start_pods_in_every_mix(runtime: &mut Runtime, release: Release) {
    // This build has raised the version of the fixture's cluster, so the release founds another.
    runtime.replica.stop();
    fs::remove_dir_all(runtime.cluster.directory.join("standalone")).expect("removes");
    runtime.cluster.kubectl(&FREE_LEASE).expect(0);
    runtime.restart_replica(&release.binary(), &["--kubernetes=standalone"]);
    run(command()
        .args(hold(release).split(' '))
        .args(["--endpoints", GROUP]))
    .expect(0);
    let mut sandboxes: Vec<(String, String)> = Vec::new();
    for (pod, (replica, agent)) in mixes(release).enumerate() {
        // While the replica is down, the agent answers from the journal of its predecessor. So far,
        // the plugin is also the predecessor's.
        runtime.replica.stop();
        runtime.restart_agent(&agent, &[]).await;
        if let Some((container, address)) = sandboxes.last_mut() {
            let again = format!("{container}-again");
            assert_eq!(runtime.add(pod - 1, &again).as_ref(), Ok(&*address));
            runtime.del(pod - 1, &std::mem::replace(container, again));
        }
        runtime.restart_replica(&replica, &["--kubernetes=standalone"]);
        runtime.plugins = agent.with_file_name("");
        let container = format!("sandbox{pod}");
        let address = runtime.add(pod, &container).expect("the pool has room");
        assert!(
            sandboxes.iter().all(|(_, other)| *other != address),
            "{address} twice: {sandboxes:?}"
        );
        sandboxes.push((container, address));
        runtime
            .settles_at(
                &sandboxes
                    .iter()
                    .map(|(container, it)| (&**container, &**it))
                    .collect::<Vec<_>>(),
            )
            .await;
    }
}

fn the_last_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::LAST);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab, Release::LAST);
}

fn the_fifth_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::FIFTH);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab, Release::FIFTH);
}

fn the_fourth_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::FOURTH);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab, Release::FOURTH);
}

fn the_third_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::THIRD);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab, Release::THIRD);
}

fn the_second_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::SECOND);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab, Release::SECOND);
}

fn the_first_release_works_in_every_mix(lab: &mut Lab) {
    keep_and_fail_over_in_every_mix(lab, Release::FIRST);
    assert!(
        lab.replicas.witnesses().is_empty(),
        "cluster version 1 has no witnesses"
    );
    only_new_agents_are_witnesses(lab);
    an_old_agent_drops_the_traffic_of_pods_with_destinations(lab);
}

/// Opens connections beyond the blocks of a Pod on the Egress Node, and of one elsewhere.
fn open_shared_connections(release: Release) -> Vec<ConnectionPool> {
    // Shared ports came with 0.3.0.
    let pods = if release.version < 3 {
        &[]
    } else {
        &SELECTED[..2]
    };
    let open = |pod: &Host| {
        let server = listen(PARTNER[0]);
        churn_connections(*pod, &server, 2_100);
        let pool = ConnectionPool::open(*pod, &server, 100);
        assert!(pool.count_shared() > 50);
        pool
    };
    pods.iter().map(open).collect()
}

fn keep_and_fail_over_in_every_mix(lab: &mut Lab, release: Release) {
    found_with(lab, release);
    lab.main_egress_on(1);
    for (replicas, agents) in mixes(release) {
        let flows = Flows::to_partner(&SELECTED);
        let placed = lab.replicas.placements();
        let pools = open_shared_connections(release);
        replace_replicas(lab, &replicas);
        // Each agent takes over the fence and the lease that its predecessor has left in the
        // kernel.
        for node in NODES {
            replace_agent(lab, node, &agents);
            // New connections pass between agents of both builds.
            expect_sources(&SELECTED, MAIN);
        }
        flows.expect_no_loss();
        pools.iter().for_each(ConnectionPool::expect_all_alive);
        assert_eq!(lab.replicas.placements(), placed);
        drop(flows);
        if replicas != agents {
            lab.agent(1).kill();
            lab.expect_takeover(1);
            lab.revive();
            lab.replicas.move_to("main", &MAIN, 1);
        }
    }
}

/// Ends the hold after the last mix, and rolls two agents back.
fn agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab: &mut Lab, release: Release) {
    let flows = Flows::to_partner(&SELECTED);
    let backup = format!("{MEMORY}/backup");
    lab.replicas.holdfast(&format!("snapshot save {backup}"));
    lab.replicas.holdfast("settings set --rules-hold 0");
    for node in [1, 4] {
        replace_agent(lab, node, &release.binary());
    }
    lab.expect_witnesses(&NODES);
    lab.replicas.lose_data();
    lab.observer.watch_for(2 * LEASE);
    flows.expect_no_loss();

    // An agent of 0.2.0 cannot say that its lease is valid, so its IPs wait until the witnesses
    // have cleared it.
    lab.free_controller_lease();
    lab.replicas.restore(&backup);
    lab.expect_sessions();
    lab.replicas.expect_realised(&MAIN, |carrier| carrier == 1);
    flows.expect_answers();
    println!("  the restore cost {:?}", flows.longest_gap());
    assert!(
        flows.longest_gap() < 2 * LEASE,
        "the restore cost {:?}",
        flows.longest_gap()
    );
    drop(flows);
    lab.observer.take();
    lab.replicas.lose_data();
    lab.free_controller_lease();
    lab.revive();
}

/// The agent of node4 is still that of 0.1.0.
fn an_old_agent_drops_the_traffic_of_pods_with_destinations(lab: &mut Lab) {
    lab.replicas.move_to("main", &MAIN, 1);
    let _flows = Flows::to_partner(&SELECTED);
    let annotations = json!({"holdfast.dev/destinations": "203.0.113.0/24,2001:db8::/64"});
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"metadata": {"annotations": annotations}}),
    );
    lab.objects
        .expect_denied("main", &["Node node4 is too old"]);
    Route::new(SELECTED[3], Host::Outside, V4).expect_dropped();
    expect_sources(&SELECTED[..3], MAIN);
    replace_agent(lab, 4, &binary());
    expect_sources(&SELECTED, MAIN);
    lab.objects.expect_assigned("main", 1);
}

/// Ends the hold after the last mix, and rolls one agent back. That one knows no witnesses, so its
/// lease ends with the controller.
fn only_new_agents_are_witnesses(lab: &mut Lab) {
    let flows = Flows::to_partner(&SELECTED);
    lab.replicas.holdfast("settings set --rules-hold 0");
    lab.expect_witnesses(&NODES);
    replace_agent(lab, 4, &Release::FIRST.binary());
    lab.expect_witnesses(&[1, 2, 3]);
    lab.replicas.kill_all();
    lab.observer.watch_for(2 * LEASE);
    lab.revive();
    flows.expect_no_loss();

    lab.replicas.move_to("main", &MAIN, 4);
    flows.expect_answers();
    lab.replicas.kill_all();
    lab.expect_silence();
    let cut = Cut::off_the_group(4);
    lab.replicas.heal();
    let lost = lab.expect_takeover(4);
    cut.mend();
    lab.expect_sessions();
    flows.expect_answers();
    lab.assert_silent(4, lost);
}

fn replace_agent(lab: &mut Lab, node: u8, build: &Path) {
    if lab.agent(node).binary != build {
        build.clone_into(&mut lab.agent(node).binary);
        lab.agent(node).terminate();
        lab.revive();
        lab.agent(node).expect_renewals(1);
    }
}

/// Replaces the lab's cluster, whose version this build has raised, with an install of the release.
fn found_with(lab: &mut Lab, release: Release) {
    lab.reset_nodes();
    lab.replicas.lose_data();
    lab.free_controller_lease();
    lab.replicas.group.binary = release.binary();
    for node in NODES {
        lab.agent(node).binary = release.binary();
    }
    lab.heal();
    lab.replicas.holdfast(&hold(release));
}

fn replace_replicas(lab: &mut Lab, build: &Path) {
    if lab.replicas.group.binary == build {
        return;
    }
    build.clone_into(&mut lab.replicas.group.binary);
    for at in 0..3 {
        let replica = lab.replicas.group.replicas[at].as_mut().expect("it runs");
        replica.terminate();
        assert_eq!(replica.end(), 0);
        lab.replicas.group.replicas[at] = None;
        lab.revive();
    }
}
