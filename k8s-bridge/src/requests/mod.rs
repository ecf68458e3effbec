//! Rate limits of API requests.
//!
//! - `rate_limit`: limits requests per second.
//! - `byte_rate_limit`: limits status writes in bytes per second.
//! - `pod_rate_limit`: limits the status writes that Pods are waiting for.

mod byte_rate_limit;
mod pod_rate_limit;
mod rate_limit;

pub use byte_rate_limit::ByteRateLimit;
pub use pod_rate_limit::PodRateLimit;
pub use rate_limit::RateLimit;
