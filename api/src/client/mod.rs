//! The gRPC client: failover between endpoints, and a retry policy for each call.

mod access;
mod diagnosis;
mod dry_run;
mod error;
mod sent;
mod survey;
mod target;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_backoff::ExponentialBackoff;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

pub use access::Access;
use diagnosis::NOT_GRPC;
pub use dry_run::DryRun;
pub use error::ClientError;
use sent::{broke, failed_handshake, is_absent};
pub use sent::{never_sent, with_causes};
use target::Target;
pub use watch::Watch;

use crate::v1;
use crate::v1::agent_client::AgentClient;
use crate::v1::cluster_client::ClusterClient;
use crate::v1::failure::Reason;
use crate::v1::gateway_client::GatewayClient;
use crate::v1::ledger_client::LedgerClient;

/// The request header that names the Raft cluster for which a call is meant. A replica of another one refuses the call.
pub const CLUSTER_HEADER: &str = "holdfast-cluster";

/// The pause between two rounds over all endpoints.
const BACKOFF: Duration = Duration::from_millis(100);
/// The same for a background call.
const BACKGROUND_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { min: BACKOFF, max: Duration::from_millis(1_600), jitter: 0.5 };
/// The timeout per endpoint in the first round, so that a hanging replica costs little. Later rounds allow more.
const FIRST_ROUND: Duration = Duration::from_secs(5);
/// Pages are far smaller than this, but an explanation names every Node.
const ANSWER_MAX: usize = 64 << 20;

/// A client of the controller. Every replica accepts every request, so a dead endpoint costs only one attempt. Clones
/// share the connections, but each has its own preferred endpoint.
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
        }
    }
}

/// How to retry a call. While there is no leader, every replica says so, and a new one is elected within seconds. Calls
/// therefore go on until the deadline, unless no endpoint can be connected to at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repeat {
    /// The call is about the replica that answers. Each endpoint is tried once.
    Never,
    /// The call changes nothing, so it is retried even if it has arrived.
    Read,
    /// The call is retried only if it has not arrived. Else the caller learns that it may have been applied.
    Write,
    /// Applying the call twice is the same as applying it once. It is retried even if no endpoint can be connected to.
    Idempotent,
    /// As `Idempotent`, with exponential backoff and jitter. Every Node makes the call, so thousands may be retrying at
    /// once.
    Background,
}

impl Repeat {
    /// The timeout for one endpoint. `left` is shared between this endpoint and the `others` after it.
    fn share(self, round: usize, left: Duration, others: usize) -> Duration {
        let share = left / u32::try_from(others + 1).unwrap_or(u32::MAX);
        match self {
            // An early timeout would leave its outcome unknown.
            Repeat::Write => left,
            Repeat::Read | Repeat::Idempotent | Repeat::Background if round == 0 => share.min(FIRST_ROUND),
            Repeat::Never | Repeat::Read | Repeat::Idempotent | Repeat::Background => share,
        }
    }

    /// The pause after a round in which no endpoint has answered.
    fn pause(self, round: usize) -> Duration {
        if self == Repeat::Background {
            BACKGROUND_BACKOFF.delay_after(u32::try_from(round).unwrap_or(u32::MAX))
        } else {
            BACKOFF
        }
    }
}

enum Attempt {
    /// No connection could be opened. Nothing was done.
    Absent(String),
    /// The two sides disagree about TLS or HTTP/2. Nothing was done.
    Rejected(String),
    /// Nothing was done. A moment later it may succeed.
    NotSent(String),
    /// The call may have been applied.
    Unknown(String),
    /// Every other endpoint would answer the same.
    Final(ClientError),
}

impl Attempt {
    fn why(self) -> String {
        match self {
            Attempt::Absent(why) | Attempt::Rejected(why) | Attempt::NotSent(why) | Attempt::Unknown(why) => why,
            Attempt::Final(error) => error.to_string(),
        }
    }
}

