//! Proposes the gateway's commands to the Raft log, and retries until they commit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_raft::{Node, ProposeError};
use holdfast_statemachine::{Action, Command, Source};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

/// How long one proposal may take, and the pause before the next.
const PROPOSAL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);

/// How a proposal has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Proposal {
    Committed,
    /// The disks are full, and no attempt has reached the log.
    Refused,
}

/// Retries a command until it commits.
pub async fn record(node: Node, term: u64, action: Action) {
    while propose(&node, term, action.clone()).await == Proposal::Refused {}
}

/// Retries a command until its outcome is certain. Giving up earlier would leave the ledger's state unknown.
async fn propose(node: &Node, term: u64, action: Action) -> Proposal {
    let command = Command { source: Source::Kubernetes, only_in_term: Some(term), action };
    let mut may_be_logged = false;
    loop {
        drop(node.leadership().wait_for(|leads| *leads == Some(term)).await);
        let proposed = node.propose_here(vec![command.clone()], Instant::now() + PROPOSAL).await;
        may_be_logged |= !matches!(proposed, Err(ProposeError::DiskFull { .. }));
        let why = match proposed.map(|it| it.outcomes.into_iter().find_map(Result::err)) {
            Ok(None) => return Proposal::Committed,
            Ok(Some(rejection)) => rejection.to_string(),
            Err(error) => error.to_string(),
        };
        warn!(why, command = command.action.name(), "failed to commit Egress gateway state; retrying");
        sleep(PAUSE).await;
        if !may_be_logged {
            return Proposal::Refused;
        }
    }
}

/// The rows that a command sets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rows {
    Sessions,
    Witnesses,
    Exclusions,
}

/// Has at most one command under way for each kind of rows.
pub struct Recorder {
    node: Node,
    term: u64,
    tasks: JoinSet<(Rows, Proposal)>,
    busy: BTreeSet<Rows>,
}

impl Recorder {
    pub fn new(node: Node, term: u64) -> Recorder {
        Recorder { node, term, tasks: JoinSet::new(), busy: BTreeSet::new() }
    }

    pub fn is_busy(&self, rows: Rows) -> bool {
        self.busy.contains(&rows)
    }

    /// Asks for a command and proposes it, unless one is under way.
    pub fn offer(&mut self, rows: Rows, action: impl FnOnce() -> Option<Action>) {
        if let Some(action) = (!self.is_busy(rows)).then(action).flatten() {
            let (node, term) = (self.node.clone(), self.term);
            self.busy.insert(rows);
            self.tasks.spawn(async move { (rows, propose(&node, term, action).await) });
        }
    }

    /// Waits until a proposal has ended. It is `None` if none is under way.
    pub async fn next_result(&mut self) -> Option<(Rows, Proposal)> {
        self.tasks.join_next().await?.ok().inspect(|(rows, _)| _ = self.busy.remove(rows))
    }
}
