//! The HTTP/2 server of the gRPC port. With TLS, agents are served on runtimes of their own.

use std::convert::Infallible;
use std::num::NonZero;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use futures::StreamExt;
use holdfast_api::connection::WINDOW_BYTES;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::service::Routes;
use tonic::transport::{Error, Server};

use super::connections::{Connection, accept_connections};
use super::gateway::SESSION_PATH;
use super::security::Security;
use crate::threads::Threads;

/// Concurrent RPCs on one connection.
const CALLS_PER_CONNECTION: u32 = 1_024;
/// The interval and the timeout of HTTP/2 keepalive pings.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Why a server exited.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The listener failed.
    #[error("gRPC server: {0}")]
    Transport(#[from] tonic::transport::Error),
    /// The reflection service rejected the descriptors.
    #[error("gRPC reflection descriptors: {0}")]
    Descriptors(#[from] tonic_reflection::server::Error),
    /// A thread could not be started.
    #[error("gRPC server: cannot start a thread: {0}")]
    Threads(#[from] std::io::Error),
}

/// The agents' connections renew leases, so their threads do no other work. Thousands of agents may
/// connect at once, and an RPC may wait for the ledger's lock.
struct AgentThreads {
    connections: Threads,
    handshakes: Threads,
    calls: Threads,
}

impl AgentThreads {
    fn start() -> std::io::Result<AgentThreads> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Ok(AgentThreads {
            connections: Threads::start("agents", cores)?,
            handshakes: Threads::start("handshakes", cores.div_ceil(2))?,
            calls: Threads::start("calls", cores.div_ceil(2))?,
        })
    }

    async fn serve(
        &self,
        routes: Routes,
        connections: UnboundedReceiver<Connection>,
    ) -> Result<(), Error> {
        let routes = routes.into_axum_router().layer(from_fn_with_state(
            self.calls.handle().clone(),
            dispatch_to_runtime,
        ));
        self.connections
            .run(serve_connections(routes.into(), connections))
            .await
    }
}

/// Handles every call but a gateway session on this runtime.
async fn dispatch_to_runtime(
    State(runtime): State<Handle>,
    request: Request,
    next: Next,
) -> Response {
    if request.uri().path() == SESSION_PATH {
        return next.run(request).await;
    }
    let mut call = JoinSet::new();
    call.spawn_on(next.run(request), &runtime);
    call.join_next()
        .await
        .and_then(Result::ok)
        .unwrap_or_else(|| Status::internal("the call has failed").into_http())
}

/// Runs until `stop` has resolved and all connections have ended.
pub(super) async fn serve(
    routes: Routes,
    listener: TcpListener,
    security: Option<Security>,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let threads = security
        .as_ref()
        .map(|_| AgentThreads::start())
        .transpose()?;
    let runtime = threads
        .as_ref()
        .map_or_else(Handle::current, |it| it.handshakes.handle().clone());

    // The listener bounds the number of connections.
    let (agents, of_agents) = unbounded_channel();
    let (others, of_others) = unbounded_channel();
    let sort = move |connection: Connection| {
        drop(
            if connection.needs_token() {
                &agents
            } else {
                &others
            }
            .send(connection),
        );
        std::future::ready(())
    };

    let accepting = async {
        accept_connections(listener, security, runtime, stop)
            .for_each(sort)
            .await;
        Ok(())
    };
    let for_agents = async {
        if let Some(threads) = &threads {
            threads.serve(routes.clone(), of_agents).await
        } else {
            Ok(())
        }
    };
    Ok(tokio::try_join!(
        accepting,
        Box::pin(serve_connections(routes.clone(), of_others)),
        Box::pin(for_agents)
    )
    .map(drop)?)
}

async fn serve_connections(
    routes: Routes,
    connections: UnboundedReceiver<Connection>,
) -> Result<(), Error> {
    let connections = UnboundedReceiverStream::new(connections).map(Ok::<_, Infallible>);
    Server::builder()
        .max_concurrent_streams(CALLS_PER_CONNECTION)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .add_routes(routes)
        // tonic 0.14 stops at the end of the connections, and does so gracefully only if it was
        // given a signal.
        .serve_with_incoming_shutdown(connections, std::future::pending())
        .await
}
