//! Runs the Kubernetes bridge on a replica, and connects it to the API server and the local ledger.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_bridge::gateway::GatewayView;
use holdfast_bridge::ledger::{Gap, Ledger, Outcomes, Unproposed};
use holdfast_bridge::pods::PodView;
use holdfast_bridge::report::Report;
use holdfast_bridge::session::{self, Options, Unfit};
use holdfast_bridge::trace::Trace;
use holdfast_gateway::with_margin;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_tokens::{NodeTokens, Tokens};
use holdfast_raft::{Node, ProposeError, Traces};
use holdfast_statemachine as statemachine;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::store::{Search, SearchKey, Subject, owner_text};
use holdfast_statemachine::{Change, Command, PoolId, Rejection, Revision, StoreError};
use opentelemetry::KeyValue;
use tokio::sync::watch;
use tracing::warn;

use crate::error::Error;
use crate::grpc::{Gateway, GatewayOptions, Kubernetes};
use crate::kubeconfig::Kubeconfig;
use crate::threads::Threads;
use crate::{api_server_probe, bootstrap_guard};

const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of history records that are searched for an address's previous holder.
const HOLDER_SEARCH_LIMIT: usize = 8;

/// The maximum number of history records that are searched for an owner's previous addresses.
const RELEASE_SEARCH_LIMIT: usize = 16;

/// More threads than most machines have cores: building a large pool's status blocks a thread for
/// about 100 ms, and the failover of a lost Node must not wait for that. The kernel time-slices the
/// threads.
const THREADS: usize = 8;

/// A bridge that is ready to run.
pub struct Bridge {
    threads: Threads,
    client: kube::Client,
    /// An HTTP/2 connection runs on the threads that opened it. If authentication shared the
    /// bridge's connection, the replica's threads could end up reading all watches.
    token_client: kube::Client,
    options: Options,
    report: Arc<Report>,
    pods: Arc<PodView>,
    gateway: Option<Arc<Gateway>>,
}

impl Bridge {
    /// Creates a bridge to the API server of the current kubeconfig, or of the in-cluster config.
    pub async fn find(options: Options, gateway: Option<GatewayOptions>) -> Result<Bridge, Error> {
        let threads = Threads::start("bridge", THREADS)?;
        let client = Kubeconfig::default().client().await?;
        let token_client = Kubeconfig::default().client().await?;
        let view = Arc::<GatewayView>::default();
        let restart_lease = gateway
            .as_ref()
            .map_or_default(|options| with_margin(options.restart_lease));
        let gateway = gateway.map(|options| Arc::new(Gateway::new(options, view.clone())));
        let options = Options {
            gateway: gateway.is_some().then_some(view),
            restart_lease,
            ..options
        };
        Ok(Bridge {
            threads,
            client,
            token_client,
            options,
            report: Arc::default(),
            pods: Arc::default(),
            gateway,
        })
    }

    /// A handle to the bridge's state, for the gRPC services and metrics.
    pub fn status(&self) -> Kubernetes {
        Kubernetes {
            mode: self.options.mode,
            report: self.report.clone(),
            pods: self.pods.clone(),
            gateway: self.gateway.clone(),
        }
    }

    /// A token authenticator that uses the same API server.
    pub fn tokens(&self) -> Tokens {
        Tokens::new(self.token_client.clone())
    }

    /// A client of the same API server, for tasks on the replica's own threads.
    pub(crate) fn replica_client(&self) -> kube::Client {
        self.token_client.clone()
    }

    /// A verifier of Node tokens. It caches the same API server's signing keys in the data
    /// directory.
    pub fn node_tokens(&self, data_dir: &Path) -> NodeTokens {
        NodeTokens::new(self.token_client.clone(), data_dir)
    }

