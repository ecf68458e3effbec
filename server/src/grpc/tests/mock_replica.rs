//! A single mock replica without Raft, whose proposals can be made to fail.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_api::{Client, v1};
use holdfast_raft::{
    ClusterId, MemberChange, MemberError, Phase, ProposeError, Proposed, ReadError, Role,
    RulesStatus, Status,
};
use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Action, Command, Entry, Key, Revision, Row, Store};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};

use crate::grpc::proposal::COMMANDS_MAX;
use crate::grpc::{LeaderTasks, Replica, ServeError, serve_replica};
use crate::wire::Wire;

/// The injected failure of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFailure {
    /// There is no leader.
    NoLeader,
    /// It is rejected because of overload.
    Overloaded,
    /// It is applied, and its response is lost.
    AnswerLost,
    /// It is never applied, and times out.
    Stuck,
}

#[derive(Clone)]
pub struct MockReplica {
    store: Arc<Store>,
    index: Arc<AtomicU64>,
    revision: watch::Sender<Revision>,
    failures: Arc<Mutex<Vec<InjectedFailure>>>,
    /// How many of the next reads cannot be confirmed.
    pub unconfirmed: Arc<AtomicU64>,
    _directory: Arc<tempfile::TempDir>,
}

impl MockReplica {
    pub fn new() -> MockReplica {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let opened =
            Store::open(directory.path(), Options::default()).expect("an empty store opens");
        MockReplica {
            store: Arc::new(opened.store),
            index: Arc::default(),
            revision: watch::channel(0).0,
            failures: Arc::default(),
            unconfirmed: Arc::default(),
            _directory: Arc::new(directory),
        }
    }

    /// Sets the failures of the next proposals, in reverse order.
    pub fn inject_failures(&self, failures: &[InjectedFailure]) {
        *self.failures.lock() = failures.to_vec();
    }

    pub fn applied_count(&self) -> u64 {
        self.index.load(Ordering::SeqCst)
    }

    /// Applies an entry without commands, as a leader proposes when a deadline expires.
    pub fn apply_empty_entry(&self) {
        self.apply(Vec::new());
    }

    /// Applies one entry, and expects that no command is refused.
    pub fn apply_actions(&self, actions: Vec<Action>) {
        let to_command = |action| Command {
            source: holdfast_statemachine::Source::Kubernetes,
            only_in_term: None,
            action,
        };
        let proposed = self.apply(actions.into_iter().map(to_command).collect());
        for outcome in proposed.outcomes {
            outcome.expect("it is not refused");
        }
    }

    fn apply(&self, commands: Vec<Command>) -> Proposed {
        let index = self.index.fetch_add(1, Ordering::SeqCst) + 1;
        let entry = Entry {
            index,
            term: 1,
            proposed_at: 1_000_000 + index,
            commands,
        };
        let applied = self
            .store
            .apply(&entry, &index.to_be_bytes())
            .expect("the store writes");
        self.revision
            .send_replace(self.store.read(|ledger| ledger.tables().clock().revision));
        Proposed {
            index,
            term: 1,
            outcomes: applied.outcomes,
        }
    }
}

