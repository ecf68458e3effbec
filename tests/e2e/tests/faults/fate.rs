//! Writes with an unknown outcome: the client reports that, and retrying is safe.

use std::time::Duration;

use holdfast_api::v1::{GetSettingsRequest, ListAddressesRequest};
use holdfast_api::{Client, ClientError};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{grant, named, only, propose, put_pool, release};
use holdfast_test_support::{eventually, seed, soak};
use rustix::process::Signal;

use crate::cluster_version::until_raised;
use crate::load::Load;
use crate::proxy::Proxy;

async fn formed_with_pool() -> FaultCluster {
    let group = FaultCluster::formed(3, &[]).await;
    until_raised(&group).await;
    let pool = propose([put_pool("pods", "10.0.0.0/24")]);
    group
        .client()
        .propose_repeatedly(pool)
        .await
        .expect("a group that is formed");
    group
}

/// The addresses that an owner holds.
async fn held_by(client: &Client, owner: &str) -> Vec<String> {
    let request = ListAddressesRequest {
        read: None,
        of: vec![named("Owner", owner)],
    };
    let held = client
        .list_addresses(request)
        .await
        .expect("a group that is whole")
        .items;
    held.into_iter().map(|held| held.address).collect()
}

/// The reply is lost after the write was applied. Repeating the write finds it applied.
#[tokio::test]
async fn a_write_whose_reply_is_lost_is_unknown_and_safe_to_repeat() {
    let group = formed_with_pool().await;
    for number in 0..3 {
        let owner = format!("owner-{number}");
        let proxy = Proxy::to(&group.replicas[number].address).await;
        let client = Client::new([&proxy.address]).expect("a good endpoint");
        // Connect first, so that the cut hits the reply.
        client
            .get_settings(GetSettingsRequest::default())
            .await
            .expect("through the proxy");
        proxy.cut_next_reply();
        let lost = client.propose(propose([grant(&owner, "pods", None)])).await;
        assert!(
            matches!(lost, Err(ClientError::FateUnknown { .. })),
            "{lost:?}"
        );
        assert_eq!(proxy.cuts(), 1);
        let held = held_by(&group.client(), &owner).await;
        let again = client
            .propose(propose([grant(&owner, "pods", None)]))
            .await
            .expect("the proxy goes on");
        let outcome = only(again).expect("it is held");
        assert!(!outcome.changed, "it was done before: {outcome:?}");
        assert_eq!(held, [outcome.granted[0].first.clone()]);
        // The same holds for a release.
        proxy.cut_next_reply();
        let lost = client.propose(propose([release(&owner)])).await;
        assert!(
            matches!(lost, Err(ClientError::FateUnknown { .. })),
            "{lost:?}"
        );
        let again = client
            .propose_repeatedly(propose([release(&owner)]))
            .await
            .expect("the proxy goes on");
        assert!(!only(again).expect("a release is never refused").changed);
        assert_eq!(held_by(&group.client(), &owner).await, Vec::<String>::new());
    }
    group.assert_equal_digests().await;
}

/// The leader dies before any follower acknowledges a write. The client gets `FateUnknown`, and a
/// retry applies it once.
#[tokio::test]
async fn a_write_in_flight_when_the_leader_dies_is_unknown_and_safe_to_repeat() {
    let mut group = formed_with_pool().await;
    for round in 0..3 {
        let owner = format!("owner-{round}");
        let leader = group.leader().await;
        let followers: Vec<_> = (0..3).filter(|number| *number != leader).collect();
        let logged = group.status(leader).await.expect("it leads").last_log_index;
        // Stopped followers acknowledge nothing. The leader's log grows, but nothing is committed.
        for number in &followers {
            group.signal(*number, Signal::STOP);
        }
        let client = group.client_of(leader);
        let request = propose([grant(&owner, "pods", None)]);
        let write = tokio::spawn(async move { client.propose(request).await });
        eventually("the write is in the leader's log", async || {
            let status = group.status(leader).await.ok()?;
            (status.last_log_index > logged).then_some(())
        })
        .await;
        group.kill(leader);
        let lost = write.await.expect("the client does not panic");
        assert!(
            matches!(lost, Err(ClientError::FateUnknown { .. })),
            "{lost:?}"
        );
        for number in &followers {
            group.signal(*number, Signal::CONT);
        }
        group.leader().await;
        let client = group.client().with_timeout(Duration::from_secs(20));
        let again = client
            .propose_repeatedly(propose([grant(&owner, "pods", None)]))
            .await;
        let outcome = only(again.expect("two of three run")).expect("there is room");
        group.start(leader);
        group.assert_equal_digests().await;
        assert_eq!(
            held_by(&group.client(), &owner).await,
            [outcome.granted[0].first.clone()],
            "once"
        );
    }
}

/// A leader that is asked to stop hands over first. It exits with code 0, and no client gets
/// `FateUnknown`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_told_to_stop_loses_nothing() {
    let mut group = FaultCluster::formed(3, &[]).await;
    let mut load = Load::start(&group, 16, seed()).await;
    for _ in 0..3 {
        load.progress().await;
        let leader = group.leader().await;
        let term = group.status(leader).await.expect("it leads").term;
        group.signal(leader, Signal::TERM);
        let ended = group.ended(leader).await;
        assert_eq!(ended.code(), Some(0), "{}", group.log(leader));
        let next = group.leader().await;
        let status = group.status(next).await.expect("it leads");
        assert_eq!(status.term, term + 1, "one election, which it asked for");
        load.progress().await;
        for number in 0..3 {
            let log = group.log(number);
            assert!(!log.contains(" ERROR "), "nothing is wrong: {log}");
        }
        group.start(leader);
    }
    load.stop().await;
    group.assert_equal_digests().await;
    let counts = load.check(&group).await;
    assert!(counts.unknown.is_empty(), "{counts:?}");
    println!("the leader was told to stop 3 times: {counts:?}");
}

/// A leader that is asked to stop as soon as it leads exits with code 0, too.
#[tokio::test]
async fn a_leader_told_to_stop_at_once_ends() {
    for _ in 0..if soak() { 100 } else { 5 } {
        let mut group = FaultCluster::formed(3, &[]).await;
        let leader = group.leader().await;
        group.signal(leader, Signal::TERM);
        let ended = group.ended(leader).await;
        assert_eq!(ended.code(), Some(0), "{}", group.log(leader));
    }
}
