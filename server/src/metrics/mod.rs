//! A replica's HTTP endpoints for Prometheus metrics and health probes.
//!
//! | file | what it does |
//! |---|---|
//! | `list.yaml` | defines all metrics and alerts; the source of the reference page, dashboards and alert rules |
//! | `scrape` | encodes a `/metrics` response, with the HELP texts from that list |
//! | `replica`, `ledger`, `bridge` | collect the values |
//! | `readiness` | runs the `/readyz` checks |

mod bridge;
mod ledger;
mod readiness;
mod replica;
mod scrape;

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use holdfast_api::tls::Credentials;
use holdfast_raft::{Node, Status};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::info;

use crate::archive::Progress;
use crate::grpc::{Kubernetes, unless_disk_stalls};
use readiness::Readiness;
use scrape::Scrape;

/// One scrape at a time. The port is unauthenticated, and scrapes share their threads with applying
/// log entries.
static ENCODING_PERMIT: Semaphore = Semaphore::const_new(1);
/// The same for reading the ledger, which may hang.
static LEDGER_PERMIT: Semaphore = Semaphore::const_new(1);

/// The parts of a replica that the endpoints report on.
#[derive(Clone)]
pub struct MetricsServer {
    pub node: Node,
    /// The Kubernetes bridge, if enabled.
    pub kubernetes: Option<Kubernetes>,
    /// The TLS certificates, if configured.
    pub credentials: Option<Arc<Credentials>>,
    /// The progress of the backup archive, if configured.
    pub archive: Option<Arc<Progress>>,
}

impl MetricsServer {
    /// Serves `/metrics`, `/livez` and `/readyz` until the process exits.
    pub async fn serve(self, listener: TcpListener) -> std::io::Result<()> {
        let at = listener.local_addr()?;
        info!(%at, "serving metrics and health");
        let routes = Router::new()
            .route("/metrics", get(handle_metrics))
            .route("/livez", get(handle_livez))
            .route("/readyz", get(handle_readyz))
            .route("/readyz/{check}", get(handle_readyz_check))
            .with_state(self);
        holdfast_listener::serve_http(listener, routes).await
    }

    /// Adds the metrics that need no disk, and encodes them all.
    fn finish_scrape(&self, mut scrape: Scrape, status: &Status) -> String {
        scrape.add_gauge("has_leader", self.node.has_leader());
        replica::add_status(&mut scrape, status);
        replica::add_raft_metrics(&mut scrape, self.node.metrics());
        replica::add_health(&mut scrape, &self.node);
        if let Some(credentials) = &self.credentials {
            scrape.add_timestamp(
                "certificate_expiry_timestamp_seconds",
                Some(credentials.expires()),
            );
        }
        if let Some(archive) = &self.archive {
            scrape.add_timestamp(
                "archive_last_success_timestamp_seconds",
                archive.last_success(),
            );
            scrape.add_counter("archive_failures_total", archive.failures());
        }
        if let Some(kubernetes) = &self.kubernetes {
            bridge::add_state(&mut scrape, &kubernetes.report.state());
            bridge::add_work(&mut scrape, &kubernetes.report.metrics);
            if let Some(gateway) = &kubernetes.gateway {
                gateway.register(&mut scrape.registry);
            }
        }
        scrape.encode()
    }
}

async fn handle_metrics(
    State(observed): State<MetricsServer>,
) -> Result<impl IntoResponse, StatusCode> {
    let store = observed.node.store();
    let scrape = unless_disk_stalls(store, scrape_ledger(observed.clone()))
        .await
        .unwrap_or_else(|| Ok(Scrape::new()))?;

    let turn = ENCODING_PERMIT.acquire().await;
    let status = observed.node.status().await;
    let text = tokio::task::spawn_blocking(move || {
        let text = observed.finish_scrape(scrape, &status);
        drop(turn);
        text
    });
    let text = text.await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok((
        [(
            header::CONTENT_TYPE,
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
        )],
        text,
    ))
}

async fn scrape_ledger(observed: MetricsServer) -> Result<Scrape, StatusCode> {
    let turn = LEDGER_PERMIT.acquire().await;
    let scrape = tokio::task::spawn_blocking(move || {
        let mut scrape = Scrape::new();
        let store = observed.node.store();
        ledger::add_ledger(&mut scrape, store);
        if let Some(kubernetes) = &observed.kubernetes {
            bridge::add_floating_faults(&mut scrape, store, &kubernetes.pods);
        }
        drop(turn);
        scrape
    });
    scrape.await.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}

async fn handle_livez(State(observed): State<MetricsServer>) -> (StatusCode, String) {
    match observed.node.fitness().describe_hang() {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n"),
        None => (StatusCode::OK, "ok\n".to_owned()),
    }
}

async fn handle_readyz(
    State(observed): State<MetricsServer>,
    RawQuery(query): RawQuery,
) -> (StatusCode, String) {
    let verbose = query.is_some_and(|query| query.split(['&', '=']).any(|word| word == "verbose"));
    Readiness::run_checks(&observed.node, observed.kubernetes.as_ref())
        .await
        .readyz_response(verbose)
}

async fn handle_readyz_check(
    State(observed): State<MetricsServer>,
    Path(name): Path<String>,
) -> (StatusCode, String) {
    Readiness::run_checks(&observed.node, observed.kubernetes.as_ref())
        .await
        .check_response(&name)
}