    /// Runs whenever this replica is the leader. Returns only if the API server lacks what the mode
    /// requires and the existing allocations were never imported.
    pub async fn run(self, node: Node) -> Unfit {
        let Bridge {
            threads,
            client,
            options,
            report,
            pods,
            ..
        } = self;

        // The probe shares the bridge's connection and threads, and so their faults.
        threads
            .handle()
            .spawn(api_server_probe::run(node.clone(), client.clone()));
        if let Some(volume) = options.volume.clone() {
            threads
                .handle()
                .spawn(bootstrap_guard::run(node.clone(), client.clone(), volume));
        }

        threads
            .run(Box::pin(session::run(
                LocalLedger(node),
                client,
                options,
                report,
                pods,
            )))
            .await
    }
}

/// Adds the bridge's spans to the traces of one log entry.
#[derive(Debug)]
struct EntryTrace(Traces);

impl Trace for EntryTrace {
    fn status_written(&self, object: &Key, took: Duration) {
        self.0.record(
            "write status",
            took,
            &KeyValue::new("holdfast.object", object.to_string()),
        );
    }
}

/// The bridge's access to the ledger of the local replica.
#[derive(Clone)]
struct LocalLedger(Node);

impl Ledger for LocalLedger {
    fn cluster(&self) -> Option<String> {
        self.0.cluster().map(|cluster| cluster.to_string())
    }

    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.0.leadership()
    }

    fn leads_now(&self, term: u64) -> bool {
        self.0.leads_now() == Some(term)
    }

    async fn propose(&self, commands: Vec<Command>) -> Result<Outcomes, Unproposed> {
        match self
            .0
            .propose_here(commands, Instant::now() + PROPOSAL_TIMEOUT)
            .await
        {
            Ok(proposed) => Ok(proposed.outcomes),
            Err(
                ProposeError::NotLeader { .. }
                | ProposeError::NotReady { .. }
                | ProposeError::Stopping,
            ) => Err(Unproposed::NotLeader),
            Err(error @ ProposeError::TooLarge { .. }) => {
                Err(Unproposed::TooLarge(error.to_string()))
            }
            Err(error) => Err(Unproposed::Again(error.to_string())),
        }
    }

    fn read<T>(&self, read: impl FnOnce(&statemachine::Ledger) -> T) -> T {
        self.0.read(read)
    }

    fn preview(&self, command: &Command) -> Result<Vec<Change>, Rejection> {
        self.0.preview(command)
    }

    fn preview_entry(&self, commands: &[Command]) -> Result<Vec<Change>, Rejection> {
        self.0.preview_entry(commands)
    }

    fn revision(&self) -> watch::Receiver<Revision> {
        self.0.subscribe()
    }

    fn trace(&self, index: u64) -> Option<Arc<dyn Trace>> {
        Some(Arc::new(EntryTrace(self.0.traces(index)?)))
    }

    fn held_before(&self, address: IpAddr) -> Option<Holder> {
        // What was released before a restore may have been allocated again in the interval that was
        // lost.
        let search = Search {
            is_recent: true,
            ..Search::page(None, HOLDER_SEARCH_LIMIT)
        };
        let intervals = self
            .0
            .store()
            .intervals(SearchKey::Address(address), search)
            .unwrap_or_else(|error| {
                warn!(%error, "cannot read the history of an address");
                Vec::new()
            });
        let ended = intervals
            .into_iter()
            .filter(|interval| interval.to.is_some());
        ended
            .map(|interval| interval.subject)
            .find_map(|subject| match subject {
                Subject::Held {
                    holder: Holder::Observed { .. },
                    ..
                } => None,
                Subject::Held { holder, .. } => Some(holder),
                _ => None,
            })
    }

    fn recent_releases(&self, owner: &Holder) -> Vec<(IpAddr, PoolId, Holder)> {
        self.0
            .store()
            .recent_releases(&owner_text(owner), RELEASE_SEARCH_LIMIT)
            .unwrap_or_else(|error| {
                warn!(%error, "cannot read the history of an owner");
                Vec::new()
            })
    }

    fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, Gap> {
        self.0.store().changes(after, limit).map_err(|error| {
            if !matches!(error, StoreError::TooOld { .. }) {
                warn!(%error, "cannot read the change feed; reconciling all objects");
            }
            Gap { after }
        })
    }
}
