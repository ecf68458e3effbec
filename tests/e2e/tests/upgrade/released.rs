//! The binary of the last release and this build, in one Raft cluster.

use std::path::Path;

use holdfast_e2e::tools::last_release::{self, CLUSTER_VERSION};
use holdfast_statemachine::rules::Rules;
use holdfast_test_support::{command_of, copied_examples, eventually, run};

use crate::next::{Mixed, PRESENT, present_build};

/// The CLI of each build reads and writes, whichever build answers.
fn both_clients_work(mixed: &Mixed) {
    let files = copied_examples();
    for binary in [last_release::binary(), present_build()] {
        let holdfast = |args: &[&str]| {
            run(command_of(&binary)
                .args(args)
                .env("HOLDFAST_ENDPOINTS", mixed.group.endpoints().join(",")))
            .expect(0)
        };
        holdfast(&["apply", "-f", files.path().to_str().expect("text")]);
        holdfast(&["rebalance", "--max-moves=2"]);
        holdfast(&["reservation", "list"]).line("shop/kafka");
    }
}

/// Replaces one replica after the other. In each mix, each build leads once, and sends the other a
/// snapshot.
async fn roll(mixed: &mut Mixed, to: &Path, ends_at: Rules) {
    mixed.give(CLUSTER_VERSION).await;
    for replaced in 0..2 {
        mixed.restart(replaced, to.to_owned()).await;
        for (leader, follower) in [(replaced, 2), (2, replaced)] {
            mixed.let_lead(leader).await;
            both_clients_work(mixed);
            catch_up_by_snapshot(mixed, leader, follower).await;
            mixed.assert_equal(CLUSTER_VERSION).await;
        }
    }
    mixed.restart(2, to.to_owned()).await;
    mixed.raised(ends_at).await;
    mixed.give(ends_at).await;
    mixed.assert_equal(ends_at).await;
    for number in 0..3 {
        let log = mixed.group.log(number);
        assert!(
            !log.contains("damaged") && !log.contains("set aside"),
            "{log}"
        );
    }
}

async fn catch_up_by_snapshot(mixed: &mut Mixed, leader: usize, follower: usize) {
    let installed = |mixed: &Mixed| {
        mixed
            .group
            .log(follower)
            .matches("installed a snapshot")
            .count()
    };
    let before = installed(mixed);
    mixed.stop(follower).await;
    let missed = mixed
        .group
        .status(leader)
        .await
        .expect("it runs")
        .last_log_index;
    eventually(
        "the leader has purged what the follower lacks",
        async || {
            mixed.give(CLUSTER_VERSION).await;
            (mixed.group.status(leader).await.ok()?.purged_index > Some(missed + 1)).then_some(())
        },
    )
    .await;
    mixed.let_lead(leader).await;
    mixed.group.start(follower);
    eventually("it installs a snapshot", async || {
        (installed(mixed) > before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_is_upgraded() {
    let mut mixed = Mixed::of_build(3, &last_release::binary()).await;
    mixed.raised(CLUSTER_VERSION).await;
    roll(&mut mixed, &present_build(), PRESENT).await;
}

/// A cluster that this build founds raises its version at once, so only an upgraded one can be
/// held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_returns_in_a_rollback() {
    let mut mixed = Mixed::of_build(3, &last_release::binary()).await;
    mixed.raised(CLUSTER_VERSION).await;
    mixed.hold(CLUSTER_VERSION).await;

    for number in 0..3 {
        mixed.restart(number, present_build()).await;
    }
    let hold = (CLUSTER_VERSION < PRESENT)
        .then(|| format!("an operator holds the cluster version at {CLUSTER_VERSION}"));
    mixed.held_back_by(hold.as_slice()).await;

    roll(&mut mixed, &last_release::binary(), CLUSTER_VERSION).await;
}

/// The release's CLI saves a backup of this build's cluster, and this build restores it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_saves_a_backup_of_this_build() {
    let mut mixed = Mixed::formed().await;
    mixed.give(PRESENT).await;
    let directory = tempfile::tempdir().expect("a directory");
    let endpoints = mixed.group.endpoints().join(",");
    let holdfast = |binary: &Path, line: &str| {
        run(command_of(binary)
            .args(line.split(' '))
            .env("HOLDFAST_ENDPOINTS", &endpoints)
            .current_dir(&directory))
    };

    let saved = holdfast(&last_release::binary(), "snapshot save old -o json")
        .expect(0)
        .json();
    let plain = holdfast(&present_build(), "snapshot save new -o json")
        .expect(0)
        .json();
    let inspected = holdfast(&present_build(), "snapshot inspect old -o json")
        .expect(0)
        .json();
    assert_eq!(inspected["rules"], PRESENT);
    assert_eq!(
        (&saved["rows"], &inspected["rows"]),
        (&plain["rows"], &plain["rows"])
    );
    holdfast(&present_build(), "snapshot restore old --data-dir restored").expect(0);

    let by_release = holdfast(
        &last_release::binary(),
        "snapshot restore old --data-dir by-release",
    );
    by_release.expect(i32::from(CLUSTER_VERSION < PRESENT));
    assert_eq!(saved["rules"], PRESENT);
}
