//! Propagates trace context from ledger changes to the API writes that they cause.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use parking_lot::Mutex;

/// The maximum number of pending traces per object. An object may stay unwritten for a long time.
const WAITING_MAX: usize = 64;

/// The traces of the requests that one Raft log entry served.
pub trait Trace: Debug + Send + Sync {
    /// Records a completed API write that reflects the entry's change.
    fn status_written(&self, object: &Key, took: Duration);
}

/// The traces that wait for each object's next reconcile pass.
#[derive(Debug, Default)]
pub(crate) struct WaitingTraces(Mutex<BTreeMap<Key, Vec<Arc<dyn Trace>>>>);

impl WaitingTraces {
    /// Queues a trace for an object's next reconcile pass.
    pub(crate) fn add(&self, object: Key, trace: Arc<dyn Trace>) {
        let mut all = self.0.lock();
        let waiting = all.entry(object).or_default();
        if waiting.len() < WAITING_MAX {
            waiting.push(trace);
        }
    }

    /// Moves an object's pending traces to `left`, which holds those left over from earlier passes.
    pub(crate) fn drain_into(&self, object: &Key, left: &mut Vec<Arc<dyn Trace>>) {
        left.extend(self.0.lock().remove(object).unwrap_or_default());
        left.truncate(WAITING_MAX);
    }
}
