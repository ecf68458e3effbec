//! The `DryRun` call: proposals to a private copy of the ledger.
//!
//! The client goes through the same steps as in a real run, so a step may depend on the results of
//! those before it. Nothing here takes the lock of the replica's ledger.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use holdfast_api::v1::{self, DryRunResponse};
use holdfast_statemachine::{Change, DryRun, Millis, Store};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::page::split_into_chunks;
use super::replica::Replica;
use super::{disk_reads, export, proposal, status};
use crate::wire::words::time;
use crate::wire::{Invalid, answer, change};

/// Concurrent dry runs on one replica. Each holds a copy of the ledger.
const DRY_RUNS_MAX: usize = 2;
/// Limits the growth of a dry run's copy. This many addresses take a few hundred MiB.
const CHANGES_MAX: usize = 1_000_000;
/// The total size of a dry run's requests. Manifests have the same limit.
const BYTES_MAX: usize = 64 << 20;
/// How long a client may take to send a request, or to read a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a dry run may keep others waiting.
const DURATION_MAX: Duration = Duration::from_mins(5);
/// Changes or declarations in one response.
const ITEMS_PER_MESSAGE: usize = 1_000;

/// The requests of one dry run, from either service.
pub type Requests = BoxStream<'static, Result<v1::ExtendedDryRunRequest, Status>>;

/// Bounds the dry runs of one replica.
pub struct Limit(Arc<Semaphore>);

impl Default for Limit {
    fn default() -> Limit {
        Limit(Arc::new(Semaphore::new(DRY_RUNS_MAX)))
    }
}

impl Limit {
    /// Waits for a permit, because most dry runs take milliseconds.
    pub async fn acquire_permit(&self, deadline: Instant) -> Result<OwnedSemaphorePermit, Status> {
        let permit = timeout_at(deadline.into(), Arc::clone(&self.0).acquire_owned()).await;
        permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| status::overloaded("dry runs at a time", DRY_RUNS_MAX))
    }
}

