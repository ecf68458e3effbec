//! `holdfast serve`: runs one replica.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_api::host::HostPort;
use holdfast_bridge::session::{Mode, Unfit};
use holdfast_listener::bind_tcp;
use holdfast_raft::{Node, ReadError};
use holdfast_statemachine::command::PutSettings;
use holdfast_statemachine::row::Settings;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info, warn};

use crate::archive::Archiver;
use crate::bridge::Bridge;
use crate::config::{Config, Flags};
use crate::error::Error;
use crate::grpc::ServeError;
use crate::metrics::MetricsServer;
use crate::security::tls_peer_connector;
use crate::traces::Exporter;
use crate::version::read_commit;
use crate::watchdog::Watchdog;
use crate::{bootstrap_guard, grpc, logging, self_repair};

/// The timeout for transferring leadership and finishing in-flight proposals.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(12);
// Together with the server's grace period, this must stay below the 30 s after which Kubernetes
// kills a Pod.
const _: () = assert!(SHUTDOWN_TIMEOUT.as_secs() + grpc::GRACE.as_secs() <= 20);
/// The timeout of one attempt to become ready.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a replica until a signal or a fatal error stops it.
pub async fn run(flags: Flags) -> Result<(), Error> {
    run_boxed(flags).await
}

/// An `async fn` is compiled again in each crate that awaits it, with everything that it awaits and
/// at that crate's optimisation level. The box keeps the replica in this crate.
#[inline(never)]
fn run_boxed(flags: Flags) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(run_replica(flags))
}

async fn run_replica(flags: Flags) -> Result<(), Error> {
    let mut config = Config::load(flags)?;
    let _traces = start_telemetry(&config)?;

    grpc::raise_open_files();
    let mut signals = Signals::listen()?;
    let (listener, metrics) =
        bind_listeners(&config.listen, config.metrics_listen.as_deref()).await?;

    let name = config.node.name.clone();
    if let Some(options) = &mut config.kubernetes
        && options.mode == Mode::Standalone
    {
        let volume = bootstrap_guard::locate_volume(&name, &config.node.data_dir);
        options.volume = Some(Arc::new(volume));
        config.node.bootstrap_objection = Some(bootstrap_guard::UNCHECKED.to_owned());
    }

    let bridge = match config.kubernetes {
        Some(options) => Some(Bridge::find(options, config.gateway).await?),
        None => None,
    };
    let kubernetes = bridge.as_ref().map(Bridge::status);
    let mut node_config = config.node;

    let tokens = bridge.as_ref().map(Bridge::tokens);
    let node_tokens = bridge
        .as_ref()
        .map(|bridge| bridge.node_tokens(&node_config.data_dir));
    let security = config
        .security
        .as_ref()
        .map(|files| files.read(tokens, node_tokens))
        .transpose()?;
    if let Some(security) = &security {
        node_config.connect = tls_peer_connector(security, node_config.connect.clone());
    } else if !config.listen.is_loopback() {
        warn!(listen = %config.listen, "TLS is off: anyone who can reach this port has full access");
    }

    let seed = node_config.initial_settings.clone();
    let has_self_repair = node_config.has_self_repair;
    let node = Node::start(node_config)
        .await
        .map_err(|error| Error::Replica(error.to_string()))?;
    let _watchdog = Watchdog::start(node.clone())?;
    logging::time_writes(node.store().operations());
    info!(replica = %name, listen = %config.listen, version = env!("CARGO_PKG_VERSION"), commit = read_commit(), "started");

    let archive = config
        .archive
        .map(|options| Archiver::spawn(node.clone(), options));
    let (stop, mut stopping) = watch::channel(false);
    // An error means that the sender is gone, which also stops the server.
    let stopped = Box::pin(async move { drop(stopping.wait_for(|stop| *stop).await) });
    let mut serving = tokio::spawn(grpc::serve(
        node.clone(),
        kubernetes.clone(),
        security.clone(),
        archive.clone(),
        listener,
        stopped,
    ));

    let credentials = security
        .as_ref()
        .map(|security| security.credentials.clone());
    let refreshed = config
        .security
        .zip(security)
        .map(|(files, security)| tokio::spawn(files.refresh(security).boxed()));
    let observed = MetricsServer {
        node: node.clone(),
        kubernetes,
        credentials,
        archive,
    };
    let observed = tokio::spawn(serve_metrics(observed, metrics).boxed());
    let repair_client = bridge
        .as_ref()
        .map(|bridge| (bridge.replica_client(), bridge.status().report));
    let repairing = has_self_repair
        .then(|| tokio::spawn(self_repair::run(node.clone(), repair_client).boxed()));
    let mut bridged = tokio::spawn(run_bridge(node.clone(), bridge));
    let reporting = tokio::spawn(report_when_ready(node.clone(), name, seed).boxed());

    let ended = wait_for_stop(&node, &mut signals, &mut bridged, &mut serving).await;
    reporting.abort();
    bridged.abort();
    observed.abort();
    for task in refreshed.into_iter().chain(repairing) {
        task.abort();
    }
    if let Err(why) = ended {
        error!(why, "fatal error; stopping this replica");
        return Err(Error::Replica(why));
    }

    // The server stops last: the other replicas must reach this one while it transfers leadership.
    shut_down(&node).await?;
    stop.send_replace(true);
    drop(serving.await);
    info!("stopped");
    Ok(())
}

