//! The gRPC services of a replica.
//!
//! They convert requests into ledger commands and reads, and results into messages. Only the ledger
//! makes decisions. Every call has a deadline, and every size that a client controls has a limit.
//!
//! This file assembles the server. A module imports from its own row and the rows below it, and
//! never from this file:
//!
//! | modules | have |
//! |---|---|
//! | `transport`, `connections`, `security`, `same_cluster` | the port, its connections, and its interceptor |
//! | `ledger`, `ledger_extension`, `cluster`, `cluster_extension`, `agents`, `gateway` | the services |
//! | `proposal`, `dry_run`, `watch`, `history`, `export`, `backup`, `explain`, `explain_address`, `lists`, `floating_ips`, `floating_pages` | the calls that are long enough for a file |
//! | `views`, `filter`, `usage`, `lost_pods`, `set_aside`, `kubernetes`, `calling_agents` | the messages and counts that calls and metrics share |
//! | `page`, `batches`, `disk_reads`, `deadline`, `backpressure`, `unbuffered`, `report_limits`, `status` | limits, and errors |
//! | `replica`, `node` | the replica that the services use |

mod agents;
mod backpressure;
mod backup;
mod batches;
mod calling_agents;
mod cluster;
mod cluster_extension;
mod connections;
mod deadline;
mod disk_reads;
mod dry_run;
mod explain;
mod explain_address;
mod export;
mod filter;
mod floating_ips;
mod floating_pages;
mod gateway;
mod history;
mod kubernetes;
mod ledger;
mod ledger_extension;
mod lists;
mod lost_pods;
mod node;
mod page;
mod proposal;
mod replica;
mod report_limits;
mod same_cluster;
mod security;
mod set_aside;
mod status;
mod transport;
mod unbuffered;
mod usage;
mod views;
mod watch;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::middleware;
use futures::future::BoxFuture;
use holdfast_api::FILE_DESCRIPTOR_SET;
use holdfast_api::v1::agent_server::AgentServer;
use holdfast_api::v1::cluster_extension_server::ClusterExtensionServer;
use holdfast_api::v1::cluster_server::ClusterServer;
use holdfast_api::v1::ledger_extension_server::LedgerExtensionServer;
use holdfast_api::v1::ledger_server::LedgerServer;
use holdfast_raft::Node;
use tokio::net::TcpListener;
use tokio::sync::watch::{Receiver, channel};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic_health::server::HealthReporter;

use crate::archive::Progress;
use crate::threads::Threads;
use agents::{AgentService, LastSeen, Reports};
use calling_agents::CallingAgents;
use cluster::{ClusterService, LeaderTasks};
use cluster_extension::ClusterExtensionService;
pub(crate) use disk_reads::unless_disk_stalls;
pub(crate) use floating_ips::count_platform_faults;
use floating_pages::FloatingPages;
use gateway::GatewayService;
pub use holdfast_gateway::{Gateway, GatewayOptions, LEASE_MAX};
pub use holdfast_listener::raise_open_files;
pub use kubernetes::Kubernetes;
use ledger::LedgerService;
use ledger_extension::ExtensionService;
pub use lost_pods::lost_pod_addresses;
pub use replica::Replica;
pub(crate) use replica::STALENESS_MAX;
use same_cluster::SameCluster;
pub use security::Security;
pub(crate) use set_aside::count_set_aside_addresses;
pub use transport::ServeError;
pub use usage::{LedgerStats, Waiters};

/// How long in-flight RPCs may continue after shutdown begins.
pub const GRACE: Duration = Duration::from_secs(8);
const READY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Serves clients and the other replicas on a listener until `shutdown` resolves, then drains
/// in-flight RPCs.
///
/// `kubernetes` is the replica's bridge, if any. Without `security`, connections are plaintext, and
/// anyone who reaches the listener has full access.
///
/// The futures are boxed, so that the server is compiled here, and not again for each caller.
#[inline(never)]
pub fn serve(
    node: Node,
    kubernetes: Option<Kubernetes>,
    security: Option<Security>,
    archive: Option<Arc<Progress>>,
    listener: TcpListener,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(serve_node(
        node, kubernetes, security, archive, listener, shutdown,
    ))
}

