//! The bridge's diagnostics: data for `holdfast status`, metrics and traces.
//! Nothing here calls the API server; `events` does the publishing.

pub(crate) mod failures;
pub mod metrics;
pub mod report;
pub mod trace;
