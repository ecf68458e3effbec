//! A single replica gives disk space back while it serves.

use holdfast_api::v1::command::Action;
use holdfast_e2e::disk::Disk;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{large_node, propose};

/// A Node whose labels do not compress, or one without labels.
fn put_node(number: usize, has_labels: bool) -> Action {
    let Action::PutNode(mut node) = large_node(number) else {
        unreachable!("it is a Node")
    };
    node.labels.retain(|_, _| has_labels);
    for value in node.labels.values_mut() {
        *value = format!("{:x}{:x}", rand::random::<u128>(), rand::random::<u64>());
    }
    Action::PutNode(node)
}

async fn put_nodes(group: &FaultCluster, has_labels: bool) {
    for batch in 0..50 {
        let nodes = (0..100).map(|number| put_node(batch * 100 + number, has_labels));
        group
            .client()
            .propose(propose(nodes))
            .await
            .expect("it serves");
    }
}

#[tokio::test]
async fn the_store_shrinks_with_its_data_and_survives_a_kill() {
    let mut group = FaultCluster::new(1, &[]);
    let ledger = group.replicas[0].data.join("ledger");
    let disk = Disk::in_memory(&ledger, 1 << 30);
    let measure_mebibytes = || {
        let usage = rustix::fs::statvfs(&ledger).expect("it is mounted");
        ((usage.f_blocks - usage.f_bfree) * usage.f_frsize) >> 20
    };
    group.form().await;
    group
        .holdfast(&["settings", "set", "--history-rows=1000"])
        .await
        .expect(0);

    put_nodes(&group, true).await;
    assert!(measure_mebibytes() > 20, "too little to show anything");
    put_nodes(&group, false).await;
    eventually("the store is down to its floor", async || {
        (measure_mebibytes() <= 16).then_some(())
    })
    .await;

    let revision = group.status(0).await.expect("it answers").revision;
    group.kill(0);
    group.start(0);
    group.leader().await;
    assert_eq!(group.assert_equal_digests().await[0].revision, revision);
    assert!(
        !group.log(0).contains("set aside"),
        "the compacted store was damaged"
    );
    drop(group);
    drop(disk);
}
