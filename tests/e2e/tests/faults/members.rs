//! Membership changes: from three replicas to five and back, invalid changes, and crashes in the
//! middle.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use holdfast_api::v1::{
    MemberAddRequest, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberRemoveRequest, MemberReplaceRequest, MemberUpdateRequest,
};
use holdfast_api::{Client, ClientError};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, propose, put_pool};
use holdfast_test_support::{eventually, seed};
use rustix::process::Signal;

use crate::load::Load;

/// Elections are quick, because these tests have many.
const QUICK: [&str; 6] = [
    "--heartbeat",
    "100ms",
    "--election-min",
    "600ms",
    "--election-max",
    "1s",
];

/// Waits until these replicas are the voters, wherever one asks.
async fn voters(group: &FaultCluster, numbers: impl IntoIterator<Item = usize>) {
    let expected: BTreeSet<_> = numbers
        .into_iter()
        .map(|number| format!("r{number}"))
        .collect();
    eventually(&format!("{expected:?} are the voters"), async || {
        let members = group
            .client()
            .member_list(MemberListRequest {})
            .await
            .ok()?
            .items;
        let voters: BTreeSet<_> = members
            .into_iter()
            .filter(|it| it.voter)
            .map(|it| it.name)
            .collect();
        (voters == expected).then_some(())
    })
    .await;
}

/// Waits until a removed replica has ended by itself, and asserts that it does not start again.
async fn assert_removed(group: &mut FaultCluster, number: usize) {
    let name = group.replicas[number].name.clone();
    for start in 0..2 {
        let said = group.log(number).len();
        if start == 1 {
            group.start(number);
        }
        let ended = group.ended(number).await;
        let log = group.log(number);
        let said = if start == 0 { &log[..] } else { &log[said..] };
        assert_eq!(ended.code(), Some(1), "{said}");
        assert!(
            said.contains(&format!("{name} was removed from Raft cluster ")),
            "{said}"
        );
    }
    assert!(
        group.replicas[number].data.join("log").exists(),
        "its directory is kept"
    );
}

