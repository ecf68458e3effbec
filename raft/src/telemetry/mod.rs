//! What a replica counts, times and traces. No decision of a replica depends on any of it.
//!
//! | file | what it does |
//! |---|---|
//! | `metrics` | holds counters and histograms, which whoever runs the replica names and serves |
//! | `traces` | carries the traces of requests to the entry that holds their commands |

mod metrics;
mod traces;

pub use metrics::Metrics;
pub use traces::Traces;
pub(crate) use traces::{TracedEntries, in_current_trace};

/// What the parts of one replica report to.
#[derive(Debug, Default)]
pub(crate) struct Telemetry {
    pub(crate) metrics: Metrics,
    pub(crate) traced: TracedEntries,
}
