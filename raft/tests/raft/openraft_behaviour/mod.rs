//! The behaviour of openraft 0.9.25 that this crate relies on or works around. If a test fails with
//! a new version of openraft, review the code that it names.

mod fixture;

use std::sync::Arc;
use std::time::Instant;

use holdfast_raft::types::{Member, SnapshotFile, TypeConfig};
use openraft::raft::{AppendEntriesResponse, VoteRequest};
use openraft::{
    ChangeMembers, Config, Membership, Raft, Snapshot, SnapshotMeta, StoredMembership, Vote,
};

use self::fixture::{
    Call, ELECTION, Peers, Shared, Snapshots, append, config, id, leader, members, never_reaches,
    reaches, start, write,
};
use crate::cluster::soon;

/// `Engine::handle_vote_req` honours a leader's lease while the vote for it is committed.
/// `LogStore::read_vote` returns no vote as committed, so a replica that has just started has to
/// honour the lease by itself (`PreVote::has_just_started`).
#[tokio::test]
async fn a_leader_lease_is_honoured_while_its_vote_is_committed() {
    let shared = Shared::new();
    let raft = start(&shared, config()).await;
    raft.append_entries(append(1, 0..3))
        .await
        .expect("the append succeeds");
    let ask = || VoteRequest::new(Vote::new(2, 3), Some(id(1, 100)));
    assert!(
        !raft
            .vote(ask())
            .await
            .expect("openraft is running")
            .vote_granted,
        "it has promised not to vote for another than 2"
    );
    raft.shutdown().await.expect("openraft stops");
    let raft = start(&shared, config()).await;
    assert!(
        !raft
            .vote(ask())
            .await
            .expect("openraft is running")
            .vote_granted,
        "it keeps the promise after a restart"
    );
    raft.shutdown().await.expect("openraft stops");
    shared.log().vote = Some(Vote::new(1, 2));
    let raft = start(&shared, config()).await;
    assert!(
        raft.vote(ask())
            .await
            .expect("openraft is running")
            .vote_granted
    );
}

/// `Engine::startup` lets a replica that led when it stopped resume leading in the same term. So
/// `LogStore::read_vote` returns no vote as committed.
#[tokio::test]
async fn a_leader_that_restarts_leads_at_once() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    let term = raft.metrics().borrow().current_term;
    write(&raft, 1).await;
    raft.shutdown().await.expect("openraft stops");
    let asked = shared.count(&Call::RequestVote(term + 1));
    let raft = start(&shared, config()).await;
    let metrics = reaches(&raft, "this replica leads", |metrics| {
        metrics.current_leader == Some(1)
    })
    .await;
    assert_eq!(
        (
            metrics.current_term,
            shared.count(&Call::RequestVote(term + 1))
        ),
        (term, asked)
    );
}

/// openraft stores a vote before it grants it. So no replica votes twice in a term, whenever it is
/// killed.
#[tokio::test]
async fn a_vote_is_stored_before_it_is_granted() {
    let shared = Shared::new();
    let raft = start(&shared, config()).await;
    assert!(
        raft.vote(VoteRequest::new(Vote::new(2, 3), None))
            .await
            .expect("openraft is running")
            .vote_granted
    );
    assert_eq!(shared.log().vote, Some(Vote::new(2, 3)));
    raft.shutdown().await.expect("openraft stops");
    let raft = start(&shared, config()).await;
    assert!(
        !raft
            .vote(VoteRequest::new(Vote::new(2, 2), None))
            .await
            .expect("openraft is running")
            .vote_granted,
        "it remembers its vote"
    );
}

/// `FollowingHandler::install_full_snapshot` purges the log while the snapshot is being installed.
/// So `PeerService` gives the snapshot its final name before it hands it to openraft.
#[tokio::test]
async fn the_log_is_purged_before_a_snapshot_is_installed() {
    let shared = Shared::new();
    let raft = start(&shared, config()).await;
    raft.append_entries(append(1, 0..3))
        .await
        .expect("the append succeeds");
    let membership = Membership::new(vec![members().into_keys().collect()], members());
    let meta = SnapshotMeta {
        last_log_id: Some(id(1, 100)),
        last_membership: StoredMembership::new(Some(id(1, 0)), membership),
        snapshot_id: "100".to_owned(),
    };
    let snapshot = Snapshot {
        meta,
        snapshot: Box::new(SnapshotFile {
            path: "none".into(),
        }),
    };
    // The fixture's ledger waits for the purge before it installs the snapshot.
    raft.install_full_snapshot(Vote::new_committed(1, 2), snapshot)
        .await
        .expect("the snapshot is installed");
    assert_eq!(
        (shared.log().purged, shared.ledger().applied),
        (Some(id(1, 100)), Some(id(1, 100)))
    );
}

