//! Failpoints at which tests stop a debug build of the agent.

use std::path::PathBuf;

use rustix::process::{Signal, getpid, kill_process};

/// The directory in which a file `stop-at-STEP` stops the process at that step, once.
#[derive(Clone, Default)]
pub struct Failpoints(pub Option<PathBuf>);

impl Failpoints {
    pub fn stop_if_set(&self, step: &str) {
        let Some(directory) = self.0.as_ref().filter(|_| cfg!(debug_assertions)) else {
            return;
        };
        if std::fs::remove_file(directory.join(format!("stop-at-{step}"))).is_ok() {
            kill_process(getpid(), Signal::STOP).expect("a process may signal itself");
            // Another thread may receive the signal, and this one must not continue meanwhile.
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    }
}
