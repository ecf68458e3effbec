//! CPU load beside a measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Keeps a core busy, at the priority of the replicas and agents, until it is dropped.
pub struct BusyLoop(Arc<AtomicBool>);

impl BusyLoop {
    /// Starts its thread.
    pub fn start() -> BusyLoop {
        let is_done = Arc::new(AtomicBool::new(false));
        let shared = is_done.clone();
        std::thread::spawn(move || {
            while !shared.load(Ordering::Relaxed) {
                std::hint::spin_loop();
            }
        });
        BusyLoop(is_done)
    }
}

impl Drop for BusyLoop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
