//! Slow and stuck disks for the simulation, whose clock stands still while a thread is blocked.

use std::time::Duration;

use holdfast_statemachine::store::{Operation, Operations};
use tokio::sync::watch;

/// The operation that is delayed, and by how much. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskDelays(watch::Sender<Option<(Operation, Duration)>>);

impl DiskDelays {
    /// This also ends the delays in progress.
    pub(crate) fn set(&self, delay: Option<(Operation, Duration)>) {
        self.0.send_replace(delay);
    }

    /// Waits for this operation's delay, if it has one.
    pub(crate) async fn wait(&self, operation: Operation, operations: &Operations) {
        if let Some(delay) = self.start(operation) {
            let _running = operations.begin(operation);
            delay.await;
        }
    }

    /// Runs `finish` after this operation's delay, or at once if it has none.
    pub(crate) fn run_after(&self, operation: Operation, finish: impl FnOnce() + Send + 'static) {
        let Some(delay) = self.start(operation) else {
            return finish();
        };
        tokio::spawn(async move {
            delay.await;
            finish();
        });
    }

    fn start(&self, operation: Operation) -> Option<impl Future<Output = ()> + use<>> {
        let (_, delay) = self
            .0
            .borrow()
            .filter(|(delayed, _)| *delayed == operation)?;
        let mut changes = self.0.subscribe();
        Some(async move { drop(tokio::time::timeout(delay, changes.changed()).await) })
    }
}
