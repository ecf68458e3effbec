//! Ends the process when a disk access hangs. The next start rebuilds what sled has lost, so this
//! cures every hang of sled, known or not.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use holdfast_raft::Node;
use tracing::error;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After a pause of the whole machine, every running operation looks hung for a moment.
const CHECKS_TO_CONFIRM: u32 = 3;

/// A thread of its own, because the runtime's may all be blocked. Dropping this ends it.
pub struct Watchdog {
    _stop: mpsc::Sender<()>,
}

impl Watchdog {
    pub fn start(node: Node) -> std::io::Result<Watchdog> {
        let (stop, stopped) = mpsc::channel();
        let watch = move || {
            let mut failures = 0;
            while stopped.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let hang = node.fitness().describe_hang();
                failures = if hang.is_some() { failures + 1 } else { 0 };
                if let Some(why) = hang.filter(|_| failures >= CHECKS_TO_CONFIRM) {
                    exit_process(why);
                }
            }
        };

        thread::Builder::new()
            .name("watchdog".to_owned())
            .spawn(watch)?;
        Ok(Watchdog { _stop: stop })
    }
}

/// Another thread logs the reason, because standard error may be on the same disk.
fn exit_process(why: String) -> ! {
    let log = move || error!(why, "a disk access hangs; stopping this replica");
    drop(thread::Builder::new().spawn(log));
    thread::sleep(CHECK_INTERVAL);
    std::process::exit(1)
}
