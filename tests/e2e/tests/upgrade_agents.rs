//! The agents of the last release with the replicas of this build, and the other way round.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::cluster::runtime::{GROUP, Runtime};
use holdfast_e2e::lab::floating::{
    create_set, expect_long_lease, expect_reason, expect_working, start_flows, start_ordinal,
};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, MEMORY, NODES, PARTNER, SELECTED};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::pool::{ConnectionPool, churn_connections, listen};
use holdfast_e2e::lab::recording::Recording;
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};
use holdfast_e2e::lan::{self, Case, Suite};
use holdfast_e2e::tools::last_release::{self, CLUSTER_VERSION};
use holdfast_test_support::{binary, command, run};
use serde_json::Value;

/// Without this, a new Raft cluster waits for the Lease of the previous one to expire.
const FREE_LEASE: [&str; 4] = [
    "delete",
    "lease/holdfast",
    "--namespace=kube-system",
    "--ignore-not-found",
];

/// The network namespace of `db-0`.
const POD: Host = Host::Pod(2, 'b');

fn main() -> ExitCode {
    let gateway: &[Case<Lab>] = &[
        case!(the_last_release_works_in_every_mix),
        case!(floating_ips_lose_no_packet_in_any_mix),
        case!(this_cli_shows_the_floating_ips_of_the_last_release),
        case!(the_last_release_with_an_older_hold_is_upgraded_and_rolled_back),
    ];
    let ipam: &[Case<Runtime>] = &[case!(async pods_of_the_last_release_keep_their_addresses)];

    lan::main(vec![
        Suite::new("gateway", gateway),
        Suite::new("ipam", ipam),
    ])
}

/// The command that keeps the cluster at the version of the last release, so that its replicas can be
/// rolled back.
fn hold() -> String {
    format!("settings set --rules-hold {CLUSTER_VERSION}")
}

/// The builds of the replicas and of the agents. These are an upgrade with the replicas first, and
/// the way back. Then comes an upgrade with the agents first.
fn mixes() -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let build = |is_new| {
        if is_new {
            binary()
        } else {
            last_release::binary()
        }
    };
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
    // This build has raised the version of the fixture's cluster, so the release founds another.
    runtime.replica.stop();
    fs::remove_dir_all(runtime.cluster.directory.join("standalone")).expect("removes");
    runtime.cluster.kubectl(&FREE_LEASE).expect(0);
    runtime.restart_replica(&last_release::binary(), &["--kubernetes=standalone"]);
    run(command()
        .args(hold().split(' '))
        .args(["--endpoints", GROUP]))
    .expect(0);
    let mut sandboxes: Vec<(String, String)> = Vec::new();
    for (pod, (replica, agent)) in mixes().enumerate() {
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
    keep_and_fail_over_in_every_mix(lab);
    agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab);
}

/// Opens connections beyond the blocks of a Pod on the Egress Node, and of one elsewhere.
fn open_shared_connections() -> Vec<ConnectionPool> {
    let open = |pod: &Host| {
        let server = listen(PARTNER[0]);
        churn_connections(*pod, &server, 2_100);
        let pool = ConnectionPool::open(*pod, &server, 100);
        assert!(pool.count_shared() > 50);
        pool
    };
    SELECTED[..2].iter().map(open).collect()
}

