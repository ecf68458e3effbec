//! Removes the agent of a deleted Node once it is silent, which ends that Node's attachments
//! (R21.24).
//!
//! An agent that the ledger has removed for any reason must register again, so it may no longer
//! skip heartbeats.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_raft::Node;
use holdfast_statemachine::attachment::DeleteAgent;
use holdfast_statemachine::{Action, Command, Ledger, Source};
use tracing::{info, warn};

use super::last_seen::{self, LastSeen};

const INTERVAL: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is dropped, and does nothing on a follower.
pub async fn remove_silent_agents(node: Node, last_seen: Arc<LastSeen>) {
    // Without a quorum no heartbeat is accepted, although the term may go on afterwards.
    let mut leading_since = Instant::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(term) = node.leads_now() else {
            leading_since = Instant::now();
            continue;
        };

        node.read(|ledger| {
            let agents = ledger.tables().agents();
            last_seen.revoke_skipping(|name, boot| {
                agents.get(name).is_some_and(|row| row.boot == *boot)
            });
        });

        let (agents, silence) = node.read(|ledger| {
            (
                agents_of_deleted_nodes(ledger),
                last_seen::heartbeat_timeout(ledger.tables().agents().len()),
            )
        });
        let is_silent = |node| {
            leading_since.elapsed() >= silence
                && last_seen.is_silent(term, node, silence, Instant::now())
        };
        for agent in agents
            .iter()
            .filter(|agent| is_silent(&agent.node))
            .cloned()
            .collect::<Vec<_>>()
        {
            let name = agent.node.clone();
            let command = Command {
                source: Source::Kubernetes,
                only_in_term: Some(term),
                action: Action::DeleteAgent(agent),
            };
            match node
                .propose_here(vec![command], Instant::now() + PROPOSAL_TIMEOUT)
                .await
            {
                Ok(_) => {
                    info!(node = %name, "the agent of a deleted Node is silent; ending its attachments");
                }
                Err(error) => {
                    warn!(node = %name, %error, will_retry = true, "failed to remove the agent of a deleted Node; retrying");
                }
            }
        }
    }
}

fn agents_of_deleted_nodes(ledger: &Ledger) -> Vec<DeleteAgent> {
    let tables = ledger.tables();
    let agents = tables
        .agents()
        .iter()
        .filter(|(node, _)| !tables.nodes().contains_key(*node));
    agents
        .map(|(node, row)| DeleteAgent {
            node: node.clone(),
            boot: row.boot.clone(),
        })
        .collect()
}
