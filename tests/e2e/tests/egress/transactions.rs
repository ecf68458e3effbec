//! The agent alongside programs that use nftables heavily.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, NODES, SECOND, SELECTED, V4, of_many};
use holdfast_e2e::lab::nftables::{
    add_services, generation, hold_commit_mutex, time_iptables_save,
};
use holdfast_e2e::lab::rollout::Rollout;
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};

const SERVICES: usize = 5_000;

/// Waits until the transactions of the last change are over, and returns the generation of each
/// Node.
fn settled_generations(lab: &mut Lab) -> [u32; 4] {
    let around_renewals = || {
        let before = NODES.map(generation);
        lab.agent(1).expect_renewals(5);
        (before, NODES.map(generation))
    };
    until(
        "no Node commits transactions",
        around_renewals,
        |(before, after)| before == after,
    )
    .1
}

pub fn a_node_whose_state_does_not_change_commits_none(lab: &mut Lab) {
    lab.main_egress_on(3);
    lab.expect_witnesses(&NODES);
    let flows = Flows::to_partner(&SELECTED);
    let before = settled_generations(lab);
    lab.agent(3).expect_renewals(8);
    assert_eq!(NODES.map(generation), before, "at rest");

    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    lab.replicas.describe();
    lab.revive();
    lab.agent(3).expect_renewals(4);
    assert_eq!(NODES.map(generation), before, "after an election");
    flows.expect_no_loss();

    // The first placement could be on any Node.
    let pod = Pod(1, 'b');
    lab.objects
        .create_egress("second", &[pod.to_string(), "new".to_owned()], SECOND);
    lab.replicas.move_to("second", &SECOND, 1);
    expect_sources(&[pod], SECOND);
    let before = settled_generations(lab);
    lab.objects.create_pod("new", MANY, &[of_many(1)]);
    Route::of_many(1, Outside.addresses()[V4]).expect_udp_source(SECOND[V4]);
    lab.replicas.move_to("second", &SECOND, 2);
    expect_sources(&[pod], SECOND);
    lab.objects.delete(Kind::Pod, "new");
    lab.agent(3).expect_renewals(4);
    let after = NODES.map(generation);
    assert!(
        after[0] != before[0] && after[1] != before[1],
        "the generations do not show changes: {after:?}"
    );
    assert_eq!(
        after[2..],
        before[2..],
        "the changes concerned neither node3 nor node4"
    );
}

/// iptables-nft restarts its dump whenever the generation changes.
pub fn pod_churn_does_not_starve_iptables_save(lab: &mut Lab) {
    const PODS: u32 = 20;
    let names: Vec<String> = (0..PODS).map(|number| format!("churn-{number}")).collect();
    lab.objects.create_egress(
        "main",
        &[&names[..], &[Pod(2, 'a').to_string()]].concat(),
        MAIN,
    );
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&[Pod(2, 'a')], MAIN);
    add_services(lab, 2, SERVICES);
    let save = || time_iptables_save(2, SERVICES);
    let alone = save();

    let flows = Flows::to_partner(&[Pod(2, 'a')]);
    let created = AtomicU32::new(0);
    let beside = std::thread::scope(|scope| {
        let saves = scope.spawn(|| {
            until(
                "the churn has begun",
                || created.load(Ordering::Relaxed),
                |it| *it >= PODS,
            );
            [save(), save()]
        });
        while !saves.is_finished() {
            let number = created.fetch_add(1, Ordering::Relaxed);
            let name = &names[(number % PODS) as usize];
            lab.objects.delete(Kind::Pod, name);
            lab.objects
                .create_pod(name, MANY, &[of_many(number % 1000 + 1)]);
            lab.observer.watch(10);
        }
        saves.join().expect("iptables-save ends")
    });
    assert!(beside.iter().all(|took| took.as_secs() < 70), "{beside:?}");
    let created = created.into_inner();
    println!(
        "iptables-save took {alone:.1?} alone, and {beside:.1?} while {created} Pods came and went"
    );
    Route::of_many((created - 1) % 1000 + 1, Outside.addresses()[V4]).expect_udp_source(MAIN[V4]);
    flows.expect_no_loss();
}

/// The Pods are on node2, so its own changes are not batched.
pub fn a_rollout_of_floating_ips_leaves_other_nodes_gaps(lab: &mut Lab) {
    const PODS: u32 = 40;
    let rollout = Rollout::start(lab, PODS);
    add_services(lab, 3, SERVICES);
    let before = settled_generations(lab);

    let save = std::thread::scope(|scope| {
        let save = scope.spawn(|| {
            until(
                "the rollout has begun",
                || generation(3),
                |now| *now > before[2],
            );
            time_iptables_save(3, SERVICES)
        });
        rollout.replace_pods(lab);
        save.join().expect("iptables-save ends")
    });
    until(
        "node3 has the last Pod",
        || rollout.is_mapped_on(3),
        |is_mapped| *is_mapped,
    );

    let [own, bystander] = [2, 3].map(|node| generation(node) - before[usize::from(node - 1)]);
    println!("{own} and {bystander} transactions; iptables-save took {save:.1?}");
    assert!(own >= PODS && bystander <= PODS / 2);
    assert!(save < Duration::from_secs(15));
}

pub fn a_long_foreign_one_loses_no_packet(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    let lapses = lab.agent(2).count("lease_lapses", "");
    let held = lab.alone(|_| hold_commit_mutex(2, LEASE + Duration::from_secs(1)));
    println!("another program held the commit mutex for {held:.1?}");
    lab.agent(2).expect_renewals(2);
    flows.expect_no_loss();
    assert_eq!(
        (
            lab.agent(2).count("lease_lapses", ""),
            lab.replicas.placements()
        ),
        (lapses, placed)
    );
}
