//! Elections: which replica leads, and which must not.

use std::time::{Duration, Instant};

use holdfast_raft::{MemberError, NodeConfig, Phase, ProposeError, Role};
use holdfast_statemachine::command::{Kubelet, PutNode};
use holdfast_statemachine::{Action, Command, Source};

use crate::cluster::{Cluster, put_node, soon};

/// A leader that loses its followers stops leading by itself, within the minimum election timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_leader_without_a_quorum_stops_leading() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let others: Vec<String> = cluster
        .replicas
        .keys()
        .filter(|name| **name != leader)
        .cloned()
        .collect();
    for other in &others {
        cluster.kill(other);
    }
    let node = cluster.node(&leader).clone();
    let mut leadership = node.leadership();
    let over = leadership.wait_for(Option::is_none);
    tokio::time::timeout_at(soon().into(), over)
        .await
        .expect("it stops leading in time")
        .expect("the replica is running");
    assert_eq!(node.status().await.role, Role::Candidate);
    let refused = node.propose_here(vec![put_node("n")], soon()).await;
    assert!(
        matches!(refused, Err(ProposeError::NotLeader { .. })),
        "{refused:?}"
    );
    cluster.start(&others[0]).await;
    let next = cluster.leader().await;
    cluster
        .node(&next)
        .propose(vec![put_node("n")], soon())
        .await
        .expect("two of three are a quorum");
}

/// A replica without leader contact runs a pre-vote first. So its term stays the same, however long
/// it is isolated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn an_isolated_replica_does_not_raise_its_term() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let third = cluster
        .replicas
        .keys()
        .find(|name| **name != leader && **name != follower)
        .expect("there are three replicas")
        .clone();
    let term = cluster.node(&leader).status().await.term;
    cluster.kill(&leader);
    cluster.kill(&third);
    // Without pre-vote it would start ten elections.
    let alone = Instant::now() + cluster.config(&follower).timings.election_max * 10;
    let mut revision = cluster.node(&follower).subscribe();
    drop(tokio::time::timeout_at(alone.into(), revision.changed()).await);
    assert_eq!(cluster.node(&follower).status().await.term, term);
    cluster.start(&leader).await;
    cluster.start(&third).await;
    cluster.ready().await;
    cluster.agree().await;
}

/// A follower that restarts while the others have a leader does not cause an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_follower_does_not_depose_the_leader() {
    let mut cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let term = cluster.node(&leader).status().await.term;
    for _ in 0..3 {
        let follower = cluster.follower().await;
        cluster.kill(&follower);
        cluster
            .node(&leader)
            .propose(vec![put_node(&follower)], soon())
            .await
            .expect("two of three are a quorum");
        cluster.start(&follower).await;
        cluster
            .node(&follower)
            .ready(soon())
            .await
            .expect("the replica catches up");
    }
    assert_eq!(
        (
            cluster.leader().await,
            cluster.node(&leader).status().await.term
        ),
        (leader, term)
    );
}

fn snapshots_often(config: &mut NodeConfig) {
    config.snapshots.entries = 20;
    config.snapshots.keep_entries = 0;
    config.snapshots.keep_files = 1;
}

/// A command with a Node whose labels take about 1,800 bytes.
fn large_node(name: &str) -> Command {
    let labels = (0..20)
        .map(|n| {
            (
                format!("example.com/label-{n}").into(),
                "x".repeat(60).into(),
            )
        })
        .collect();
    let put = PutNode {
        name: name.into(),
        uid: name.into(),
        labels,
        ready: true,
        capacity: None,
        kubelet: Kubelet::Ready,
    };
    Command {
        source: Source::Api,
        only_in_term: None,
        action: Action::from(put),
    }
}

/// Bytes a second that are enough for heartbeats. The snapshot of [`behind_a_slow_link`] then takes
/// most of a minute.
pub const TRICKLE: u64 = 8_000;

/// A cluster with a follower that is down and needs a snapshot, over a link that needs three
/// election timeouts for it.
pub async fn behind_a_slow_link() -> (Cluster, String, String) {
    let mut cluster = Cluster::linked(3, snapshots_often).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.kill(&follower);
    for n in 0..200 {
        let put = large_node(&format!("n{n}"));
        cluster
            .node(&leader)
            .propose(vec![put], soon())
            .await
            .expect("two of three are a quorum");
    }
    let give_up = soon();
    while cluster.node(&leader).status().await.purged < Some(150) {
        assert!(
            Instant::now() < give_up,
            "the log is purged: {:?}",
            cluster.node(&leader).status().await
        );
        tokio::task::yield_now().await;
    }
    let files =
        std::fs::read_dir(cluster.data_dir(&leader).join("snapshots")).expect("the path exists");
    let sizes = files.map(|file| {
        file.expect("the path exists")
            .metadata()
            .expect("the path exists")
            .len()
    });
    let patience = u64::try_from(cluster.config(&follower).timings.election_max.as_millis())
        .expect("the timeout is short");
    cluster.links[&follower]
        .0
        .slow(sizes.max().expect("there is a snapshot") * 1_000 / (patience * 3));
    (cluster, leader, follower)
}

