//! The change feed of one watch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::Stream;
use holdfast_api::v1;
use holdfast_statemachine::{Change, Revision, Store};
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::filter::matches_subject;
use super::page::split_into_chunks;
use super::replica::{Replica, STALENESS_MAX};
use super::{disk_reads, status};
use crate::wire::{Subject, change};

/// Changes read per batch.
const BATCH_CHANGES: usize = 1_000;
/// Messages buffered for a slow client. No more changes are read until it receives one.
const BUFFERED_MESSAGES: usize = 4;

/// How many election timeouts a watch outlasts, so that a split vote does not end it.
const ELECTIONS_MAX: u32 = 4;
/// The timeout of the read by which a stale replica may still prove that it misses nothing.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);

/// The change feed of one watch, with its filter.
pub struct Feed<R> {
    replica: R,
    store: Arc<Store>,
    revision: watch::Receiver<Revision>,
    stopping: watch::Receiver<bool>,
    subjects: Vec<Subject>,
}

impl<R: Replica> Feed<R> {
    /// A feed of the changes that concern one of the subjects, or of all if there is none.
    pub fn new(replica: R, stopping: watch::Receiver<bool>, subjects: Vec<Subject>) -> Feed<R> {
        Feed {
            store: replica.store(),
            revision: replica.subscribe(),
            replica,
            stopping,
            subjects,
        }
    }

    /// Starts the watch after a revision. The first message is sent at once, so that the client
    /// learns its position.
    pub async fn start(
        self,
        after: Revision,
        permit: OwnedSemaphorePermit,
    ) -> Result<impl Stream<Item = Result<v1::WatchResponse, Status>> + use<R>, Status> {
        let first = self.read_changes(after).await?;
        let (sender, receiver) = mpsc::channel(BUFFERED_MESSAGES);
        tokio::spawn(async move {
            let _held = permit;
            if let Err(ended) = self.run(after, first, &sender).await {
                // This fails if the client is gone.
                drop(sender.send(Err(ended)).await);
            }
        });
        Ok(ReceiverStream::new(receiver))
    }

    async fn run(
        mut self,
        mut after: Revision,
        mut changes: Vec<Change>,
        sender: &mpsc::Sender<Result<v1::WatchResponse, Status>>,
    ) -> Result<(), Status> {
        let mut sent = false;
        loop {
            let full = changes.len() == BATCH_CHANGES;
            after = changes.last().map_or(after, |change| change.revision);
            for message in self.build_messages(after, &changes, sent) {
                sent = true;
                if sender.send(Ok(message)).await.is_err() {
                    return Ok(());
                }
            }
            if !full {
                tokio::select! {
                    () = sender.closed() => return Ok(()),
                    _ = self.stopping.wait_for(|stopping| *stopping) => {
                        return Err(status::unavailable("this replica is stopping", None));
                    }
                    more = self.revision.wait_for(|revision| *revision > after) => {
                        if more.is_err() {
                            return Err(status::unavailable("this replica has stopped", None));
                        }
                    }
                    why = wait_until_cut_off(&self.replica) => {
                        return Err(status::unavailable(&why, None));
                    }
                }
            }
            changes = self.read_changes(after).await?;
        }
    }

    /// The messages for the changes up to `after`. If none matches, an empty message gives the
    /// client a revision to resume from; without any change, only the first time (`sent` is false).
    fn build_messages(
        &self,
        after: Revision,
        changes: &[Change],
        sent: bool,
    ) -> Vec<v1::WatchResponse> {
        let wanted = |change: &&Change| {
            self.subjects.is_empty()
                || self
                    .subjects
                    .iter()
                    .any(|subject| matches_subject(&change.event, subject))
        };
        let wanted = changes.iter().filter(wanted).map(change::message);
        let mut messages: Vec<v1::WatchResponse> = split_into_chunks(wanted, BATCH_CHANGES)
            .map(|changes| v1::WatchResponse {
                revision: changes
                    .last()
                    .map_or(0, |change: &v1::Change| change.revision),
                changes,
            })
            .collect();
        match messages.last_mut() {
            Some(last) => last.revision = after,
            None if sent && changes.is_empty() => {}
            None => messages.push(v1::WatchResponse {
                revision: after,
                changes: Vec::new(),
            }),
        }
        messages
    }

    async fn read_changes(&self, after: Revision) -> Result<Vec<Change>, Status> {
        disk_reads::read_blocking(Arc::clone(&self.store), move |store| {
            store.changes(after, BATCH_CHANGES)
        })
        .await
    }
}

/// Returns once the replica may have missed changes for longer than an election takes, and says so.
/// Without this, the client could not tell a replica that is cut off from an idle cluster.
async fn wait_until_cut_off(replica: &impl Replica) -> String {
    let limit = STALENESS_MAX.max(replica.election_timeout() * ELECTIONS_MAX);

    // The caller has just made a linearizable read, or got a change.
    let mut pause = limit;
    loop {
        tokio::time::sleep(pause).await;

        if let Some(staleness) = replica.staleness()
            && staleness < limit
        {
            pause = limit.saturating_sub(staleness);
            continue;
        }

        // Heartbeats may merely be slow. A read also succeeds then.
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        if replica.read_index(deadline).await.is_err() {
            return format!(
                "this replica has not been in sync with a leader for {} s: resume the watch at another",
                limit.as_secs()
            );
        }
        pause = limit;
    }
}
