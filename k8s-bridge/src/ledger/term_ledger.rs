//! A ledger handle that is valid for one Raft term in which this replica is the leader.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_statemachine as statemachine;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Change, Command, Name, PoolId, Rejection, Revision, Source};
use tokio::sync::watch;

use crate::diagnostics::trace::Trace;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::{Gap, Ledger, Outcomes, Unproposed};

/// The most commands in one entry of [`TermLedger::propose_all`].
const ENTRY_MAX: usize = 64;

/// This replica no longer leads, and its leader session is about to end.
#[derive(Debug)]
pub struct Deposed;

/// A ledger handle that proposes with `Source::Kubernetes`, in one term only.
///
/// Each command names the term. An entry of another term rejects it, so a stale leader changes
/// nothing.
#[derive(Clone)]
pub struct TermLedger {
    ledger: AnyLedger,
    term: u64,
    start_revision: Revision,
    cluster: Arc<str>,
}

impl TermLedger {
    /// `cluster` is the Raft cluster's ID.
    pub fn new(ledger: AnyLedger, term: u64, cluster: &str) -> TermLedger {
        let start_revision = ledger.read(|ledger| ledger.tables().clock().revision);
        TermLedger {
            ledger,
            term,
            start_revision,
            cluster: cluster.into(),
        }
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    /// The revision at which the leader session began.
    pub fn start_revision(&self) -> Revision {
        self.start_revision
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    fn build_command(&self, action: Action) -> Command {
        Command {
            source: Source::Kubernetes,
            only_in_term: Some(self.term),
            action,
        }
    }

    /// Dry-runs an action.
    ///
    /// A preview can take milliseconds, and thousands may run in a row. It yields after each one,
    /// or network tasks could starve for seconds.
    pub async fn preview(&self, action: &Action) -> Result<Vec<Change>, Rejection> {
        let preview = self.ledger.preview(&self.build_command(action.clone()));
        tokio::task::yield_now().await;
        preview
    }

    /// Dry-runs actions as one entry. It does not yield, so the caller must need few previews.
    pub(crate) fn preview_entry(&self, actions: &[Action]) -> Result<Vec<Change>, Rejection> {
        let commands: Vec<Command> = actions
            .iter()
            .map(|action| self.build_command(action.clone()))
            .collect();
        self.ledger.preview_entry(&commands)
    }

    /// Whether the action would change nothing.
    pub async fn is_applied(&self, action: &Action) -> bool {
        self.preview(action)
            .await
            .is_ok_and(|changes| changes.is_empty())
    }

    /// Proposes actions as one entry. The outcomes are in the order of the actions.
    pub async fn propose(&self, actions: Vec<Action>) -> Result<Outcomes, Unproposed> {
        let commands = actions
            .into_iter()
            .map(|action| self.build_command(action))
            .collect();
        let outcomes = self.ledger.propose(commands).await?;
        // All commands name the same term, so the entry refuses all of them or none.
        let is_stale =
            |outcome: &Result<_, Rejection>| matches!(outcome, Err(Rejection::StaleTerm { .. }));
        if outcomes.iter().any(is_stale) {
            Err(Unproposed::NotLeader)
        } else {
            Ok(outcomes)
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&statemachine::Ledger) -> T) -> T {
        self.ledger.read(read)
    }

    /// The UID under which the ledger records an object, if Kubernetes declared it.
    pub fn recorded_uid(&self, object: &ObjectId) -> Option<Name> {
        let recorded = self.read(|ledger| ledger.recorded(object));
        recorded
            .filter(|(source, _)| *source == Source::Kubernetes)
            .map(|(_, uid)| uid)
    }

    pub fn revision(&self) -> watch::Receiver<Revision> {
        self.ledger.revision()
    }

    pub fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap> {
        self.ledger.changes(after, limit)
    }

    pub fn trace(&self, index: u64) -> Option<Arc<dyn Trace>> {
        self.ledger.trace(index)
    }

    pub fn previous_holder(&self, address: IpAddr) -> Option<Holder> {
        self.ledger.held_before(address)
    }

    pub fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        self.ledger.recent_releases(owner)
    }

    /// Whether the mode is `standalone`. Only then are addresses set aside, withheld, remembered or
    /// floating.
    pub fn is_standalone(&self) -> bool {
        !self.read(holdfast_statemachine::Ledger::is_antrea_mode)
    }

    /// Proposes actions in entries of a bounded size, and stops at the first entry that fails.
    pub async fn propose_all(&self, actions: Vec<Action>) -> Result<Outcomes, Unproposed> {
        let mut outcomes = Vec::new();
        for entry in actions.chunks(ENTRY_MAX) {
            outcomes.extend(self.propose(entry.to_vec()).await?);
        }
        Ok(outcomes)
    }
}
