//! A replica's metrics and traces. They never affect its behaviour.
//!
//! | file | what it does |
//! |---|---|
//! | `metrics` | holds counters and histograms, which the caller names and exports |
//! | `traces` | propagates request traces to the entry that holds their commands |

mod metrics;
mod traces;

use prometheus_client::metrics::counter::Counter;

pub use metrics::Metrics;
pub use traces::Traces;
pub(crate) use traces::{TracedEntries, new_traced_request};

/// The metrics and traces that a replica's components share.
#[derive(Debug, Default)]
pub(crate) struct Telemetry {
    pub(crate) metrics: Metrics,
    pub(crate) traced: TracedEntries,
    pub(crate) compactions_failed: Counter,
    pub(crate) file_checks_skipped: Counter,
}
