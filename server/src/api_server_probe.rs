//! Tells Raft whether the API server serves this replica. Followers ask too, so that a leader can
//! tell its own fault from an outage.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_bridge::session::group_lease;
use holdfast_raft::Node;
use tokio::time::MissedTickBehavior;

const INTERVAL: Duration = Duration::from_secs(2);

/// Probes overlap, so that a slow API server does not look like one that comes and goes.
pub async fn run(node: Node, client: kube::Client) -> Infallible {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut probes = FuturesUnordered::new();

    // The silence counts from the start.
    node.expect_api_server_contact();
    loop {
        tokio::select! {
            _ = ticks.tick() => probes.push(group_lease::is_readable(&client)),
            Some(is_served) = probes.next() => if is_served {
                node.record_api_server_contact(Instant::now());
            },
        }
    }
}
