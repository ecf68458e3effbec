//! The binary of each release and this build, in one Raft cluster.

use std::path::Path;

use holdfast_e2e::tools::Release;
use holdfast_statemachine::rules::Rules;
use holdfast_test_support::{command_of, copied_examples, eventually, run};

use crate::next::{Mixed, PRESENT, present_build};

/// The CLI of each build reads and writes, whichever build answers.
fn both_clients_work(mixed: &Mixed, release: Release) {
    // A release before 0.5.0 has no floating IPs.
    let files = copied_examples();
    if release.version < 5 {
        std::fs::remove_file(files.path().join("70-floating-ips.yaml")).expect("removes");
    }

    for binary in [release.binary(), present_build()] {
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
async fn roll(mixed: &mut Mixed, release: Release, to: &Path, ends_at: Rules) {
    mixed.give(release.version).await;
    for replaced in 0..2 {
        mixed.restart(replaced, to.to_owned()).await;
        for (leader, follower) in [(replaced, 2), (2, replaced)] {
            mixed.let_lead(leader).await;
            both_clients_work(mixed, release);
            catch_up_by_snapshot(mixed, release, leader, follower).await;
            mixed.assert_equal(release.version).await;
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

async fn catch_up_by_snapshot(mixed: &mut Mixed, release: Release, leader: usize, follower: usize) {
    // 0.1.0 logs the first text, and later builds the second.
    let texts = [
        "the ledger was replaced by a snapshot",
        "installed a snapshot",
    ];
    let installed = |mixed: &Mixed| {
        let log = mixed.group.log(follower);
        texts
            .iter()
            .map(|text| log.matches(*text).count())
            .sum::<usize>()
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
            mixed.give(release.version).await;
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

async fn upgrade_from(release: Release) {
    let mut mixed = Mixed::of_build(3, &release.binary()).await;
    mixed.raised(release.version).await;
    roll(&mut mixed, release, &present_build(), PRESENT).await;
}

/// A cluster that this build founds raises its version at once, so only an upgraded one can be
/// held.
async fn roll_back_to(release: Release) {
    let mut mixed = Mixed::of_build(3, &release.binary()).await;
    mixed.raised(release.version).await;
    mixed.hold(release.version).await;

    for number in 0..3 {
        mixed.restart(number, present_build()).await;
    }
    let hold = (release.version < PRESENT).then(|| {
        format!(
            "an operator holds the cluster version at {}",
            release.version
        )
    });
    mixed.held_back_by(hold.as_slice()).await;

    roll(&mut mixed, release, &release.binary(), release.version).await;
}

/// The release's CLI saves a backup of this build's cluster, and this build restores it.
async fn back_up_with(release: Release) {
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

    let saved = holdfast(&release.binary(), "snapshot save old -o json")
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
        &release.binary(),
        "snapshot restore old --data-dir by-release",
    );
    let by_release = by_release.expect(i32::from(release.version < PRESENT));

    // These CLIs get the snapshot in an envelope, whose header has cluster version 0.
    if release.version <= Release::THIRD.version {
        assert_eq!(saved["rules"], 0);
        assert!(
            by_release
                .err
                .contains("this backup needs Holdfast 0.4.0 or later"),
            "{by_release:#?}"
        );
    } else {
        assert_eq!(saved["rules"], PRESENT);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_saves_a_backup_of_this_build() {
    back_up_with(Release::LAST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_release_saves_a_backup_of_this_build() {
    let [.., previous, _last] = Release::ALL;
    back_up_with(previous).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "`cargo xtask ci --full --release` runs it"]
async fn each_older_release_saves_a_backup_of_this_build() {
    let [older @ .., _previous, _last] = Release::ALL;
    for release in older {
        back_up_with(release).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_is_upgraded() {
    upgrade_from(Release::LAST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_release_returns_in_a_rollback() {
    roll_back_to(Release::LAST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_release_is_upgraded() {
    let [.., previous, _last] = Release::ALL;
    upgrade_from(previous).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "`cargo xtask ci --full --release` runs it"]
async fn each_older_release_is_upgraded() {
    let [older @ .., _previous, _last] = Release::ALL;
    for release in older {
        upgrade_from(release).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_release_returns_in_a_rollback() {
    let [.., previous, _last] = Release::ALL;
    roll_back_to(previous).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "`cargo xtask ci --full --release` runs it"]
async fn each_older_release_returns_in_a_rollback() {
    let [older @ .., _previous, _last] = Release::ALL;
    for release in older {
        roll_back_to(release).await;
    }
}
