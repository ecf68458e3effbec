//! Traces of gRPC calls, exported by OTLP.
//!
//! Spans use the OpenTelemetry API instead of `tracing`, so they do not affect the logs.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use opentelemetry::trace::{FutureExt, SpanBuilder, SpanKind, Status, TraceContextExt};
use opentelemetry::{KeyValue, global};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{self, SdkTracerProvider, SpanData};
use parking_lot::Mutex;
use tonic::Code;
use tonic::service::Routes;

/// RPCs with these path prefixes start a trace. Others, such as heartbeats, only continue their
/// caller's trace.
const TRACED_PREFIXES: [&str; 5] = [
    "/holdfast.v1.Ledger/",
    "/holdfast.v1.LedgerExtension/",
    "/holdfast.v1.Cluster/",
    "/holdfast.v1.Agent/Attach",
    "/holdfast.v1.Agent/Detach",
];
/// The header that names the caller's span, by W3C Trace Context.
const TRACEPARENT_HEADER: &str = "traceparent";
/// How long an exiting process waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between two warnings about failed exports.
const WARN_INTERVAL: Duration = Duration::from_mins(5);

static IS_ON: AtomicBool = AtomicBool::new(false);

/// Sends the spans of this process in batches, from a thread of its own, until it is dropped.
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Traces the calls of servers that start from now on. `collector` is `host:port`. This needs a
    /// runtime.
    pub fn start(collector: &str, replica: &str) -> Result<Exporter, ExporterBuildError> {
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(format!("http://{collector}"))
            .build()?;
        let exporter = LoggingExporter {
            exporter,
            warned: Mutex::default(),
        };
        let resource = Resource::builder()
            .with_service_name("holdfast")
            .with_attributes([
                KeyValue::new("service.instance.id", replica.to_owned()),
                KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            ]);
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build())
            .build();
        global::set_tracer_provider(provider.clone());
        global::set_text_map_propagator(TraceContextPropagator::new());
        IS_ON.store(true, Ordering::Release);
        Ok(Exporter(provider))
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        // If the collector is unreachable, the last spans are lost.
        drop(self.0.shutdown_with_timeout(FLUSH_TIMEOUT));
    }
}

/// An exporter whose failures are logged. The SDK would report either each one or none.
#[derive(Debug)]
struct LoggingExporter {
    exporter: SpanExporter,
    warned: Mutex<Option<Instant>>,
}

impl trace::SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        trace::SpanExporter::export(&self.exporter, batch)
            .await
            .inspect_err(|error| {
                let mut warned = self.warned.lock();
                if warned.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
                    *warned = Some(Instant::now());
                    tracing::warn!(%error, "dropping spans: the export to --otlp-endpoint failed");
                }
            })
    }

    fn set_resource(&mut self, resource: &Resource) {
        trace::SpanExporter::set_resource(&mut self.exporter, resource);
    }
}

/// Adds a span to each RPC, if an exporter was started.
pub(crate) fn with_tracing(routes: Routes) -> Routes {
    if IS_ON.load(Ordering::Acquire) {
        Routes::from(
            routes
                .into_axum_router()
                .layer(middleware::from_fn(trace_request)),
        )
    } else {
        routes
    }
}

async fn trace_request(request: Request, next: Next) -> Response {
    let Some(context) = start_span(&request) else {
        return next.run(request).await;
    };
    let response = next.run(request).with_context(context.clone()).await;
    // A call that fails before its first message has its status among the headers.
    if let Some(failed) =
        tonic::Status::from_header_map(response.headers()).filter(|it| it.code() != Code::Ok)
    {
        context
            .span()
            .set_status(Status::error(failed.message().to_owned()));
    }
    context.span().end();
    response
}

/// Starts the span of an RPC, if it is traced.
fn start_span(request: &Request) -> Option<opentelemetry::Context> {
    let path = request.uri().path();
    let headers = request.headers();
    if !headers.contains_key(TRACEPARENT_HEADER)
        && !TRACED_PREFIXES.iter().any(|start| path.starts_with(start))
    {
        return None;
    }
    let header = |name: &str| {
        Some((
            name.to_owned(),
            headers.get(name)?.to_str().ok()?.to_owned(),
        ))
    };
    let carried: HashMap<String, String> = [TRACEPARENT_HEADER, "tracestate"]
        .into_iter()
        .filter_map(header)
        .collect();
    let parent = global::get_text_map_propagator(|propagator| propagator.extract(&carried));
    let span =
        SpanBuilder::from_name(path.trim_start_matches('/').to_owned()).with_kind(SpanKind::Server);
    Some(parent.with_span(span.start_with_context(&global::tracer("holdfast"), &parent)))
}
