//! Real write errors on each kind of file. There is only one replica, so lost data cannot be
//! recovered from a peer.

use std::fs;
use std::time::Duration;

use holdfast_api::v1::SnapshotRequest;
use holdfast_e2e::disk::Disk;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, holder, large_node, propose, put_pool};

const FULL: &str = "No space left on device";

fn address(number: usize) -> String {
    format!("10.0.0.{}", 10 + number)
}

/// Grants an address in an entry of 100 kB. Returns whether that was acknowledged.
async fn write(group: &FaultCluster, number: usize) -> bool {
    let nodes = (0..16).map(|node| large_node(number * 16 + node));
    let given = [
        put_pool("pods", "10.0.0.0/24"),
        grant(&format!("vm-{number}"), "pods", Some(&address(number))),
    ];
    let client = group.client().with_timeout(Duration::from_mins(1));
    client.propose(propose(nodes.chain(given))).await.is_ok()
}

/// One directory of the replica is on a disk of its own, where the watermark foresees nothing.
async fn fails_at(directory: &str, is_full: bool) {
    let mut group = FaultCluster::new(1, &[]);
    let data = group.replicas[0].data.clone();
    let place = group.replicas[0].data.with_file_name("disk");
    let mut disk = Disk::ext4(&place, 32 << 20);
    fs::create_dir_all(&data)
        .and_then(|()| fs::create_dir(place.join(directory)))
        .expect("creates");
    fs::File::open(&place)
        .and_then(|root| root.sync_all())
        .expect("syncs");
    std::os::unix::fs::symlink(place.join(directory), data.join(directory)).expect("a link");
    group.form().await;
    assert!(write(&group, 0).await, "{directory}");
    let mut acknowledged = 1;
    if is_full {
        disk.leave(0);
    } else {
        disk.fail();
    }

    if directory == "snapshots" {
        // The log has everything, so the replica goes on without the snapshot.
        let failed = group
            .client()
            .with_timeout(Duration::from_mins(1))
            .snapshot(SnapshotRequest {})
            .await;
        let why = failed.expect_err("the disk takes nothing").to_string();
        assert!(why.contains("r0 failed to write a snapshot"), "{why}");
        assert!(group.log(0).contains("failed to take a snapshot"));
        assert!(write(&group, acknowledged).await);
        acknowledged += 1;
        group.kill(0);
    } else {
        while write(&group, acknowledged).await {
            acknowledged += 1;
            assert!(
                acknowledged < 100,
                "the replica goes on without its {directory}"
            );
        }
        assert_eq!(group.ended(0).await.code(), Some(1), "{directory}");
        assert!(
            group.log(0).contains("fatal error; stopping this replica"),
            "{directory}"
        );
    }
    assert!(!is_full || group.log(0).contains(FULL), "{directory}");

    if is_full {
        disk.empty();
    } else {
        disk = disk.repaired();
    }
    group.form().await;
    let client = group.client().with_timeout(Duration::from_mins(1));
    for number in 0..acknowledged {
        let held = client
            .list_addresses(holder(&address(number), false))
            .await
            .expect("it answers");
        assert_eq!(held.items.len(), 1, "{directory}: grant {number} is lost");
    }
    assert!(write(&group, acknowledged).await, "{directory}");
    client
        .snapshot(SnapshotRequest {})
        .await
        .expect("the disk works");
    group.assert_equal_digests().await;
    group.kill(0);
    drop(disk);
}

#[tokio::test]
async fn a_disk_that_is_full_to_the_last_byte_loses_nothing() {
    for directory in ["log", "ledger", "snapshots"] {
        fails_at(directory, true).await;
    }
    // The small files are written at the first start.
    let mut group = FaultCluster::new(1, &["--disk-watermark", "0"]);
    let disk = Disk::in_memory(&group.replicas[0].data, 8 << 20);
    disk.leave(0);
    group.start(0);
    assert_eq!(group.ended(0).await.code(), Some(1));
    assert!(group.log(0).contains(&format!("identity: {FULL}")));
    disk.empty();
    group.form().await;
}

#[tokio::test]
async fn a_disk_that_fails_loses_nothing() {
    for directory in ["log", "ledger", "snapshots"] {
        fails_at(directory, false).await;
    }
}
