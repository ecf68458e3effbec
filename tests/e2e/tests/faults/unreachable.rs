//! A replica that is not ready says which peers it cannot reach.

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::{eventually, http_get};

async fn expect_named(group: &FaultCluster, metrics: &str, peer: usize) {
    let expected = format!("cannot reach r{peer} at ");
    eventually("the status names the peer", async || {
        let warnings = group.status(1).await.ok()?.warnings;
        warnings.concat().contains(&expected).then_some(())
    })
    .await;

    let readiness = http_get(metrics, "/readyz");
    assert!(
        readiness.contains(&(expected + &group.replicas[peer].listen)),
        "{readiness}"
    );
    assert!(group.log(1).contains("cannot reach a peer"));
}

#[tokio::test]
async fn an_unready_replica_names_its_unreachable_peers_before_and_after_bootstrap() {
    let mut group = FaultCluster::new(3, &[]);
    let (host, _) = group.replicas[1].listen.split_once(':').expect("a port");
    let metrics = format!("{host}:7680");
    group.replicas[1]
        .options
        .push(format!("--metrics-listen={metrics}"));
    group.start(1);
    expect_named(&group, &metrics, 0).await;

    group.start(0);
    group.start(2);
    eventually("it is ready", async || {
        http_get(&metrics, "/readyz")
            .ends_with("ok\n")
            .then_some(())
    })
    .await;
    assert!(!http_get(&metrics, "/readyz?verbose").contains("cannot reach"));

    group.kill(0);
    group.kill(2);
    expect_named(&group, &metrics, 0).await;
    expect_named(&group, &metrics, 2).await;
}
