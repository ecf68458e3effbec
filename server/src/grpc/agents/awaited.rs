//! Ends a restored ledger's wait for its agents, once each has reported its sandboxes (R16.44).

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_raft::Node;
use holdfast_statemachine::command::Kubelet;
use holdfast_statemachine::{Action, Adopt, Command, Ledger, Millis, Name, Revision, Source};
use parking_lot::Mutex;
use tracing::{info, warn};

/// A Node may be dead, or have no agent.
const WAIT_MAX: Duration = Duration::from_mins(5);
const INTERVAL: Duration = Duration::from_millis(500);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
const NAMED_MAX: usize = 10;

/// The Nodes whose agents have reported to this replica, after the adoption of this revision.
#[derive(Debug, Default)]
pub struct Reports(Mutex<(Revision, HashSet<Name>)>);

impl Reports {
    /// Records a heartbeat. Returns whether its agent has yet to report.
    pub(super) fn record_heartbeat(
        &self,
        ledger: &Ledger,
        node: &Name,
        has_reported: bool,
    ) -> bool {
        let is_awaited = self.with_reported(ledger, |reported| {
            reported.extend(has_reported.then(|| node.clone()));
            !reported.contains(node)
        });
        is_awaited.unwrap_or(false)
    }

    /// The Nodes on which an unknown sandbox may run. `None` if the ledger does not wait.
    fn list_silent_nodes(&self, ledger: &Ledger) -> Option<Vec<Name>> {
        self.with_reported(ledger, |reported| {
            let nodes = ledger.tables().nodes().iter();
            let silent = nodes.filter(|(name, row)| {
                !row.fenced && row.kubelet != Kubelet::OutOfService && !reported.contains(*name)
            });
            silent.map(|(name, _)| name.clone()).collect()
        })
    }

    /// The leader's warning for `holdfast status`.
    pub fn describe_wait(&self, ledger: &Ledger) -> Option<String> {
        let silent = self.list_silent_nodes(ledger).filter(|it| !it.is_empty())?;
        let mut names: Vec<String> = silent.iter().take(NAMED_MAX).map(Name::to_string).collect();
        if silent.len() > NAMED_MAX {
            names.push(format!("and {} more", silent.len() - NAMED_MAX));
        }

        Some(format!(
            "after the restore, IPPools allocate no free IP for up to five minutes, until the agents of these \
             Nodes have reported: {}",
            names.join(", ")
        ))
    }

    fn with_reported<T>(
        &self,
        ledger: &Ledger,
        read: impl FnOnce(&mut HashSet<Name>) -> T,
    ) -> Option<T> {
        ledger.awaits_agents_since()?;
        let revision = ledger.tables().adoption()?.stamp.revision;

        let mut known = self.0.lock();
        if known.0 != revision {
            *known = (revision, HashSet::new());
        }
        Some(read(&mut known.1))
    }
}

/// Runs until it is dropped.
pub async fn end_wait_when_due(node: Node, reports: Arc<Reports>) {
    // Followers count too, so that a change of leader does not prolong the wait. The ledger's time
    // would not do, because it may be far from this replica's clock after a restore.
    let mut first_seen: Option<(Millis, Instant)> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(since) = node.read(Ledger::awaits_agents_since) else {
            continue;
        };
        first_seen.take_if(|(wait, _)| *wait != since);
        let (_, seen_at) = *first_seen.get_or_insert((since, Instant::now()));

        let Some(term) = node.leads_now() else {
            continue;
        };
        let Some(silent) = node.read(|ledger| reports.list_silent_nodes(ledger)) else {
            continue;
        };
        if !silent.is_empty() && seen_at.elapsed() < WAIT_MAX {
            continue;
        }

        let command = Command {
            source: Source::Kubernetes,
            only_in_term: Some(term),
            action: Action::Adopt(Adopt::AgentsReported),
        };
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        match node.propose_here(vec![command], deadline).await {
            Ok(_) => info!(
                silent_nodes = silent.len(),
                "the wait for the agents has ended; IPPools allocate again"
            ),
            Err(error) => {
                warn!(%error, will_retry = true, "failed to end the wait for the agents; retrying");
            }
        }
    }
}