impl Replica for MockReplica {
    async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let fate = self.failures.lock().pop();
        match fate {
            None => Ok(self.apply(commands)),
            Some(InjectedFailure::NoLeader) => Err(ProposeError::NotReady {
                why: "no leader is known".to_owned(),
            }),
            Some(InjectedFailure::Overloaded) => Err(ProposeError::Overloaded {
                commands: 7,
                bytes: 9,
            }),
            Some(InjectedFailure::AnswerLost) => {
                self.apply(commands);
                Err(ProposeError::Unknown {
                    why: "leadership lost".to_owned(),
                })
            }
            Some(InjectedFailure::Stuck) => {
                tokio::time::sleep_until(deadline.into()).await;
                Err(ProposeError::Unknown {
                    why: "no answer by the deadline".to_owned(),
                })
            }
        }
    }

    async fn read_index(&self, _: Instant) -> Result<(), ReadError> {
        let one_less = |left: u64| left.checked_sub(1);
        if self
            .unconfirmed
            .try_update(Ordering::SeqCst, Ordering::SeqCst, one_less)
            .is_err()
        {
            return Ok(());
        }
        Err(ReadError::Deadline {
            why: "no quorum".to_owned(),
        })
    }

    fn staleness(&self) -> Option<Duration> {
        Some(Duration::from_millis(5))
    }

    fn cluster(&self) -> Option<ClusterId> {
        Some(ClusterId(0xab))
    }

    fn applied_index(&self) -> Option<u64> {
        Some(self.applied_count())
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    async fn ready(&self, _: Instant) -> Result<(), ReadError> {
        Ok(())
    }

    async fn status(&self) -> Status {
        Status {
            cluster: self.cluster(),
            node: 1,
            name: "single".to_owned(),
            address: "127.0.0.1:1".to_owned(),
            phase: Phase::Member,
            role: Role::Leader,
            term: 1,
            leader: None,
            last_log: Some(self.applied_count()),
            committed: Some(self.applied_count()),
            applied: Some(self.applied_count()),
            snapshot: None,
            purged: None,
            revision: *self.revision.borrow(),
            rules: RulesStatus {
                in_force: 1,
                known: 1,
                held_back: Vec::new(),
            },
            log_bytes: 0,
            clock_skew_ms: Some(-61_000),
            free_bytes: 1,
            disks_full: false,
            ephemeral_storage: None,
            ledger_broken: false,
            rows_disputed: false,
            staleness: None,
            members: Vec::new(),
        }
    }

    async fn change(&self, _: MemberChange, _: Instant) -> Result<(), MemberError> {
        Err(MemberError::Refused {
            why: "it is alone".to_owned(),
        })
    }

    async fn snapshot(&self, _: Instant) -> Result<u64, MemberError> {
        Ok(self.applied_count())
    }

    async fn compare(&self, _: Instant) -> Result<holdfast_api::v1::CompareResponse, ReadError> {
        Err(ReadError::NotReady {
            why: "it has no group".to_owned(),
        })
    }

    fn snapshot_file(&self) -> Option<PathBuf> {
        None
    }
}

/// A gRPC server for the mock replica, on loopback.
pub struct TestServer {
    pub replica: MockReplica,
    pub address: SocketAddr,
    stop: oneshot::Sender<()>,
    done: tokio::task::JoinHandle<Result<(), ServeError>>,
}

impl TestServer {
    pub async fn start() -> TestServer {
        TestServer::start_with(MockReplica::new(), "127.0.0.1:0").await
    }

    pub async fn start_with(replica: MockReplica, address: &str) -> TestServer {
        let listener = TcpListener::bind(address)
            .await
            .expect("a port on loopback");
        let address = listener.local_addr().expect("it is bound");
        let (stop, stopped) = oneshot::channel::<()>();
        let served = replica.clone();
        let done = tokio::spawn(async move {
            serve_replica(
                served,
                None,
                None,
                LeaderTasks::default(),
                |routes| routes,
                listener,
                async {
                    drop(stopped.await);
                },
            )
            .await
        });
        TestServer {
            replica,
            address,
            stop,
            done,
        }
    }

    pub fn client(&self) -> Client {
        Client::new([self.address.to_string()]).expect("an endpoint")
    }

    pub fn revision(&self) -> Revision {
        *self.replica.revision.borrow()
    }

    /// Every row of the replica.
    pub fn replica_rows(&self) -> Vec<(Key, Row)> {
        self.replica
            .store
            .read(|ledger| ledger.tables().rows().collect())
    }

    /// Proposes, in as many calls as it takes, and expects that no command is refused.
    pub async fn apply(&self, actions: &[Action]) {
        for actions in actions.chunks(COMMANDS_MAX) {
            let request = v1::ProposeRequest {
                source: String::new(),
                commands: actions.to_vec().to_message(),
            };
            let response = self
                .client()
                .propose(request)
                .await
                .expect("the replica answers");
            for result in response.results {
                assert_eq!(result.refusal, None, "{result:?}");
            }
        }
    }

    pub async fn stop(self) -> MockReplica {
        drop(self.stop);
        self.done
            .await
            .expect("the server does not panic")
            .expect("the server ends well");
        self.replica
    }
}
