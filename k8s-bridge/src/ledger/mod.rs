//! The bridge's interface to the ledger. This trait hides replicas, the Raft log and leadership.

pub(crate) mod any_ledger;
pub(crate) mod term_ledger;

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_statemachine as statemachine;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Change, Command, Outcome, PoolId, Rejection, Revision};
use tokio::sync::watch;

use crate::diagnostics::trace::Trace;

/// A replica of the ledger. The server implements it on top of Raft.
pub trait Ledger: Clone + Send + Sync + 'static {
    /// The Raft cluster's ID. `None` before the cluster is formed.
    fn cluster(&self) -> Option<String>;

    /// The term in which this replica leads, from the moment when a read here shows every entry of
    /// earlier terms. `None` while it does not lead.
    fn leads(&self) -> watch::Receiver<Option<u64>>;

    /// Whether this replica leads `term` right now, so that no other replica can have been elected
    /// since. Unlike [`leads`](Ledger::leads), this is never stale.
    fn leads_now(&self, term: u64) -> bool;

    /// Proposes the commands as one log entry, and waits until it is applied locally. Fails on a
    /// follower.
    fn propose(
        &self,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Outcomes, Unproposed>> + Send;

    /// Reads the local state. No entry is applied while `read` runs, so `read` must be short.
    fn read<T>(&self, read: impl FnOnce(&statemachine::Ledger) -> T) -> T;

    /// Dry-runs a command against the local state. Returns no changes if the ledger already
    /// reflects it.
    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection>;

    /// Dry-runs the commands of one entry, up to the first rejection. The default copies the whole
    /// ledger for that.
    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.read(statemachine::Ledger::clone)
            .preview_entry(commands)
    }

    /// Subscribes to the local revision.
    fn revision(&self) -> watch::Receiver<Revision>;

    /// The previous holder of an address, if the history still has it. Holders that were only
    /// observed do not count.
    fn held_before(&self, address: IpAddr) -> Option<Holder>;

    /// The addresses that an owner recently gave up, latest first, each with its pool and the
    /// holder that it had.
    fn recent_releases(&self, _owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        Vec::new()
    }

    /// At most `limit` changes after a revision, in order.
    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap>;

    /// The traces of the requests that the entry at this index served, if any of them is traced.
    fn trace(&self, _index: u64) -> Option<Arc<dyn Trace>> {
        None
    }
}

/// The outcome of each command, in the order of the commands.
pub type Outcomes = Vec<Result<Outcome, Rejection>>;

/// Why a proposal returned no outcomes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unproposed {
    /// This replica no longer leads, and nothing was done.
    #[error("this replica is no longer the leader")]
    NotLeader,
    /// The commands do not fit into one entry, and nothing was done. Fewer at a time may fit.
    #[error("{0}")]
    TooLarge(String),
    /// The proposal failed, or its result is unknown. Commands are declarative, so a retry is safe.
    #[error("{0}")]
    Again(String),
}

/// The requested changes have been compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the changes after revision {after} have been compacted")]
pub struct Gap {
    /// The requested revision.
    pub after: Revision,
}
