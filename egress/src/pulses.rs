//! Measures the scheduling lag of the tokio runtimes that read the agents' streams.
//!
//! The leader's event loop has a thread of its own, so its ticks can be on time while heartbeats wait unread behind
//! other work. That delay must not get an agent declared lost.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Id};

const PERIOD: Duration = Duration::from_millis(100);

/// For each runtime, when a task on it is next due to run.
#[derive(Default)]
pub struct Pulses(Mutex<HashMap<Id, Weak<Mutex<Instant>>>>);

impl Pulses {
    /// Includes the runtime of the calling task, until that or this ends.
    pub fn watch_current(&self) {
        lock(&self.0).entry(Handle::current().id()).or_insert_with(|| {
            let due = Arc::new(Mutex::new(Instant::now()));
            let watched = Arc::downgrade(&due);
            tokio::spawn(async move {
                while Arc::weak_count(&due) > 0 {
                    *lock(&due) = Instant::now() + PERIOD;
                    tokio::time::sleep(PERIOD).await;
                }
            });
            watched
        });
    }

    /// How far the slowest runtime is behind.
    pub fn lag(&self, now: Instant) -> Duration {
        let lag = |due: Arc<Mutex<Instant>>| now.saturating_duration_since(*lock(&due));
        lock(&self.0).values().filter_map(Weak::upgrade).map(lag).max().unwrap_or_default()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn a_runtime_lags_while_it_does_not_run() {
    let (pulses, runtime) = (Pulses::default(), tokio::runtime::Builder::new_current_thread().enable_all().build());
    let runtime = runtime.expect("it starts");
    let run = || {
        runtime.block_on(async {
            pulses.watch_current();
            tokio::time::sleep(PERIOD).await;
        });
    };
    run();
    std::thread::sleep(PERIOD * 4);
    let stalled = Instant::now();
    assert!(pulses.lag(stalled) >= PERIOD * 3);
    run();
    assert_eq!(pulses.lag(stalled), Duration::ZERO);
    drop(runtime);
    assert_eq!(pulses.lag(stalled + PERIOD * 100), Duration::ZERO);
}
