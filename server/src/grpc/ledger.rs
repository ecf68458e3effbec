//! The `Ledger` gRPC service: proposals, reads and watches.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use holdfast_api::v1;
use holdfast_api::v1::ledger_server::Ledger as Service;
use holdfast_statemachine::command::PutSettings;
use holdfast_statemachine::row::Settings;
use holdfast_statemachine::store::Search;
use holdfast_statemachine::{Action, Ledger, Source, Store, StoreError};
use prost::Message;
use tokio::sync::{Semaphore, watch};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::deadline::request_deadline;
use super::explain::ExplainQuery;
use super::lists::{self, Page};
use super::page::{PageRequest, split_into_chunks};
use super::replica::Replica;
use super::set_aside;
use super::watch::Feed;
use super::{backpressure, disk_reads, dry_run, export, history, proposal, status};
use crate::auth::{Audit, Caller, Role};
use crate::wire::words::time;
use crate::wire::{Invalid, Subject, Wire, Within, answer, required};

/// Items in one message of `Export` and `Declarations`.
const ITEMS_PER_MESSAGE: usize = 1_000;
/// Concurrent calls of `Export` and `Declarations`. Each holds a copy of every row.
const EXPORTS_MAX: usize = 2;
/// How long a client of these calls may take to read one message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent watches on one replica.
const WATCHES_MAX: usize = 1_000;

pub(super) type RpcResult<T> = Result<Response<T>, Status>;
pub(super) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// `holdfast.v1.Ledger`.
pub struct LedgerService<R> {
    replica: R,
    name: String,
    /// Whether a Kubernetes bridge runs. Until its import begins, commands that allocate addresses
    /// are rejected.
    bridged: bool,
    dry_runs: dry_run::Limit,
    exports: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    stopping: watch::Receiver<bool>,
}

impl<R: Replica> LedgerService<R> {
    /// `name` is the replica's name. Watches end when `stopping` turns true.
    pub fn new(
        replica: R,
        name: String,
        bridged: bool,
        stopping: watch::Receiver<bool>,
    ) -> LedgerService<R> {
        let exports = Arc::new(Semaphore::new(EXPORTS_MAX));
        let watches = Arc::new(Semaphore::new(WATCHES_MAX));
        LedgerService {
            replica,
            name,
            bridged,
            dry_runs: dry_run::Limit::default(),
            exports,
            watches,
            stopping,
        }
    }

    /// Serves `Propose` of either service.
    pub(super) async fn propose_commands(
        &self,
        request: Request<v1::ExtendedProposeRequest>,
    ) -> RpcResult<v1::ProposeResponse> {
        let (metadata, extensions, mut request) = request.into_parts();
        let caller = Caller::of(&extensions);
        let deadline = request_deadline(&metadata);
        let store = self.replica.store();
        store.read(|ledger| proposal::fill_pool_kinds(ledger, &mut request));
        let commands = proposal::parse_commands(request).map_err(status::invalid)?;

        if commands
            .iter()
            .any(|command| matches!(command.source, Source::Manifests(_)))
        {
            proposal::await_earlier_work(&self.replica, deadline).await;
        }

        // This replica may lag: it then reports an object as created that was there before.
        let new = store.read(|ledger| proposal::admit_commands(ledger, &commands, self.bridged))?;
        if commands.iter().any(|command| {
            matches!(
                command.action,
                Action::PutSettings(_) | Action::PutAllocationOrder(_)
            )
        }) {
            caller.must_be(Role::Admin, "changing settings")?;
        }

        let actions: Vec<Action> = commands
            .iter()
            .map(|command| command.action.clone())
            .collect();
        let objects = actions
            .iter()
            .map(answer::subject)
            .map(|(kind, name)| format!("{kind} {name}"));
        let audit = Audit::begin(caller, "Propose", objects.collect());
        let proposed = self.replica.propose(commands, deadline).await;
        let proposed = proposed.map_err(|error| status::from_propose_error(&error))?;

        let results = actions.iter().zip(new).zip(&proposed.outcomes);
        let results = results.map(|((action, new), outcome)| {
            match (outcome, answer::result(action, new, outcome)) {
                (Ok(_), result) => result,
                (Err(_), result) => self
                    .replica
                    .store()
                    .read(|ledger| proposal::add_cause(ledger, outcome, result)),
            }
        });
        let results: Vec<_> = results.collect();
        audit.finish(
            results.iter().map(|result| result.result.as_str()),
            Some(proposed.index),
        );

        let revision = results
            .iter()
            .map(|result| result.revision)
            .max()
            .unwrap_or(0);
        Ok(Response::new(v1::ProposeResponse {
            index: proposed.index,
            revision,
            results,
        }))
    }