async fn serve_node(
    node: Node,
    kubernetes: Option<Kubernetes>,
    security: Option<Security>,
    archive: Option<Arc<Progress>>,
    listener: TcpListener,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let peers = node.peer_service();
    let last_seen = Arc::<LastSeen>::default();
    let reports = Arc::<Reports>::default();
    let callers = CallingAgents::default();
    let counting = callers.clone().report_count(node.clone());
    let agents = AgentService::new(
        node.clone(),
        kubernetes.clone(),
        last_seen.clone(),
        callers.clone(),
        reports.clone(),
    );
    let housekeeping = agents.background_task();
    let agents = AgentServer::new(agents);
    let (bridged, gateway) = kubernetes
        .as_ref()
        .map(|it| (it.mode, it.gateway.clone()))
        .unzip();
    let threads = gateway
        .iter()
        .flatten()
        .next()
        .map(|_| Threads::start("gateway", 1))
        .transpose()?;
    let (gateway, leading) =
        GatewayService::new(node.clone(), bridged, gateway.flatten(), last_seen, callers);
    // No other task may delay the renewal of leases.
    let leading = async {
        if let Some(threads) = &threads {
            threads.run(leading).await;
        } else {
            leading.await;
        }
    };

    let more = |routes: Routes| gateway.add_routes(routes.add_service(peers).add_service(agents));
    // The streams of agents never end by themselves. They end with `leading`.
    let shutdown = async {
        tokio::select! {
            () = shutdown => {}
            () = leading => {}
            () = housekeeping => {}
            () = counting => {}
        }
    };
    let tasks = LeaderTasks { reports, archive };
    serve_replica(node, kubernetes, security, tasks, more, listener, shutdown).await
}

/// Serves the `Ledger`, `Cluster`, health and reflection services, and those that `more` adds.
async fn serve_replica<R: Replica>(
    replica: R,
    kubernetes: Option<Kubernetes>,
    security: Option<Security>,
    tasks: LeaderTasks,
    more: impl FnOnce(Routes) -> Routes,
    listener: TcpListener,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), ServeError> {
    let (stop, stopping) = channel(false);

    let (health, health_service) = tonic_health::server::health_reporter();
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()?;

    let name = replica.status().await.name;
    let (credentials, guard) = security
        .clone()
        .map(|Security { credentials, guard }| (credentials, guard))
        .unzip();
    let ledger = Arc::new(LedgerService::new(
        replica.clone(),
        name,
        kubernetes.is_some(),
        stopping.clone(),
    ));
    let extension = ExtensionService {
        ledger: ledger.clone(),
        pods: kubernetes.as_ref().map(|bridge| bridge.pods.clone()),
        floating_pages: FloatingPages::default(),
    };
    let cluster = ClusterService::new(replica.clone(), kubernetes, credentials, tasks);

    let routes = Routes::new(InterceptedService::new(
        LedgerServer::from_arc(ledger),
        SameCluster(replica.clone()),
    ))
    .add_service(LedgerExtensionServer::with_interceptor(
        extension,
        SameCluster(replica.clone()),
    ))
    .add_service(ClusterServer::with_interceptor(
        cluster,
        SameCluster(replica.clone()),
    ))
    .add_service(ClusterExtensionServer::with_interceptor(
        ClusterExtensionService {
            replica: replica.clone(),
        },
        SameCluster(replica.clone()),
    ))
    .add_service(health_service)
    .add_service(reflection);

    // The guard runs before the tracing layer, so that rejected RPCs create no spans.
    let routes = crate::traces::with_tracing(more(routes)).into_axum_router();
    let routes = Routes::from(match guard {
        Some(guard) => routes.layer(middleware::from_fn_with_state(
            guard,
            crate::auth::authorize_request,
        )),
        None => routes.layer(middleware::from_fn(crate::auth::allow_request)),
    });

    let answering = transport::serve(routes, listener, security, await_shutdown(stopping.clone()));
    let reporting = tokio::spawn(report_health(replica, health, stopping.clone()));
    let ended = tokio::select! {
        ended = async {
            let (ended, ()) = tokio::join!(answering, async {
                shutdown.await;
                stop.send_replace(true);
            });
            ended
        } => ended,
        // RPCs that outlast the grace period are aborted.
        () = async {
            await_shutdown(stopping).await;
            tokio::time::sleep(GRACE).await;
        } => Ok(()),
    };

    reporting.abort();
    ended
}

async fn await_shutdown(mut stopping: Receiver<bool>) {
    // An error means that the sender is gone, and with it the server.
    drop(stopping.wait_for(|stopping| *stopping).await);
}

/// Reports `SERVING` while the replica is ready and not shutting down.
async fn report_health<R: Replica>(replica: R, health: HealthReporter, stopping: Receiver<bool>) {
    set_serving(&health, false).await;
    let follow = async {
        let mut serving = false;
        loop {
            let ready = replica
                .ready(Instant::now() + READY_CHECK_INTERVAL)
                .await
                .is_ok();
            if ready != serving {
                set_serving(&health, ready).await;
                serving = ready;
            }
            // `ready` may return at once, so sleep between checks.
            tokio::time::sleep(if serving {
                READY_CHECK_INTERVAL
            } else {
                READY_CHECK_INTERVAL / 10
            })
            .await;
        }
    };
    tokio::select! {
        () = follow => {}
        () = await_shutdown(stopping) => {}
    }
    set_serving(&health, false).await;
}

async fn set_serving(health: &HealthReporter, serving: bool) {
    use tonic_health::ServingStatus::{NotServing, Serving};
    let status = if serving { Serving } else { NotServing };
    for service in ["", "holdfast.v1.Ledger", "holdfast.v1.Cluster"] {
        health.set_service_status(service, status).await;
    }
}
