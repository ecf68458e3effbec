//! `holdfast.v1.Gateway`: checks who calls, and passes the streams of agents to the term that this replica leads.

use std::sync::Arc;
use std::time::Duration;

use holdfast_api::v1::{self, gateway_server, session_request};
use holdfast_egress::{Event, Gateway, Responses, Term, record};
use holdfast_raft::Node;
use holdfast_statemachine::attachment::PutAgent;
use holdfast_statemachine::session::{Liveness, PutSessions};
use holdfast_statemachine::{Ledger, Mode};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::agents::{check_node_uid, identify};
use super::status::{refused, unavailable};
use crate::auth::{Audit, Caller, Role};

/// How long an agent may take to say who it is.
const HELLO: Duration = Duration::from_secs(5);
/// The most events that wait for the term's task, and the most orders that wait for one agent.
const EVENTS_MAX: usize = 1_024;
const ORDERS_MAX: usize = 1_024;
/// The most characters of a reason that an agent gives. It may become a part of a status.
const REASON_MAX: usize = 512;
/// How often a replica that has lost its quorum looks whether its term is over.
const TERM_CHECK: Duration = Duration::from_secs(1);

/// The task of the term, while this replica leads.
type Leading = Option<mpsc::Sender<Event>>;

pub struct GatewayService {
    node: Node,
    /// Why this replica has no sessions.
    refusal: Option<&'static str>,
    leading: watch::Receiver<Leading>,
}

impl GatewayService {
    /// Also returns the work of a leader. Dropping that ends all streams.
    pub fn new(
        node: Node,
        mode: Option<Mode>,
        gateway: Option<Arc<Gateway>>,
    ) -> (GatewayService, impl Future<Output = ()>) {
        let refusal = gateway.is_none().then_some(match mode {
            Some(Mode::Antrea) => "the group runs in mode antrea, where Antrea's agents carry Egress addresses",
            _ => "a replica runs without --egress-gateway",
        });
        let (sender, leading) = watch::channel(None);
        (GatewayService { node: node.clone(), refusal, leading }, Box::pin(lead(node, gateway, sender)))
    }
}

async fn lead(node: Node, gateway: Option<Arc<Gateway>>, leading: watch::Sender<Leading>) {
    let mut leadership = node.leadership();
    while let Ok(Some(term)) = leadership.wait_for(Option::is_some).await.map(|term| *term) {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let work = async {
            match &gateway {
                Some(gateway) => Term::new(node.clone(), term, gateway.clone()).run(events).await,
                // The sessions stay in the ledger, because their leases may still run.
                None if node.read(Ledger::liveness) != Liveness::Kubelet => {
                    record(node.clone(), term, PutSessions { liveness: Liveness::Kubelet, sessions: Vec::new() }).await;
                }
                None => {}
            }
            std::future::pending::<()>().await;
        };
        let until_over = async {
            loop {
                let leads = *leadership.borrow_and_update();
                leading.send_replace((leads == Some(term)).then(|| sender.clone()));
                if leads != Some(term) && (leads.is_some() || node.status().await.term > term) {
                    return;
                }
                drop(timeout(TERM_CHECK, leadership.changed()).await);
            }
        };
        tokio::select! {
            () = work => {}
            () = until_over => gateway.iter().for_each(|gateway| gateway.count(&[], &[])),
        }
    }
}

/// Waits until this replica leads, and then passes on what the agent sends.
async fn relay(
    mut leading: watch::Receiver<Leading>,
    agent: PutAgent,
    check: impl FnOnce() -> Result<(), Status>,
    mut requests: Streaming<v1::SessionRequest>,
    responses: Responses,
) -> Option<()> {
    let term = tokio::select! {
        term = leading.wait_for(Option::is_some) => term.ok()?.clone()?,
        () = responses.closed() => return None,
    };
    if let Err(refusal) = check() {
        return responses.send(Err(refusal)).await.ok();
    }
    let (PutAgent { node, boot, .. }, stream, is_open) = (agent, rand::random(), responses.downgrade());
    term.send(Event::Opened { node: node.clone(), boot, stream, responses }).await.ok()?;
    loop {
        let request = tokio::select! {
            request = requests.message() => request.ok().flatten().filter(|_| is_open.strong_count() > 0),
            () = term.closed() => return None,
        };
        let Some(request) = request else { break };
        if let Some(session_request::Request::Report(mut report)) = request.request {
            for reason in report.carried.iter_mut().map(|it| &mut it.obstacle).chain([&mut report.trouble]) {
                *reason = reason.chars().filter(|it| !it.is_control()).take(REASON_MAX).collect();
            }
            term.send(Event::Received { node: node.clone(), stream, report: Some(report) }).await.ok()?;
        }
    }
    term.send(Event::Received { node, stream, report: None }).await.ok()
}

#[tonic::async_trait]
impl gateway_server::Gateway for GatewayService {
    type SessionStream = ReceiverStream<Result<v1::SessionResponse, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (caller, mut requests) = (Caller::of(request.extensions()), request.into_inner());
        let hello = match timeout(HELLO, requests.message()).await.unwrap_or(Ok(None))?.and_then(|it| it.request) {
            Some(session_request::Request::Hello(agent)) => Some(agent),
            _ => None,
        };
        let agent = identify(&caller, hello.as_ref())?;
        if let Some(why) = self.refusal {
            return Err(refused(why));
        }
        if caller.role != Role::Node {
            Audit::begin(caller.clone(), "Session", vec![format!("Node {}", agent.node)]).end(["opened"], None);
        }
        let (responses, unsent) = mpsc::channel(ORDERS_MAX);
        let (node, name) = (self.node.clone(), agent.node.clone());
        tokio::spawn(relay(
            self.leading.clone(),
            agent,
            move || check_node_uid(&node, &caller, &name),
            requests,
            responses,
        ));
        Ok(Response::new(ReceiverStream::new(unsent)))
    }

    async fn describe(&self, _: Request<v1::DescribeRequest>) -> Result<Response<v1::DescribeResponse>, Status> {
        if self.refusal.is_some() {
            return Ok(Response::new(v1::DescribeResponse::default()));
        }
        let term = self.leading.borrow().clone().ok_or_else(|| unavailable("this replica does not lead", None))?;
        let (asked, answer) = oneshot::channel();
        drop(term.send(Event::Describe(asked)).await);
        let answer = answer.await.ok().flatten();
        answer.map(Response::new).ok_or_else(|| unavailable("the new leader has not heard of all agents yet", None))
    }
}
