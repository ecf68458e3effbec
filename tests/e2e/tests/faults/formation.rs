//! Crashes during Raft cluster bootstrap, and replicas that have lost their data.

use std::path::Path;

use holdfast_api::v1::{MemberListRequest, MemberReplaceRequest};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{grant, only, propose, put_pool};

/// The record that a replica writes before it takes part in a cluster.
fn record(data: &Path) -> std::path::PathBuf {
    data.join("group")
}

/// Kills the forming leader, then all replicas, after each record is on disk.
#[tokio::test]
async fn a_crash_at_each_step_of_formation_is_harmless() {
    for step in 0..4 {
        for all in [false, true] {
            let mut group = FaultCluster::new(3, &[]);
            (0..3).for_each(|number| group.start(number));
            // In steps 0 to 2, that replica's record is on disk. In step 3, the cluster has a
            // leader.
            if step < 3 {
                let record = record(&group.replicas[step].data);
                while !record.exists() {
                    std::thread::yield_now();
                }
            } else {
                group.leader().await;
            }
            let killed = if all { 0..3 } else { 0..1 };
            killed.clone().for_each(|number| group.kill(number));
            killed.for_each(|number| group.start(number));
            group.leader().await;
            let made = group
                .client()
                .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/24")]))
                .await;
            only(made.expect("a group that is formed")).expect("a good pool");
            let statuses = group.assert_equal_digests().await;
            assert_eq!(statuses.len(), 3, "step {step}");
            for status in &statuses {
                assert_eq!(status.cluster_id, statuses[0].cluster_id, "step {step}");
                assert_eq!(
                    status.members.iter().filter(|member| member.voter).count(),
                    3,
                    "step {step}"
                );
            }
        }
    }
}

/// Replicas that restart with the same flags continue the same cluster, in whatever order they
/// start.
#[tokio::test]
async fn starting_again_is_harmless() {
    let mut group = FaultCluster::new(3, &[]);
    // The first replica cannot form a cluster alone, so it waits.
    group.start(0);
    let forming = eventually("it answers", async || group.status(0).await.ok()).await;
    assert_eq!(
        (forming.role.as_str(), forming.cluster_id.as_str()),
        ("Unformed", "")
    );
    group.kill(0);
    (0..3).rev().for_each(|number| group.start(number));
    group.leader().await;
    let formed = group.quiescent().await;
    for round in 0..2 {
        (0..3).for_each(|number| group.kill(number));
        (0..3).for_each(|number| group.start((number + round) % 3));
        group.leader().await;
        let again = group.assert_equal_digests().await;
        let who = |all: &[holdfast_api::v1::StatusResponse]| {
            all.iter()
                .map(|it| (it.name.clone(), it.id.clone(), it.cluster_id.clone()))
                .collect::<Vec<_>>()
        };
        assert_eq!(who(&again), who(&formed));
    }
}

/// A replica that has lost its data takes no part until it is replaced.
#[tokio::test]
async fn an_empty_directory_facing_a_formed_group_waits_to_be_replaced() {
    let mut group = FaultCluster::formed(3, &[]).await;
    let client = group.client();
    let setup = propose([
        put_pool("pods", "10.0.0.0/24"),
        grant("before", "pods", None),
    ]);
    client
        .propose_repeatedly(setup)
        .await
        .expect("a group that is formed");
    // Take the first replica, because it is the one that would form a cluster.
    let former = group.status(0).await.expect("it runs").id;
    group.kill(0);
    std::fs::remove_dir_all(&group.replicas[0].data).expect("removes");
    group.start(0);
    let waiting = eventually("it says that it is to be replaced", async || {
        let status = group.status(0).await.ok()?;
        status
            .warnings
            .iter()
            .any(|text| text.contains("holdfast member replace r0"))
            .then_some(status)
    })
    .await;
    assert_eq!(waiting.role, "Unformed");
    assert_ne!(
        waiting.id, former,
        "an id whose data is lost is never used again"
    );
    assert!(
        group.log(0).contains("holdfast member replace r0"),
        "{}",
        group.log(0)
    );
    assert!(group.runs(0));
    let others = holdfast_api::Client::new(&group.endpoints()[1..]).expect("good endpoints");
    let members = others
        .member_list(MemberListRequest {})
        .await
        .expect("two of three run")
        .items;
    assert!(
        members.iter().any(|member| member.id == former),
        "{members:?}"
    );

    let replace = MemberReplaceRequest {
        name: "r0".to_owned(),
        address: String::new(),
    };
    // An operator may say so where the empty replica is.
    let itself = group
        .client_of(0)
        .with_timeout(std::time::Duration::from_secs(30));
    let members = itself
        .member_replace(replace)
        .await
        .expect("an empty replica is there")
        .items;
    assert_eq!(
        members
            .iter()
            .map(|member| (member.name.as_str(), member.voter))
            .collect::<Vec<_>>(),
        [("r0", true), ("r1", true), ("r2", true)]
    );
    assert!(
        members.iter().all(|member| member.id != former),
        "{members:?}"
    );
    assert_eq!(group.assert_equal_digests().await.len(), 3);
    // The new replica votes, and its log counts: the cluster survives the loss of another one.
    group.kill(1);
    group.leader().await;
    let after = client
        .propose_repeatedly(propose([grant("after", "pods", None)]))
        .await;
    only(after.expect("two of three run")).expect("there is room");
}
