//! The bridge's latency and load measurements. The caller names and exports them as metrics.

use std::sync::Weak;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The bridge's histograms and counters, over all of its leader sessions. Histograms are in
/// seconds.
#[derive(Debug)]
pub struct Metrics {
    /// The duration of a reconcile pass, including its proposals.
    pub reconcile: Histogram,
    /// The duration of a successful status write.
    pub status_write: Histogram,
    /// Writes that failed because the object had changed in the meantime.
    pub conflicts: Counter,
    /// The times that an owner got other IPs than it had.
    pub renumbered: Counter,
    session: Mutex<Option<Weak<dyn LoadSource>>>,
}

/// The queue lengths and rate limit usage of a leader session. A usage is above 1 while writes are
/// throttled.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Objects queued for a reconcile in the `placement` lane.
    pub placement_queue: usize,
    /// Objects queued for a reconcile in the `addresses` lane.
    pub addresses_queue: usize,
    /// Reservations queued for a write.
    pub reservations_queue: usize,
    /// The usage of the rate limit for spec writes.
    pub spec_budget: f64,
    /// The usage of the rate limit for status writes.
    pub status_budget: f64,
    /// The usage of the rate limit for status bytes.
    pub byte_budget: f64,
    /// The usage of the rate limit for the status bytes that Pods wait for; 0 unless tenants are
    /// rate-limited.
    pub pods_budget: f64,
}

/// The part of a leader session that owns its work queues and rate limits.
pub(crate) trait LoadSource: Send + Sync {
    fn load(&self) -> Load;
}

impl Default for Metrics {
    fn default() -> Metrics {
        let seconds = || Histogram::new(exponential_buckets(0.001, 2.0, 16));
        Metrics {
            reconcile: seconds(),
            status_write: seconds(),
            conflicts: Counter::default(),
            renumbered: Counter::default(),
            session: Mutex::default(),
        }
    }
}

impl Metrics {
    /// The current load, which is zero without a leader session.
    pub fn load(&self) -> Load {
        let session = self.session.lock().as_ref().and_then(Weak::upgrade);
        session.map_or_default(|session| session.load())
    }

    /// Reports the load of this session until the session is dropped.
    pub(crate) fn set_load_source(&self, session: Weak<dyn LoadSource>) {
        *self.session.lock() = Some(session);
    }
}
