//! An old build meets data or a Raft cluster with a cluster version that it does not support.

use std::fs;
use std::path::Path;

use holdfast_api::v1::{MemberReplaceRequest, SnapshotRequest};
use holdfast_api::{Client, ClientError};
use holdfast_statemachine::Action;
use holdfast_statemachine::command::RaiseRules;
use holdfast_test_support::eventually;

use crate::next::{Mixed, NEXT, PRESENT, next_build, present_build};

/// A cluster that runs only the next build, at its cluster version.
async fn at_next_rules() -> Mixed {
    let next = next_build();
    let mut mixed = Mixed::formed().await;
    mixed.give(PRESENT).await;
    for number in 0..3 {
        mixed.restart(number, next.clone()).await;
    }
    mixed.raised(NEXT).await;
    mixed.give(NEXT).await;
    mixed
}

/// The names in a replica's directory and in `snapshots/`. The log and sled may begin new files, so
/// theirs are left out.
fn names(data: &Path) -> Vec<String> {
    let list = |dir: &Path| -> Vec<String> {
        let items = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        items
            .map(|item| item.expect("an entry").path().display().to_string())
            .collect()
    };
    let mut names = list(data);
    names.extend(list(&data.join("snapshots")));
    names.sort();
    names
}

/// Waits until a replica has ended by itself, and asserts that it gave the reason. `before` is the
/// length of its earlier log.
async fn assert_refused(mixed: &mut Mixed, number: usize, before: usize) -> String {
    let ended = mixed.group.ended(number).await;
    let said = mixed.group.log(number)[before..].to_owned();
    let parts = [
        &format!("supports cluster version {PRESENT}"),
        &format!("is at cluster version {NEXT}"),
        "run a newer build",
    ];
    assert!(
        !ended.success() && parts.iter().all(|text| said.contains(text)),
        "{ended}: {said}"
    );
    assert!(!said.contains("panicked"), "{said}");
    said
}

/// Starts this build on the data of a replica that is down. It refuses, and the next build goes on
/// with the data.
async fn refused(mixed: &mut Mixed, number: usize, place: &str) {
    let data = mixed.group.replicas[number].data.clone();
    let before = names(&data);
    let said = mixed.group.log(number).len();
    mixed.group.replicas[number].program = present_build();
    mixed.group.start(number);
    let said = assert_refused(mixed, number, said).await;
    assert!(said.contains(place), "{place}: {said}");
    assert_eq!(names(&data), before, "nothing is set aside: {said}");
    mixed.group.replicas[number].program = next_build();
    mixed.group.start(number);
    mixed.give(NEXT).await;
    mixed.assert_equal(NEXT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_build_that_does_not_know_the_rules_leaves_the_data_alone() {
    next_build();
    let mut mixed = at_next_rules().await;
    let down = (mixed.group.leader().await + 1) % 3;
    let data = mixed.group.replicas[down].data.clone();
    mixed.stop(down).await;
    refused(&mut mixed, down, &format!("the data in {}", data.display())).await;

    // The store is lost, and the newest snapshot is at the newer cluster version.
    let taken = mixed
        .group
        .client_of(down)
        .snapshot(SnapshotRequest {})
        .await;
    taken.expect("a replica that runs takes one");
    mixed.stop(down).await;
    fs::remove_dir_all(data.join("ledger")).expect("removes");
    refused(&mut mixed, down, "the snapshot ").await;
}

/// An old build finds an unapplied entry that raises the cluster version.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_build_stops_at_an_entry_that_raises_the_rules() {
    let next = next_build();
    let mut mixed = Mixed::formed().await;
    mixed.give(PRESENT).await;
    mixed.assert_equal(PRESENT).await;
    // No leader proposes a cluster version that a member does not support. Here the members act as
    // if they were downgraded right after they had reported their supported versions.
    let leader = mixed
        .end_leader_by(Action::RaiseRules(RaiseRules { to: NEXT }))
        .await;
    assert_refused(&mut mixed, leader, 0).await;
    // The next leader has the entry, too, and ends when it applies it. The last replica cannot lead
    // alone.
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let next_leader = eventually("another ends", async || {
        others.into_iter().find(|one| !mixed.group.runs(*one))
    })
    .await;
    assert_refused(&mut mixed, next_leader, 0).await;
    // At least the first leader has the entry in its log, so this build refuses to start on it.
    let before = mixed.group.log(leader).len();
    mixed.group.start(leader);
    assert_refused(&mut mixed, leader, before).await;
    for number in 0..3 {
        mixed.group.kill(number);
        mixed.group.replicas[number].program.clone_from(&next);
        mixed.group.start(number);
    }
    mixed.group.leader().await;
    mixed.raised(NEXT).await;
    mixed.give(NEXT).await;
    mixed.assert_equal(NEXT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_does_not_know_the_rules_does_not_join() {
    let next = next_build();
    let mut mixed = at_next_rules().await;
    let lost = (mixed.group.leader().await + 1) % 3;
    mixed.group.kill(lost);
    fs::remove_dir_all(&mixed.group.replicas[lost].data).expect("removes");
    mixed.group.replicas[lost].program = present_build();
    mixed.group.start(lost);
    eventually("it says that it is to be replaced", async || {
        let status = mixed.group.status(lost).await.ok()?;
        status
            .warnings
            .iter()
            .any(|text| text.contains("holdfast member replace"))
            .then_some(())
    })
    .await;
    let name = mixed.group.replicas[lost].name.clone();
    let others: Vec<_> = (0..3).filter(|number| *number != lost).collect();
    let others = Client::new(
        others
            .iter()
            .map(|number| &mixed.group.replicas[*number].address),
    );
    let others = others
        .expect("good endpoints")
        .with_timeout(std::time::Duration::from_secs(30));
    let replace = MemberReplaceRequest {
        name: name.clone(),
        address: String::new(),
    };
    let refused = others
        .member_replace(replace.clone())
        .await
        .expect_err("its build is too old");
    let text =
        format!("{name} supports cluster version {PRESENT}, but the cluster is at version {NEXT}");
    assert!(
        matches!(&refused, ClientError::Refused { .. }) && refused.to_string().contains(&text),
        "{refused:?}"
    );

    mixed.group.kill(lost);
    mixed.group.replicas[lost].program = next;
    mixed.group.start(lost);
    eventually("it is put in its former self's place", async || {
        others.member_replace(replace.clone()).await.ok()
    })
    .await;
    mixed.give(NEXT).await;
    mixed.assert_equal(NEXT).await;
}
