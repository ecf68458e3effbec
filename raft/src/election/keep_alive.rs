//! Heartbeats that wait for no disk.
//!
//! openraft has one heartbeat in flight to each member, which renews the lease too rarely over a slow
//! link. It also sends and answers none while it syncs a vote, begins a log file or installs a
//! snapshot, and a follower of 0.7.0 answers none while it syncs entries. Slow disks would then end
//! one lease after another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::leadership::Leadership;
use crate::network::Network;
use crate::network::members::Members;
use crate::types::{NodeId, Vote};

/// The most unanswered keep-alives to one member. Over a slow link, a late response still renews
/// the lease.
const UNANSWERED_MAX: usize = 8;

/// While this replica is elected, sends a keep-alive to each member whose heartbeat is overdue.
pub(crate) async fn send_keep_alives(
    network: Network,
    members: Members,
    leadership: Arc<Leadership>,
) {
    let pause_min = network.heartbeat / 2;

    while let Some(vote) = leadership.wait_for_own_vote().await {
        // A follower acknowledges keep-alives only after the first append.
        tokio::time::sleep(pause_min).await;

        let mut unanswered = BTreeMap::new();
        while leadership.find_own_vote() == Some(vote) {
            let next_due = send_overdue(&network, &members, vote, &mut unanswered);
            tokio::time::sleep(next_due.max(pause_min)).await;
        }
    }
}

/// Returns the time until the first member can be overdue, which is zero if one is.
fn send_overdue(
    network: &Network,
    members: &Members,
    vote: Vote,
    unanswered: &mut BTreeMap<NodeId, JoinSet<()>>,
) -> Duration {
    let overdue_after = (network.heartbeat * 2).min(network.lease_time / 2);
    let mut next_due = overdue_after;

    for (node, member, _) in members.all() {
        if node == network.node {
            continue;
        }

        let acknowledged = network.lease.find_last_ack(node, vote.leader_id.term);
        let due_in = acknowledged.map_or(Duration::ZERO, |sent| {
            overdue_after.saturating_sub(sent.elapsed())
        });
        next_due = next_due.min(due_in);

        let calls = unanswered.entry(node).or_default();
        while calls.try_join_next().is_some() {}
        if due_in.is_zero() && calls.len() < UNANSWERED_MAX {
            calls.spawn(network.clone().send_keep_alive(node, member, vote));
        }
    }
    next_due
}
