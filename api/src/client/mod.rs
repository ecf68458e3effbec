//! The gRPC client: failover between endpoints, and a retry policy for each call.

mod access;
mod cluster_check;
mod diagnosis;
mod dry_run;
mod error;
mod extension;
mod outage;
mod quorum;
mod sent;
mod target;
mod watch;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::future::{Either, select};
use holdfast_backoff::ExponentialBackoff;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

pub use access::Access;
use diagnosis::NOT_GRPC;
pub use dry_run::DryRun;
pub use error::ClientError;
pub use outage::SILENT_WAIT;
pub use quorum::Quorum;
use sent::{is_broken_connection, is_connect_error, is_handshake_error};
pub use sent::{never_sent, with_causes};
use target::Target;
pub use watch::Watch;

use crate::v1;
use crate::v1::agent_client::AgentClient;
use crate::v1::cluster_client::ClusterClient;
use crate::v1::cluster_extension_client::ClusterExtensionClient;
use crate::v1::failure::Reason;
use crate::v1::gateway_client::GatewayClient;
use crate::v1::ledger_client::LedgerClient;
use crate::v1::ledger_extension_client::LedgerExtensionClient;

/// The request header that names the Raft cluster for which a call is meant. A replica of another
/// one refuses the call.
pub const CLUSTER_HEADER: &str = "holdfast-cluster";
/// COMPAT(0.7.0): without this request header, `SnapshotSave` wraps the snapshot in an envelope.
const ANY_SNAPSHOT_HEADER: &str = "holdfast-any-snapshot";

/// The pause between two rounds over all endpoints.
const BACKOFF: Duration = Duration::from_millis(100);
/// No round begins with less time left. Its timeout would replace the last refusal, and leave the
/// outcome of a write unknown.
const ROUND_TIME_MIN: Duration = Duration::from_millis(200);
/// The same for a background call.
const BACKGROUND_BACKOFF: ExponentialBackoff = ExponentialBackoff {
    min: BACKOFF,
    max: Duration::from_millis(1_600),
    jitter: 0.5,
};
/// The timeout per endpoint in the first round, so that a hanging replica costs little. Later
/// rounds allow more.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// Pages are far smaller than this, but an explanation names every Node.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A client of the controller. Every replica accepts every request, so a dead endpoint costs only
/// one attempt. Clones share the connections, but each has its own preferred endpoint.
#[derive(Debug)]
pub struct Client {
    endpoints: Arc<[Target]>,
    access: Access,
    /// The index of the endpoint that answered last. It is tried first.
    preferred: AtomicUsize,
    timeout: Duration,
    /// The header that has the token, if the client has one.
    authorization: Option<MetadataValue<Ascii>>,
    /// The value of [`CLUSTER_HEADER`], once the cluster check has found it.
    cluster: Option<MetadataValue<Ascii>>,
    /// Set if an endpoint did not respond to the cluster check, until the next proposal.
    leader_may_hang: Arc<AtomicBool>,
    /// See [`Client::with_outage_reports`].
    report_outage: Option<fn(&str)>,
}

impl Clone for Client {
    fn clone(&self) -> Client {
        Client {
            endpoints: self.endpoints.clone(),
            access: self.access.clone(),
            preferred: AtomicUsize::new(self.preferred.load(Ordering::Relaxed)),
            timeout: self.timeout,
            authorization: self.authorization.clone(),
            cluster: self.cluster.clone(),
            leader_may_hang: self.leader_may_hang.clone(),
            report_outage: self.report_outage,
        }
    }
}

/// How to retry a call. While there is no leader, every replica says so, and a new one is elected
/// within seconds. Calls therefore go on until the deadline, unless no endpoint can be connected to
/// at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryPolicy {
    /// The call is about the replica that answers. Each endpoint is tried once.
    Never,
    /// The call changes nothing, so it is retried even if it has arrived.
    Read,
    /// The call is retried only if it has not arrived. Else the caller learns that it may have been
    /// applied.
    Write,
    /// Applying the call twice is the same as applying it once. It is retried even if no endpoint
    /// can be connected to.
    Idempotent,
    /// As `Idempotent`, with exponential backoff and jitter. Every Node makes the call, so
    /// thousands may be retrying at once.
    Background,
}

