//! A [`Ledger`] whose type is erased.
//!
//! Generic code is compiled in the crate that chooses its types. With this one type the bridge is
//! compiled here, in parallel with Raft, and does not lengthen the build of the server, for which
//! everything else waits.

use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_statemachine as statemachine;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Change, Command, PoolId, Rejection, Revision};
use tokio::sync::watch;

use super::{Gap, Ledger, Outcomes, Unproposed};
use crate::diagnostics::trace::Trace;

#[derive(Clone)]
pub struct AnyLedger(Arc<dyn DynLedger>);

impl AnyLedger {
    pub fn new(ledger: impl Ledger) -> AnyLedger {
        AnyLedger(Arc::new(Adapter(ledger)))
    }
}

/// [`Ledger`] in the form that a trait object needs.
trait DynLedger: Send + Sync {
    fn cluster(&self) -> Option<String>;
    fn leads(&self) -> watch::Receiver<Option<u64>>;
    fn leads_now(&self, term: u64) -> bool;
    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Outcomes, Unproposed>>;
    fn read(&self, read: &mut dyn FnMut(&statemachine::Ledger));
    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection>;
    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection>;
    fn revision(&self) -> watch::Receiver<Revision>;
    fn held_before(&self, address: IpAddr) -> Option<Holder>;
    fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)>;
    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap>;
    fn trace(&self, index: u64) -> Option<Arc<dyn Trace>>;
}

struct Adapter<L>(L);

impl<L: Ledger> DynLedger for Adapter<L> {
    fn cluster(&self) -> Option<String> {
        self.0.cluster()
    }

    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.0.leads()
    }

    fn leads_now(&self, term: u64) -> bool {
        self.0.leads_now(term)
    }

    fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Outcomes, Unproposed>> {
        Box::pin(self.0.propose(commands))
    }

    fn read(&self, read: &mut dyn FnMut(&statemachine::Ledger)) {
        self.0.read(read);
    }

    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.0.preview(command)
    }

    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.0.preview_entry(commands)
    }

    fn revision(&self) -> watch::Receiver<Revision> {
        self.0.revision()
    }

    fn held_before(&self, address: IpAddr) -> Option<Holder> {
        self.0.held_before(address)
    }

    fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        self.0.recent_releases(owner)
    }

    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap> {
        self.0.changes(after, limit)
    }

    fn trace(&self, index: u64) -> Option<Arc<dyn Trace>> {
        self.0.trace(index)
    }
}

#[deny(
    clippy::missing_trait_methods,
    reason = "a default method would hide that of the wrapped ledger"
)]
impl Ledger for AnyLedger {
    fn cluster(&self) -> Option<String> {
        self.0.cluster()
    }

    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.0.leads()
    }

    fn leads_now(&self, term: u64) -> bool {
        self.0.leads_now(term)
    }

    fn propose(
        &self,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Outcomes, Unproposed>> + Send {
        self.0.propose(commands)
    }

    fn read<T>(&self, read: impl FnOnce(&statemachine::Ledger) -> T) -> T {
        let mut read = Some(read);
        let mut result = None;
        self.0
            .read(&mut |ledger| result = read.take().map(|read| read(ledger)));
        result.expect("`Ledger::read` calls its argument exactly once")
    }

    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.0.preview(command)
    }

    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.0.preview_entry(commands)
    }

    fn revision(&self) -> watch::Receiver<Revision> {
        self.0.revision()
    }

    fn held_before(&self, address: IpAddr) -> Option<Holder> {
        self.0.held_before(address)
    }

    fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        self.0.recent_releases(owner)
    }

    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap> {
        self.0.changes(after, limit)
    }

    fn trace(&self, index: u64) -> Option<Arc<dyn Trace>> {
        self.0.trace(index)
    }
}
