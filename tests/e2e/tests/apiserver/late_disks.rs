//! Replicas start before their disks are mounted.

use std::time::Duration;

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_e2e::harness::Fixture;

use crate::lost_api_server::expect_new_pool_is_served;

/// Failure mode: "The replicas start before their disks are mounted".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_replicas_wait_for_their_ledger() {
    let fixture = Fixture::empty().await;
    let mut group = FaultCluster::new(3, &[fixture.mode()]);
    for replica in &mut group.replicas {
        replica.environment.push((
            "KUBECONFIG".to_owned(),
            fixture.kubeconfig().display().to_string(),
        ));
    }
    group.form().await;
    expect_new_pool_is_served(&fixture, 1).await;

    for number in 0..3 {
        group.kill(number);
        let data = &group.replicas[number].data;
        std::fs::rename(data, data.with_extension("disk")).unwrap();
    }
    (0..3).for_each(|number| group.start(number));
    let objection = async {
        while !group
            .log(0)
            .contains("is empty, but had the ledger of Raft cluster")
        {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), objection)
        .await
        .expect("the first member says why it waits");
    assert_eq!(group.status(0).await.expect("it answers").term, 0);

    for number in 0..3 {
        group.kill(number);
        let data = &group.replicas[number].data;
        std::fs::remove_dir_all(data).unwrap();
        std::fs::rename(data.with_extension("disk"), data).unwrap();
    }
    (0..3).for_each(|number| group.start(number));
    expect_new_pool_is_served(&fixture, 2).await;
}
