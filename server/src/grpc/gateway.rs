//! The `Gateway` gRPC service: authorizes agents, and passes their streams to the current leader
//! term.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::routing::post;
use futures::stream::{BoxStream, TryStreamExt};
use holdfast_api::gateway::REPORT_BYTES_MAX;
use holdfast_api::v1;
use holdfast_api::v1::gateway_server::{self, GatewayServer};
use holdfast_gateway::{Event, Gateway, Hello, LeaderMessages, Term, may_serve_agents, record};
use holdfast_raft::Node;
use holdfast_statemachine::session::{Liveness, PutSessions};
use holdfast_statemachine::{Action, Ledger, Mode};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tracing::warn;

use super::agents::{LastSeen, authorize_agent};
use super::calling_agents::CallingAgents;
use super::report_limits::{sanitize_extension, sanitize_report};
use super::status::{invalid, refused, unavailable};
use super::unbuffered;
use crate::auth::{Audit, Caller, Role};
use crate::wire::Invalid;

pub const SESSION_PATH: &str = "/holdfast.v1.Gateway/Session";
/// How long an agent may take to send its `Hello`.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The capacities of the queue to the leader term's task, and of the queue to each agent.
const EVENTS_MAX: usize = 1_024;
const ORDERS_MAX: usize = 1_024;
/// How often a replica without a quorum checks whether its term is over.
const TERM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The channel to the term's task, while this replica is the leader.
type TermSender = Option<mpsc::Sender<Event>>;

pub struct GatewayService {
    node: Node,
    /// The gateway, or why this replica has none.
    gateway: Result<Arc<Gateway>, &'static str>,
    leading: watch::Receiver<TermSender>,
    last_seen: Arc<LastSeen>,
    callers: CallingAgents,
}

impl GatewayService {
    /// Also returns the leader's task. Dropping it ends all streams.
    pub fn new(
        node: Node,
        mode: Option<Mode>,
        gateway: Option<Arc<Gateway>>,
        last_seen: Arc<LastSeen>,
        callers: CallingAgents,
    ) -> (GatewayService, impl Future<Output = ()>) {
        let served = gateway.clone().ok_or(match mode {
            Some(Mode::Antrea) => {
                "the controller runs in antrea mode, where Antrea's agents host egress IPs"
            }
            _ => "a replica runs without --egress-gateway",
        });
        let (sender, leading) = watch::channel(None);
        (
            GatewayService {
                node: node.clone(),
                gateway: served,
                leading,
                last_seen,
                callers,
            },
            Box::pin(run_leader_terms(node, gateway, sender)),
        )
    }

    /// Adds the service. Sessions get an [`unbuffered`] route of their own, which takes precedence
    /// over tonic's wildcard.
    pub fn add_routes(self, routes: Routes) -> Routes {
        let service = Arc::new(self);
        let routes = routes.add_service(GatewayServer::from_arc(service.clone()));

        let session = async move |request: axum::extract::Request| {
            unbuffered::encode_response(
                service
                    .open_session(unbuffered::decode_request(request, REPORT_BYTES_MAX))
                    .await,
            )
        };
        routes
            .into_axum_router()
            .route(SESSION_PATH, post(session))
            .into()
    }

    async fn open_session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<BoxStream<'static, Result<v1::LeaderMessage, Status>>>, Status> {
        let caller = Caller::of(request.extensions());
        let mut requests = request.into_inner();
        let first = timeout(HELLO_TIMEOUT, requests.message()).await;
        let hello = first.unwrap_or(Ok(None))?.and_then(|first| first.hello);

        let agent = authorize_agent(&caller, hello.as_ref())?;
        self.gateway
            .as_ref()
            .map_err(|why| refused(why))?
            .note_stream();
        if caller.role != Role::Node {
            Audit::begin(
                caller.clone(),
                "Session",
                vec![format!("Node {}", agent.node)],
            )
            .finish(["opened"], None);
        }

        let (responses, unsent) = mpsc::channel(ORDERS_MAX);
        let hello = Hello {
            agent,
            has_version: hello.is_some_and(|id| !id.version.is_empty()),
            pod_uid: caller.pod_uid.clone(),
            node_uid: caller.node_uid.clone(),
            is_fresh: self.leading.borrow().is_some(),
        };
        tokio::spawn(forward_reports(
            self.leading.clone(),
            hello,
            requests,
            responses,
            self.last_seen.clone(),
            self.callers.clone(),
        ));

        let responses = ReceiverStream::new(unsent).map_ok(|response| *response);
        Ok(Response::new(Box::pin(responses)))
    }

    /// Sends a query to the term's task, and waits for its response.
    async fn query_term_task<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<Option<T>>) -> Event,
    ) -> Result<T, Status> {
        if !self.node.read(may_serve_agents) {
            return Err(unavailable(
                "the gateway waits for the import of existing allocations",
                None,
            ));
        }
        let term = self
            .leading
            .borrow()
            .clone()
            .ok_or_else(|| unavailable("this replica is not the leader", None))?;
        let (asked, answer) = oneshot::channel();
        drop(term.send(question(asked)).await);
        answer
            .await
            .ok()
            .flatten()
            .ok_or_else(|| unavailable("the new leader has not heard from all agents yet", None))
    }
}

