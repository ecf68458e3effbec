//! Heartbeats that wait for no disk.
//!
//! openraft 0.9.25 sends a member nothing while the leader syncs its log, and nothing else while
//! that member syncs entries or receives a snapshot (`ReplicationHandler::send_to_target`). Slow
//! disks would then end one lease after another, even if all replicas had them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use tokio::task::JoinSet;

use super::leadership::Leadership;
use crate::network::Network;
use crate::network::members::Members;
use crate::types::NodeId;

/// The most unanswered keep-alives to one member. Over a slow link, a late response still renews
/// the lease.
const UNANSWERED_MAX: usize = 8;

/// While this replica is elected, sends a keep-alive to each member whose heartbeat is overdue.
pub(crate) async fn send_keep_alives(
    network: Network,
    members: Members,
    leadership: Arc<Leadership>,
) {
    // openraft 0.9.25 checks its timers every one and a half heartbeats (`Raft::new`).
    let overdue_after = (network.heartbeat * 2).min(network.lease_time / 2);
    let mut unanswered: BTreeMap<NodeId, JoinSet<()>> = BTreeMap::new();

    loop {
        tokio::time::sleep(network.heartbeat / 2).await;
        let Some(vote) = leadership.find_own_vote() else {
            unanswered.clear();
            continue;
        };

        for (node, member, _) in members.all() {
            let acknowledged = network.lease.find_last_ack(node, vote.leader_id.term);
            let is_overdue = acknowledged.is_none_or(|sent| Instant::now() >= sent + overdue_after);

            let calls = unanswered.entry(node).or_default();
            while calls.try_join_next().is_some() {}
            if node != network.node && is_overdue && calls.len() < UNANSWERED_MAX {
                calls.spawn(network.clone().send_keep_alive(node, member, vote));
            }
        }
    }
}
