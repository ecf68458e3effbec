//! The gateway state that outlives a Raft term.

use std::sync::Arc;

use holdfast_gateway_core::KubernetesView;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, watch};
use tracing::warn;

use crate::lag_monitor::LagMonitor;
use crate::metrics::Metrics;
use crate::options::GatewayOptions;

/// The Egress gateway of a replica, over all terms.
pub struct Gateway {
    pub(super) options: GatewayOptions,
    /// State shared with the Kubernetes bridge.
    pub view: Arc<dyn KubernetesView>,
    pub(super) lag_monitor: LagMonitor,
    pub(super) metrics: Metrics,
    /// Held by a term's coordinator, whose thread may finish a turn after the term has ended.
    pub(super) coordinator_lock: Mutex<()>,
    failover_blocker: watch::Sender<Option<String>>,
}

impl Gateway {
    /// Creates a gateway that is idle until it is passed to a server and its replica becomes the
    /// leader.
    pub fn new(options: GatewayOptions, view: Arc<dyn KubernetesView>) -> Gateway {
        let (lag_monitor, metrics, coordinator_lock, failover_blocker) = Default::default();
        Gateway {
            options,
            view,
            lag_monitor,
            metrics,
            coordinator_lock,
            failover_blocker,
        }
    }

    /// Registers the caller's runtime as a reader of agent streams. While it lags, no agent is
    /// declared lost.
    pub fn note_stream(&self) {
        self.lag_monitor.watch_current_runtime();
    }

    /// Adds its metrics to a registry that has the prefix `holdfast`.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    /// The reason why no egress IP could fail over now, with the remedy. Only set on the leader.
    pub fn failover_blocker(&self) -> Option<String> {
        self.failover_blocker.borrow().clone()
    }

    pub(super) fn set_failover_blocker(&self, blocker: Option<String>) {
        self.metrics.failover_blocked.set(blocker.is_some().into());
        if let (None, Some(why)) = (self.failover_blocker.send_replace(blocker.clone()), blocker) {
            warn!(why, "egress IPs cannot fail over");
        }
    }

    /// Sets the gauges, from the state of each session and of each address.
    pub fn count(&self, sessions: &[&str], addresses: &[&str]) {
        self.metrics.set_state_gauges(sessions, addresses);
    }
}
