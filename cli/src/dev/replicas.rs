//! Three replicas in this process, with real gRPC between them on loopback.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::join_all;
use holdfast_api::host::HostPort;
use holdfast_bridge::session::{Options, Unfit};
use holdfast_raft::{Node, NodeConfig};
use holdfast_server::bridge::Bridge;
use holdfast_server::grpc::{self, ServeError};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::commands::{DEFAULT_ENDPOINTS, eprint_line};
use crate::failure::Failure;

const NAMES: [&str; 3] = ["dev-1", "dev-2", "dev-3"];
/// The file of a data directory that has the addresses of its replicas.
const ADDRESSES_FILE: &str = "addresses";
/// The timeout for bootstrapping the cluster or electing a leader.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The three replicas. Their data is removed when they stop, unless `--data` is given.
pub struct Replicas {
    nodes: Vec<Node>,
    servers: Vec<JoinHandle<Result<(), ServeError>>>,
    stop: watch::Sender<bool>,
    addresses: Vec<String>,
    directory: Option<TempDir>,
    bridges: JoinSet<Unfit>,
}

impl Replicas {
    /// Starts the replicas, and waits until they have a leader.
    ///
    /// With `kubernetes`, each has a bridge to the Kubernetes API, and the leader's is active.
    pub async fn start(
        data: Option<&Path>,
        requested: &[HostPort],
        is_plaintext_allowed: bool,
        kubernetes: Option<&Options>,
    ) -> Result<Replicas, Failure> {
        let (directory, root) = if let Some(data) = data {
            std::fs::create_dir_all(data)?;
            (None, data.to_owned())
        } else {
            let directory = tempfile::Builder::new().prefix("holdfast-dev-").tempdir()?;
            let root = directory.path().to_owned();
            (Some(directory), root)
        };

        let (listeners, addresses) = bind_listeners(&root, requested, is_plaintext_allowed).await?;
        let (stop, _) = watch::channel(false);
        let mut replicas = Replicas {
            nodes: Vec::new(),
            servers: Vec::new(),
            stop,
            addresses,
            directory,
            bridges: JoinSet::new(),
        };

        for (name, listener) in NAMES.iter().zip(listeners) {
            let bridge = match kubernetes {
                Some(options) => Some(Bridge::find(options.clone(), None).await?),
                None => None,
            };
            replicas
                .start_replica(name, &root, listener, bridge)
                .await?;
        }

        let deadline = Instant::now() + READY_TIMEOUT;
        for ready in join_all(replicas.nodes.iter().map(|node| node.ready(deadline))).await {
            ready.map_err(|error| Failure::Replica(error.to_string()))?;
        }
        Ok(replicas)
    }

