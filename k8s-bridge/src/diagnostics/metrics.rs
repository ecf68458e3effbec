//! The bridge's latency and load measurements. The caller names and exports them as metrics.

use std::sync::Weak;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// What the bridge has timed and counted over all of its leader sessions. Histograms are in seconds.
#[derive(Debug)]
pub struct Metrics {
    /// One reconcile pass, with its proposals.
    pub reconcile: Histogram,
    /// One write of a status that the API server accepted.
    pub status_write: Histogram,
    /// Writes that were refused because the object had changed meanwhile.
    pub conflicts: Counter,
    session: Mutex<Option<Weak<dyn Loaded>>>,
}

/// How busy a leader session is. A budget's share is above 1 while writes wait for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Objects that are due for a reconcile in the lane `placement`.
    pub placement_queue: usize,
    /// The same in the lane `addresses`.
    pub addresses_queue: usize,
    /// Reservations that are due for a write.
    pub reservations_queue: usize,
    /// The share in use of the budget for writes of specs.
    pub spec_budget: f64,
    /// The same for writes of statuses.
    pub status_budget: f64,
    /// The same for the bytes of statuses.
    pub byte_budget: f64,
    /// The same for the bytes for which Pods wait; 0 unless tenants are paced.
    pub pods_budget: f64,
}

/// The part of a leader session that has its queues and budgets.
pub(crate) trait Loaded: Send + Sync {
    fn load(&self) -> Load;
}

impl Default for Metrics {
    fn default() -> Metrics {
        let seconds = || Histogram::new(exponential_buckets(0.001, 2.0, 16));
        Metrics {
            reconcile: seconds(),
            status_write: seconds(),
            conflicts: Counter::default(),
            session: Mutex::default(),
        }
    }
}

impl Metrics {
    /// The load now. There is none without a leader session.
    pub fn load(&self) -> Load {
        let session = self.session.lock().as_ref().and_then(Weak::upgrade);
        session.map(|session| session.load()).unwrap_or_default()
    }

    /// Takes the load from this session for as long as it lives.
    pub(crate) fn follow(&self, session: Weak<dyn Loaded>) {
        *self.session.lock() = Some(session);
    }
}
