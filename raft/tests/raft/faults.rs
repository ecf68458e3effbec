//! Snapshots, replicas that were down, damaged files and full disks.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_raft::log::LogStore;
use holdfast_raft::{FreeSpace, LogWrites, Node, NodeConfig, ProposeError};
use holdfast_statemachine::command::{DeleteNode, Grant, Owner};
use holdfast_statemachine::store::{Operation, Options};
use holdfast_statemachine::{Action, Command, Entry, PoolKind, Source, Store};

use crate::cluster::{Cluster, Replica, put_node, soon, wipe};

fn eager_snapshots(config: &mut NodeConfig) {
    config.snapshots.entries = 50;
    config.snapshots.keep_entries = 5;
}

async fn propose(node: &Node, from: usize, count: usize) {
    for i in from..from + count {
        node.propose(vec![put_node(&format!("n{i}"))], soon())
            .await
            .expect("the proposal is applied");
    }
}

async fn wait_purged(node: &Node, index: u64) {
    let give_up = soon();
    while node.status().await.purged < Some(index) {
        assert!(
            Instant::now() < give_up,
            "the log is purged behind a snapshot: {:?}",
            node.status().await
        );
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_slow_disk_does_not_keep_the_leaders_log() {
    let cluster = Cluster::formed_tuned(3, |config| {
        eager_snapshots(config);
        config.snapshots.keep_files = 1;
        config.log_writes = LogWrites::Awaited {
            leader_delay: Duration::ZERO,
        };
    })
    .await;
    let leader = cluster.node(&cluster.leader().await);
    let slow = cluster.node(&cluster.follower().await);
    cluster.agree().await;
    let last = slow.applied_index().expect("entries are applied");

    slow.simulate_disk_delay(Some((Operation::SyncLog, Duration::from_hours(1))));
    propose(leader, 0, 60).await;
    wait_purged(leader, last + 10).await;

    slow.simulate_disk_delay(None);
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_was_reverted_catches_up() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let term = cluster.node(&leader).status().await.term;
    let data = cluster.data_dir(&follower);
    let image = data.with_extension("image");

    cluster.kill(&follower);
    let copy = std::process::Command::new("cp")
        .arg("-a")
        .args([&data, &image])
        .status();
    assert!(copy.expect("cp runs").success());
    cluster.start(&follower).await;
    propose(cluster.node(&leader), 0, 5).await;
    cluster.agree().await;

    cluster.kill(&follower);
    wipe(&data);
    fs::rename(&image, &data).expect("the image is there");
    cluster.start(&follower).await;
    propose(cluster.node(&leader), 5, 1).await;

    cluster.agree().await;
    assert_eq!(cluster.node(&leader).status().await.term, term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_down_catches_up_by_snapshot() {
    let mut cluster = Cluster::formed_tuned(3, eager_snapshots).await;
    let away = cluster.follower().await;
    let last = cluster
        .node(&away)
        .status()
        .await
        .last_log
        .expect("the log has entries");
    cluster.kill(&away);
    let leader = cluster.leader().await;
    propose(cluster.node(&leader), 0, 200).await;
    wait_purged(cluster.node(&leader), last + 1).await;
    cluster.start(&away).await;
    cluster.ready().await;
    cluster.agree().await;
    assert!(cluster.node(&away).status().await.snapshot > Some(last));
    // It starts once more, now from the snapshot in its own files.
    cluster.kill(&away);
    cluster.start(&away).await;
    cluster.ready().await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_missing_or_corrupt_ledger_is_rebuilt() {
    let mut cluster = Cluster::formed_tuned(3, eager_snapshots).await;
    propose(cluster.node("a"), 0, 120).await;
    let victim = cluster.follower().await;
    wait_purged(cluster.node(&victim), 10).await;
    for noise in [false, true] {
        cluster.kill(&victim);
        let ledger = cluster.data_dir(&victim).join("ledger");
        if noise {
            overwrite(&ledger);
        } else {
            wipe(&ledger);
        }
        cluster.start(&victim).await;
        cluster.ready().await;
        cluster.agree().await;
    }
}

fn overwrite(dir: &std::path::Path) {
    for item in fs::read_dir(dir).expect("the path exists") {
        let path = item.expect("the directory can be listed").path();
        if path.is_dir() {
            overwrite(&path);
        } else {
            let length = fs::metadata(&path).expect("the path exists").len();
            let noise: Vec<u8> = (0..length)
                .map(|i| u8::try_from(i * 7 % 251).expect("the remainder fits"))
                .collect();
            fs::write(&path, noise).expect("the write succeeds");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_is_not_mistaken_for_an_empty_one() {
    let mut cluster = Cluster::formed(3).await;
    cluster.kill("b");
    wipe(&cluster.data_dir("b").join("log"));
    let error = Replica::start(cluster.config("b"))
        .await
        .err()
        .expect("the replica refuses to start");
    assert!(
        error.to_string().contains("holdfast member replace b"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn proposals_go_on_while_a_snapshot_is_taken() {
    let cluster = Cluster::formed(1).await;
    let node = cluster.node("a");
    for batch in 0..80 {
        let commands = (0..256)
            .map(|i| put_node(&format!("n{batch}-{i}")))
            .collect();
        node.propose(commands, soon())
            .await
            .expect("the proposal is applied");
    }
    node.take_snapshot()
        .await
        .expect("the snapshot is requested");
    let mut during = 0;
    let give_up = soon();
    while node.status().await.snapshot.is_none() {
        assert!(Instant::now() < give_up, "the snapshot is taken");
        node.propose(vec![put_node(&format!("m{during}"))], soon())
            .await
            .expect("the proposal is applied");
        during += 1;
    }
    assert!(
        during > 0,
        "the snapshot was there before the first proposal"
    );
    assert!(node.status().await.applied > node.status().await.snapshot);
}

static FREE: AtomicU64 = AtomicU64::new(0);

fn command(action: Action) -> Command {
    Command {
        source: Source::Api,
        only_in_term: None,
        action,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disks_admit_only_commands_that_release_something() {
    FREE.store(1_000, Ordering::Release);
    let cluster = Cluster::formed_tuned(3, |config| {
        config.disk_watermark = 400;
        config.free_space = FreeSpace::new(|_| Ok(FREE.load(Ordering::Acquire)));
    })
    .await;
    let node = cluster.node(&cluster.follower().await);
    let owner = Owner::Named {
        name: "vm".into(),
        uid: "".into(),
    };
    let grant = Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec!["p".into()],
        addresses: Vec::new(),
    };
    let grant = command(Action::Grant(grant));
    let delete = command(Action::DeleteNode(DeleteNode {
        name: "n".into(),
        uid: "n".into(),
    }));
    node.propose(vec![grant.clone()], soon())
        .await
        .expect("there is space");
    FREE.store(100, Ordering::Release);
    let give_up = soon();
    loop {
        match node.propose(vec![grant.clone()], soon()).await {
            Err(ProposeError::DiskFull { watermark, free }) => {
                assert_eq!(watermark, 400);
                assert!(free.iter().any(|(_, free)| *free == Some(100)), "{free:?}");
                // A new leader first goes by its own disk, and it asks the voters one after
                // another.
                if free.len() == 3 && free.iter().all(|(_, free)| *free == Some(100)) {
                    break;
                }
            }
            Ok(_) => {}
            Err(error) => panic!("{error}"),
        }
        assert!(
            Instant::now() < give_up,
            "the leader learns that all the disks are full"
        );
    }
    node.propose(vec![delete], soon())
        .await
        .expect("a command that frees something is taken");
    FREE.store(1_000, Ordering::Release);
    while node.propose(vec![grant.clone()], soon()).await.is_err() {
        assert!(
            Instant::now() < give_up,
            "the leader learns that there is space again"
        );
    }
}

/// A cluster in which a follower is down and needs the leader's snapshot to catch up. Returns the
/// names of the leader and of that follower. No other snapshot is taken.
async fn follower_that_needs_a_snapshot() -> (Cluster, String, String) {
    let mut cluster = Cluster::formed_tuned(3, |config| {
        config.snapshots.entries = u64::MAX;
        config.snapshots.log_bytes = u64::MAX;
        config.snapshots.keep_entries = 0;
        config.snapshots.keep_files = 1;
    })
    .await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let last = cluster
        .node(&follower)
        .status()
        .await
        .last_log
        .expect("the log has entries");
    cluster.kill(&follower);
    propose(cluster.node(&leader), 0, 60).await;
    cluster
        .node(&leader)
        .take_snapshot()
        .await
        .expect("the replica is running");
    wait_purged(cluster.node(&leader), last + 1).await;
    (cluster, leader, follower)
}

/// The installation of a snapshot may end after any step. The replica then starts with the files
/// that this leaves, and catches up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_replica_starts_wherever_the_installation_of_a_snapshot_ended() {
    use holdfast_raft::types::{LeaderId, LogId};
    use openraft::storage::RaftLogStorage;
    for step in ["received", "kept", "purged", "half installed"] {
        let (mut cluster, leader, follower) = follower_that_needs_a_snapshot().await;
        let status = cluster.node(&leader).status().await;
        let index = status.snapshot.expect("there is a snapshot");
        let node = cluster.node(&leader).id();
        let name = format!("{index:020}-{:010}.snapshot", status.term);
        let theirs = cluster.data_dir(&leader).join("snapshots").join(&name);
        let data = cluster.data_dir(&follower);
        let mine = data
            .join("snapshots")
            .join(if step == "received" { "7.part" } else { &name });
        std::fs::copy(&theirs, &mine)
            .unwrap_or_else(|error| panic!("{}: {error}", theirs.display()));
        if step == "purged" || step == "half installed" {
            let mut log = LogStore::open(&data.join("log"), &data.join("log-used"), &follower)
                .expect("the file is sound");
            log.purge(LogId::new(
                LeaderId {
                    term: status.term,
                    node_id: node,
                },
                index,
            ))
            .await
            .expect("the log is purged");
        }
        if step == "half installed" {
            wipe(&data.join("ledger"));
            std::fs::create_dir(data.join("ledger")).expect("the directory was removed");
        }
        cluster.start(&follower).await;
        if step != "received" {
            assert!(
                cluster.node(&follower).applied_index() >= Some(index),
                "after {step}: it starts from its own files"
            );
        }
        cluster
            .node(&follower)
            .ready(soon())
            .await
            .expect("the replica catches up");
        cluster.agree().await;
    }
}

/// Restarts a follower with a row that the others lack.
async fn follower_that_differs(cluster: &mut Cluster) -> (String, Node) {
    let leader = cluster.leader().await;
    propose(cluster.node(&leader), 0, 5).await;
    cluster.agree().await;
    let follower = cluster.follower().await;
    cluster
        .replicas
        .remove(&follower)
        .expect("the replica is running")
        .shutdown()
        .await;
    let ledger = cluster.data_dir(&follower).join("ledger");
    add_a_row(
        &Store::open(&ledger, Options::default())
            .expect("the file is sound")
            .store,
    );
    let node = cluster.start(&follower).await.clone();
    (follower, node)
}

/// Writes a row that no entry of the log has made.
fn add_a_row(store: &Store) {
    let position = store.position().expect("the store has applied an entry");
    let entry = Entry {
        index: 1,
        term: 1,
        proposed_at: 0,
        commands: vec![put_node("nobody-asked-for-this")],
    };
    store.apply(&entry, &position).expect("the write succeeds");
    store.flush().expect("the write succeeds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_diverged_leader_stops_itself() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let node = cluster.node(&leader).clone();
    propose(&node, 0, 5).await;
    cluster.agree().await;
    add_a_row(node.store());
    let compared = node.compare(soon()).await.expect("all three answer");
    let differing = compared
        .members
        .iter()
        .filter(|member| member.difference.is_some());
    assert_eq!(
        differing.map(|member| &member.name).collect::<Vec<_>>(),
        [&leader]
    );
    let ended = tokio::time::timeout_at(soon().into(), node.fatal())
        .await
        .expect("it stops");
    assert!(
        ended
            .to_string()
            .contains("first Node(\"nobody-asked-for-this\")"),
        "{ended}"
    );
    drop(node);
    cluster.kill(&leader);
    propose(cluster.node(&cluster.leader().await), 5, 5).await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_differ_without_a_majority_are_reported_and_stop_nobody() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let down = cluster.follower().await;
    let node = cluster.node(&leader).clone();
    propose(&node, 0, 5).await;
    cluster.agree().await;
    cluster.kill(&down);
    add_a_row(node.store());
    assert!(!node.compare(soon()).await.expect("two answer").has_majority);
    assert!(node.status().await.rows_disputed);
    propose(&node, 5, 5).await;
}

/// Nobody proposes anything, so only the leader's own marks give the replicas an entry at which to
/// compare.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_compares_the_rows_regularly() {
    let mut cluster = Cluster::formed_tuned(3, |config| {
        config.timings.row_check = config.timings.election_max;
    })
    .await;
    let (_, node) = follower_that_differs(&mut cluster).await;
    let ended = tokio::time::timeout_at(soon().into(), node.fatal())
        .await
        .expect("the group finds it");
    assert!(
        ended
            .to_string()
            .contains("first Node(\"nobody-asked-for-this\")"),
        "{ended}"
    );
}

/// The cluster finds a replica whose ledger differs from the others'. That replica stops and does
/// not start again, and the others go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_diverged_replica_stops_and_does_not_restart() {
    let mut cluster = Cluster::formed(3).await;
    let (follower, node) = follower_that_differs(&mut cluster).await;
    let leader = cluster.leader().await;
    propose(cluster.node(&leader), 5, 130).await;
    let ended = tokio::time::timeout_at(soon().into(), node.fatal())
        .await
        .expect("the group finds it");
    assert!(
        ended.to_string().contains("kept for investigation"),
        "{ended}"
    );
    // The row of its own Node makes the difference. The clock counts revisions, so it differs, too.
    assert!(
        ended
            .to_string()
            .contains("tables that differ: Clock, Node"),
        "{ended}"
    );
    drop(node);
    cluster.kill(&follower);
    let diverged = cluster
        .node(&leader)
        .members()
        .await
        .into_iter()
        .filter(|member| member.diverged);
    assert_eq!(
        diverged.map(|member| member.id.name).collect::<Vec<_>>(),
        [follower.as_str()]
    );
    let Err(again) = Replica::start(cluster.config(&follower)).await else {
        panic!("a diverged replica starts")
    };
    assert!(again.to_string().contains("member replace"), "{again}");
    propose(cluster.node(&leader), 135, 5).await;
    cluster.agree().await;
}

/// A snapshot that is broken on the leader's disk is not sent again and again. The leader takes
/// another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_broken_snapshot_is_replaced_when_it_is_refused() {
    let (mut cluster, leader, follower) = follower_that_needs_a_snapshot().await;
    let snapshots = cluster.data_dir(&leader).join("snapshots");
    let whole = || {
        let files = fs::read_dir(&snapshots)
            .expect("the path exists")
            .map(|file| file.expect("the path exists").path());
        files
            .filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == "snapshot")
            })
            .collect::<Vec<_>>()
    };
    for path in whole() {
        let mut bytes = fs::read(&path).expect("the read succeeds");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).expect("the write succeeds");
    }
    cluster.start(&follower).await;
    let index = cluster.node(&leader).applied_index();
    let give_up = soon();
    while cluster.node(&follower).applied_index() < index {
        assert!(
            Instant::now() < give_up,
            "the follower does not catch up: {:?}",
            cluster.node(&follower).status().await
        );
        tokio::task::yield_now().await;
    }
    cluster.agree().await;
    let is_bad =
        |path: &std::path::Path| path.extension().is_some_and(|extension| extension == "bad");
    let all = fs::read_dir(&snapshots)
        .expect("the path exists")
        .map(|file| file.expect("the path exists").path());
    assert_eq!(
        all.filter(|path| is_bad(path)).count(),
        1,
        "the broken snapshot is kept for an investigation"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_snapshot_waits_for_room() {
    static FREE: AtomicU64 = AtomicU64::new(100);
    let cluster = Cluster::formed_tuned(3, |config| {
        eager_snapshots(config);
        config.disk_watermark = 400;
        if config.name == "c" {
            config.free_space = FreeSpace::new(|_| Ok(FREE.load(Ordering::Acquire)));
        }
    })
    .await;
    propose(cluster.node("a"), 0, 200).await;
    wait_purged(cluster.node("a"), 10).await;
    assert_eq!(cluster.node("c").status().await.snapshot, None);
    FREE.store(1 << 30, Ordering::Release);
    wait_purged(cluster.node("c"), 10).await;
}