    /// Serves `DryRun` of either service.
    pub(super) async fn open_dry_run(
        &self,
        metadata: &MetadataMap,
        requests: dry_run::Requests,
    ) -> RpcResult<ResponseStream<v1::DryRunResponse>> {
        let permit = self
            .dry_runs
            .acquire_permit(request_deadline(metadata))
            .await?;
        let header = self.await_read_header(metadata, false).await?;
        Ok(Response::new(Box::pin(dry_run::serve(
            &self.replica,
            self.bridged,
            header,
            requests,
            permit,
        ))))
    }

    /// Waits for the read index unless `stale`. Returns the header without revision and time, which
    /// the read adds.
    async fn await_read_header(
        &self,
        metadata: &MetadataMap,
        stale: bool,
    ) -> Result<v1::Header, Status> {
        if !stale {
            self.replica
                .read_index(request_deadline(metadata))
                .await
                .map_err(|error| status::from_read_error(&error))?;
        }
        let staleness = self.replica.staleness().filter(|_| stale);
        Ok(v1::Header {
            index: self.replica.applied_index().unwrap_or(0),
            stale_by_ms: staleness
                .map(|age| u64::try_from(age.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)),
            cluster_id: self.replica.cluster().map_or_default(|id| id.to_string()),
            served_by: self.name.clone(),
            ..v1::Header::default()
        })
    }

    /// Reads the ledger with the requested consistency.
    pub(super) async fn read_ledger<T>(
        &self,
        metadata: &MetadataMap,
        read: Option<v1::Read>,
        what: impl FnOnce(&Ledger) -> T,
    ) -> Result<(Option<v1::Header>, T), Status> {
        let header = self
            .await_read_header(metadata, read.is_some_and(|read| read.stale))
            .await?;
        let (header, read) = self
            .replica
            .store()
            .read(|ledger| (stamp_header(header, ledger), what(ledger)));
        Ok((Some(header), read))
    }

    /// Reads one page of a list. Returns the header, the items and the next page token.
    async fn list_page<T>(
        &self,
        metadata: &MetadataMap,
        read: Option<v1::Read>,
        list: impl FnOnce(&Ledger, &PageRequest) -> Result<Page<T>, Invalid>,
    ) -> Result<(Option<v1::Header>, Vec<T>, String), Status> {
        let part = PageRequest::from_read_options(read.clone().unwrap_or_default())
            .map_err(status::invalid)?;
        let (header, listed) = self
            .read_ledger(metadata, read, |ledger| list(ledger, &part))
            .await?;
        let (items, next_page_token) = listed.map_err(status::invalid)?;
        Ok((header, items, next_page_token))
    }

    /// Runs a read that waits for the disk, or is long, on the blocking thread pool.
    pub(super) async fn read_from_disk<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, Status> {
        disk_reads::read_blocking(self.replica.store(), read).await
    }

