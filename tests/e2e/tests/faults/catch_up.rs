//! Lagging replicas that catch up, and five-member Raft clusters.

use std::time::Duration;

use futures::future::join_all;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, propose, put_pool, release};
use holdfast_test_support::{seed, soak};

use crate::load::Load;

/// The number of clients that fill the log.
const CLIENTS: usize = 16;

/// A replica was down for longer than the log reaches back. It gets a snapshot and the entries
/// after it.
///
/// Failure mode: "A follower fails".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_away_for_long_catches_up_by_snapshot() {
    let entries = if soak() { 50_000 } else { 2_500 };
    // One command an entry gives many entries. Snapshots are frequent, and few entries are kept
    // behind them.
    let options = [
        "--entry-commands",
        "1",
        "--snapshot-entries",
        "500",
        "--snapshot-keep-entries",
        "50",
    ];
    let mut group = FaultCluster::formed(3, &options).await;
    let client = group.client();
    client
        .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/12")]))
        .await
        .expect("a group that is formed");
    let leader = group.leader().await;
    let away = (leader + 1) % 3;
    let gone_at = group.status(away).await.expect("it runs").last_log_index;
    group.kill(away);
    join_all((0..CLIENTS).map(|number| {
        let client = group.client();
        async move {
            for call in 0..entries / CLIENTS {
                let owner = format!("{number}-{call}");
                client
                    .propose_repeatedly(propose([grant(&owner, "pods", None)]))
                    .await
                    .expect("two of three run");
                // Release a third, so that snapshots also cover deletions.
                if call % 3 == 0 {
                    client
                        .propose_repeatedly(propose([release(&owner)]))
                        .await
                        .expect("two of three run");
                }
            }
        }
    }))
    .await;
    let status = group.status(group.leader().await).await.expect("it leads");
    assert!(
        status.last_log_index - gone_at >= (entries / CLIENTS * CLIENTS) as u64,
        "{status:?}"
    );
    assert!(
        status.purged_index > Some(gone_at),
        "what it missed is purged: {status:?}"
    );
    // Kill it while it receives or checks a snapshot, purges its log or installs. It starts again
    // from any of these.
    for millis in [40, 90, 150, 220, 300, 400, 550] {
        group.start(away);
        tokio::time::sleep(Duration::from_millis(millis)).await;
        group.kill(away);
    }
    group.start(away);
    let statuses = group.assert_equal_digests().await;
    assert_eq!(statuses.len(), 3);
    // It installed the snapshot as it arrived, or at the next start if it was killed before that.
    // Both lines are logged before the install, because a kill can come between its last write and
    // a later line.
    let log = group.log(away);
    assert!(
        log.contains("installing a snapshot") || log.contains("behind the newest snapshot"),
        "{log}"
    );
    println!(
        "away for {} entries, of which the log kept {}: caught up by snapshot",
        statuses[0].last_log_index - gone_at,
        status.last_log_index - status.purged_index.unwrap_or_default(),
    );
}

/// A cluster of five serves with two replicas down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_five_goes_on_without_two() {
    let mut group = FaultCluster::formed(5, &[]).await;
    let mut load = Load::start(&group, 4, seed()).await;
    load.progress().await;
    let leader = group.leader().await;
    group.kill(leader);
    group.kill((leader + 1) % 5);
    group.leader().await;
    load.progress().await;
    group.start(leader);
    group.start((leader + 1) % 5);
    load.progress().await;
    load.stop().await;
    assert_eq!(group.assert_equal_digests().await.len(), 5);
    let counts = load.check(&group).await;
    println!("two of five were killed: {counts:?}");
}
