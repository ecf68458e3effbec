//! Measures the scheduling lag of the tokio runtimes that read the agents' streams.
//!
//! The leader's event loop has a thread of its own, so its ticks can be on time while heartbeats
//! wait unread behind other work. That delay must not get an agent declared lost.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::task::yield_now;

const PERIOD: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct LagMonitor(Mutex<HashMap<Id, LagProbe>>);

/// An empty task. It is spawned from outside the runtime, so that it queues like a task woken by
/// the network.
struct LagProbe {
    runtime: Handle,
    spawned: Instant,
    delay: oneshot::Receiver<Duration>,
    previous_delay: Duration,
}

impl LagProbe {
    fn spawn(runtime: Handle, previous_delay: Duration) -> LagProbe {
        let spawned = Instant::now();
        let (sender, delay) = oneshot::channel();
        runtime.spawn(async move { sender.send(spawned.elapsed()) });
        LagProbe {
            runtime,
            spawned,
            delay,
            previous_delay,
        }
    }

    fn measure_lag(&mut self, now: Instant) -> Duration {
        if now >= self.spawned + PERIOD {
            match self.delay.try_recv() {
                Err(TryRecvError::Empty) => return self.previous_delay.max(now - self.spawned),
                delay => *self = LagProbe::spawn(self.runtime.clone(), delay.unwrap_or_default()),
            }
        }
        self.previous_delay
    }
}

impl LagMonitor {
    pub fn watch_current_runtime(&self) {
        let runtime = Handle::current();
        let mut all = self.0.lock();
        all.entry(runtime.id())
            .or_insert_with(|| LagProbe::spawn(runtime, Duration::ZERO));
    }

    pub fn max_lag(&self, now: Instant) -> Duration {
        let mut all = self.0.lock();
        all.values_mut()
            .map(|it| it.measure_lag(now))
            .max()
            .unwrap_or_default()
    }

    /// Waits until each runtime has run the tasks that are ready now, and has polled the network.
    pub async fn await_ready_tasks(&self) {
        let probes: Vec<_> = self
            .0
            .lock()
            .values()
            .map(|it| it.runtime.spawn(yield_now()))
            .collect();
        for probe in probes {
            // It fails only on a runtime that has shut down, and so has no tasks.
            drop(probe.await);
        }
    }
}

#[test]
fn a_runtime_lags_while_it_does_not_run() {
    let pulses = LagMonitor::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("it starts");
    let stall = Duration::from_mins(1);
    runtime.block_on(async { pulses.watch_current_runtime() });
    assert!(pulses.max_lag(Instant::now() + stall) >= stall);
    runtime.block_on(async { tokio::time::sleep(PERIOD).await });
    assert!(pulses.max_lag(Instant::now() + stall) < stall);
    drop(runtime);
    assert_eq!(pulses.max_lag(Instant::now() + stall), Duration::ZERO);
}
