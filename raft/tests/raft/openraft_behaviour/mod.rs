//! The behaviour of openraft that this crate relies on or works around. If a test fails with
//! a new version of openraft, review the code that it names.

mod fixture;

use std::sync::Arc;
use std::time::Instant;

use holdfast_raft::types::{Member, Vote};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::VoteRequest;
use openraft::{ChangeMembers, Config, ServerState};

use self::fixture::{
    Call, ELECTION, Peers, Raft, Shared, Snapshots, append, config, id, leader, millis,
    never_reaches, reaches, start, try_start, write,
};
use crate::cluster::soon;

/// `Engine::handle_vote_req` ignores the lease of a leader that has consented to the election. So
/// `Voter` alone decides on the lease, on a follower and on the leader.
#[tokio::test]
async fn a_leaders_consent_overrides_its_lease() {
    let follower = start(&Shared::new(), config()).await;
    let appended = follower.append_entries(append(1, 0..3)).await;
    assert!(matches!(appended, Ok(Ok(_))));

    for raft in [follower, leader(&Shared::new()).await] {
        let own = raft.with_raft_state(|state| *state.vote_ref()).await;
        for consent in [None, Some(own.expect("openraft is running"))] {
            let mut request = VoteRequest::new(Vote::new(9, 3), Some(id(8, 100)));
            request.leadership_transfer_from = consent;
            let response = raft.vote(request).await.expect("openraft is running");
            assert_eq!(response.vote_granted, consent.is_some());
        }
    }
}

/// openraft's own lease lasts for `Config::election_timeout_max`, and a leader without it takes no
/// entries. It knows no keep-alives, so `raft_config` makes it endless.
#[tokio::test]
async fn a_leader_without_openrafts_lease_refuses_entries() {
    let shared = Shared::new();
    let short_lease = Config {
        election_timeout_max: millis(ELECTION) + 1,
        ..config()
    };
    let raft = start(&shared, short_lease).await;
    raft.initialize(fixture::members())
        .await
        .expect("the log is empty");
    reaches(&raft, "it leads", |metrics| metrics.last_applied.is_some()).await;

    shared.peers.send_replace(Peers::Unreachable);
    assert!(never_reaches(&raft, |metrics| metrics.current_leader != Some(1)).await);

    let written = raft.client_write(Vec::new().into()).await;
    assert!(matches!(
        written,
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))
    ));
}

/// The ledger of a restarted leader may lack entries that it has acknowledged, and its log entries
/// that it has replicated. So it must not resume its term (`Engine::startup`).
#[tokio::test]
async fn a_leader_that_restarts_is_a_follower() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    write(&raft, 1).await;
    raft.shutdown().await.expect("openraft stops");

    let raft = start(&shared, config()).await;
    reaches(&raft, "it follows", |metrics| {
        metrics.state == ServerState::Follower
    })
    .await;
    assert!(never_reaches(&raft, |metrics| metrics.current_leader.is_some()).await);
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

/// A follower acknowledges entries once the log has reported that they are on disk. A heartbeat does
/// not wait for that.
#[tokio::test]
async fn entries_are_acknowledged_once_they_are_on_disk() {
    let shared = Shared::new();
    let raft = start(&shared, config()).await;
    raft.append_entries(append(1, 0..1))
        .await
        .expect("openraft is running")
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

    let heartbeat = tokio::time::timeout_at(give_up.into(), raft.append_entries(append(1, [])));
    assert!(matches!(heartbeat.await, Ok(Ok(Ok(_)))));
    assert!(tokio::time::timeout(ELECTION, &mut answer).await.is_err());

    for flushed in std::mem::take(&mut shared.log().flushed) {
        flushed.io_completed(Ok(()));
    }
    assert!(matches!(answer.await, Ok(Ok(Ok(_)))));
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
        .for_each(|flushed| flushed.io_completed(Ok(())));
    writing.await.expect("the entry is committed");
}

/// A quorum need not include the leader, which then applies an entry before its own sync. If the
/// log has another entry in that place after a restart, openraft does not start. So `Unsynced`
/// holds the entry back.
#[tokio::test]
async fn entries_are_applied_before_they_are_on_this_disk() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    shared.holds_back.send_replace(true);
    write(&raft, 1).await;
    assert_eq!(shared.log().flushed.len(), 1);
    raft.shutdown().await.expect("openraft stops");

    let applied = shared.ledger().applied.expect("an entry is applied");
    shared.ledger().applied = Some(id(applied.leader_id.term + 1, applied.index));
    assert!(try_start(&shared, config()).await.is_err());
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
            .expect("openraft is running")
            .expect("the append succeeds");
        raft.shutdown().await.expect("openraft stops");
    }
    let silent = start(&without_timer, config()).await;
    let standing = start(
        &with_timer,
        Config {
            enable_elect: true,
            election_timeout_max: millis(ELECTION) + 1,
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

/// `StreamState::next_range` follows a commit with an append without entries. So `Peer` delays that
/// one.
#[tokio::test]
async fn each_commit_costs_an_append() {
    let shared = Shared::new();
    let raft = leader(&shared).await;
    raft.runtime_config().heartbeat(false);

    for _ in 0..5 {
        let before = shared.count(&Call::EmptyAppend(2));
        write(&raft, 1).await;
        shared.called(Call::EmptyAppend(2), before + 1).await;
    }
}

/// A leader with a snapshot, and a learner that needs it.
async fn leader_with_a_snapshot_to_send(shared: &Arc<Shared>, peers: Peers) -> Raft {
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

/// `Engine::on_building_snapshot_done` ignores a snapshot that is not newer than the one it knows.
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
    assert_eq!(raft.metrics().borrow_watched().snapshot, None);
    write(&raft, 1).await;
}

/// `SnapshotTransmitter` stops openraft permanently if a leader has no snapshot to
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