/// A follower acknowledges entries once the log has reported by `LogFlushed::log_io_completed` that
/// they are on disk.
#[tokio::test]
async fn entries_are_acknowledged_once_they_are_on_disk() {
    let shared = Shared::new();
    let raft = start(&shared, config()).await;
    raft.append_entries(append(1, 0..1))
        .await
        .expect("the append succeeds");
    shared.holds_back.send_replace(true);
    let mut answer = tokio::spawn({
        let raft = raft.clone();
        async move { raft.append_entries(append(1, 1..3)).await }
    });
    let give_up = soon();
    while shared.log().flushed.is_empty() {
        assert!(Instant::now() < give_up, "the entries are appended");
        tokio::task::yield_now().await;
    }
    assert!(tokio::time::timeout(ELECTION, &mut answer).await.is_err());
    shared
        .log()
        .flushed
        .drain(..)
        .for_each(|flushed| flushed.log_io_completed(Ok(())));
    let answer = answer
        .await
        .expect("no panic")
        .expect("openraft is running");
    assert!(matches!(answer, AppendEntriesResponse::Success));
}

/// A leader counts itself for the quorum only once its own entries are on disk. One other replica
/// that has them is not enough.
#[tokio::test]
async fn a_leader_counts_itself_once_its_entries_are_on_disk() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    let applied = shared.ledger().applied;
    shared.peers.send_replace(Peers::OneFollows);
    shared.holds_back.send_replace(true);
    let writing = tokio::spawn({
        let raft = raft.clone();
        async move { write(&raft, 1).await }
    });
    assert!(never_reaches(&raft, |metrics| metrics.last_applied > applied).await);
    shared
        .log()
        .flushed
        .drain(..)
        .for_each(|flushed| flushed.log_io_completed(Ok(())));
    writing.await.expect("the entry is committed");
}

/// `RaftCore::handle_tick_election` never ends the term of a leader that reaches no other replica.
/// So `LeaderLease` ends it.
#[tokio::test]
async fn an_isolated_leader_does_not_step_down() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    shared.peers.send_replace(Peers::Unreachable);
    assert!(never_reaches(&raft, |metrics| metrics.current_leader != Some(1)).await);
}

/// Without `Config::enable_elect`, openraft does not start an election by itself. So `PreVote`
/// decides.
#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn without_its_timer_openraft_starts_an_election_only_when_triggered() {
    let with_timer = Shared::new();
    let without_timer = Shared::new();
    for shared in [&with_timer, &without_timer] {
        let raft = start(shared, config()).await;
        raft.append_entries(append(1, 0..3))
            .await
            .expect("the append succeeds");
        raft.shutdown().await.expect("openraft stops");
    }
    let silent = start(&without_timer, config()).await;
    let standing = start(
        &with_timer,
        Config {
            enable_elect: true,
            ..config()
        },
    )
    .await;
    reaches(&standing, "it stands for election", |metrics| {
        metrics.current_term > 1
    })
    .await;
    assert!(never_reaches(&silent, |metrics| metrics.current_term > 1).await);
}

/// `ReplicationCore::send_log_entries` gives up an append that takes longer than a heartbeat, and
/// sends the same entries again. So `PeerNetwork` sends a large append by a task of its own.
#[tokio::test]
async fn an_append_times_out_after_a_heartbeat() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    shared.peers.send_replace(Peers::Hang);
    let before = shared.count(&Call::Append(2));
    let writing = tokio::spawn(async move { write(&raft, 1).await });
    shared.called(Call::Append(2), before + 3).await;
    writing.abort();
}