impl RetryPolicy {
    /// The timeout for one endpoint. `left` is shared between this endpoint and the `others` after
    /// it.
    fn attempt_timeout(self, round: usize, left: Duration, others: usize) -> Duration {
        let share = left / u32::try_from(others + 1).unwrap_or(u32::MAX);
        match self {
            // An early timeout would leave its outcome unknown.
            RetryPolicy::Write => left,
            RetryPolicy::Read | RetryPolicy::Idempotent | RetryPolicy::Background if round == 0 => {
                share.min(FIRST_ROUND_TIMEOUT)
            }
            RetryPolicy::Never
            | RetryPolicy::Read
            | RetryPolicy::Idempotent
            | RetryPolicy::Background => share,
        }
    }

    /// The pause after a round in which no endpoint has answered.
    fn backoff(self, round: usize) -> Duration {
        if self == RetryPolicy::Background {
            BACKGROUND_BACKOFF.delay_after(u32::try_from(round).unwrap_or(u32::MAX))
        } else {
            BACKOFF
        }
    }
}

enum AttemptError {
    /// No connection could be opened. Nothing was done.
    ConnectFailed(String),
    /// The two sides disagree about TLS or HTTP/2. Nothing was done.
    ProtocolMismatch(String),
    /// Nothing was done. A moment later it may succeed.
    NotSent(String),
    /// The call may have been applied.
    Unknown(String),
    /// Every other endpoint would answer the same.
    Final(ClientError),
}

impl AttemptError {
    fn into_message(self) -> String {
        match self {
            AttemptError::ConnectFailed(why)
            | AttemptError::ProtocolMismatch(why)
            | AttemptError::NotSent(why)
            | AttemptError::Unknown(why) => why,
            AttemptError::Final(error) => error.to_string(),
        }
    }
}

impl Client {
    /// A plaintext client of the replicas at these endpoints, each `host:port` or a URL. It
    /// connects on first use.
    pub fn new<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<Client, ClientError> {
        Client::with_access(endpoints, &Access::default())
    }