    /// Streams items from a copy of the ledger, as fast as the client reads them.
    async fn stream_export<
        T: Message + 'static,
        M: Send + 'static,
        I: Iterator<Item = T> + Send + 'static,
    >(
        &self,
        metadata: &MetadataMap,
        stale: bool,
        list: impl FnOnce(&Ledger, &v1::Header) -> I + Send + 'static,
        message: impl Fn(v1::Header, Vec<T>) -> M + Send + 'static,
    ) -> RpcResult<ResponseStream<M>> {
        let permit = Arc::clone(&self.exports).try_acquire_owned();
        let permit = permit.map_err(|_| status::overloaded("exports at a time", EXPORTS_MAX))?;
        let header = self.await_read_header(metadata, stale).await?;

        let store = self.replica.store();
        let read = self.read_from_disk(move |_| {
            let ledger = store.copy_ledger()?;
            let header = stamp_header(header, &ledger);
            let items = list(&ledger, &header);
            Ok((header, items))
        });
        let (header, items) = read.await?;

        let mut parts = split_into_chunks(items, ITEMS_PER_MESSAGE);
        // The first message is sent even without items: it has the header.
        let first = parts.next().unwrap_or_default();
        let messages = std::iter::once(first)
            .chain(parts)
            .map(move |items| message(header.clone(), items));
        Ok(Response::new(Box::pin(backpressure::stream_with_timeout(
            messages,
            permit,
            IDLE_TIMEOUT,
        ))))
    }
}

/// Sets a header's revision and time from the ledger.
fn stamp_header(header: v1::Header, ledger: &Ledger) -> v1::Header {
    let clock = ledger.tables().clock();
    v1::Header {
        revision: clock.revision,
        time: time(clock.time),
        ..header
    }
}

#[tonic::async_trait]
impl<R: Replica> Service for LedgerService<R> {
    async fn propose(
        &self,
        request: Request<v1::ProposeRequest>,
    ) -> RpcResult<v1::ProposeResponse> {
        self.propose_commands(request.map(Into::into)).await
    }

    type DryRunStream = ResponseStream<v1::DryRunResponse>;

    async fn dry_run(
        &self,
        request: Request<Streaming<v1::DryRunRequest>>,
    ) -> RpcResult<Self::DryRunStream> {
        let (metadata, _, requests) = request.into_parts();
        let requests = Box::pin(requests.map_ok(Into::into));
        self.open_dry_run(&metadata, requests).await
    }

