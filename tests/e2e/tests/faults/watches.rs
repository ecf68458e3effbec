//! A watch never goes silent.

use std::time::Duration;

use holdfast_api::v1::WatchRequest;
use holdfast_api::v1::ledger_client::LedgerClient;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_e2e::network::Network;
use holdfast_test_support::requests::{grant, propose, put_pool};
use holdfast_test_support::{Process, command};
use tokio::task::block_in_place;
use tonic::Code;

const COMMANDS: [&str; 3] = [
    "watch --after 0",
    "grant list --watch",
    "grant list --watch --stale",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlasts_an_election_and_leaves_a_replica_that_is_cut_off() {
    let mut group = FaultCluster::new(3, &[]);
    let network = Network::of(&mut group).await;
    (0..3).for_each(|number| network.start(&mut group, number));
    let old_leader = group.leader().await;
    let follower = (old_leader + 1) % 3;
    let allocate = async |group: &FaultCluster, replica, owner: &str| {
        let client = group
            .client_of(replica)
            .with_timeout(Duration::from_secs(30));
        let request = propose([put_pool("pods", "10.0.0.0/24"), grant(owner, "pods", None)]);
        client.propose_repeatedly(request).await.expect("a quorum");
    };
    allocate(&group, old_leader, "first").await;

    // The network admits only replicas and this process, so the clients connect behind it.
    let replicas = group.replicas.iter();
    let mut endpoints: Vec<&str> = replicas.map(|replica| &*replica.listen).collect();
    endpoints.swap(0, follower);

    // Unlike the CLI, this stream does not resume.
    let ledger = LedgerClient::connect(format!("http://{}", endpoints[0])).await;
    let opened = ledger
        .expect("it runs")
        .watch(WatchRequest::default())
        .await;
    let mut stream = opened.expect("it has a leader").into_inner();
    let mut watches = COMMANDS.map(|words| {
        let mut watch = command();
        watch
            .args(words.split(' '))
            .env("HOLDFAST_ENDPOINTS", endpoints.join(","));
        Process::start(&mut watch)
    });
    let mut expect_printed = |owner: &str| {
        for watch in &mut watches {
            block_in_place(|| {
                watch.line_within(Duration::from_secs(30), |line| line.contains(owner))
            });
        }
    };
    expect_printed("first");

    group.kill(old_leader);
    allocate(&group, follower, "elected").await;
    loop {
        let message = stream.message().await.expect("an election ends no watch");
        let changes = message.expect("it goes on").changes;
        if changes.iter().any(|change| change.text.contains("elected")) {
            break;
        }
    }
    expect_printed("elected");

    network.start(&mut group, old_leader);
    allocate(&group, old_leader, "whole").await;
    expect_printed("whole");
    network.isolate(&[follower]);
    allocate(&group, old_leader, "missed").await;
    expect_printed("missed");
    allocate(&group, old_leader, "resumed").await;
    expect_printed("resumed");

    let ended = loop {
        match stream.message().await {
            Ok(message) => assert!(message.is_some(), "it ends with an error"),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), Code::Unavailable, "{ended}");

    let lines = watches[0].seen().iter();
    let revisions = lines.filter_map(|line| line.split_whitespace().nth(1)?.parse().ok());
    let revisions: Vec<usize> = revisions.collect();
    assert!(revisions.len() >= 5, "{:#?}", watches[0].seen());
    assert_eq!(revisions, (1..=revisions.len()).collect::<Vec<_>>());
}
