//! Recovery from permanent quorum loss: a new Raft cluster starts from one surviving replica.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, only, propose};
use holdfast_test_support::{Ran, command, eventually, holdfast, run, seed};

use crate::cluster_version::until_raised;
use crate::load::Load;

fn recover(data: &Path, args: &[&str]) -> Ran {
    run(command()
        .arg("recover")
        .arg("--data-dir")
        .arg(data)
        .args(args))
}

/// Adds an empty replica, and gives it a vote.
async fn add(group: &mut FaultCluster, number: usize) {
    let name = group.replicas[number].name.clone();
    let address = group.replicas[number].address.clone();
    fs::remove_dir_all(&group.replicas[number].data).expect("removes");
    group.start(number);
    eventually("it listens", async || group.status(number).await.ok()).await;
    group
        .holdfast(&[
            "member",
            "add",
            &name,
            "--address",
            &address,
            "--timeout",
            "30s",
        ])
        .await
        .expect(0);
    eventually("it has caught up", async || {
        let promoted = group
            .holdfast(&["member", "promote", &name, "--timeout", "30s"])
            .await;
        (promoted.code == 0).then_some(())
    })
    .await;
}

/// Everything that was acknowledged is there afterwards, because the leader survives.
///
/// Failure mode: "Most replicas lose their data".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_goes_on_with_the_one_replica_that_is_left() {
    let mut group = FaultCluster::formed(
        3,
        &["--snapshot-entries", "200", "--snapshot-keep-entries", "20"],
    )
    .await;
    let mut load = Load::start(&group, 4, seed()).await;
    for _ in 0..20 {
        load.progress().await;
    }
    let survivor = group.leader().await;
    let before = group.status(survivor).await.expect("it runs");
    let former = (survivor + 1) % 3;
    let lost = (survivor + 2) % 3;
    // The survivor is the last to fall, so nothing is acknowledged that it does not have.
    for number in [former, lost, survivor] {
        group.kill(number);
    }
    load.stop().await;

    let data = group.replicas[survivor].data.clone();
    let shown = recover(&data, &[]).expect(2);
    for text in [
        &*before.cluster_id,
        "r0, r1, r2",
        "is lost",
        "--force-new-group",
    ] {
        assert!(shown.err.contains(text), "{text}: {shown:#?}");
    }
    // An interrupted restore may be repeated.
    for millis in [5, 15, 40, 80] {
        let mut restoring = command();
        restoring
            .arg("recover")
            .arg("--data-dir")
            .arg(&data)
            .arg("--force-new-group");
        let mut restoring = restoring
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the binary starts");
        tokio::time::sleep(Duration::from_millis(millis)).await;
        restoring.kill().expect("our own child");
        restoring.wait().expect("our own child");
    }
    recover(&data, &["--force-new-group"]).expect(0);
    group.start(survivor);
    assert_eq!(group.leader().await, survivor);
    let after = group.status(survivor).await.expect("it runs");
    assert!(
        after.cluster_id != before.cluster_id && after.id != before.id,
        "{after:?}"
    );
    assert_eq!(after.members.len(), 1, "{after:?}");
    assert!(
        after.applied_index > 1_000_000_000 && after.revision > 1_000_000_000,
        "{after:?}"
    );
    let watched = group
        .holdfast(&["watch", "--after", &before.revision.to_string()])
        .await;
    assert_eq!(
        watched.code, 1,
        "a client of the former group has to read everything again: {watched:#?}"
    );

    // The previous members would be a quorum. They exit, and do not start again.
    for numbers in [&[former, lost][..], &[former]] {
        for number in numbers {
            group.start(*number);
        }
        for number in numbers {
            assert_eq!(group.ended(*number).await.code(), Some(1));
            assert!(group.log(*number).contains(&format!(
                "was superseded by Raft cluster {}",
                after.cluster_id
            )));
        }
    }

    add(&mut group, former).await;
    add(&mut group, lost).await;
    assert_eq!(group.assert_equal_digests().await.len(), 3);
    println!("{:?}", load.check(&group).await);
    group.kill(survivor);
    let given = group
        .client()
        .propose_repeatedly(propose([grant("after", "kept", None)]))
        .await;
    only(given.expect("two of three run")).expect("there is room");
}

/// A snapshot file is a backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_begins_with_a_snapshot_file() {
    let mut group = FaultCluster::formed(3, &[]).await;
    until_raised(&group).await;
    let mut load = Load::start(&group, 2, seed()).await;
    load.progress().await;
    load.stop().await;
    group.quiescent().await;
    let backup = group.replicas[0].data.with_file_name("backup");
    let path = backup.to_str().expect("text").to_owned();
    // The last replica saves what it has without a quorum.
    (0..2).for_each(|number| group.kill(number));
    let saved = group
        .holdfast(&["snapshot", "save", &path, "--stale", "-o", "json"])
        .await
        .expect(0)
        .json();
    assert_eq!(
        saved["digest"],
        group.status(2).await.expect("it runs").digest
    );
    assert_eq!(
        holdfast(&["snapshot", "inspect", &path, "-o", "json"])
            .expect(0)
            .json(),
        saved
    );
    let bytes = fs::read(&backup).expect("reads");
    let cut = format!("{path}-cut");
    fs::write(&cut, &bytes[..bytes.len() - 1]).expect("writes");
    holdfast(&["snapshot", "inspect", &cut]).expect(1);

    let data = group.replicas[0].data.clone();
    let from = ["--from", &path, "--force-new-group"];
    let refused = recover(&data, &from).expect(2);
    assert!(
        refused.err.contains("restore into an empty directory"),
        "{refused:#?}"
    );
    fs::remove_dir_all(&data).expect("removes");
    recover(&data, &from).expect(0);
    group.start(0);
    assert_eq!(
        group.ended(2).await.code(),
        Some(1),
        "a former member that still runs finds the new group"
    );
    group.leader().await;
    add(&mut group, 1).await;
    assert_eq!(group.assert_equal_digests().await.len(), 2);
    println!("{:?}", load.check(&group).await);

    // A replica with the data of another cluster is not added.
    fs::remove_dir_all(&group.replicas[2].data).expect("removes");
    recover(
        &group.replicas[2].data,
        &[&from[..], &["--name", "r2"]].concat(),
    )
    .expect(0);
    // If it knew the others' addresses, it would stop by itself.
    let members = std::mem::replace(
        &mut group.members,
        format!("r2={}", group.replicas[2].address),
    );
    group.start(2);
    group.members = members;
    eventually("it listens", async || group.status(2).await.ok()).await;
    let at = group.endpoints();
    let refused = group
        .holdfast(&[
            "member",
            "add",
            "r2",
            "--address",
            &at[2],
            "--endpoints",
            &at[0],
        ])
        .await
        .expect(1);
    assert!(
        refused.err.contains("holdfast snapshot set-aside"),
        "{refused:#?}"
    );

    // The file knows no member of the cluster that was restored from it before.
    group.kill(0);
    group.kill(2);
    fs::remove_dir_all(&data).expect("removes");
    recover(&data, &from).expect(0);
    group.start(0);
    assert_eq!(group.ended(1).await.code(), Some(1));
    assert!(group.log(1).contains("may be newer than the restored data"));
}
