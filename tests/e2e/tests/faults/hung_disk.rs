//! A disk that hangs. Writes to it wait, and none fails.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_api::v1::LeaderTransferRequest;
use holdfast_e2e::disk::Disk;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{large_node, propose};
use holdfast_test_support::{eventually, http_get};

/// The resident size of a process, in bytes.
fn resident(pid: u32) -> u64 {
    let statm = fs::read_to_string(format!("/proc/{pid}/statm")).expect("it runs");
    let pages: u64 = statm
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse().ok())
        .expect("as proc(5) says");
    pages * rustix::param::page_size() as u64
}

/// A follower's disk hangs. The cluster keeps serving, and the follower's memory stays bounded. The
/// follower catches up once the disk works again.
#[tokio::test]
async fn a_follower_with_a_hung_disk_stays_small() {
    let mut group = FaultCluster::new(3, &[]);
    let disk = Disk::ext4(&group.replicas[2].data, 256 << 20);
    (0..3).for_each(|number| group.start(number));
    group.leader().await;
    eventually("another one leads", async || {
        // This fails if `r0` leads already or is not up to date yet.
        drop(
            group
                .client()
                .leader_transfer(LeaderTransferRequest {
                    to: "r0".to_owned(),
                })
                .await,
        );
        (group.leader().await == 0).then_some(())
    })
    .await;
    let client = group.client_of(0);
    disk.hang();
    let before = resident(group.pid(2));
    let mut largest = before;
    // These entries have about 60 MB. Without a bound, the follower could hold them many times,
    // once for each append that is sent again.
    for batch in 0..100 {
        let nodes: Vec<_> = (0..100)
            .map(|number| large_node(batch * 100 + number))
            .collect();
        client
            .propose_repeatedly(propose(nodes))
            .await
            .expect("two of three go on");
        largest = largest.max(resident(group.pid(2)));
    }
    disk.go_on();
    group.assert_equal_digests().await;
    let grown = (largest - before) >> 20;
    println!("while its disk hung, a follower grew by {grown} MiB");
    assert!(grown < 32, "{grown} MiB");
    drop(group);
    drop(disk);
}

/// Only the leader's sled store hangs, and its log works.
///
/// Failure mode: "The leader is unfit".
#[tokio::test]
async fn a_leader_with_a_hung_store_hands_over_says_why_and_exits() {
    let mut group = FaultCluster::new(3, &[]);
    let (host, _) = group.replicas[0].listen.split_once(':').expect("a port");
    let metrics = format!("{host}:7680");
    group.replicas[0]
        .options
        .push(format!("--metrics-listen={metrics}"));
    // The promised times are those of the default timers.
    for replica in &mut group.replicas {
        replica.environment.clear();
    }
    let disk = Disk::ext4(&group.replicas[0].data.join("ledger"), 256 << 20);
    group.form().await;
    eventually("r0 leads", async || {
        let to = "r0".to_owned();
        drop(
            group
                .client()
                .leader_transfer(LeaderTransferRequest { to })
                .await,
        );
        (group.leader().await == 0).then_some(())
    })
    .await;

    // The leader serves from memory at first, which these entries exceed.
    disk.hang();
    let hung = Instant::now();
    for batch in 0..3 {
        let nodes = (0..100).map(|number| large_node(batch * 100 + number));
        group
            .client()
            .propose_repeatedly(propose(nodes))
            .await
            .expect("two of three go on");
    }
    println!("writes resumed after {:?}", hung.elapsed());
    assert!(hung.elapsed() < Duration::from_secs(15));
    assert_ne!(group.leader().await, 0);

    let warnings = group.status(0).await.expect("it answers").warnings.concat();
    for report in [
        warnings,
        http_get(&metrics, "/readyz"),
        http_get(&metrics, "/metrics"),
    ] {
        assert!(report.contains("ledger store write"), "{report}");
    }
    tokio::time::sleep_until((hung + Duration::from_secs(50)).into()).await;
    assert!(http_get(&metrics, "/livez").ends_with("ok\n"));
    eventually("/livez fails", async || {
        http_get(&metrics, "/livez").contains("stuck").then_some(())
    })
    .await;
    eventually("it gives up", async || {
        group.log(0).contains("a disk access hangs").then_some(())
    })
    .await;

    // The kernel keeps a process whose thread waits for a frozen file system.
    disk.go_on();
    assert_eq!(group.ended(0).await.code(), Some(1));
    group.start(0);
    group.assert_equal_digests().await;
    drop(group);
    drop(disk);
}
