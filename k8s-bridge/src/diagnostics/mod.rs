//! What the bridge records about its work, for `holdfast status`, metrics and traces, and the reasons that conditions and
//! Events use. Nothing here calls the API server: `events` publishes to it.

pub(crate) mod failures;
pub mod metrics;
pub mod reasons;
pub mod report;
pub mod trace;
