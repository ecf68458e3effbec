//! Two Holdfast installations that compete for one API server.

use holdfast_e2e::harness::{Fixture, Harness, Kind, pool, range};
use holdfast_test_support::{command, run};
use serde_json::Value;

use crate::modes::Alone;

#[easy_ext::ext(GroupsSteps)]
impl Fixture {
    /// The Raft cluster that holds the Lease, and how many Raft clusters have taken it so far.
    async fn holder(&self) -> (String, u64) {
        let lease = self
            .api
            .get(Kind::Lease, "kube-system", "holdfast")
            .await
            .expect("is there");
        let spec = &lease["spec"];
        let holder = spec["holderIdentity"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        (holder, spec["leaseTransitions"].as_u64().expect("a number"))
    }
}

/// The id of the cluster that has this replica.
fn group_of(endpoint: &str) -> String {
    let status = run(command().args(["status", "-o", "json", "--endpoints", endpoint]))
        .expect(0)
        .json();
    status["items"][0]["clusterId"]
        .as_str()
        .expect("an id")
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_group_waits_until_the_first_one_is_gone() {
    let mut harness = Harness::start().await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "first",
                &[range("10.80.0.10", "10.80.0.19")],
                "10.80.0.1",
                24,
            ),
        )
        .await;
    harness.quiescent().await;
    let first = group_of(&harness.group.endpoints[0]);
    assert_eq!(harness.holder().await, (first.clone(), 1));

    let second = Alone::new();
    let mut process = second.serve(&harness, "--kubernetes");
    let said = process.line(|line| line.contains("reconciliation is paused until"));
    assert!(said.contains(&format!("Raft cluster {first} (")), "{said}");
    let rows = run(command().args(["export", "--rows", "--endpoints", &second.address]))
        .expect(0)
        .out;
    assert!(!rows.contains("10.80.0."), "it has read nothing: {rows}");

    // Another leader of the first Raft cluster goes on at once, and the second Raft cluster still
    // waits.
    let former = harness.leader().await;
    harness.group.holdfast(&["leader", "transfer"]).expect(0);
    harness.leader_but(Some(former)).await;
    harness.seen().await;
    assert_eq!(harness.holder().await, (first, 1));
    let waited = harness
        .log()
        .iter()
        .filter(|line| line.contains("reconciliation is paused until"))
        .count();
    assert_eq!(waited, 0, "a leader of the first group waited");
    assert!(
        !process
            .output()
            .iter()
            .any(|line| line.contains("\"adopted\""))
    );

    (0..3).for_each(|replica| harness.group.kill(replica));
    process.line(|line| line.contains("\"adopted\""));
    assert_eq!(harness.holder().await, (group_of(&second.address), 2));
    process.terminate();
    assert_eq!(process.end(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_refuses_a_cluster_that_a_group_serves() {
    let harness = Harness::start().await;
    harness.bridge("that it works", |_: &Value| true).await;
    let group = group_of(&harness.group.endpoints[0]);
    let data = tempfile::tempdir().expect("a temporary directory");
    let mut dev = command();
    dev.args(["dev", "--kubernetes", "--data"])
        .arg(data.path())
        .env("KUBECONFIG", harness.kubeconfig());
    let refused = run(&mut dev).expect(1);
    assert!(
        refused.err.contains(&format!("Raft cluster {group} ("))
            && refused.err.contains("serves this cluster"),
        "{refused:#?}"
    );
    let left = std::fs::read_dir(data.path()).expect("is there").count();
    assert_eq!(left, 0, "no replica was started");
    harness.end().await;
}
