//! How the API server is asked: every request has a deadline, failures are tried again ever more slowly, and there are
//! only so many requests a second.
//!
//! - `absence`: decides whether an answer proves that an object does not exist.
//! - `response`: waits for an answer, and says in one line why there is none.
//! - `backoff`: the pauses between two attempts.
//! - `rate_limit`: the times at which requests of one sort may be sent.
//! - `byte_rate_limit`: bounds how many bytes of status are written in a second.
//! - `listing`: lists a collection completely.
//! - `pod_rate_limit`: bounds the writes of status for which Pods wait.

mod absence;
mod backoff;
mod byte_rate_limit;
mod listing;
mod pod_rate_limit;
mod rate_limit;
mod response;

pub use absence::{Absent, or_absent};
pub use backoff::{Backoff, PAUSE_MAX, pause};
pub use byte_rate_limit::ByteRateLimit;
pub use listing::list_all;
pub use pod_rate_limit::PodRateLimit;
pub use rate_limit::RateLimit;
pub use response::{PATIENCE, answered, cause};
