//! Shutdown and fatal errors of a replica, and the tasks that stop with it.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The shutdown state and the fatal error of a replica. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Lifecycle {
    stopping: Arc<AtomicBool>,
    closed: watch::Sender<bool>,
    failure: watch::Sender<Option<String>>,
}

impl Default for Lifecycle {
    fn default() -> Lifecycle {
        Lifecycle {
            stopping: Arc::default(),
            closed: watch::Sender::new(false),
            failure: watch::Sender::new(None),
        }
    }
}

impl Lifecycle {
    pub(crate) fn request_stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// From now on the replica rejects peer RPCs.
    pub(crate) fn mark_closed(&self) {
        self.closed.send_replace(true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    pub(crate) async fn wait_until_closed(&self) {
        // `self` keeps the channel open.
        drop(self.closed.subscribe().wait_for(|closed| *closed).await);
    }

    /// Only the first error is kept: later ones are its consequences.
    pub(crate) fn report_fatal(&self, why: &impl ToString) {
        self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            if is_first {
                tracing::error!(why = why.to_string(), "fatal error; stopping this replica");
                *failure = Some(why.to_string());
            }
            is_first
        });
    }

    /// Reports a failure to write `what` as fatal.
    pub(crate) fn report_write_failure(&self, what: &str, why: &str) {
        self.report_fatal(&format!(
            "cannot write {what}: {why}; free up space on the data directory's disk or repair it, then restart the \
             replica"
        ));
    }

    /// Waits for a fatal error, and returns it.
    pub(crate) async fn failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        let why = match failure.wait_for(Option::is_some).await {
            Ok(why) => why.clone(),
            Err(_) => None,
        };
        why.unwrap_or_else(|| "the replica has stopped".to_owned())
    }
}

/// The tasks of a replica. Dropping this aborts them.
///
/// The replica holds this. A task that holds the replica therefore keeps its files open until the
/// task ends by itself, so only the bootstrap task does.
#[derive(Debug)]
pub(crate) struct Tasks {
    running: Mutex<JoinSet<()>>,
    lifecycle: Lifecycle,
}

impl Tasks {
    pub(crate) fn new(lifecycle: Lifecycle) -> Tasks {
        Tasks {
            running: Mutex::new(JoinSet::new()),
            lifecycle,
        }
    }

    /// Runs a task until the replica stops. Every task is essential, so a panic is fatal.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// tokio's task code is compiled again for each type of future, so all tasks have one type.
    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let lifecycle = self.lifecycle.clone();
        let mut running = self.running.lock();
        if !self.lifecycle.is_stopping() {
            running.spawn(async move {
                if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                    lifecycle
                        .report_fatal(&format!("a task panicked: {}", panic_text(panic.as_ref())));
                }
            });
        }
    }

    /// Aborts all tasks and waits until they have ended.
    pub(crate) async fn abort_all(&self) {
        let mut running = std::mem::take(&mut *self.running.lock());
        running.shutdown().await;
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_panic_is_fatal() {
        let lifecycle = Lifecycle::default();
        let tasks = Tasks::new(lifecycle.clone());
        tasks.spawn(async { panic!("row {}", 7) });
        assert_eq!(lifecycle.failure().await, "a task panicked: row 7");
        lifecycle.report_fatal(&"something else");
        assert_eq!(lifecycle.failure().await, "a task panicked: row 7");
    }
}