/// A leader with a snapshot, and a learner that needs it.
async fn leader_with_a_snapshot_to_send(shared: &Arc<Shared>, peers: Peers) -> Raft<TypeConfig> {
    let raft = leader(shared).await;
    write(&raft, 20).await;
    raft.trigger()
        .snapshot()
        .await
        .expect("openraft is running");
    reaches(&raft, "there is a snapshot", |metrics| {
        metrics.snapshot.is_some()
    })
    .await;
    raft.trigger()
        .purge_log(15)
        .await
        .expect("openraft is running");
    reaches(&raft, "the log is purged", |metrics| {
        metrics.purged.is_some()
    })
    .await;
    shared.peers.send_replace(peers);
    // The learner has no entries.
    let learner = raft.clone();
    tokio::spawn(async move { learner.add_learner(4, Member::default(), false).await });
    raft
}

/// `ReplicationHandler::send_to_target` sends no heartbeats to a peer that is being sent a
/// snapshot. So `PeerNetwork` sends them.
#[tokio::test]
async fn a_peer_that_is_sent_a_snapshot_is_sent_nothing_else() {
    let shared = Shared::new();
    let raft = leader_with_a_snapshot_to_send(&shared, Peers::Lack).await;
    shared.called(Call::SendSnapshot, 1).await;
    let before = shared.count(&Call::Append(4));
    for beat in 1..=10 {
        let heard = shared.count(&Call::Append(2));
        raft.trigger()
            .heartbeat()
            .await
            .expect("openraft is running");
        shared.called(Call::Append(2), heard + 1).await;
        assert_eq!(
            shared.count(&Call::Append(4)),
            before,
            "at heartbeat {beat}"
        );
    }
}

/// `ReplicationCore::main` waits before it sends again to a peer that was unreachable, and after no
/// other error. So `PeerNetwork` reports every error of a snapshot transfer as `Unreachable`.
#[tokio::test]
async fn openraft_waits_only_after_unreachable() {
    let shared = Shared::new();
    let _raft = leader_with_a_snapshot_to_send(&shared, Peers::FailSnapshots).await;
    shared.called(Call::SendSnapshot, 5).await;
    assert_eq!(shared.count(&Call::Backoff), 0);
    shared.peers.send_replace(Peers::Unreachable);
    shared.called(Call::Backoff, 1).await;
}

/// `sm::Worker::build_snapshot` stops openraft permanently if a snapshot cannot be taken. So
/// `SnapshotBuilder` never fails.
#[tokio::test]
async fn openraft_stops_if_a_snapshot_cannot_be_taken() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    shared.snapshots.send_replace(Snapshots::Failed);
    raft.trigger()
        .snapshot()
        .await
        .expect("openraft is running");
    reaches(&raft, "openraft stops", |metrics| {
        metrics.running_state.is_err()
    })
    .await;
}

/// `Engine::finish_building_snapshot` ignores a snapshot that is not newer than the one it knows.
/// So `SnapshotBuilder` may return an older one if it fails.
#[tokio::test]
async fn a_snapshot_that_is_not_newer_is_ignored() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    shared.snapshots.send_replace(Snapshots::Empty);
    // openraft takes a second snapshot only after it has been notified of the first.
    let give_up = soon();
    while shared.count(&Call::Build) < 2 {
        assert!(Instant::now() < give_up, "a second snapshot is taken");
        raft.trigger()
            .snapshot()
            .await
            .expect("openraft is running");
        tokio::task::yield_now().await;
    }
    assert_eq!(raft.metrics().borrow().snapshot, None);
    write(&raft, 1).await;
}

/// `ReplicationCore::stream_snapshot` stops openraft permanently if a leader has no snapshot to
/// send. So `SnapshotDir` returns a broken one until there is another.
#[tokio::test]
async fn openraft_stops_if_a_leader_has_no_snapshot_to_send() {
    let shared = Shared::new();
    shared.snapshots.send_replace(Snapshots::Gone);
    let raft = leader_with_a_snapshot_to_send(&shared, Peers::Lack).await;
    reaches(&raft, "openraft stops", |metrics| {
        metrics.running_state.is_err()
    })
    .await;
}

