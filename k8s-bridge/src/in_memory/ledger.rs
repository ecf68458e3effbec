//! An in-memory ledger without Raft.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_statemachine::attachment::{Attach, AttachmentId, PutAgent};
use holdfast_statemachine::command::RaiseRules;
use holdfast_statemachine::command::{Kubelet, Labels, PutNode};
use holdfast_statemachine::row::{AdoptionRow, Holder, PodRef};
use holdfast_statemachine::rules::{FLOOR, Rules};
use holdfast_statemachine::store::{owner_text, restored_rows};
use holdfast_statemachine::{
    Action, Change, Command, Entry, Event, Ledger as Rows, PoolId, Rejection, Revision, Row, Source,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::ledger::{Gap, Ledger, Outcomes, Unproposed};

/// A ledger with one replica. It leads in term 1 until a test says otherwise.
#[derive(Clone)]
pub struct InMemory(Arc<Shared>);

struct Shared {
    cluster: String,
    rows: RwLock<Rows>,
    changes: Mutex<Vec<Change>>,
    revision: watch::Sender<Revision>,
    leads: watch::Sender<Option<u64>>,
    entries: AtomicUsize,
}

impl InMemory {
    pub fn new() -> InMemory {
        InMemory::with_cluster_id("c")
    }

    /// A replica serves no ledger below the floor.
    pub fn with_cluster_id(cluster: &str) -> InMemory {
        InMemory::at_version(cluster, FLOOR)
    }

    pub fn at_version(cluster: &str, rules: Rules) -> InMemory {
        let ledger = InMemory(Arc::new(Shared {
            cluster: cluster.to_owned(),
            rows: RwLock::new(Rows::new()),
            changes: Mutex::default(),
            revision: watch::Sender::new(0),
            leads: watch::Sender::new(Some(1)),
            entries: AtomicUsize::new(0),
        }));
        ledger.apply(vec![Action::RaiseRules(RaiseRules { to: rules })]);
        ledger.0.entries.store(0, Ordering::Relaxed);
        ledger
    }

    /// Simulates a restore, which restarts adoption.
    pub fn restore(&self) {
        let mut rows = self.0.rows.write();
        let restored = Rows::from_rows(rows.tables().rows().map(|(key, row)| match row {
            Row::Adoption(row) => (
                key,
                Row::Adoption(AdoptionRow {
                    complete: false,
                    restored: true,
                    ..row
                }),
            ),
            row => (key, row),
        }));
        *rows = restored.expect("the rows are sound");
    }

    /// Another replica, restored from a snapshot of this one.
    pub fn restore_copy(&self) -> InMemory {
        self.restore_copy_as("c")
    }

    /// The same, with this cluster ID.
    pub fn restore_copy_as(&self, cluster: &str) -> InMemory {
        let copy = InMemory::with_cluster_id(cluster);
        let revision = self.read(|rows| rows.tables().clock().revision) + 1_000;
        let rows = self.read(|rows| restored_rows(rows.tables(), revision));

        *copy.0.rows.write() = Rows::from_rows(rows).expect("the rows are sound");
        copy.0.revision.send_replace(revision);
        copy
    }

    /// Makes the replica lead in this term, or follow.
    pub fn set_leader_term(&self, term: Option<u64>) {
        self.0.leads.send_replace(term);
    }

    /// Applies these actions as one entry.
    pub fn apply(&self, actions: Vec<Action>) {
        let commands = actions.into_iter().map(|action| Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        });
        for outcome in self.apply_entry(commands.collect()) {
            outcome.expect("is accepted");
        }
    }

    /// The agent of Node `n` attaches an interface of a Pod in Namespace `db` to the IPPool `p`.
    /// The container is named after the UID.
    pub fn attach(&self, name: &str, uid: &str, interface: &str) {
        let node = PutNode {
            name: "n".into(),
            uid: "node-1".into(),
            labels: Labels::new(),
            ready: true,
            capacity: None,
            kubelet: Kubelet::Ready,
        };
        let agent = PutAgent {
            node: "n".into(),
            machine: "machine".into(),
            boot: "boot".into(),
        };
        let attach = Attach {
            id: AttachmentId {
                node: "n".into(),
                container: uid.into(),
                interface: interface.into(),
            },
            boot: "boot".into(),
            pod: PodRef {
                namespace: "db".into(),
                name: name.into(),
                uid: uid.into(),
                container_id: None,
                interface: None,
            },
            network: "lan".into(),
            sandbox: "".into(),
            pools: vec!["p".into()],
            addresses: Vec::new(),
            namespace_labels: Labels::new(),
        };
        self.apply(vec![
            Action::from(node),
            Action::PutAgent(agent),
            Action::Attach(attach),
        ]);
    }

    /// The number of applied entries.
    pub fn entries(&self) -> usize {
        self.0.entries.load(Ordering::Relaxed)
    }

    /// The ledger's clock stands still otherwise.
    pub fn pass_time(&self, millis: u64) {
        let now = self.read(|rows| rows.tables().clock().time);
        self.apply_entry_at(Vec::new(), now + millis);
    }

    fn apply_entry(&self, commands: Vec<Command>) -> Outcomes {
        self.apply_entry_at(commands, 1_796_025_600_000)
    }

    fn apply_entry_at(&self, commands: Vec<Command>, proposed_at: u64) -> Outcomes {
        self.0.entries.fetch_add(1, Ordering::Relaxed);
        let mut rows = self.0.rows.write();
        let index = rows.tables().clock().revision + 100;
        let applied = rows.apply(&Entry {
            index,
            term: self.0.leads.borrow().unwrap_or(1),
            proposed_at,
            commands,
        });
        self.0.changes.lock().extend(applied.changes);
        self.0.revision.send_replace(rows.tables().clock().revision);
        applied.outcomes
    }
}

impl Ledger for InMemory {
    fn cluster(&self) -> Option<String> {
        Some(self.0.cluster.clone())
    }

    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.0.leads.subscribe()
    }

    fn leads_now(&self, term: u64) -> bool {
        *self.0.leads.borrow() == Some(term)
    }

    async fn propose(&self, commands: Vec<Command>) -> Result<Outcomes, Unproposed> {
        Ok(self.apply_entry(commands))
    }

    fn read<T>(&self, read: impl FnOnce(&Rows) -> T) -> T {
        read(&self.0.rows.read())
    }

    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.0.rows.write().preview(command)
    }

    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.0.rows.write().preview_entry(commands)
    }

    fn revision(&self) -> watch::Receiver<Revision> {
        self.0.revision.subscribe()
    }

    fn held_before(&self, _: IpAddr) -> Option<Holder> {
        None
    }

    fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        let changes = self.0.changes.lock();
        let released = changes
            .iter()
            .rev()
            .filter_map(|change| match &change.event {
                Event::Released {
                    address,
                    pool,
                    holder,
                    ..
                } if owner_text(holder) == owner_text(owner) => {
                    Some((*address, pool.clone(), holder.clone()))
                }
                _ => None,
            });
        released.collect()
    }

    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap> {
        let changes = self.0.changes.lock();
        Ok(changes
            .iter()
            .filter(|change| change.revision > after)
            .take(limit)
            .cloned()
            .collect())
    }
}
