//! Linearizable reads on any replica, and stale reads of a known age.

use std::time::{Duration, Instant};

use holdfast_raft::ReadError;

use crate::cluster::{Cluster, put_node, soon};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn every_replica_reads_what_was_acknowledged() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.node(&cluster.leader().await).clone();
    for i in 1..=50 {
        leader
            .propose(vec![put_node(&format!("n{i}"))], soon())
            .await
            .expect("the proposal is applied");
        for (name, replica) in &cluster.replicas {
            replica
                .node
                .read_index(soon())
                .await
                .expect("the read is confirmed");
            assert_eq!(
                replica.node.read(|ledger| ledger.tables().nodes().len()),
                i,
                "on {name}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_readers_are_served() {
    let cluster = Cluster::formed(3).await;
    let follower = cluster.node(&cluster.follower().await).clone();
    let readers = (0..500).map(|_| {
        let follower = follower.clone();
        tokio::spawn(async move { follower.read_index(soon()).await })
    });
    for reader in readers.collect::<Vec<_>>() {
        reader
            .await
            .expect("no panic")
            .expect("the read is confirmed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_confirms_no_reads_but_serves_stale_ones() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    cluster
        .node(&leader)
        .propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    let others: Vec<String> = cluster
        .replicas
        .keys()
        .filter(|name| **name != leader)
        .cloned()
        .collect();
    for other in others {
        cluster.kill(&other);
    }
    let node = cluster.node(&leader);
    let read = node
        .read_index(Instant::now() + Duration::from_millis(300))
        .await;
    assert!(matches!(read, Err(ReadError::Deadline { .. })), "{read:?}");
    assert_eq!(node.read(|ledger| ledger.tables().nodes().len()), 1);
    assert!(node.staleness().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_bounds_its_staleness() {
    let cluster = Cluster::formed(3).await;
    let follower = cluster.node(&cluster.follower().await);
    follower
        .read_index(soon())
        .await
        .expect("the read is confirmed");
    let give_up = soon();
    while follower.staleness().is_none() {
        assert!(
            Instant::now() < give_up,
            "it hears of its leader and applies everything"
        );
        tokio::task::yield_now().await;
    }
}

/// While a reader holds the ledger, no entry is applied. The replica's only thread keeps running,
/// and is elected. It must not report its ledger as fresh then.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_that_has_not_applied_everything_knows_that_it_is_behind() {
    let cluster = Cluster::formed(3).await;
    cluster.agree().await;
    let leader = cluster.node(&cluster.leader().await);
    let name = cluster.follower().await;
    let successor = cluster.node(&name).clone();
    let (holds, is_held) = tokio::sync::oneshot::channel();
    let (_release, released) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        successor.read(|_| {
            holds.send(()).ok();
            released.recv().ok();
        });
    });
    is_held.await.expect("the reader runs");
    leader
        .propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    let acknowledged = Instant::now();
    let before = leader.applied_index();
    leader
        .transfer_leadership(Some(&name), soon())
        .await
        .expect("leadership is transferred");
    let give_up = soon();
    while leader.applied_index() == before {
        assert!(Instant::now() < give_up, "the successor commits an entry");
        tokio::task::yield_now().await;
    }
    let least = acknowledged.elapsed();
    let told = cluster.node(&name).staleness();
    assert!(
        told.is_none_or(|told| told >= least),
        "{told:?}, and it lacks a write of {least:?} ago"
    );
}
