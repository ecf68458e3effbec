//! A server stream that disconnects slow clients.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// The number of messages that are buffered for the client.
const BUFFERED_MESSAGES: usize = 1;

/// Streams the messages while holding the permit. A client that reads nothing for `idle_timeout`
/// gets an error instead of the rest, so that it cannot hold the permit and the messages' memory
/// forever.
pub fn stream_with_timeout<T: Send + 'static>(
    messages: impl Iterator<Item = T> + Send + 'static,
    permit: OwnedSemaphorePermit,
    idle_timeout: Duration,
) -> impl Stream<Item = Result<T, Status>> + Send + 'static {
    let (sender, receiver) = mpsc::channel(BUFFERED_MESSAGES);
    let (end, ended) = oneshot::channel();
    tokio::spawn(async move {
        let _held = permit;
        for message in messages {
            match tokio::time::timeout(idle_timeout, sender.send(Ok(message))).await {
                Ok(Ok(())) => {}
                // The client is gone.
                Ok(Err(_)) => return,
                Err(_) => {
                    let why = format!(
                        "the client did not read from the stream for {} s",
                        idle_timeout.as_secs_f64()
                    );
                    drop(end.send(Some(Status::aborted(why))));
                    return;
                }
            }
        }
        drop(end.send(None));
    });
    let end = stream::once(ended).filter_map(|ended| {
        // The sender was dropped without a result: the task panicked.
        let error = ended.unwrap_or_else(|_| Some(Status::internal("the stream ended early")));
        std::future::ready(error.map(Err))
    });
    ReceiverStream::new(receiver).chain(end)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_slow_client_gets_an_error_and_releases_its_permit() {
        let permits = Arc::new(Semaphore::new(1));
        let permit = permits.clone().try_acquire_owned().expect("it is free");
        let slow = stream_with_timeout(0..5, permit, Duration::from_millis(1));
        let permit = permits
            .clone()
            .acquire_owned()
            .await
            .expect("it is free again");
        let taken: Vec<Result<i32, Status>> = slow.collect().await;
        assert!(
            taken.len() < 6 && taken.iter().rev().skip(1).all(Result::is_ok),
            "{taken:?}"
        );
        let ended = taken
            .last()
            .expect("it ends")
            .as_ref()
            .expect_err("it ends with an error");
        assert_eq!(ended.code(), tonic::Code::Aborted);
        assert!(ended.message().contains("0.001 s"), "{ended}");

        let broken = (0..5).inspect(|number| assert!(*number < 2, "it breaks"));
        let taken: Vec<_> = stream_with_timeout(broken, permit, Duration::from_mins(1))
            .collect()
            .await;
        assert_eq!(
            taken
                .last()
                .expect("it ends")
                .as_ref()
                .expect_err("it ends with an error")
                .code(),
            tonic::Code::Internal
        );

        let permit = permits
            .clone()
            .acquire_owned()
            .await
            .expect("it is free again");
        let quick = stream_with_timeout(0..5, permit, Duration::from_mins(1));
        let taken: Vec<i32> = quick
            .map(|taken| taken.expect("it keeps up"))
            .collect()
            .await;
        assert_eq!(taken, [0, 1, 2, 3, 4]);
        assert!(permits.try_acquire().is_ok());
    }
}