/// The documented way from three replicas to five, and back. Clients work meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_grows_from_three_to_five_and_shrinks_again() {
    let mut group = FaultCluster::founded(3, 5, &QUICK).await;
    let mut load = Load::start(&group, 2, seed()).await;
    for number in [3, 4] {
        group.start(number);
        let name = format!("r{number}");
        let address = group.replicas[number].address.clone();
        let command = format!("holdfast member add {name} --address {address}");
        eventually("it says how to add it", async || {
            let status = group.status(number).await.ok()?;
            status
                .warnings
                .iter()
                .any(|text| text.contains(&command))
                .then_some(())
        })
        .await;
        let added = group
            .holdfast(&["member", "add", &name, "--address", &address])
            .await
            .expect(0);
        assert!(
            added.line(&name).contains(" no "),
            "it does not vote yet: {added:#?}"
        );
        // A repeated command changes nothing.
        group
            .holdfast(&["member", "add", &name, "--address", &address])
            .await
            .expect(0);
        let promoted = group
            .holdfast(&["member", "promote", &name])
            .await
            .expect(0);
        assert_eq!(
            promoted
                .err
                .contains("4 voters tolerate no more failures (1)"),
            number == 3,
            "{promoted:#?}"
        );
        load.progress().await;
    }
    voters(&group, 0..5).await;
    // Five replicas go on without two, and the new ones count.
    group.kill(0);
    group.kill(1);
    group.leader().await;
    load.progress().await;
    group.start(0);
    group.start(1);
    load.progress().await;
    // First a leader leaves, then a follower.
    let leader = group.leader().await;
    // It is asked itself, and never learns of the change from its log.
    let remove = MemberRemoveRequest {
        name: format!("r{leader}"),
    };
    let client = group.client_of(leader).with_timeout(Duration::from_mins(1));
    let left = client
        .member_remove(remove)
        .await
        .expect("four are left")
        .items;
    assert!(
        left.len() == 4
            && left
                .iter()
                .all(|member| member.name != format!("r{leader}")),
        "{left:?}"
    );
    assert_removed(&mut group, leader).await;
    let next = group.leader().await;
    let follower = (0..5)
        .find(|number| ![leader, next].contains(number))
        .expect("there are five");
    group
        .holdfast(&["member", "remove", &format!("r{follower}")])
        .await
        .expect(0);
    assert_removed(&mut group, follower).await;
    voters(
        &group,
        (0..5).filter(|number| ![leader, follower].contains(number)),
    )
    .await;
    load.progress().await;
    load.stop().await;
    assert_eq!(group.assert_equal_digests().await.len(), 3);
    println!("{:?}", load.check(&group).await);
    // With its directory emptied, a removed replica may be added again.
    fs::remove_dir_all(&group.replicas[leader].data).expect("removes");
    group.start(leader);
    let name = format!("r{leader}");
    let address = group.replicas[leader].address.clone();
    eventually("it is added", async || {
        let added = group
            .holdfast(&["member", "add", &name, "--address", &address])
            .await;
        (added.code == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_would_stop_the_group_is_refused() {
    let mut group = FaultCluster::founded(3, 4, &QUICK).await;
    let leader = group.leader().await;
    let down = (leader + 1) % 3;
    let up = (leader + 2) % 3;
    group.kill(down);
    let last = up;
    let [down, up, leader] = [down, up, leader].map(|number| format!("r{number}"));
    for name in [&up, &leader] {
        let refused = group.holdfast(&["member", "remove", name]).await.expect(1);
        let why = format!(
            "would lose quorum, because it would need 2 of 2 voters: {down} is unreachable"
        );
        assert!(refused.err.contains(&why), "{refused:#?}");
    }
    voters(&group, 0..3).await;
    let address = group.replicas[3].address.clone();
    let refused = group
        .holdfast(&["member", "add", "r3", "--address", &address])
        .await
        .expect(1);
    assert!(
        refused.err.contains("is unreachable") || refused.err.contains(&address),
        "{refused:#?}"
    );
    group
        .holdfast(&["member", "add", "r3", "--address", "nowhere"])
        .await
        .expect(2);
    group.holdfast(&["member", "promote", "r3"]).await.expect(1);
    group.start(3);
    eventually("it listens", async || group.status(3).await.ok()).await;
    let refused = group
        .holdfast(&["member", "add", "other", "--address", &address])
        .await
        .expect(1);
    assert!(refused.err.contains("is named r3"), "{refused:#?}");
    group
        .holdfast(&["member", "add", "r3", "--address", &address])
        .await
        .expect(0);
    group.signal(3, Signal::STOP);
    let refused = group.holdfast(&["member", "promote", "r3"]).await.expect(1);
    assert!(refused.err.contains("r3 is unreachable"), "{refused:#?}");
    group.signal(3, Signal::CONT);
    // A learner does not count for the quorum, so anybody may remove it. The one that is down may
    // go as well.
    group.holdfast(&["member", "remove", "r3"]).await.expect(0);
    group.holdfast(&["member", "remove", &down]).await.expect(0);
    group
        .holdfast(&["member", "remove", &leader])
        .await
        .expect(0);
    let refused = group.holdfast(&["member", "remove", &up]).await.expect(1);
    assert!(refused.err.contains("is the only voter"), "{refused:#?}");
    voters(&group, [last]).await;
}

/// Nobody sends a removed replica its removal, so it has to ask. One of the two is a founder, and
/// one was added.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_removed_while_it_is_down_ends_when_it_starts() {
    let mut group = FaultCluster::founded(3, 4, &QUICK).await;
    let client = Client::new(&group.endpoints()[..3])
        .expect("endpoints")
        .with_timeout(Duration::from_secs(20));
    let address = group.replicas[3].address.clone();
    let founder = (group.leader().await + 1) % 3;
    group.quiescent().await;
    group.kill(founder);
    group.start(3);
    for step in [Step::Add, Step::Promote] {
        eventually("the fourth is a voter", async || {
            step.ask(&client, &address).await.ok()
        })
        .await;
    }
    group.quiescent().await;
    for number in [founder, 3] {
        group.kill(number);
        let remove = MemberRemoveRequest {
            name: format!("r{number}"),
        };
        eventually("it is removed", async || {
            match client.member_remove(remove.clone()).await {
                Ok(_) => Some(()),
                Err(error) => Step::Remove.was_made(&error).then_some(()),
            }
        })
        .await;
        group.start(number);
        assert_removed(&mut group, number).await;
    }
}

/// A replica restarts elsewhere, and the others learn where.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_keeps_its_data_at_another_address() {
    // The address of the fourth replica is free, because that one is never started.
    let mut group = FaultCluster::founded(3, 4, &QUICK).await;
    let moved = (group.leader().await + 1) % 3;
    let name = format!("r{moved}");
    let former = group.status(moved).await.expect("it runs").id;
    let address = group.replicas[3].address.clone();
    let taken = group.replicas[(moved + 1) % 3].address.clone();
    group.quiescent().await;
    group.kill(moved);
    group.replicas[moved].address.clone_from(&address);
    group.replicas[moved].listen.clone_from(&address);
    group.start(moved);
    eventually("it says how to tell the group", async || {
        let status = group.status(moved).await.ok()?;
        let command = format!("holdfast member update {name} --address {address}");
        status
            .warnings
            .iter()
            .any(|text| text.contains(&command))
            .then_some(())
    })
    .await;
    let refused = group
        .holdfast(&["member", "update", &name, "--address", &taken])
        .await
        .expect(1);
    assert!(
        refused
            .err
            .contains(&format!("the replica at {taken} is r")),
        "{refused:#?}"
    );
    let updated = group
        .holdfast(&["member", "update", &name, "--address", &address])
        .await
        .expect(0);
    assert!(updated.line(&name).contains(&address), "{updated:#?}");
    let pool = propose([put_pool("pods", "10.0.0.0/24"), grant("a", "pods", None)]);
    group
        .client()
        .propose_repeatedly(pool)
        .await
        .expect("a group");
    let all = group.assert_equal_digests().await;
    assert_eq!(all.len(), 3);
    assert!(
        all.iter()
            .any(|status| status.name == name && status.id == former)
    );
}

/// Only the replica that has moved reaches a quorum. The other one could forward nothing to it, not
/// even the change of its address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_elected_at_another_address_tells_the_group() {
    let mut group = FaultCluster::founded(3, 4, &QUICK).await;
    group
        .client()
        .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/24")]))
        .await
        .expect("a group");
    group.quiescent().await;
    let leader = group.leader().await;
    let moved = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    let address = group.replicas[3].address.clone();
    group.kill(leader);
    group.kill(moved);
    group.replicas[moved].address.clone_from(&address);
    group.replicas[moved].listen = address;
    group.start(moved);
    let client = group.client_of(other).with_timeout(Duration::from_mins(1));
    client
        .propose_repeatedly(propose([grant("a", "pods", None)]))
        .await
        .expect("it finds its leader");
}