    async fn list_pools(
        &self,
        request: Request<v1::ListPoolsRequest>,
    ) -> RpcResult<v1::ListPoolsResponse> {
        let (metadata, _, v1::ListPoolsRequest { read, kind, name }) = request.into_parts();
        let list =
            |ledger: &Ledger, part: &PageRequest| lists::list_pools(ledger, part, &kind, &name);
        let (header, items, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListPoolsResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_addresses(
        &self,
        request: Request<v1::ListAddressesRequest>,
    ) -> RpcResult<v1::ListAddressesResponse> {
        let (metadata, _, v1::ListAddressesRequest { read, of }) = request.into_parts();
        let of = parse_subjects(of)?;
        let list = |ledger: &Ledger, part: &PageRequest| lists::list_addresses(ledger, part, &of);
        let (header, items, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListAddressesResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_set_aside(
        &self,
        request: Request<v1::ListSetAsideRequest>,
    ) -> RpcResult<v1::ListSetAsideResponse> {
        let (metadata, _, v1::ListSetAsideRequest { read, mut of }) = request.into_parts();
        let reasons = set_aside::take_reasons(&mut of).map_err(status::invalid)?;
        let of = parse_subjects(of)?;
        let list = |ledger: &Ledger, part: &PageRequest| {
            lists::list_set_aside(ledger, part, &of, &reasons)
        };
        let (header, items, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListSetAsideResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_reservations(
        &self,
        request: Request<v1::ListReservationsRequest>,
    ) -> RpcResult<v1::ListReservationsResponse> {
        let (
            metadata,
            _,
            v1::ListReservationsRequest {
                read,
                namespace,
                name,
            },
        ) = request.into_parts();
        let list = |ledger: &Ledger, part: &PageRequest| {
            lists::list_reservations(ledger, part, &namespace, &name)
        };
        let (header, items, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListReservationsResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_egresses(
        &self,
        request: Request<v1::ListEgressesRequest>,
    ) -> RpcResult<v1::ListEgressesResponse> {
        let (metadata, extensions, request) = request.into_parts();
        Caller::of(&extensions)
            .check_node_access(Some(&*request.node).filter(|node| !node.is_empty()))?;
        let list =
            |ledger: &Ledger, part: &PageRequest| Ok(lists::list_egresses(ledger, part, &request));
        let (header, items, next_page_token) = self
            .list_page(&metadata, request.read.clone(), list)
            .await?;
        Ok(Response::new(v1::ListEgressesResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> RpcResult<v1::ListNodesResponse> {
        let (metadata, _, v1::ListNodesRequest { read, name }) = request.into_parts();
        let list = |ledger: &Ledger, part: &PageRequest| Ok(lists::list_nodes(ledger, part, &name));
        let (header, items, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListNodesResponse {
            header,
            items,
            next_page_token,
        }))
    }

    async fn list_attachments(
        &self,
        request: Request<v1::ListAttachmentsRequest>,
    ) -> RpcResult<v1::ListAttachmentsResponse> {
        let (metadata, extensions, v1::ListAttachmentsRequest { read, node }) =
            request.into_parts();
        Caller::of(&extensions).check_node_access(Some(&*node).filter(|node| !node.is_empty()))?;
        let list =
            |ledger: &Ledger, part: &PageRequest| lists::list_attachments(ledger, part, &node);
        let (header, attachments, next_page_token) = self.list_page(&metadata, read, list).await?;
        Ok(Response::new(v1::ListAttachmentsResponse {
            header,
            attachments,
            next_page_token,
        }))
    }

    async fn get_settings(
        &self,
        request: Request<v1::GetSettingsRequest>,
    ) -> RpcResult<v1::GetSettingsResponse> {
        let (metadata, _, request) = request.into_parts();
        let (header, (put, order)) = self
            .read_ledger(&metadata, request.read, |ledger| {
                (
                    to_put_settings(ledger.tables().settings()),
                    ledger.tables().default_order(),
                )
            })
            .await?;
        Ok(Response::new(v1::GetSettingsResponse {
            header,
            settings: put.to_message().settings,
            allocation_order: order.to_message(),
        }))
    }

    async fn explain(
        &self,
        request: Request<v1::ExplainRequest>,
    ) -> RpcResult<v1::ExplainResponse> {
        let (metadata, _, v1::ExplainRequest { read, what, kind }) = request.into_parts();
        let question = ExplainQuery::new(what.clone(), kind.clone()).map_err(status::invalid)?;
        let (header, mut items) = self
            .read_ledger(&metadata, read, |ledger| question.find_explanations(ledger))
            .await?;
        if items.is_empty() {
            items = question.explain_antrea_pods(&self.replica.store());
        }

        if items.is_empty() {
            question.check_address().map_err(status::invalid)?;
            let kind = if kind.is_empty() {
                "object, address or owner"
            } else {
                &kind
            };
            return Err(status::not_found(kind, &what));
        }
        Ok(Response::new(v1::ExplainResponse { header, items }))
    }

    async fn history(
        &self,
        request: Request<v1::HistoryRequest>,
    ) -> RpcResult<v1::HistoryResponse> {
        let (metadata, _, v1::HistoryRequest { read, of, at }) = request.into_parts();
        let part = PageRequest::from_read_options(read.clone().unwrap_or_default())
            .map_err(status::invalid)?;
        let of = required("of", of)
            .and_then(|of| history::parse_subject(of).within("of"))
            .map_err(status::invalid)?;
        let before = history::parse_page_token(&part).map_err(status::invalid)?;
        let (header, clock) = self
            .read_ledger(&metadata, read, |ledger| ledger.tables().clock())
            .await?;
        let at = history::parse_query_time(&at, clock.time).map_err(status::invalid)?;
        let search = Search {
            at,
            ..Search::page(before, part.size + 1)
        };
        let (found, coverage) = self
            .read_from_disk(move |store: &Store| history::find_intervals(store, &of, search))
            .await?;
        let (items, next_page_token) = part.fill_page(found.iter().map(history::encode_page_item));
        let oldest_revision = if coverage.revision > clock.revision {
            0
        } else {
            coverage.revision
        };
        let coverage = Some(history::encode_coverage(coverage, at));
        Ok(Response::new(v1::HistoryResponse {
            header,
            items,
            next_page_token,
            oldest_revision,
            coverage,
        }))
    }

    type ExportStream = ResponseStream<v1::ExportResponse>;

    async fn export(&self, request: Request<v1::ExportRequest>) -> RpcResult<Self::ExportStream> {
        let (metadata, _, v1::ExportRequest { read, rows }) = request.into_parts();
        let list = move |ledger: &Ledger, header: &v1::Header| {
            export::serialize_items(ledger, rows, &header.cluster_id)
        };
        let message = |header, items| v1::ExportResponse {
            header: Some(header),
            items,
        };
        self.stream_export(
            &metadata,
            read.is_some_and(|read| read.stale),
            list,
            message,
        )
        .await
    }

    type DeclarationsStream = ResponseStream<v1::DeclarationsResponse>;

    async fn declarations(
        &self,
        request: Request<v1::DeclarationsRequest>,
    ) -> RpcResult<Self::DeclarationsStream> {
        let list = |ledger: &Ledger, _: &v1::Header| export::list_declarations(ledger).into_iter();
        let adoption = self
            .replica
            .store()
            .read(|ledger| ledger.tables().adoption().map(|row| row.mode.to_string()));
        let message = move |header, items| v1::DeclarationsResponse {
            header: Some(header),
            items,
            follows: adoption.clone(),
        };
        self.stream_export(request.metadata(), false, list, message)
            .await
    }

    type WatchStream = ResponseStream<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        let (metadata, extensions, request) = request.into_parts();
        let caller = Caller::of(&extensions);
        let of = parse_subjects(request.of)?;
        if of.is_empty() {
            caller.check_node_access(None)?;
        }
        for subject in &of {
            caller.check_node_access(if let Subject::Node(name) = subject {
                Some(name)
            } else {
                None
            })?;
        }
        let permit = Arc::clone(&self.watches).try_acquire_owned();
        let permit = permit.map_err(|_| status::overloaded("watches at a time", WATCHES_MAX))?;
        let (_, newest) = self
            .read_ledger(&metadata, None, |ledger| ledger.tables().clock().revision)
            .await?;
        let after = request.after_revision.unwrap_or(newest);
        if after > newest {
            let allowed = format!("at most {newest}, the current revision");
            return Err(status::invalid(Invalid::new(
                "after_revision",
                after,
                allowed,
            )));
        }
        let feed = Feed::new(self.replica.clone(), self.stopping.clone(), of);
        Ok(Response::new(Box::pin(feed.start(after, permit).await?)))
    }
}

/// Parses the request field `of`.
pub(super) fn parse_subjects(of: Vec<v1::Reference>) -> Result<Vec<Subject>, Status> {
    let read = |(at, of): (usize, v1::Reference)| Subject::of(of).within(&format!("of[{at}]"));
    of.into_iter()
        .enumerate()
        .map(read)
        .collect::<Result<_, _>>()
        .map_err(status::invalid)
}

/// Converts the current settings to a command that sets all of them.
fn to_put_settings(settings: &Settings) -> PutSettings {
    PutSettings {
        policy: Some(settings.policy),
        default_capacity: Some(settings.default_capacity),
        history_rows: Some(settings.history_rows),
        history_age: Some(settings.history_age),
        max_replicas: Some(settings.max_replicas),
        unready_share: Some(settings.unready_share),
        entry_changes: Some(settings.entry_changes),
        rules_hold: Some(settings.rules_hold),
        lost_pod_age: Some(settings.lost_pod_age),
        force: false,
    }
}