fn keep_and_fail_over_in_every_mix(lab: &mut Lab) {
    install_last_release(lab);
    lab.main_egress_on(1);
    for (replicas, agents) in mixes() {
        let flows = Flows::to_partner(&SELECTED);
        let placed = lab.replicas.placements();
        let pools = open_shared_connections();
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
fn agents_of_both_builds_are_witnesses_and_outlast_a_restore(lab: &mut Lab) {
    let flows = Flows::to_partner(&SELECTED);
    let backup = format!("{MEMORY}/backup");
    lab.replicas.holdfast(&format!("snapshot save {backup}"));
    lab.replicas.holdfast("settings set --rules-hold 0");
    for node in [1, 4] {
        replace_agent(lab, node, &last_release::binary());
    }
    lab.expect_witnesses(&NODES);
    lab.replicas.lose_data();
    lab.observer.watch_for(2 * LEASE);
    flows.expect_no_loss();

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

fn floating_ips_lose_no_packet_in_any_mix(lab: &mut Lab) {
    install_last_release(lab);
    create_set(lab);
    start_ordinal(lab, POD);
    expect_working(lab, POD);
    lab.expect_witnesses(&NODES);

    let flows = start_flows(POD);
    for (replicas, agents) in mixes() {
        replace_replicas(lab, &replicas);
        for node in NODES {
            replace_agent(lab, node, &agents);
        }
        expect_long_lease(2);
        flows.expect_no_loss();
    }
}

fn this_cli_shows_the_floating_ips_of_the_last_release(lab: &mut Lab) {
    install_last_release(lab);
    create_set(lab);
    start_ordinal(lab, POD);
    expect_working(lab, POD);

    let expect_state = |lab: &Lab, state: &str| {
        let list = || lab.replicas.items("floating list --node node2");
        let rows = until(&format!("both IPs are {state}"), list, |rows| {
            rows.iter().map(|row| &row["state"]).eq([state; 2])
        });

        for command in [
            "explain db-0",
            "explain db",
            "reservation get db",
            "node get node2",
        ] {
            let items = lab.replicas.items(command);
            let shown = items
                .iter()
                .filter_map(|item| item["floatingIps"].as_array());
            assert!(shown.flatten().eq(&rows), "{command}: {items:#?}");
            assert!(
                !format!("{items:?}").contains("floating:"),
                "{command}: {items:#?}"
            );
        }

        let status = lab.replicas.holdfast("status");
        assert!(
            status.contains(&format!("floating IPs: 2 {state}")),
            "{status}"
        );
    };
    expect_state(lab, "Hosted");

    lab.objects.confine(&POOLS, Some("node1"));
    expect_reason(lab, "nodeSelector");
    expect_state(lab, "NotHosted");
}

/// The last release runs on the data of 0.5.0, which is held at version 5.
fn the_last_release_with_an_older_hold_is_upgraded_and_rolled_back(lab: &mut Lab) {
    Recording::of_commit("35af071").load(lab);
    lab.replicas.group.binary = last_release::binary();
    for node in NODES {
        lab.agent(node).binary = last_release::binary();
    }
    lab.revive();
    expect_sources(&SELECTED, MAIN);
    expect_working(lab, POD);
    lab.expect_witnesses(&NODES);

    let expect_version = |lab: &Lab, version: u32| {
        let list = || lab.replicas.items("status");
        until(&format!("all are at version {version}"), list, |all| {
            all.iter()
                .all(|replica| replica["rules"]["inForce"] == version)
        });
        let settings = lab.replicas.holdfast("settings get -o json");
        let settings: Value = serde_json::from_str(&settings).expect("JSON");
        assert_eq!(settings["settings"]["rulesHold"], version);
    };
    expect_version(lab, 5);

    let flows = [Flows::to_partner(&SELECTED), start_flows(POD)];
    for build in [binary(), last_release::binary()] {
        replace_replicas(lab, &build);
        for node in NODES {
            replace_agent(lab, node, &build);
        }
        expect_version(lab, 6);
        flows.iter().for_each(Flows::expect_no_loss);
        lab.replicas.holdfast("check");
    }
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
fn install_last_release(lab: &mut Lab) {
    lab.reset_nodes();
    lab.replicas.lose_data();
    lab.free_controller_lease();
    lab.replicas.group.binary = last_release::binary();
    for node in NODES {
        lab.agent(node).binary = last_release::binary();
    }
    lab.heal();
    lab.replicas.holdfast(&hold());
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
