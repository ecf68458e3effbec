//! Proposes the gateway's commands to the Raft log, and retries until they commit.

use std::time::{Duration, Instant};

use holdfast_raft::{Node, ProposeError};
use holdfast_statemachine::{Action, Command, Source};
use tokio::time::sleep;
use tracing::warn;

use crate::messages::Proposal;

/// The timeout of one proposal, and the delay before a retry.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Retries a command until it commits.
pub async fn record(node: Node, term: u64, action: Action) {
    while propose(&node, term, action.clone()).await == Proposal::Refused {}
}

/// Retries a command until its outcome is certain. Giving up earlier would leave the ledger's state
/// unknown.
pub async fn propose(node: &Node, term: u64, action: Action) -> Proposal {
    let command = Command {
        source: Source::Kubernetes,
        only_in_term: Some(term),
        action,
    };
    let mut may_be_logged = false;
    loop {
        drop(
            node.leadership()
                .wait_for(|leads| *leads == Some(term))
                .await,
        );
        let proposed = node
            .propose_here(vec![command.clone()], Instant::now() + PROPOSAL_TIMEOUT)
            .await;
        may_be_logged |= !matches!(proposed, Err(ProposeError::DiskFull { .. }));
        let why = match proposed.map(|it| it.outcomes.into_iter().find_map(Result::err)) {
            Ok(None) => return Proposal::Committed,
            Ok(Some(rejection)) => rejection.to_string(),
            Err(error) => error.to_string(),
        };
        warn!(
            why,
            command = command.action.name(),
            "failed to commit Egress gateway state; retrying"
        );
        sleep(RETRY_DELAY).await;
        if !may_be_logged {
            return Proposal::Refused;
        }
    }
}
