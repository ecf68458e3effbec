//! Propagates trace context from ledger changes to the API writes that they cause.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use parking_lot::Mutex;

/// The most entries whose traces wait for one object, which may stay unwritten for long.
const WAITING_MAX: usize = 64;

/// The traces of the requests that one entry of the log served.
pub trait Trace: Debug + Send + Sync {
    /// Notes that a write has just ended which shows what the entry changed.
    fn status_written(&self, object: &Key, took: Duration);
}

/// The traces that wait for the next pass over each object.
#[derive(Debug, Default)]
pub(crate) struct WaitingTraces(Mutex<BTreeMap<Key, Vec<Arc<dyn Trace>>>>);

impl WaitingTraces {
    /// Lets a trace wait for an object.
    pub(crate) fn add(&self, object: Key, trace: Arc<dyn Trace>) {
        let mut all = self.0.lock();
        let waiting = all.entry(object).or_default();
        if waiting.len() < WAITING_MAX {
            waiting.push(trace);
        }
    }

    /// Adds those that wait for an object to the ones that earlier passes over it have left.
    pub(crate) fn hand_over(&self, object: &Key, left: &mut Vec<Arc<dyn Trace>>) {
        left.extend(self.0.lock().remove(object).unwrap_or_default());
        left.truncate(WAITING_MAX);
    }
}