/// A change of the fourth replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Add,
    Promote,
    Update,
    Replace,
    Remove,
}

impl Step {
    const ALL: [Step; 5] = [
        Step::Add,
        Step::Promote,
        Step::Update,
        Step::Replace,
        Step::Remove,
    ];

    /// Does to the replica what the change is about.
    fn prepare(self, group: &mut FaultCluster) {
        match self {
            Step::Add => group.start(3),
            Step::Update => {
                group.kill(3);
                let [moved, spare] = &mut group.replicas[3..] else {
                    unreachable!("there are five")
                };
                std::mem::swap(&mut moved.address, &mut spare.address);
                std::mem::swap(&mut moved.listen, &mut spare.listen);
                group.start(3);
            }
            Step::Replace => {
                group.kill(3);
                fs::remove_dir_all(&group.replicas[3].data).expect("removes");
                group.start(3);
            }
            Step::Promote | Step::Remove => {}
        }
    }

    async fn ask(self, client: &Client, address: &str) -> Result<MemberListResponse, ClientError> {
        let name = "r3".to_owned();
        let address = address.to_owned();
        match self {
            Step::Add => client.member_add(MemberAddRequest { name, address }).await,
            Step::Promote => client.member_promote(MemberPromoteRequest { name }).await,
            Step::Update => {
                client
                    .member_update(MemberUpdateRequest { name, address })
                    .await
            }
            Step::Replace => {
                client
                    .member_replace(MemberReplaceRequest { name, address })
                    .await
            }
            Step::Remove => client.member_remove(MemberRemoveRequest { name }).await,
        }
    }

    /// Whether the answer to a repeated request says that the first one has made the change.
    fn was_made(self, error: &ClientError) -> bool {
        match (self, error) {
            (Step::Remove, ClientError::NotFound { .. }) => true,
            (Step::Replace, ClientError::Refused { why }) => {
                why.contains("there is nothing to replace")
            }
            _ => false,
        }
    }
}

/// Kills the leader in the middle of each change. Repeating the command completes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_in_the_middle_of_a_change_is_harmless() {
    // The fifth one is never started. Its address is free for the fourth.
    let mut group = FaultCluster::founded(3, 5, &QUICK).await;
    let mut load = Load::start(&group, 2, seed()).await;
    for millis in [2, 8, 30] {
        for step in Step::ALL {
            step.prepare(&mut group);
            eventually("it listens", async || group.status(3).await.ok()).await;
            let leader = group.leader().await;
            let address = group.replicas[3].address.clone();
            // The fourth may lead after it was promoted.
            let asked = group
                .client_of(usize::from(leader == 0))
                .with_timeout(Duration::from_secs(4));
            let change = tokio::spawn({
                let address = address.clone();
                async move { step.ask(&asked, &address).await }
            });
            tokio::time::sleep(Duration::from_millis(millis)).await;
            group.kill(leader);
            let first = change.await.expect("no panic");
            group.start(leader);
            let client = Client::new(&group.endpoints()[..3])
                .expect("endpoints")
                .with_timeout(Duration::from_secs(20));
            eventually("the change is complete", async || {
                match step.ask(&client, &address).await {
                    Ok(_) => Some(()),
                    Err(error) => step.was_made(&error).then_some(()),
                }
            })
            .await;
            println!("{step:?}, killed after {millis} ms: {:?}", first.map(drop));
            voters(
                &group,
                0..if matches!(step, Step::Add | Step::Remove) {
                    3
                } else {
                    4
                },
            )
            .await;
            load.progress().await;
        }
        assert_removed(&mut group, 3).await;
        fs::remove_dir_all(&group.replicas[3].data).expect("removes");
    }
    load.stop().await;
    assert_eq!(group.assert_equal_digests().await.len(), 3);
    println!("{:?}", load.check(&group).await);
}
