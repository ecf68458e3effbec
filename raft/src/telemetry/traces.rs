//! Propagates request traces to the entry that holds their commands.
//!
//! One entry serves many requests, and is processed by other tasks. So each step is timed once, and
//! added as a span to every trace. Traces are never written to the Raft log.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant, SystemTime};

use opentelemetry::trace::{Span, SpanBuilder, SpanContext, TraceContextExt};
use opentelemetry::{Context, KeyValue, global};
use parking_lot::Mutex;
use tonic::Request;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};

/// The number of traced entries that are kept, for watchers of the ledger that lag slightly.
const ENTRIES_MAX: usize = 1_024;

/// The span contexts of traced requests. It is empty unless the process exports traces.
#[derive(Clone, Debug, Default)]
pub struct Traces(Vec<SpanContext>);

impl Traces {
    /// The trace of the current request, if it is sampled.
    pub(crate) fn current() -> Traces {
        Context::map_current(|context| {
            let span = context.span();
            if span.span_context().is_sampled() {
                Traces(vec![span.span_context().clone()])
            } else {
                Traces::default()
            }
        })
    }

    pub(crate) fn merge<'a>(all: impl Iterator<Item = &'a Traces>) -> Traces {
        Traces(all.flat_map(|traces| &traces.0).cloned().collect())
    }

    /// Adds a step that has just ended to each trace.
    pub fn record(&self, step: &'static str, took: Duration, attribute: &KeyValue) {
        let tracer = global::tracer("holdfast");
        let end = SystemTime::now();
        for parent in &self.0 {
            let span = SpanBuilder::from_name(step)
                .with_start_time(end - took)
                .with_attributes([attribute.clone()]);
            let parent = Context::new().with_remote_span_context(parent.clone());
            span.start_with_context(&tracer, &parent)
                .end_with_timestamp(end);
        }
    }
}

/// The newest entries that this replica proposed for traced requests, and when each was appended,
/// by index.
#[derive(Debug, Default)]
pub(crate) struct TracedEntries(Mutex<BTreeMap<u64, (Traces, Instant)>>);

impl TracedEntries {
    /// An appended entry may replace one that was never committed.
    pub(crate) fn record_append(&self, index: u64, traces: &Traces) {
        let mut entries = self.0.lock();
        if traces.0.is_empty() {
            entries.remove(&index);
            return;
        }
        entries.insert(index, (traces.clone(), Instant::now()));
        if entries.len() > ENTRIES_MAX {
            entries.pop_first();
        }
    }

    /// The traces of an entry, and when it was appended.
    pub(crate) fn get(&self, index: u64) -> Option<(Traces, Instant)> {
        self.0.lock().get(&index).cloned()
    }

    /// Adds a step that has just ended to the traces of an entry. Without `began`, it began with
    /// the append.
    pub(crate) fn record_step(&self, index: u64, step: &'static str, began: Option<Instant>) {
        if let Some((traces, appended)) = self.get(index) {
            let attribute = KeyValue::new("holdfast.index", index.cast_signed());
            traces.record(step, began.unwrap_or(appended).elapsed(), &attribute);
        }
    }
}

/// A request to another replica, which continues the trace of this task if there is one.
pub(crate) fn new_traced_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    if Context::map_current(Context::has_active_span) {
        let mut headers = HashMap::<String, String>::new();
        global::get_text_map_propagator(|propagator| propagator.inject(&mut headers));
        for (name, value) in headers {
            if let (Ok(name), Ok(value)) = (
                name.parse::<AsciiMetadataKey>(),
                value.parse::<AsciiMetadataValue>(),
            ) {
                request.metadata_mut().insert(name, value);
            }
        }
    }
    request
}