/// An idle leader is not deposed while it sends a snapshot for longer than two election timeouts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_long_snapshot_does_not_depose_the_leader() {
    let (mut cluster, leader, follower) = behind_a_slow_link().await;
    let term = cluster.node(&leader).status().await.term;
    let began = Instant::now();
    cluster.start(&follower).await;
    let applied = cluster.node(&leader).applied_index();
    let give_up = soon();
    while cluster.node(&follower).applied_index() < applied {
        assert!(
            Instant::now() < give_up,
            "the snapshot does not arrive: {:?}",
            cluster.node(&follower).status().await
        );
        tokio::task::yield_now().await;
    }
    let took = began.elapsed();
    assert!(
        took > cluster.config(&follower).timings.election_max * 2,
        "{took:?}: too short to show anything"
    );
    assert_eq!(
        (
            cluster.leader().await,
            cluster.node(&leader).status().await.term
        ),
        (leader, term)
    );
    cluster.links[&follower].0.slow(0);
    cluster.agree().await;
}

/// An entry is committed even if sending it takes longer than an election timeout on every link,
/// and the leader is not deposed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_large_entry_arrives_over_slow_links() {
    let cluster = Cluster::linked(3, |_| {}).await;
    let leader = cluster.leader().await;
    let node = cluster.node(&leader);
    let term = cluster.node(&leader).status().await.term;
    let large: Vec<Command> = (0..250).map(|n| large_node(&format!("n{n}"))).collect();
    let bytes = 250 * 20 * 90;
    for (link, _) in cluster.links.values() {
        link.slow(bytes / 2);
    }
    let began = Instant::now();
    let done = node
        .propose(large, Instant::now() + Duration::from_secs(20))
        .await
        .expect("the entry arrives");
    let took = began.elapsed();
    assert!(
        took > cluster.config(&leader).timings.election_max,
        "{took:?}: too short to show anything"
    );
    assert!(done.outcomes.iter().all(Result::is_ok));
    assert_eq!(
        (cluster.leader().await, node.status().await.term),
        (leader.clone(), term)
    );
    for (link, _) in cluster.links.values() {
        link.slow(0);
    }
    cluster.agree().await;
}

/// A follower that is receiving a snapshot keeps getting heartbeats, and counts towards the
/// leader's quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_follower_counts_for_the_quorum_while_it_is_sent_a_snapshot() {
    let (mut cluster, leader, follower) = behind_a_slow_link().await;
    let third = cluster
        .replicas
        .keys()
        .find(|name| **name != leader)
        .expect("another replica is running")
        .clone();
    cluster.kill(&third);
    let node = cluster.node(&leader).clone();
    let mut leadership = node.leadership();
    let over = leadership.wait_for(Option::is_none);
    tokio::time::timeout_at(soon().into(), over)
        .await
        .expect("it stops leading in time")
        .expect("the replica is running");
    let term = node.status().await.term;
    cluster.start(&follower).await;
    let again = leadership.wait_for(Option::is_some);
    let again = *tokio::time::timeout_at(soon().into(), again)
        .await
        .expect("it leads again in time")
        .expect("the replica is running");
    assert_eq!(again, Some(term));
    assert!(
        cluster.node(&follower).applied_index() < node.applied_index(),
        "the snapshot is still on its way"
    );
    cluster.links[&follower].0.slow(0);
    cluster.agree().await;
}

/// The caller of a leadership transfer is cancelled before it finishes. The leader keeps leading.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn a_cancelled_leadership_transfer_ends() {
    let (mut cluster, leader, follower) = behind_a_slow_link().await;
    cluster.links[&follower].0.slow(TRICKLE);
    cluster.start(&follower).await;
    cluster
        .wait_phase(&follower, |phase| *phase == Phase::Member)
        .await;
    let node = cluster.node(&leader).clone();
    // The transfer waits for the follower to catch up.
    let asking = tokio::spawn({
        let node = node.clone();
        let follower = follower.clone();
        async move { node.transfer_leadership(Some(&follower), soon()).await }
    });
    let give_up = soon();
    // The leader takes no proposals during the transfer.
    let taken = async || node.propose_here(vec![put_node("n")], soon()).await.is_ok();
    while taken().await {
        assert!(
            Instant::now() < give_up && !asking.is_finished(),
            "the transfer begins"
        );
    }
    asking.abort();
    node.propose(vec![put_node("m")], soon())
        .await
        .expect("the leader leads on");
}

/// In an idle cluster, a voter that is down has as long a log as any other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: .ci/run runs it"]
async fn leadership_is_not_transferred_to_a_voter_that_is_down() {
    for which in 0..2 {
        let mut cluster = Cluster::formed(3).await;
        cluster.agree().await;
        let leader = cluster.leader().await;
        let mut others: Vec<String> = cluster
            .replicas
            .keys()
            .filter(|name| **name != leader)
            .cloned()
            .collect();
        others.sort_by_key(|name| cluster.node(name).id());
        let down = others.remove(which);
        cluster
            .replicas
            .remove(&down)
            .expect("it is running")
            .shutdown()
            .await;
        let refused = cluster
            .node(&leader)
            .transfer_leadership(Some(&down), soon())
            .await;
        assert_eq!(
            refused,
            Err(MemberError::Refused {
                why: format!("{down} is unreachable")
            })
        );
        cluster
            .node(&leader)
            .transfer_leadership(None, soon())
            .await
            .expect("the other voter takes over");
        assert_eq!(cluster.leader().await, others[0]);
    }
}