    /// As [`Client::new`], with TLS or a token.
    pub fn with_access<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        access: &Access,
    ) -> Result<Client, ClientError> {
        let authorization = access.authorization_header()?;
        let endpoints = endpoints
            .into_iter()
            .map(|endpoint| Target::new(endpoint.as_ref(), access));
        let endpoints = endpoints.collect::<Result<Arc<[_]>, _>>()?;
        if endpoints.is_empty() {
            return Err(ClientError::Endpoint {
                endpoint: String::new(),
            });
        }
        Ok(Client {
            endpoints,
            access: access.clone(),
            preferred: AtomicUsize::new(0),
            timeout: Duration::from_secs(10),
            authorization,
            cluster: None,
            leader_may_hang: Arc::default(),
            report_outage: None,
        })
    }

    /// Replaces the deadline of each call, which is 10 s by default.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Client {
        self.timeout = timeout;
        self
    }

    /// Replaces the bearer token, and keeps the connections.
    pub fn with_token(mut self, token: Option<String>) -> Result<Client, ClientError> {
        self.access.token = token;
        self.authorization = self.access.authorization_header()?;
        Ok(self)
    }

    /// Makes this client and its clones close their connection to the first endpoint of `lender`,
    /// and use that of `lender` until the result is dropped. Both must have the same certificates.
    #[must_use]
    pub fn borrow_connection(&self, lender: &Client) -> Arc<Channel> {
        let lent = &lender.endpoints[0];
        let channel = Arc::new(lent.channel(&lender.access));
        self.endpoints
            .iter()
            .filter(|it| it.name == lent.name)
            .for_each(|it| it.borrow_channel(&channel));
        channel
    }

    /// The endpoints, as given.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| endpoint.name.as_str())
    }

    /// Makes the next call begin at the endpoint after the one that answered last. A stale read
    /// succeeds at a replica that is cut off, so only its caller can decide to move on.
    pub fn prefer_next_endpoint(&self) {
        let next = (self.preferred.load(Ordering::Relaxed) + 1) % self.endpoints.len();
        self.preferred.store(next, Ordering::Relaxed);
    }

    /// Proposes commands. A proposal that may have arrived is not retried: the error is
    /// [`ClientError::FateUnknown`].
    pub async fn propose(
        &self,
        request: v1::ProposeRequest,
    ) -> Result<v1::ProposeResponse, ClientError> {
        self.propose_with_policy(RetryPolicy::Write, request).await
    }

    /// Proposes commands, and retries until there is a response or the deadline passes. This is
    /// safe because every command is idempotent. After a retry, a result may say `unchanged`
    /// although the first attempt made the change.
    pub async fn propose_repeatedly(
        &self,
        request: v1::ProposeRequest,
    ) -> Result<v1::ProposeResponse, ClientError> {
        self.propose_with_policy(RetryPolicy::Idempotent, request)
            .await
    }

    async fn propose_with_policy(
        &self,
        repeat: RetryPolicy,
        request: v1::ProposeRequest,
    ) -> Result<v1::ProposeResponse, ClientError> {
        self.await_responsive_leader().await?;
        self.call_with_failover(repeat, request, |channel, request| async move {
            ledger(channel).propose(request).await
        })
        .await
    }

    /// Every pool and Egress, or every row, at one revision. Returns all parts of the answer.
    pub async fn export(
        &self,
        request: v1::ExportRequest,
    ) -> Result<Vec<v1::ExportResponse>, ClientError> {
        let ask = |channel, request| async move {
            collect_stream(ledger(channel).export(request).await?).await
        };
        self.call_with_failover(RetryPolicy::Read, request, ask)
            .await
    }

    /// Every declared object, at one revision. Returns all parts of the answer.
    pub async fn declarations(&self) -> Result<Vec<v1::DeclarationsResponse>, ClientError> {
        let ask = |channel, request| async move {
            collect_stream(ledger(channel).declarations(request).await?).await
        };
        self.call_with_failover(RetryPolicy::Read, v1::DeclarationsRequest {}, ask)
            .await
    }

    /// Takes a snapshot on the first replica that answers, and returns its file in parts. The
    /// timeout counts until the first part.
    pub async fn snapshot_save(
        &self,
        stale: bool,
    ) -> Result<Streaming<v1::SnapshotSaveResponse>, ClientError> {
        let ask = |channel, mut request: Request<v1::SnapshotSaveRequest>| async move {
            request.metadata_mut().insert(
                ANY_SNAPSHOT_HEADER,
                tonic::metadata::MetadataValue::from_static("true"),
            );
            cluster(channel).snapshot_save(request).await
        };
        self.call_with_failover(RetryPolicy::Never, v1::SnapshotSaveRequest { stale }, ask)
            .await
    }

    /// Watches the changes after a revision. After a lost connection it resumes without a gap.
    pub fn watch(&self, request: v1::WatchRequest) -> Watch {
        Watch::new(self.clone(), request)
    }

    /// Opens the session of an agent at the first endpoint. It has no deadline, and is not retried.
    pub async fn session(
        &self,
        requests: impl futures::Stream<Item = v1::AgentMessage> + Send + 'static,
    ) -> Result<Streaming<v1::LeaderMessage>, Status> {
        Ok(gateway(self.endpoints[0].channel(&self.access))
            .session(self.build_request(requests))
            .await?
            .into_inner())
    }

    fn build_request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.authorization {
            request
                .metadata_mut()
                .insert("authorization", authorization.clone());
        }
        if let Some(cluster) = &self.cluster {
            request
                .metadata_mut()
                .insert(CLUSTER_HEADER, cluster.clone());
        }
        request
    }

    /// Asks an endpoint for the members of its Raft cluster. `None` if it withholds them from this
    /// client.
    async fn fetch_members(
        &self,
        endpoint: &Target,
        timeout: Duration,
    ) -> Result<Option<v1::MemberListResponse>, AttemptError> {
        let mut request = self.build_request(v1::MemberListRequest {});
        request.set_timeout(timeout);
        let deadline = Instant::now() + timeout;
        match cluster(endpoint.channel(&self.access))
            .member_list(request)
            .await
            .map(Response::into_inner)
        {
            Ok(members) => {
                endpoint.is_responsive.store(true, Ordering::Relaxed);
                Ok(Some(members))
            }
            Err(status) => match self
                .diagnose_failure(endpoint, &status, RetryPolicy::Never, deadline)
                .await
            {
                AttemptError::Final(_) => Ok(None),
                // The call is read-only, so it does not matter whether it arrived.
                AttemptError::Unknown(why) => Err(AttemptError::NotSent(why)),
                attempt => Err(attempt),
            },
        }
    }

    /// Classifies a failed attempt, and looks for the cause if its connection broke.
    async fn diagnose_failure(
        &self,
        endpoint: &Target,
        status: &Status,
        repeat: RetryPolicy,
        deadline: Instant,
    ) -> AttemptError {
        let attempt = classify_status(status);
        let responds =
            matches!(attempt, AttemptError::Final(_)) || crate::failure(status).is_some();
        endpoint.is_responsive.store(responds, Ordering::Relaxed);
        if !is_broken_connection(status) {
            return attempt;
        }
        let deadline = deadline.min(Instant::now() + self.access.open_timeout());
        let diagnosis = diagnosis::diagnose(&self.access, endpoint.address.as_str());
        match (
            tokio::time::timeout_at(deadline.into(), diagnosis)
                .await
                .ok()
                .flatten(),
            attempt,
        ) {
            // The call may have used a connection that predates the misconfiguration.
            (Some(why), AttemptError::Unknown(_))
                if !matches!(repeat, RetryPolicy::Never | RetryPolicy::Read) =>
            {
                AttemptError::Unknown(why)
            }
            (Some(why), _) => AttemptError::ProtocolMismatch(why),
            (None, attempt) => attempt,
        }
    }

    /// Makes a call, and explains it if it waits or fails for lack of a leader.
    async fn call_with_failover<Q, R, F>(
        &self,
        repeat: RetryPolicy,
        request: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<R, ClientError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempts = pin!(self.try_endpoints(repeat, request, call));
        let error = match select(attempts, Box::pin(self.report_wait())).await {
            Either::Left((Ok(response), _)) => return Ok(response),
            Either::Left((Err(error), _)) => error,
            Either::Right((never, _)) => match never {},
        };
        Err(Box::pin(self.explain_failure(error)).await)
    }

    /// Calls one endpoint after another, as far as `repeat` allows.
    async fn try_endpoints<Q, R, F>(
        &self,
        repeat: RetryPolicy,
        request: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<R, ClientError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        let mut maybe_done = None;
        let mut tried = Vec::new();

        for round in 0.. {
            let mut may_succeed =
                matches!(repeat, RetryPolicy::Idempotent | RetryPolicy::Background);
            let first = self.preferred.load(Ordering::Relaxed);
            for step in 0..self.endpoints.len() {
                let at = (first + step) % self.endpoints.len();
                let endpoint = &self.endpoints[at];
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    break;
                }

                // The error reports only the last round that tried an endpoint.
                if step == 0 {
                    tried.clear();
                }

                let others = self.endpoints.len() - step - 1;
                // A write cannot move on from an endpoint that hangs, so it goes only to one that
                // responds.
                let may_hang =
                    self.endpoints.len() > 1 && !endpoint.is_responsive.load(Ordering::Relaxed);
                let probed = if repeat == RetryPolicy::Write && may_hang {
                    self.fetch_members(
                        endpoint,
                        RetryPolicy::Read.attempt_timeout(round, left, others),
                    )
                    .await
                    .err()
                } else {
                    None
                };
                let attempt = if let Some(attempt) = probed {
                    attempt
                } else {
                    let mut message = self.build_request(request.clone());
                    message.set_timeout(repeat.attempt_timeout(
                        round,
                        deadline.saturating_duration_since(Instant::now()),
                        others,
                    ));
                    let status = match call(endpoint.channel(&self.access), message).await {
                        Ok(response) => {
                            endpoint.is_responsive.store(true, Ordering::Relaxed);
                            self.preferred.store(at, Ordering::Relaxed);
                            return Ok(response.into_inner());
                        }
                        Err(status) => status,
                    };
                    self.diagnose_failure(endpoint, &status, repeat, deadline)
                        .await
                };

                may_succeed |= repeat != RetryPolicy::Never
                    && !matches!(
                        attempt,
                        AttemptError::ConnectFailed(_) | AttemptError::ProtocolMismatch(_)
                    );
                match attempt {
                    AttemptError::Final(ClientError::FateUnknown { why })
                    | AttemptError::Unknown(why) => {
                        match repeat {
                            // The write may have been applied, so repeating it could apply it
                            // twice.
                            RetryPolicy::Write => return Err(ClientError::FateUnknown { why }),
                            RetryPolicy::Idempotent | RetryPolicy::Background => {
                                maybe_done = Some(why.clone());
                            }
                            RetryPolicy::Never | RetryPolicy::Read => {}
                        }
                        tried.push((endpoint.name.clone(), why));
                    }
                    AttemptError::Final(error) => return Err(error),
                    attempt => tried.push((endpoint.name.clone(), attempt.into_message())),
                }
            }

            let pause = repeat.backoff(round);
            if !may_succeed || Instant::now() + pause + ROUND_TIME_MIN >= deadline {
                break;
            }
            tokio::time::sleep(pause).await;
        }

        Err(match maybe_done {
            Some(why) => ClientError::FateUnknown { why },
            None => ClientError::Unreachable { tried },
        })
    }
}

