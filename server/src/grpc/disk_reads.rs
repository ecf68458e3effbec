//! Runs ledger reads that block on disk.

use std::sync::Arc;
use std::time::Duration;

use holdfast_statemachine::{Store, StoreError};
use tokio::sync::Semaphore;
use tonic::Status;

use super::status;

/// Limits concurrent reads. Log entries are applied on the same thread pool, and must not queue
/// behind a thousand readers.
static READ_PERMITS: Semaphore = Semaphore::const_new(64);

/// A health report does without a read once some disk access has taken this long.
const STALL: Duration = Duration::from_millis(500);

/// Returns the result of a read for a health report, or `None` if the disk stalls first.
pub async fn unless_disk_stalls<T>(store: &Store, read: impl Future<Output = T>) -> Option<T> {
    let mut read = std::pin::pin!(read);
    loop {
        if let Ok(result) = tokio::time::timeout(STALL, &mut read).await {
            return Some(result);
        }

        let running = store.operations().list_running();
        if running
            .iter()
            .any(|(operation, age)| operation.is_disk_access() && *age >= STALL)
        {
            return None;
        }
    }
}

/// Runs a read on the blocking thread pool.
pub async fn read_blocking<T: Send + 'static>(
    store: Arc<Store>,
    read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Status> {
    let permit = READ_PERMITS
        .acquire()
        .await
        .map_err(|closed| Status::internal(closed.to_string()))?;
    let read = tokio::task::spawn_blocking(move || {
        let read = read(&store);
        drop(permit);
        read
    });
    let read = read
        .await
        .map_err(|error| Status::internal(format!("a read failed: {error}")))?;
    read.map_err(|error| status::from_store_error(&error))
}
