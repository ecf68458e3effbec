//! While a replica is out of touch with a leader, finds the peers that it cannot reach.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;

use super::replica::{Replica, UnreachablePeers};

/// Keeps [`Replica::unreachable_peers`] up to date, and logs each peer that enters it.
pub(super) async fn probe_peers(replica: Arc<Replica>) {
    loop {
        tokio::time::sleep(replica.fitness.unit).await;

        let unreachable = if is_in_touch(&replica) {
            UnreachablePeers::new()
        } else {
            find_unreachable(&replica).await
        };
        let known = std::mem::replace(&mut *replica.unreachable_peers.lock(), unreachable.clone());
        for (peer, why) in unreachable {
            if !known.contains_key(&peer) {
                let (member, address) = peer;
                tracing::warn!(member, address, why, "cannot reach a peer");
            }
        }
    }
}

/// A follower may hear from a leader that it cannot call.
pub(super) fn is_in_touch(replica: &Replica) -> bool {
    replica.has_leader() && replica.fitness.assess().vitals.leader_silence_ms == 0
}

async fn find_unreachable(replica: &Replica) -> UnreachablePeers {
    let members = replica
        .running()
        .into_iter()
        .flat_map(|running| running.members.all());
    let mut peers: BTreeSet<_> = members
        .map(|(_, member, _)| (member.name, member.address))
        .collect();
    if peers.is_empty() {
        peers.extend(replica.config.initial_members.iter().cloned());
    }
    peers.retain(|(name, _)| *name != replica.config.name);

    let client = &replica.join_client();
    let probes = peers.into_iter().map(|(name, address)| async move {
        let error = client.identify(&address).await.err()?;
        Some(((name, address), error.describe_cause()))
    });
    join_all(probes).await.into_iter().flatten().collect()
}
