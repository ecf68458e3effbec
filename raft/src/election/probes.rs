//! Active measurements for a replica's fitness, which also work in an idle cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::store::Operation;
use tokio::sync::watch;

use crate::fitness::FitnessMonitor;
use crate::network::Peers;
use crate::network::members::Members;
use crate::storage::applied::Applied;
use crate::types::{Member, NodeId, Raft};

/// Times how long openraft takes to respond, and the ledger to reach its commit index. This notices
/// whatever holds up either of them.
pub(crate) async fn probe_apply(
    raft: Raft,
    mut applied: watch::Receiver<Applied>,
    fitness: Arc<FitnessMonitor>,
) {
    loop {
        tokio::time::sleep(fitness.unit / 2).await;

        let _applying = fitness.operations.begin(Operation::Apply);
        let Ok(committed) = raft
            .with_raft_state(|state| state.local_committed().copied())
            .await
        else {
            return;
        };
        if applied
            .wait_for(|applied| applied.log_id >= committed)
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Calls the leader, which cannot see by itself that calls do not reach it.
pub(crate) async fn probe_leader(members: Members, peers: Peers, fitness: Arc<FitnessMonitor>) {
    let mut failing: Option<(NodeId, Instant)> = None;
    loop {
        tokio::time::sleep(fitness.unit).await;

        let began = Instant::now();
        failing = match members.remote_leader() {
            Some((node, member)) if !responds(&peers, node, &member, fitness.unit * 2).await => {
                failing
                    .filter(|(earlier, _)| *earlier == node)
                    .or(Some((node, began)))
            }
            _ => None,
        };
        fitness.set_leader_silence(failing.map_or(Duration::ZERO, |(_, since)| since.elapsed()));
    }
}

/// Asks for a pre-vote, because that changes nothing and needs no disk.
async fn responds(peers: &Peers, node: NodeId, member: &Member, timeout: Duration) -> bool {
    let Ok(mut client) = peers.message_client(&member.address) else {
        return false;
    };
    let request = pb::WouldVoteRequest {
        route: Some(peers.route_to(node)),
        ..pb::WouldVoteRequest::default()
    };
    matches!(
        tokio::time::timeout(timeout, client.would_vote(request)).await,
        Ok(Ok(_))
    )
}

/// Logs each change of this replica's fitness.
pub(crate) async fn log_fitness_changes(monitor: Arc<FitnessMonitor>) {
    let mut logged = None;
    loop {
        tokio::time::sleep(monitor.unit).await;

        let fitness = monitor.assess();
        if std::mem::replace(&mut logged, fitness.problem_labels()) == logged {
            continue;
        }
        if let Some(why) = fitness.describe_problem() {
            tracing::warn!(why, "this replica is unfit to lead");
        } else {
            tracing::info!("this replica is fit to lead again");
        }
    }
}