/// The calls that have one request and one response.
macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $response:ident, $client:ident, $repeat:ident;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, ClientError> {
                    self.call_with_failover(RetryPolicy::$repeat, request, |channel, request| async move {
                        $client(channel).$name(request).await
                    })
                    .await
                }
            )*
        }
    };
}

calls! {
    /// Lists pools.
    list_pools(ListPoolsRequest) -> ListPoolsResponse, ledger, Read;
    /// Lists the addresses that are held.
    list_addresses(ListAddressesRequest) -> ListAddressesResponse, ledger, Read;
    /// Lists the addresses that are set aside for absent owners.
    list_set_aside(ListSetAsideRequest) -> ListSetAsideResponse, ledger, Read;
    /// Lists reservations.
    list_reservations(ListReservationsRequest) -> ListReservationsResponse, ledger, Read;
    /// Lists Egresses.
    list_egresses(ListEgressesRequest) -> ListEgressesResponse, ledger, Read;
    /// Lists floating IPs, and whether they work.
    list_floating_ips(ListFloatingIpsRequest) -> ListFloatingIpsResponse, ledger_extension, Read;
    /// Lists Nodes.
    list_nodes(ListNodesRequest) -> ListNodesResponse, ledger, Read;
    /// Lists the Pod interfaces that have IPs.
    list_attachments(ListAttachmentsRequest) -> ListAttachmentsResponse, ledger, Read;
    /// Returns the current settings.
    get_settings(GetSettingsRequest) -> GetSettingsResponse, ledger, Read;
    /// Explains everything that has a name or an address.
    explain(ExplainRequest) -> ExplainResponse, ledger, Read;
    /// Returns the past holders of an IP, and the past Nodes of an egress IP.
    history(HistoryRequest) -> HistoryResponse, ledger, Read;
    /// The status of the first replica that answers. To ask a certain replica, create a client with
    /// only its endpoint.
    status(StatusRequest) -> StatusResponse, cluster, Never;
    /// What the status lacks, from the first replica that answers.
    status_details(StatusDetailsRequest) -> StatusDetailsResponse, cluster_extension, Never;
    /// Lists the members.
    member_list(MemberListRequest) -> MemberListResponse, cluster, Read;
    /// Adds an empty replica as a learner.
    member_add(MemberAddRequest) -> MemberListResponse, cluster, Write;
    /// Promotes a learner to a voter.
    member_promote(MemberPromoteRequest) -> MemberListResponse, cluster, Write;
    /// Removes a member.
    member_remove(MemberRemoveRequest) -> MemberListResponse, cluster, Write;
    /// Changes the address of a member.
    member_update(MemberUpdateRequest) -> MemberListResponse, cluster, Write;
    /// Replaces a member whose data is lost.
    member_replace(MemberReplaceRequest) -> MemberListResponse, cluster, Write;
    /// Transfers leadership.
    leader_transfer(LeaderTransferRequest) -> LeaderTransferResponse, cluster, Write;
    /// Takes a snapshot on the first replica that answers.
    snapshot(SnapshotRequest) -> SnapshotResponse, cluster, Never;
    /// Checks the first replica that answers.
    check(CheckRequest) -> CheckResponse, cluster, Never;
    /// Compares the rows of all members at one entry.
    compare(CompareRequest) -> CompareResponse, cluster, Never;
    /// Registers an agent and reports that it is alive.
    heartbeat(HeartbeatRequest) -> HeartbeatResponse, agent, Background;
    /// Records an interface of a Pod's sandbox, and returns its addresses.
    attach(AttachRequest) -> AttachResponse, agent, Idempotent;
    /// Ends attachments.
    detach(DetachRequest) -> DetachResponse, agent, Idempotent;
    /// Deregisters an agent that is being uninstalled.
    leave(LeaveRequest) -> LeaveResponse, agent, Idempotent;
    /// Lists the Node problems that agents report.
    list_problems(ListProblemsRequest) -> ListProblemsResponse, agent, Read;
    /// Returns the agents' sessions, and the Node that currently hosts each egress IP.
    describe(DescribeRequest) -> DescribeResponse, gateway, Read;
    /// Explains which source IP a Pod's outbound traffic gets, and why.
    explain_pod(ExplainPodRequest) -> ExplainPodResponse, gateway, Read;
    /// Names the Pods that may use a source port of an egress IP or a floating IP.
    explain_port(ExplainPortRequest) -> ExplainPortResponse, gateway, Read;
}

