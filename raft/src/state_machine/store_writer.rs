//! Writes applied changes to the ledger store, concurrently with later entries.

use std::sync::Arc;
use std::time::Duration;

use holdfast_statemachine::Store;
use tokio::sync::watch;

use crate::lifecycle::Lifecycle;
use crate::storage::applied::Applied;

/// The entries applied within this time are flushed as one batch. A replica that is killed
/// meanwhile applies them again from its log.
const FLUSH_DELAY: Duration = Duration::from_millis(50);

/// Flushes after every change of `applied`. A failed write is fatal.
pub(crate) async fn flush_after_each_apply(
    store: Arc<Store>,
    mut applied: watch::Receiver<Applied>,
    lifecycle: Lifecycle,
) {
    while applied.changed().await.is_ok() {
        tokio::time::sleep(FLUSH_DELAY).await;
        applied.mark_unchanged();
        let store = store.clone();
        let why = match tokio::task::spawn_blocking(move || store.flush()).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => error.to_string(),
            Err(panicked) => panicked.to_string(),
        };
        return lifecycle.report_write_failure("the ledger store", &why);
    }
}
