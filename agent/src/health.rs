//! The agent's HTTP endpoints for metrics and health.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use holdfast_api::escape;
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::egress;
use crate::journal::Journal;

/// The agent's readiness and metrics.
pub struct Health {
    /// Whether the controller accepted the last heartbeat.
    has_session: AtomicBool,
    /// When it last accepted one.
    last_contact: Mutex<Option<Instant>>,
    pub not_ready_reason: watch::Sender<Option<String>>,
    pub gateway: Option<Arc<egress::State>>,
    journal: Arc<Journal>,
    adds: Family<[(&'static str, &'static str); 1], Counter>,
    add_seconds: Histogram,
}

impl Health {
    pub fn new(journal: Arc<Journal>, gateway: Option<Arc<egress::State>>) -> Health {
        Health {
            has_session: AtomicBool::new(false),
            last_contact: Mutex::default(),
            not_ready_reason: watch::Sender::new(Some("the agent is starting".to_owned())),
            gateway,
            journal,
            adds: Family::default(),
            add_seconds: Histogram::new(exponential_buckets(0.001, 2.0, 16)),
        }
    }

    pub fn record_heartbeat(&self, is_accepted: bool) {
        self.has_session.store(is_accepted, Ordering::Relaxed);
        if is_accepted {
            *self.last_contact.lock() = Some(Instant::now());
        }
    }

    /// Records the result and the duration of an ADD.
    pub fn record_add(&self, result: &'static str, took: Duration) {
        self.adds.get_or_create(&[("result", result)]).inc();
        self.add_seconds.observe(took.as_secs_f64());
    }

    /// Serves `/metrics`, `/livez` and `/readyz`.
    pub async fn serve(self: Arc<Health>, listener: TcpListener) -> io::Result<()> {
        let routes = Router::new()
            .route("/metrics", get(handle_metrics))
            .route("/readyz", get(handle_readyz));
        holdfast_listener::serve_http(
            listener,
            routes
                .route("/livez", get(async || "ok\n"))
                .with_state(self),
        )
        .await
    }
}

async fn handle_readyz(State(health): State<Arc<Health>>) -> (StatusCode, String) {
    let trouble = health.not_ready_reason.borrow().clone();
    let last_contact = *health.last_contact.lock();
    match trouble.or_else(|| health.gateway.as_ref()?.not_ready_reason(last_contact)) {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, escape::line(why) + "\n"),
        None => (StatusCode::OK, "ok\n".to_owned()),
    }
}

async fn handle_metrics(State(health): State<Arc<Health>>) -> impl IntoResponse {
    let mut registry = Registry::with_prefix("holdfast_agent");

    let counts = health.journal.counts();
    let spooled = health.journal.directory.ended().unwrap_or_default().len();
    for (name, help, value) in [
        (
            "session",
            "Whether the controller accepted the last heartbeat",
            health.has_session.load(Ordering::Relaxed).into(),
        ),
        ("attachments", "Attachments in the journal", counts.all),
        (
            "unrecorded_attachments",
            "Attachments that the controller has not recorded yet",
            counts.all - counts.recorded,
        ),
        (
            "refused_attachments",
            "Existing attachments that the controller refuses to record",
            counts.refused,
        ),
        (
            "adds_in_progress",
            "CNI ADD calls in progress",
            counts.adding,
        ),
        (
            "spooled_ends",
            "CNI DEL calls not yet reported to the controller",
            spooled,
        ),
    ] {
        registry.register(
            name,
            help,
            ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)),
        );
    }

    registry.register(
        "adds",
        "CNI ADD calls by result: group, journal, failed or abandoned",
        health.adds.clone(),
    );
    registry.register_with_unit(
        "add_duration",
        "Duration of CNI ADD calls",
        Unit::Seconds,
        health.add_seconds.clone(),
    );
    if let Some(gateway) = &health.gateway {
        gateway.register_metrics(&mut registry);
    }

    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a text cannot fail");
    (
        [(
            header::CONTENT_TYPE,
            "application/openmetrics-text; version=1.0.0; charset=utf-8",
        )],
        escape::exposition(&text),
    )
}
