//! A lasting fault logs one line for each change, however often something is retried.

use std::time::{Duration, Instant};

use holdfast_api::v1::ListPoolsRequest;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;

const UNREACHABLE: &str = "a member is unreachable";

#[tokio::test]
async fn a_member_that_stays_down_causes_one_warning() {
    let mut group = FaultCluster::formed(3, &[]).await;
    let leader = group.leader().await;
    let follower = (leader + 1) % 3;
    let client = group.client_of(leader);
    let start = group.log(leader).len();
    let list_lines = |group: &FaultCluster, text: &str| -> Vec<String> {
        let log = group.log(leader);
        let lines = log[start..].lines().filter(|line| line.contains(text));
        lines.map(str::to_owned).collect()
    };

    // Each read contacts every member.
    let read = async || {
        let pools = client.list_pools(ListPoolsRequest::default()).await;
        pools.expect("two of three run");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    group.kill(follower);
    let deadline = Instant::now() + Duration::from_mins(1);
    while list_lines(&group, "WARN").is_empty() {
        assert!(Instant::now() < deadline, "the outage causes no warning");
        read().await;
    }
    for _ in 0..40 {
        read().await;
    }

    group.start(follower);
    eventually("the member is back", async || {
        list_lines(&group, "a member is reachable again").pop()
    })
    .await;
    let warnings = list_lines(&group, "WARN");
    assert!(
        matches!(&warnings[..], [only] if only.contains(UNREACHABLE)),
        "{warnings:#?}"
    );
    assert_eq!(
        list_lines(&group, UNREACHABLE).len(),
        2,
        "at first, and once it lasts"
    );
}
