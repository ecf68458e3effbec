//! Wakes a flush that sled has not told of a failed write.
//!
//! If sled 0.34.7 cannot write the manifest of a batch, it records the error but notifies no waiter
//! (`Log::exit_reservation`). A flush would then never return. It holds a lock that all databases
//! of the process share, so only sled's log, which needs no such lock, can wake it.

use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches one database, and keeps its files open until it is dropped.
#[derive(Debug)]
pub(super) struct FlushWatchdog {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl FlushWatchdog {
    pub(super) fn start(db: &sled::Db) -> io::Result<FlushWatchdog> {
        let context = db.context.clone();
        let (stop, stopped) = channel();
        let watch = move || {
            while stopped.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if context.global_error().is_err() {
                    // This sees the error too, notifies all waiters, and returns at once.
                    _ = context.pagecache.log.make_stable(i64::MAX);
                }
            }
        };

        let builder = thread::Builder::new().name("flush-watchdog".to_owned());
        Ok(FlushWatchdog {
            stop,
            thread: Some(builder.spawn(watch)?),
        })
    }
}

impl Drop for FlushWatchdog {
    fn drop(&mut self) {
        _ = self.stop.send(());
        // The directory may be opened again at once, so its lock must be free.
        _ = self.thread.take().map(JoinHandle::join);
    }
}