async fn run_leader_terms(
    node: Node,
    gateway: Option<Arc<Gateway>>,
    leading: watch::Sender<TermSender>,
) {
    let mut leadership = node.leadership();
    while let Ok(Some(term)) = leadership.wait_for(Option::is_some).await.map(|term| *term) {
        let (started, mut running) = watch::channel(None);

        let work = async {
            match &gateway {
                Some(gateway) => serve_between_imports(&node, term, gateway, &started).await,
                // The sessions stay in the ledger, because their leases may still run.
                None if node.read(Ledger::liveness) != Liveness::Kubelet => {
                    let put = PutSessions {
                        liveness: Liveness::Kubelet,
                        sessions: Vec::new(),
                    };
                    record(node.clone(), term, Action::PutSessions(put)).await;
                }
                None => {}
            }
            std::future::pending::<()>().await;
        };

        let until_over = async {
            loop {
                let leads = *leadership.borrow_and_update();

                // Streams wait for this sender, so no agent is served before the import has ended.
                let sender = running.borrow_and_update().clone();
                leading.send_replace(if leads == Some(term) { sender } else { None });

                // A replica that has only lost its lease may resume in the same term.
                if leads != Some(term) && (leads.is_some() || node.status().await.term > term) {
                    return;
                }
                tokio::select! {
                    _ = timeout(TERM_CHECK_INTERVAL, leadership.changed()) => {}
                    _ = running.changed() => {}
                }
            }
        };

        tokio::select! {
            () = work => {}
            () = until_over => {}
        }
    }
}

/// Runs the term's task whenever no import is in progress. Until its import ends, a ledger that was
/// restored or has gone back has outdated Egresses. The bridge finds the latter only after the
/// election.
async fn serve_between_imports(
    node: &Node,
    term: u64,
    gateway: &Arc<Gateway>,
    started: &watch::Sender<TermSender>,
) {
    loop {
        await_adoption(node).await;

        let (sender, events) = mpsc::channel(EVENTS_MAX);
        started.send_replace(Some(sender));
        Term::new(node.clone(), term, gateway.clone())
            .run(events)
            .await;

        started.send_replace(None);
        warn!("the gateway stops serving agents until existing allocations are imported again");
    }
}