/// Collects a stream. A stream without a message is an error.
async fn collect_stream<T>(answer: Response<Streaming<T>>) -> Result<Response<Vec<T>>, Status> {
    let mut stream = answer.into_inner();
    let mut parts = Vec::new();
    while let Some(part) = stream.message().await? {
        parts.push(part);
    }
    if parts.is_empty() {
        return Err(Status::unavailable(
            "the response stream ended without a message",
        ));
    }
    Ok(Response::new(parts))
}

fn ledger(channel: Channel) -> LedgerClient<Channel> {
    LedgerClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn ledger_extension(channel: Channel) -> LedgerExtensionClient<Channel> {
    LedgerExtensionClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn cluster_extension(channel: Channel) -> ClusterExtensionClient<Channel> {
    ClusterExtensionClient::new(channel)
}

fn agent(channel: Channel) -> AgentClient<Channel> {
    AgentClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn gateway(channel: Channel) -> GatewayClient<Channel> {
    GatewayClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn cluster(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX)
}

fn classify_status(status: &Status) -> AttemptError {
    if let Some(error) = ClientError::from_status(status) {
        return AttemptError::Final(error);
    }
    let why = with_causes(status);
    match (crate::failure(status), status.code()) {
        (Some(Reason::NoLeader(_) | Reason::Expired(_)), _) => AttemptError::NotSent(why),
        _ if is_handshake_error(status) => AttemptError::ProtocolMismatch(why),
        _ if is_connect_error(status) => AttemptError::ConnectFailed(why),
        _ if never_sent(status) => AttemptError::NotSent(why),
        // tonic's message for a response from an HTTP server without gRPC.
        (None, Code::Unimplemented) if why.contains("HTTP status code 404") => {
            AttemptError::ProtocolMismatch(NOT_GRPC.to_owned())
        }
        // A replica or a proxy answers these before it looks at the call, so nothing was done.
        (None, code @ (Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated)) => {
            AttemptError::Final(ClientError::Other { code, message: why })
        }
        _ => AttemptError::Unknown(why),
    }
}