/// Serves the requests of one dry run while holding the permit.
pub fn serve<R: Replica>(
    replica: &R,
    bridged: bool,
    header: v1::Header,
    requests: Requests,
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<DryRunResponse, Status>> + Send + use<R> {
    let (sender, responses) = mpsc::channel(1);
    let store = replica.store();
    let now = replica.now();
    let task = tokio::spawn(async move {
        let _held = permit;
        let mut session = Session {
            sender: sender.clone(),
            bridged,
            changes: 0,
        };
        tokio::select! {
            ended = session.run(store, now, header, requests) => ended,
            () = sender.closed() => Ok(()),
            () = tokio::time::sleep(DURATION_MAX) => Err(limit_error(DURATION_MAX.as_secs(), "seconds")),
        }
    });
    let end = stream::once(task).filter_map(|ended| {
        let ended = ended.unwrap_or_else(|error| Err(Status::internal(error.to_string())));
        std::future::ready(ended.err().map(Err))
    });
    ReceiverStream::new(responses).map(Ok).chain(end)
}

struct Session {
    sender: mpsc::Sender<DryRunResponse>,
    bridged: bool,
    /// The number of changes sent.
    changes: usize,
}

impl Session {
    async fn run(
        &mut self,
        store: Arc<Store>,
        now: Millis,
        header: v1::Header,
        mut requests: Requests,
    ) -> Result<(), Status> {
        let ledger =
            disk_reads::read_blocking(Arc::clone(&store), move |_| store.copy_ledger()).await?;
        let clock = ledger.tables().clock();
        let mut run = DryRun::new(ledger, header.index, now);
        let header = v1::Header {
            revision: clock.revision,
            time: time(clock.time),
            ..header
        };
        // Work that is already due happens regardless of the client's commands, so it is not
        // reported as their effect.
        let mut is_due = true;
        while is_due {
            (run, is_due) = run_blocking(run, |run| run.resume().is_some()).await?;
        }
        self.send(DryRunResponse {
            header: Some(header),
            ..DryRunResponse::default()
        })
        .await?;
        let mut bytes = 0;
        while let Some(request) = timeout(IDLE_TIMEOUT, requests.try_next())
            .await
            .map_err(|_| idle_timeout_error())??
        {
            bytes += request.encoded_len();
            if bytes > BYTES_MAX {
                return Err(limit_error(BYTES_MAX, "bytes of commands"));
            }
            run = match (request.propose, request.declarations) {
                (Some(request), None) => Box::pin(self.propose(run, request)).await?,
                (None, Some(_)) => self.send_declarations(run).await?,
                _ => {
                    let allowed = "either propose or declarations";
                    return Err(status::invalid(Invalid::new("call", "", allowed)));
                }
            };
        }
        Ok(())
    }

    async fn propose(
        &mut self,
        run: DryRun,
        mut request: v1::ExtendedProposeRequest,
    ) -> Result<DryRun, Status> {
        proposal::fill_pool_kinds(run.ledger(), &mut request);
        let commands = proposal::parse_commands(request).map_err(status::invalid)?;
        let new = proposal::admit_commands(run.ledger(), &commands, self.bridged)?;
        let proposed = commands.clone();
        let (mut run, applied) = run_blocking(run, move |run| run.propose(proposed)).await?;
        let results = commands.iter().zip(new).zip(&applied.outcomes);
        let results = results.map(|((command, new), outcome)| {
            proposal::add_cause(
                run.ledger(),
                outcome,
                answer::result(&command.action, new, outcome),
            )
        });
        let results = results.collect();
        let mut next = Some(applied);
        while let Some(applied) = next {
            self.send_changes(&applied.changes).await?;
            (run, next) = run_blocking(run, DryRun::resume).await?;
        }
        self.send(DryRunResponse {
            results,
            ..DryRunResponse::default()
        })
        .await?;
        Ok(run)
    }

    async fn send_changes(&mut self, changes: &[Change]) -> Result<(), Status> {
        self.changes += changes.len();
        if self.changes > CHANGES_MAX {
            return Err(limit_error(CHANGES_MAX, "changes"));
        }
        for changes in changes.chunks(ITEMS_PER_MESSAGE) {
            let changes = changes.iter().map(change::message).collect();
            self.send(DryRunResponse {
                changes,
                more: true,
                ..DryRunResponse::default()
            })
            .await?;
        }
        Ok(())
    }

    async fn send_declarations(&self, run: DryRun) -> Result<DryRun, Status> {
        let (run, items) = run_blocking(run, |run| export::list_declarations(run.ledger())).await?;
        let tables = run.ledger().tables();
        let header = v1::Header {
            revision: tables.clock().revision,
            ..v1::Header::default()
        };
        let follows = tables.adoption().map(|row| row.mode.to_string());
        // A final empty part ends the response, and has the header even if there is no item.
        let parts: Vec<_> = split_into_chunks(items.into_iter(), ITEMS_PER_MESSAGE)
            .chain([Vec::new()])
            .collect();
        for items in parts {
            let more = !items.is_empty();
            let part = v1::DeclarationsResponse {
                header: Some(header.clone()),
                items,
                follows: follows.clone(),
            };
            self.send(DryRunResponse {
                declarations: Some(part),
                more,
                ..DryRunResponse::default()
            })
            .await?;
        }
        Ok(run)
    }

    async fn send(&self, response: DryRunResponse) -> Result<(), Status> {
        self.sender
            .send_timeout(response, IDLE_TIMEOUT)
            .await
            .map_err(|_| idle_timeout_error())
    }
}

/// Runs work on the ledger's copy on the blocking thread pool.
async fn run_blocking<T: Send + 'static>(
    mut run: DryRun,
    work: impl FnOnce(&mut DryRun) -> T + Send + 'static,
) -> Result<(DryRun, T), Status> {
    let done = tokio::task::spawn_blocking(move || {
        let done = work(&mut run);
        (run, done)
    });
    done.await
        .map_err(|error| Status::internal(format!("the dry run failed: {error}")))
}

fn idle_timeout_error() -> Status {
    Status::aborted(format!(
        "the client was idle for {} s",
        IDLE_TIMEOUT.as_secs()
    ))
}

fn limit_error(limit: impl std::fmt::Display, unit: &str) -> Status {
    status::refused(&format!(
        "a dry run is limited to {limit} {unit}: try fewer objects at a time"
    ))
}