    async fn start_replica(
        &mut self,
        name: &str,
        root: &Path,
        listener: TcpListener,
        bridge: Option<Bridge>,
    ) -> Result<(), Failure> {
        let address = &self.addresses[self.nodes.len()];
        let mut config = NodeConfig::new(name, root.join(name), address.as_str());
        let members = NAMES.iter().zip(&self.addresses);
        config.initial_members = members
            .map(|(name, address)| ((*name).to_owned(), address.clone()))
            .collect();
        "dev".clone_into(&mut config.cluster_token);
        // A person waits for the cluster to form.
        config.timings.housekeeping = Duration::from_millis(50);
        config.disk_watermark = 16 << 20;
        let node = Node::start(config)
            .await
            .map_err(|error| Failure::Replica(error.to_string()))?;
        let status = bridge.as_ref().map(Bridge::status);
        if let Some(bridge) = bridge {
            self.bridges.spawn(bridge.run(node.clone()));
        }
        let mut stopping = self.stop.subscribe();
        // An error means that the sender is gone, which also stops the server.
        let stopped = Box::pin(async move { drop(stopping.wait_for(|stop| *stop).await) });
        self.servers.push(tokio::spawn(grpc::serve(
            node.clone(),
            status,
            None,
            None,
            listener,
            stopped,
        )));
        self.nodes.push(node);
        Ok(())
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn first(&self) -> Node {
        self.nodes[0].clone()
    }

    /// Waits for a fatal error of any replica.
    pub async fn await_failure(&mut self) -> Failure {
        let failed = self.nodes.iter().map(|node| Box::pin(node.fatal()));
        let failed = futures::future::select_all(failed);
        tokio::select! {
            (error, ..) = failed => Failure::Replica(error.to_string()),
            Some(Ok(unfit)) = self.bridges.join_next() => Failure::Replica(unfit.to_string()),
        }
    }

    /// Stops the replicas, and removes their data if it is temporary.
    pub async fn stop(mut self) -> Result<(), Failure> {
        self.bridges.shutdown().await;
        // No replica is left to take over. The leader stops first, so that it does not report
        // unreachable followers.
        self.nodes.sort_by_key(|node| node.leads_now().is_none());
        for node in &self.nodes {
            node.stop().await;
        }
        self.stop.send_replace(true);
        drop(join_all(self.servers).await);
        match self.directory {
            Some(directory) => Ok(directory.close()?),
            None => Ok(()),
        }
    }
}

/// Binds the first that applies: the addresses recorded in the data directory, the requested ones,
/// the defaults if all are free, or any free ports.
async fn bind_listeners(
    root: &Path,
    requested: &[HostPort],
    is_plaintext_allowed: bool,
) -> Result<(Vec<TcpListener>, Vec<String>), Failure> {
    let file: PathBuf = root.join(ADDRESSES_FILE);
    let requested: Vec<&str> = requested.iter().map(HostPort::as_str).collect();
    let check_loopback = |address: &str| {
        if is_plaintext_allowed || address.parse().is_ok_and(|it: HostPort| it.is_loopback()) {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "--listen: {address} is not a loopback address, and `dev` has no TLS, so it needs --plaintext"
        )))
    };
    requested.iter().copied().try_for_each(check_loopback)?;

    if let Ok(text) = std::fs::read_to_string(&file) {
        let addresses: Vec<String> = text.lines().map(str::to_owned).collect();
        if addresses.len() != NAMES.len() {
            return Err(Failure::Replica(format!(
                "{} does not hold three addresses",
                file.display()
            )));
        }
        if !requested.is_empty() && requested != addresses {
            eprint_line(format_args!(
                "warning: --listen has no effect: the replicas in {} keep their addresses",
                root.display()
            ));
        }
        addresses.iter().try_for_each(|it| check_loopback(it))?;
        let listeners = bind_all(&addresses).await.map_err(|(address, error)| {
            let why = format!(
                "the replicas in {} must listen on {address} again: {error}",
                root.display()
            );
            Failure::Replica(why)
        })?;
        return Ok((listeners, addresses));
    }

    let listeners = if requested.is_empty() {
        match bind_all(&DEFAULT_ENDPOINTS).await {
            Ok(listeners) => listeners,
            Err(_) => bind_all(&["127.0.0.1:0"; 3])
                .await
                .map_err(|(_, error)| Failure::from(error))?,
        }
    } else {
        let refused = |(address, error)| Failure::Replica(format!("--listen {address}: {error}"));
        bind_all(&requested).await.map_err(refused)?
    };

    let addresses = listeners
        .iter()
        .map(|listener| listener.local_addr().map(|address| address.to_string()));
    let addresses: Vec<String> = addresses.collect::<io::Result<_>>()?;
    std::fs::write(&file, addresses.join("\n"))?;
    Ok((listeners, addresses))
}

async fn bind_all(addresses: &[impl AsRef<str>]) -> Result<Vec<TcpListener>, (String, io::Error)> {
    let mut listeners = Vec::new();
    for address in addresses {
        let bound = TcpListener::bind(address.as_ref()).await;
        listeners.push(bound.map_err(|error| (address.as_ref().to_owned(), error))?);
    }
    Ok(listeners)
}
