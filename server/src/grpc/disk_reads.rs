//! Runs ledger reads that block on disk.

use std::sync::Arc;

use holdfast_statemachine::{Store, StoreError};
use tokio::sync::Semaphore;
use tonic::Status;

use super::status;

/// Limits concurrent reads. Log entries are applied on the same thread pool, and must not queue
/// behind a thousand readers.
static READ_PERMITS: Semaphore = Semaphore::const_new(64);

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