impl Client {
    /// A plaintext client of the replicas at these endpoints, each `host:port` or a URL. It connects on first use.
    pub fn new<E: AsRef<str>>(endpoints: impl IntoIterator<Item = E>) -> Result<Client, ClientError> {
        Client::with_access(endpoints, &Access::default())
    }

    /// As [`Client::new`], with TLS or a token.
    pub fn with_access<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
        access: &Access,
    ) -> Result<Client, ClientError> {
        let authorization = access.authorization()?;
        let endpoints = endpoints.into_iter().map(|endpoint| Target::new(endpoint.as_ref(), access));
        let endpoints = endpoints.collect::<Result<Arc<[_]>, _>>()?;
        if endpoints.is_empty() {
            return Err(ClientError::Endpoint { endpoint: String::new() });
        }
        Ok(Client {
            endpoints,
            access: access.clone(),
            preferred: AtomicUsize::new(0),
            timeout: Duration::from_secs(10),
            authorization,
            cluster: None,
            leader_may_hang: Arc::default(),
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
        self.authorization = self.access.authorization()?;
        Ok(self)
    }

    /// Makes this client and its clones close their connection to the first endpoint of `lender`, and use that of
    /// `lender` until the result is dropped. Both must have the same certificates.
    #[must_use]
    pub fn borrow_connection(&self, lender: &Client) -> Arc<Channel> {
        let lent = &lender.endpoints[0];
        let channel = Arc::new(lent.channel(&lender.access));
        self.endpoints.iter().filter(|it| it.name == lent.name).for_each(|it| it.borrow_channel(&channel));
        channel
    }

    /// The endpoints, as given.
    pub fn endpoints(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| endpoint.name.as_str())
    }

    /// Proposes commands. A proposal that may have arrived is not retried: the error is [`ClientError::FateUnknown`].
    pub async fn propose(&self, request: v1::ProposeRequest) -> Result<v1::ProposeResponse, ClientError> {
        self.propose_as(Repeat::Write, request).await
    }

    /// Proposes commands, and retries until there is a response or the deadline passes. This is safe because every
    /// command is idempotent. After a retry, a result may say `unchanged` although the first attempt made the change.
    pub async fn propose_repeatedly(&self, request: v1::ProposeRequest) -> Result<v1::ProposeResponse, ClientError> {
        self.propose_as(Repeat::Idempotent, request).await
    }

    async fn propose_as(
        &self,
        repeat: Repeat,
        request: v1::ProposeRequest,
    ) -> Result<v1::ProposeResponse, ClientError> {
        // A follower would forward the proposal to a leader that hangs. A linearizable read waits for the next one.
        if self.leader_may_hang.swap(false, Ordering::Relaxed) {
            self.get_settings(v1::GetSettingsRequest::default()).await?;
        }
        self.call(repeat, request, |channel, request| async move { ledger(channel).propose(request).await }).await
    }

    /// Every pool and Egress, or every row, at one revision. Returns all parts of the answer.
    pub async fn export(&self, request: v1::ExportRequest) -> Result<Vec<v1::ExportResponse>, ClientError> {
        let ask = |channel, request| async move { whole(ledger(channel).export(request).await?).await };
        self.call(Repeat::Read, request, ask).await
    }

    /// Every declared object, at one revision. Returns all parts of the answer.
    pub async fn declarations(&self) -> Result<Vec<v1::DeclarationsResponse>, ClientError> {
        let ask = |channel, request| async move { whole(ledger(channel).declarations(request).await?).await };
        self.call(Repeat::Read, v1::DeclarationsRequest {}, ask).await
    }

    /// Takes a snapshot on the first replica that answers, and returns its file in parts. The timeout counts until the
    /// first part.
    pub async fn snapshot_save(&self, stale: bool) -> Result<Streaming<v1::SnapshotSaveResponse>, ClientError> {
        let ask = |channel, request| async move { cluster(channel).snapshot_save(request).await };
        self.call(Repeat::Never, v1::SnapshotSaveRequest { stale }, ask).await
    }

    /// Watches the changes after a revision. After a lost connection it resumes without a gap.
    pub fn watch(&self, request: v1::WatchRequest) -> Watch {
        Watch::new(self.clone(), request)
    }

    /// Opens the session of an agent at the first endpoint. It has no deadline, and is not retried.
    pub async fn session(
        &self,
        requests: impl futures::Stream<Item = v1::SessionRequest> + Send + 'static,
    ) -> Result<Streaming<v1::SessionResponse>, Status> {
        Ok(gateway(self.endpoints[0].channel(&self.access)).session(self.request(requests)).await?.into_inner())
    }

    fn request<Q>(&self, message: Q) -> Request<Q> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        if let Some(cluster) = &self.cluster {
            request.metadata_mut().insert(CLUSTER_HEADER, cluster.clone());
        }
        request
    }

    /// Asks an endpoint for the ID of its Raft cluster. `None` if it has none yet, or withholds it from this client.
    async fn identify(&self, endpoint: &Target, timeout: Duration) -> Result<Option<String>, Attempt> {
        let mut request = self.request(v1::MemberListRequest {});
        request.set_timeout(timeout);
        let deadline = Instant::now() + timeout;
        match cluster(endpoint.channel(&self.access)).member_list(request).await.map(Response::into_inner) {
            Ok(members) => {
                endpoint.responds.store(true, Ordering::Relaxed);
                Ok(Some(members.cluster_id).filter(|id| !id.is_empty() && !members.items.is_empty()))
            }
            Err(status) => match self.failed(endpoint, &status, Repeat::Never, deadline).await {
                Attempt::Final(_) => Ok(None),
                // The call is read-only, so it does not matter whether it arrived.
                Attempt::Unknown(why) => Err(Attempt::NotSent(why)),
                attempt => Err(attempt),
            },
        }
    }

    /// Classifies a failed attempt, and looks for the cause if its connection broke.
    async fn failed(&self, endpoint: &Target, status: &Status, repeat: Repeat, deadline: Instant) -> Attempt {
        let attempt = attempt(status);
        let responds = matches!(attempt, Attempt::Final(_)) || crate::failure(status).is_some();
        endpoint.responds.store(responds, Ordering::Relaxed);
        if !broke(status) {
            return attempt;
        }
        let deadline = deadline.min(Instant::now() + self.access.open_timeout());
        let diagnosis = diagnosis::diagnose(&self.access, endpoint.address.as_str());
        match (tokio::time::timeout_at(deadline.into(), diagnosis).await.ok().flatten(), attempt) {
            // The call may have used a connection that predates the misconfiguration.
            (Some(why), Attempt::Unknown(_)) if !matches!(repeat, Repeat::Never | Repeat::Read) => {
                Attempt::Unknown(why)
            }
            (Some(why), _) => Attempt::Rejected(why),
            (None, attempt) => attempt,
        }
    }

    /// Calls one endpoint after another, as far as `repeat` allows.
    async fn call<Q, R, F>(
        &self,
        repeat: Repeat,
        request: Q,
        call: impl Fn(Channel, Request<Q>) -> F,
    ) -> Result<R, ClientError>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.timeout;
        let (mut maybe_done, mut tried) = (None, Vec::new());
        for round in 0.. {
            let mut may_succeed = matches!(repeat, Repeat::Idempotent | Repeat::Background);
            let first = self.preferred.load(Ordering::Relaxed);
            for step in 0..self.endpoints.len() {
                let at = (first + step) % self.endpoints.len();
                let endpoint = &self.endpoints[at];
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    break;
                }
                if step == 0 {
                    tried.clear();
                }
                let others = self.endpoints.len() - step - 1;
                // A write cannot move on from an endpoint that hangs, so it goes only to one that responds.
                let is_doubtful = self.endpoints.len() > 1 && !endpoint.responds.load(Ordering::Relaxed);
                let probed = if repeat == Repeat::Write && is_doubtful {
                    self.identify(endpoint, Repeat::Read.share(round, left, others)).await.err()
                } else {
                    None
                };
                let attempt = if let Some(attempt) = probed {
                    attempt
                } else {
                    let mut message = self.request(request.clone());
                    message.set_timeout(repeat.share(
                        round,
                        deadline.saturating_duration_since(Instant::now()),
                        others,
                    ));
                    let status = match call(endpoint.channel(&self.access), message).await {
                        Ok(response) => {
                            endpoint.responds.store(true, Ordering::Relaxed);
                            self.preferred.store(at, Ordering::Relaxed);
                            return Ok(response.into_inner());
                        }
                        Err(status) => status,
                    };
                    self.failed(endpoint, &status, repeat, deadline).await
                };
                may_succeed |= repeat != Repeat::Never && !matches!(attempt, Attempt::Absent(_) | Attempt::Rejected(_));
                match attempt {
                    Attempt::Final(ClientError::FateUnknown { why }) | Attempt::Unknown(why) => {
                        match repeat {
                            Repeat::Write => return Err(ClientError::FateUnknown { why }),
                            Repeat::Idempotent | Repeat::Background => maybe_done = Some(why.clone()),
                            Repeat::Never | Repeat::Read => {}
                        }
                        tried.push((endpoint.name.clone(), why));
                    }
                    Attempt::Final(error) => return Err(error),
                    attempt => tried.push((endpoint.name.clone(), attempt.why())),
                }
            }
            let pause = repeat.pause(round);
            if !may_succeed || Instant::now() + pause >= deadline {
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
                    self.call(Repeat::$repeat, request, |channel, request| async move {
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
    /// Lists reservations.
    list_reservations(ListReservationsRequest) -> ListReservationsResponse, ledger, Read;
    /// Lists Egresses.
    list_egresses(ListEgressesRequest) -> ListEgressesResponse, ledger, Read;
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
    /// The status of the first replica that answers. To ask a certain replica, create a client with only its endpoint.
    status(StatusRequest) -> StatusResponse, cluster, Never;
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
}

/// Collects a stream. A stream without a message is an error.
async fn whole<T>(answer: Response<Streaming<T>>) -> Result<Response<Vec<T>>, Status> {
    let mut stream = answer.into_inner();
    let mut parts = Vec::new();
    while let Some(part) = stream.message().await? {
        parts.push(part);
    }
    if parts.is_empty() {
        return Err(Status::unavailable("the response stream ended without a message"));
    }
    Ok(Response::new(parts))
}

fn ledger(channel: Channel) -> LedgerClient<Channel> {
    LedgerClient::new(channel).max_decoding_message_size(ANSWER_MAX)
}

fn agent(channel: Channel) -> AgentClient<Channel> {
    AgentClient::new(channel).max_decoding_message_size(ANSWER_MAX)
}

fn gateway(channel: Channel) -> GatewayClient<Channel> {
    GatewayClient::new(channel).max_decoding_message_size(ANSWER_MAX)
}

fn cluster(channel: Channel) -> ClusterClient<Channel> {
    ClusterClient::new(channel).max_decoding_message_size(ANSWER_MAX)
}

fn attempt(status: &Status) -> Attempt {
    if let Some(error) = ClientError::of(status) {
        return Attempt::Final(error);
    }
    let why = with_causes(status);
    match (crate::failure(status), status.code()) {
        (Some(Reason::NoLeader(_) | Reason::Expired(_)), _) => Attempt::NotSent(why),
        _ if failed_handshake(status) => Attempt::Rejected(why),
        _ if is_absent(status) => Attempt::Absent(why),
        _ if never_sent(status) => Attempt::NotSent(why),
        // tonic's message for a response from an HTTP server without gRPC.
        (None, Code::Unimplemented) if why.contains("HTTP status code 404") => Attempt::Rejected(NOT_GRPC.to_owned()),
        // A replica or a proxy answers these before it looks at the call, so nothing was done.
        (None, code @ (Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated)) => {
            Attempt::Final(ClientError::Other { code, message: why })
        }
        _ => Attempt::Unknown(why),
    }
}
