//! Separate tokio runtimes for work that must not delay Raft.
//!
//! tokio runs tasks in the order in which they wake. Behind a long computation or thousands of
//! agents, Raft's heartbeats would be late, and the replica would lose its leadership. Separate
//! threads avoid that, because the kernel preempts them.

use std::panic::resume_unwind;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;

/// The longest time for which none of these threads polls the network and the timers.
const POLL_GAP_MAX: Duration = Duration::from_millis(20);

/// A dedicated tokio runtime. It shuts down when this is dropped.
pub struct Threads(Option<Runtime>);

impl Threads {
    pub fn start(name: &str, count: usize) -> std::io::Result<Threads> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(count)
            .thread_name(name)
            .enable_all()
            .build()?;
        Ok(Threads(Some(runtime)))
    }

    pub fn handle(&self) -> &Handle {
        self.0.as_ref().expect("only dropping takes it").handle()
    }

    /// Runs a future on these threads until it ends or is dropped.
    ///
    /// In tokio 1.54 the thread that waited for the network runs the task that it wakes, and no
    /// other thread takes its place meanwhile (`Builder::enable_eager_driver_handoff` would change
    /// that, and is unstable). One long computation would thus hold up all connections, although
    /// the other threads are idle. Spawning an empty task from outside wakes one of them, which
    /// then polls the network.
    pub async fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let mut running = JoinSet::new();
        running.spawn_on(future, self.handle());

        let has_other_threads = self.handle().metrics().num_workers() > 1;
        let poll_gap = if has_other_threads {
            POLL_GAP_MAX
        } else {
            Duration::MAX
        };
        loop {
            match tokio::time::timeout(poll_gap, running.join_next()).await {
                Ok(ended) => {
                    return ended
                        .expect("one was spawned")
                        .unwrap_or_else(|it| resume_unwind(it.into_panic()));
                }
                // One of them polls the network already. Waking another would be most of what an
                // idle replica does.
                Err(_) if self.are_all_parked() => {}
                Err(_) => drop(self.handle().spawn(async {})),
            }
        }
    }

    fn are_all_parked(&self) -> bool {
        let metrics = self.handle().metrics();
        (0..metrics.num_workers()).all(|worker| metrics.worker_park_unpark_count(worker) % 2 == 1)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which must not happen on a thread of another
        // one.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// One task keeps its thread until another one has been woken. Timers stand in for the network,
    /// because one driver serves both.
    #[tokio::test]
    async fn a_long_computation_holds_up_no_other_task() {
        let both = async {
            let (tell, told) = mpsc::channel();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(200)).await;
                tell.send(())
            });
            tokio::time::sleep(Duration::from_millis(100)).await;
            told.recv_timeout(Duration::from_secs(20))
        };
        let threads = Threads::start("test", 8).expect("they start");
        assert_eq!(threads.run(both).await, Ok(()));
    }

    #[tokio::test]
    async fn idle_threads_are_not_woken() {
        let threads = Threads::start("test", 2).expect("they start");
        let metrics = threads.handle().metrics();
        let count_parks = || [0, 1].map(|worker| metrics.worker_park_count(worker));

        // The threads take an unknown time to start and to park.
        let quiet_period = async {
            loop {
                let before = count_parks();
                tokio::time::sleep(POLL_GAP_MAX * 10).await;
                if count_parks() == before && threads.are_all_parked() {
                    break;
                }
            }
        };
        tokio::select! {
            () = quiet_period => {}
            () = threads.run(tokio::time::sleep(Duration::from_secs(20))) => panic!("they never rest"),
        }
    }
}