/// With this `Config::snapshot_policy` and this `Config::max_in_snapshot_log_to_keep`, openraft
/// purges the log only on request. So `SnapshotSchedule` says how far.
#[tokio::test]
async fn the_log_is_purged_only_on_request() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 20).await;
    raft.trigger()
        .snapshot()
        .await
        .expect("openraft is running");
    reaches(&raft, "there is a snapshot", |metrics| {
        metrics.snapshot.is_some()
    })
    .await;
    write(&raft, 20).await;
    assert_eq!(shared.count(&Call::Purge), 0);
    raft.trigger()
        .purge_log(10)
        .await
        .expect("openraft is running");
    reaches(&raft, "the log is purged", |metrics| {
        metrics.purged.is_some_and(|id| id.index == 10)
    })
    .await;
}

/// `Raft::add_learner` calls a learner up to date that lacks up to
/// `Config::replication_lag_threshold` entries, which may be all entries of a short log. So
/// `MemberChanger` waits until a member has every entry.
#[tokio::test]
async fn an_empty_learner_counts_as_up_to_date() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 20).await;
    shared.peers.send_replace(Peers::OneFollows);
    let adding = tokio::spawn({
        let raft = raft.clone();
        async move { raft.add_learner(4, Member::default(), true).await }
    });
    let added = tokio::time::timeout_at(soon().into(), adding)
        .await
        .expect("openraft does not wait for the learner")
        .expect("no panic");
    added.expect("the learner is added");
    let metrics = raft.metrics().borrow().clone();
    assert_eq!(
        metrics.replication.expect("this replica leads")[&4],
        None,
        "the learner has never answered"
    );
}

/// `ReplicationHandler::append_membership` ends the replication to a member before it has the entry
/// that removes it. So `RemovalCheck` asks the others.
#[tokio::test]
async fn a_member_is_not_sent_the_entry_that_removes_it() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    let removed = raft
        .change_membership(ChangeMembers::RemoveVoters([3].into()), false)
        .await;
    let removed = removed.expect("two of three are a quorum").log_id.index;
    write(&raft, 3).await;
    assert!(shared.last_sent(2) >= Some(removed), "the others get it");
    assert!(
        shared.last_sent(3) < Some(removed),
        "{:?} of {removed}",
        shared.last_sent(3)
    );
}

/// `StorageHelper::get_initial_state` does not install a snapshot that is newer than the ledger. So
/// `open_store` does. With debug assertions, openraft panics there instead.
#[tokio::test]
async fn a_ledger_behind_its_snapshot_is_left_behind() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 5).await;
    raft.trigger()
        .snapshot()
        .await
        .expect("openraft is running");
    reaches(&raft, "there is a snapshot", |metrics| {
        metrics.snapshot.is_some()
    })
    .await;
    raft.shutdown().await.expect("openraft stops");
    shared.ledger().applied = None;
    let raft = start(&shared, config()).await;
    never_reaches(&raft, |metrics| metrics.last_applied.is_some()).await;
    assert_eq!(
        (shared.count(&Call::Install), shared.ledger().applied),
        (0, None)
    );
}

/// A leader's heartbeats do not renew the lease that binds its own vote
/// (`VoteHandler::update_vote`). So `LeadershipTransfer` gets its vote for the successor at once,
/// and `PeerService` gives up the lease with every vote.
#[tokio::test]
async fn a_leader_that_is_followed_votes_for_another() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    let term = raft.metrics().borrow().current_term;
    let ask = || VoteRequest::new(Vote::new(term + 1, 3), Some(id(term, u64::MAX / 2)));
    let give_up = soon();
    while !raft
        .vote(ask())
        .await
        .expect("openraft is running")
        .vote_granted
    {
        assert!(Instant::now() < give_up, "its promise runs out");
        write(&raft, 1).await;
    }
}

/// `ReplicationHandler::update_matching` asserts that a partial success names an entry. So
/// `PeerNetwork` never answers entries with the answer to an empty append from the beginning of the
/// log.
#[tokio::test]
#[cfg_attr(not(debug_assertions), ignore = "it is a debug assertion")]
async fn openraft_stops_at_a_partial_success_without_an_entry() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    shared.peers.send_replace(Peers::TakeNothing);
    drop(raft.add_learner(4, Member::default(), false).await);
    let mut metrics = raft.metrics();
    let stopped = metrics.wait_for(|metrics| metrics.running_state.is_err());
    assert!(
        tokio::time::timeout_at(soon().into(), stopped)
            .await
            .is_ok(),
        "openraft goes on"
    );
}
