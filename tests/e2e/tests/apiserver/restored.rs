//! A restore from a snapshot that is older than the running Pods.

use std::net::IpAddr;

use holdfast_e2e::harness::{Harness, Held, Kind, pool, range, run_of, set};
use holdfast_test_support::{command, run};
use serde_json::json;

use crate::first_start::FirstStartSteps;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_pods_keep_addresses_of_which_the_snapshot_does_not_know() {
    let mut harness = Harness::start().await;
    let space = harness.namespace("restored").await;
    let ranges = [
        range("10.9.0.10", "10.9.0.19"),
        range("10.9.0.30", "10.9.0.39"),
    ];
    harness
        .api
        .create(Kind::IpPool, &pool("pods", &ranges[..1], "10.9.0.1", 24))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "pods"))
        .await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;
    harness.runs_with(&space, "web-0", "10.9.0.10").await;
    for (owner, address) in [("vm-gone", "10.9.0.18"), ("vm-kept", "10.9.0.19")] {
        harness
            .group
            .holdfast(&["grant", owner, "--pool", "pods", "--address", address])
            .expect(0);
    }
    let backup = harness.group.data(0).with_file_name("backup");
    harness
        .group
        .holdfast(&["snapshot", "save", backup.to_str().expect("text")])
        .expect(0);

    // The snapshot has the first of these addresses as free, the second for another, and the third
    // in no pool.
    harness.group.holdfast(&["release", "vm-gone"]).expect(0);
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "pods",
            &json!({"spec": {"ipRanges": ranges}}),
        )
        .await;
    harness.scale(&space, "web", 3).await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 3))
        .await;
    harness.runs_with(&space, "web-2", "10.9.0.12").await;
    harness.loose(&space, "heir", "10.9.0.18").await;
    harness.loose(&space, "beyond", "10.9.0.30").await;
    let before = harness.rows().await;

    (0..3).for_each(|replica| harness.group.kill(replica));
    std::fs::remove_dir_all(harness.group.data(0)).expect("removes");
    run(command()
        .args(["snapshot", "restore"])
        .arg(&backup)
        .arg("--data")
        .arg(harness.group.data(0)))
    .expect(0);
    harness.group.start_replica(0);
    // The bridge waits for the Lease of the previous Raft cluster, and the ledger waits for the
    // bridge.
    harness
        .group
        .holdfast(&["grant", "early", "--pool", "pods", "--address", "10.9.0.12"])
        .expect(1);
    harness.forget_groups().await;

    let conflicts = harness.bridge("that it works", |_| true).await["conflicts"].to_string();
    let revoked =
        format!("claimed by Pod {space}/heir, but the restored backup allocated it to vm-gone");
    assert!(
        conflicts.contains(&revoked) && conflicts.matches("which loses it").count() == 1,
        "{conflicts}"
    );
    let rows = harness.rows().await;
    assert!(
        rows.cluster != before.cluster
            && rows.revision > before.revision
            && rows.index > before.index
    );
    assert_eq!(
        rows.addresses(&space, "web"),
        before.addresses(&space, "web")
    );
    for (last, name) in [(18, "heir"), (19, "vm-kept"), (30, "beyond")] {
        let held = &rows.grants[&IpAddr::from([10u8, 9, 0, last])].held;
        assert!(
            matches!(held, Held::Other(holder) if holder.contains(name)),
            "{name}: {held:?}"
        );
    }
    harness
        .group
        .holdfast(&["grant", "late", "--pool", "pods"])
        .expect(0);
    harness.end().await;
}