async fn await_adoption(node: &Node) {
    let mut revisions = node.subscribe();
    while !node.read(may_serve_agents) {
        if revisions.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Waits until this replica is the leader, then forwards the agent's reports to the term's task.
async fn forward_reports(
    mut leading: watch::Receiver<TermSender>,
    hello: Hello,
    mut requests: Streaming<v1::AgentMessage>,
    responses: LeaderMessages,
    last_seen: Arc<LastSeen>,
    callers: CallingAgents,
) -> Option<()> {
    let term = loop {
        tokio::select! {
            term = leading.wait_for(Option::is_some) => break term.ok()?.clone()?,
            () = responses.closed() => return None,
            // An agent repeats its `Hello` while it has no leader.
            repeated = requests.message() => {
                repeated.ok()??;
                callers.record_call(&hello.agent.node);
            }
        }
    };

    let agent = hello.agent.clone();
    let stream = rand::random();
    let is_open = responses.downgrade();
    term.send(Event::Opened {
        hello,
        stream,
        responses,
    })
    .await
    .ok()?;
    loop {
        let request = tokio::select! {
            request = requests.message() => request.ok().flatten().filter(|_| is_open.strong_count() > 0),
            () = term.closed() => return None,
        };
        let Some(request) = request else { break };
        callers.record_call(&agent.node);
        if let Some(mut report) = request.report {
            if !last_seen.try_record_report(&agent, Instant::now()) {
                break;
            }

            let mut extension = request.extension.unwrap_or_default();
            sanitize_report(&mut report);
            sanitize_extension(&mut extension);
            term.send(Event::Reported {
                node: agent.node.clone(),
                stream,
                report: Box::new(report),
                extension: Box::new(extension),
            })
            .await
            .ok()?;
        }
    }
    term.send(Event::Closed {
        node: agent.node,
        stream,
    })
    .await
    .ok()
}

#[tonic::async_trait]
impl gateway_server::Gateway for GatewayService {
    type SessionStream = BoxStream<'static, Result<v1::LeaderMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.open_session(request).await
    }

    async fn describe(
        &self,
        _: Request<v1::DescribeRequest>,
    ) -> Result<Response<v1::DescribeResponse>, Status> {
        let described = if self.gateway.is_ok() {
            self.query_term_task(Event::Describe).await?
        } else {
            v1::DescribeResponse::default()
        };
        Ok(Response::new(described))
    }

    async fn explain_pod(
        &self,
        request: Request<v1::ExplainPodRequest>,
    ) -> Result<Response<v1::ExplainPodResponse>, Status> {
        let v1::ExplainPodRequest {
            namespace,
            name,
            destination,
        } = request.into_inner();
        let refusal = |_| Invalid::new("destination", &destination, "an IP address");
        let parsed = (!destination.is_empty())
            .then(|| destination.parse::<IpAddr>().map_err(refusal))
            .transpose();
        let destination = parsed.map_err(invalid)?.map(|it| it.to_canonical());
        let selection = match &self.gateway {
            Ok(gateway) => gateway
                .view
                .explain_pod(&namespace, &name)
                .await
                .map_err(|why| unavailable(&why, None))?,
            Err(_) => None,
        };
        let Some(pod) = selection else {
            return Ok(Response::new(v1::ExplainPodResponse::default()));
        };
        let pod = self
            .query_term_task(|answer| Event::Explain {
                pod,
                destination,
                answer,
            })
            .await?;
        Ok(Response::new(v1::ExplainPodResponse { pod: Some(pod) }))
    }

    async fn explain_port(
        &self,
        request: Request<v1::ExplainPortRequest>,
    ) -> Result<Response<v1::ExplainPortResponse>, Status> {
        let v1::ExplainPortRequest { address, port } = request.into_inner();
        let refuse =
            |field, value: String, allowed: &str| invalid(Invalid::new(field, value, allowed));
        let Ok(address) = address.parse::<IpAddr>() else {
            return Err(refuse("address", address, "an IP address"));
        };
        let Ok(port @ 1..) = u16::try_from(port) else {
            return Err(refuse("port", port.to_string(), "1 to 65535"));
        };

        if self.gateway.is_err() {
            return Ok(Response::new(v1::ExplainPortResponse {
                text: "the egress gateway is off, so Holdfast gives out no source ports".to_owned(),
                ..v1::ExplainPortResponse::default()
            }));
        }
        let source = (address.to_canonical(), port).into();
        let explained = self.query_term_task(|answer| Event::ExplainPort { source, answer });
        Ok(Response::new(explained.await?))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_bridge::gateway::GatewayView;
    use holdfast_gateway::GatewayOptions;
    use holdfast_raft::NodeConfig;
    use holdfast_statemachine::{Adopt, Command, Source, rules};
    use tokio::net::TcpListener;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// Starts a Raft cluster of one replica, and waits until it is at the newest version.
    async fn start_leader(directory: &std::path::Path, address: String) -> Node {
        let mut config = NodeConfig::new("a".to_owned(), directory, address.clone());
        config.initial_members = vec![("a".to_owned(), address)];
        config.disk_watermark = 0;
        let node = Node::start(config).await.expect("an empty replica starts");
        let deadline = Instant::now() + PATIENCE;
        node.ready(deadline).await.expect("it elects itself");

        let mut revisions = node.subscribe();
        let is_raised = |_: &_| node.store().meta().rules == rules::NEWEST;
        timeout(PATIENCE, revisions.wait_for(is_raised))
            .await
            .expect("the cluster version is raised")
            .expect("the replica runs");
        node
    }

    async fn adopt(node: &Node, step: Adopt) {
        let command = Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action: Action::Adopt(step),
        };
        let proposed = node.propose_here(vec![command], Instant::now() + PATIENCE);
        for outcome in proposed.await.expect("it is applied").outcomes {
            outcome.expect("it is accepted");
        }
    }

    async fn await_serving(leading: &mut watch::Receiver<TermSender>, serves: bool) -> TermSender {
        let changed = leading.wait_for(|sender| sender.is_some() == serves);
        timeout(PATIENCE, changed)
            .await
            .expect("the gateway starts or stops")
            .expect("the leader's task runs")
            .clone()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_gateway_stops_while_a_reopened_ledger_imports() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let node = start_leader(directory.path(), address).await;
        let options = GatewayOptions {
            liveness: Liveness::Session,
            lease: Duration::from_secs(3),
            restart_lease: Duration::ZERO,
            election: Duration::from_secs(1),
            vanish_share: 100,
        };
        let gateway = Arc::new(Gateway::new(options, Arc::new(GatewayView::default())));
        let (sender, mut leading) = watch::channel(None);
        let task = tokio::spawn(run_leader_terms(node.clone(), Some(gateway), sender));

        let mode = Mode::Standalone;
        adopt(&node, Adopt::Begin { mode }).await;
        // The second round shows that the gateway resumes.
        for _ in 0..2 {
            adopt(&node, Adopt::End).await;
            let events = await_serving(&mut leading, true).await.expect("it serves");
            let (asked, answer) = oneshot::channel();
            assert!(events.send(Event::Describe(asked)).await.is_ok());
            answer.await.expect("the coordinator runs");

            adopt(&node, Adopt::Reopen).await;
            await_serving(&mut leading, false).await;
            assert!(events.is_closed(), "the agents' streams must end");
        }

        task.abort();
        node.stop().await;
    }
}