/// Starts logging, and the export of traces if that is configured.
fn start_telemetry(config: &Config) -> Result<Option<Exporter>, Error> {
    logging::start(config.log_format, &config.log_level)?;
    for flag in &config.without_effect {
        warn!("{flag}");
    }

    let traces = config
        .otlp_endpoint
        .as_ref()
        .map(|collector| Exporter::start(collector, &config.node.name));
    traces
        .transpose()
        .map_err(|error| Error::Config(format!("otlp-endpoint: {error}")))
}

/// Binds the listeners for gRPC and for metrics.
async fn bind_listeners(
    listen: &HostPort,
    metrics_listen: Option<&str>,
) -> Result<(TcpListener, Option<TcpListener>), Error> {
    let listener = bind_tcp(listen.as_str())
        .await
        .map_err(|error| Error::Replica(format!("listen: {listen}: {error}")))?;
    let metrics = match metrics_listen {
        Some(at) => {
            let bound = bind_tcp(at).await;
            Some(bound.map_err(|error| Error::Replica(format!("metrics-listen: {at}: {error}")))?)
        }
        None => None,
    };
    Ok((listener, metrics))
}

/// Waits for a signal, or for a fatal error of the replica, the bridge or the gRPC server.
async fn wait_for_stop(
    node: &Node,
    signals: &mut Signals,
    bridged: &mut JoinHandle<Unfit>,
    serving: &mut JoinHandle<Result<(), ServeError>>,
) -> Result<(), String> {
    tokio::select! {
        name = signals.next() => {
            info!(signal = name, "stopping");
            Ok(())
        }
        failed = node.fatal() => Err(failed.to_string()),
        unfit = bridged => Err(match unfit {
            Ok(unfit) => unfit.to_string(),
            Err(failed) => failed.to_string(),
        }),
        served = serving => Err(match served {
            Ok(Ok(())) => "the gRPC server exited".to_owned(),
            Ok(Err(failed)) => failed.to_string(),
            Err(failed) => failed.to_string(),
        }),
    }
}

/// Transfers the leadership and stops the replica, unless its disk is stuck.
async fn shut_down(node: &Node) -> Result<(), Error> {
    tokio::select! {
        () = node.shutdown(Instant::now() + SHUTDOWN_TIMEOUT) => Ok(()),
        why = wait_until_disk_is_stuck(node) => {
            Err(Error::Replica(format!("this replica cannot stop cleanly: {why}")))
        }
    }
}

async fn wait_until_disk_is_stuck(node: &Node) -> String {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let fitness = node.fitness();
        if let Some(why) = fitness
            .describe_problem()
            .filter(|_| fitness.is_disk_stuck())
        {
            return why;
        }
    }
}

/// Serves metrics and health probes, if a listener is configured. The replica keeps running if this
/// fails.
async fn serve_metrics(observed: MetricsServer, listener: Option<TcpListener>) {
    if let Some(listener) = listener
        && let Err(failed) = observed.serve(listener).await
    {
        error!(%failed, "the metrics and health server exited");
    }
}

/// Runs the bridge, if there is one. It returns only if the API server lacks what its mode needs
/// and the existing allocations were never imported.
async fn run_bridge(node: Node, bridge: Option<Bridge>) -> Unfit {
    match bridge {
        Some(bridge) => bridge.run(node).await,
        None => std::future::pending().await,
    }
}

/// The shutdown signals, SIGTERM and SIGINT.
pub struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    /// Installs the signal handlers.
    pub fn listen() -> Result<Signals, Error> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for a signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Logs when the replica is ready, and warns if the flags for a new cluster have had no effect.
async fn report_when_ready(node: Node, name: String, seed: PutSettings) {
    loop {
        match node.ready(Instant::now() + ATTEMPT_TIMEOUT).await {
            Ok(()) => break,
            Err(ReadError::Stopping) => return,
            Err(failed) => info!(replica = %name, %failed, "not ready yet"),
        }
    }
    info!(replica = %name, "ready");

    let settings = node.read(|ledger| ledger.tables().settings().clone());
    if differs_from_seed(&settings, &seed) {
        warn!(
            ?settings,
            policy = ?seed.policy,
            default_capacity = seed.default_capacity,
            "the current settings differ from the flags, which apply only at bootstrap: use `holdfast settings set`"
        );
    }
}

fn differs_from_seed(settings: &Settings, seed: &PutSettings) -> bool {
    seed.policy.is_some_and(|policy| settings.policy != policy)
        || seed
            .default_capacity
            .is_some_and(|capacity| settings.default_capacity != capacity)
}
