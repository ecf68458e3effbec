//! The `Agent` gRPC service, for node agents. Only the leader serves it, because only the leader
//! watches Pods.

mod awaited;
mod conflicts;
mod deleted_nodes;
mod ipam_claims;
mod last_seen;
mod messages;
mod reimage;

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::pace::IPAM_HEARTBEAT;
use holdfast_api::v1;
use holdfast_api::v1::agent_server::Agent;
use holdfast_bridge::pods::{PodView, Unserved};
use holdfast_k8s_objects::static_pod::runtime_uid;
use holdfast_k8s_translate::annotations;
use holdfast_raft::Node;
use holdfast_statemachine::attachment::{Attach, DeleteAgent, Detach, PutAgent};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::set_aside::{AttachRetained, PodIdentity, SetAside, SetAsideReason};
use holdfast_statemachine::{
    Action, Barred, Command, Ledger, Mode, Name, Rejection, Source, Waiting,
};
use tokio::time::timeout_at;
use tonic::{Request, Response, Status};
use tracing::{Instrument, Span, debug, debug_span, info};

use super::calling_agents::CallingAgents;
use super::deadline::request_deadline;
use super::kubernetes::Kubernetes;
use super::status::{self, invalid, refused, unavailable};
use crate::auth::{Audit, Caller, Role};
use crate::wire::Invalid;
pub use awaited::Reports;
use ipam_claims::VmInterface;
pub use last_seen::LastSeen;

/// How long one Attach waits for a pending allocation. The agent then retries, and so detects a
/// hung leader.
const ATTACH_WAIT: Duration = Duration::from_secs(2);
/// The maximum number of attachments in one Detach, which is one log entry.
const DETACH_MAX: usize = 64;

/// `holdfast.v1.Agent`.
pub struct AgentService {
    node: Node,
    kubernetes: Option<Kubernetes>,
    last_seen: Arc<LastSeen>,
    callers: CallingAgents,
    reports: Arc<Reports>,
}

/// An authorized RPC from an agent to the leader.
struct AgentCall {
    caller: Caller,
    agent: PutAgent,
    term: u64,
    deadline: Instant,
    pods: Arc<PodView>,
}

impl AgentCall {
    /// The source is `Kubernetes`: the bridge releases a Pod's addresses when it ends, but only
    /// those of its own source.
    fn build_command(&self, action: Action) -> Command {
        Command {
            source: Source::Kubernetes,
            only_in_term: Some(self.term),
            action,
        }
    }
}

/// The inputs of an Attach that come from the Pod object.
#[derive(Default)]
struct PodFacts {
    /// The reservations in which the bridge must bind the Pod first.
    reservations: Vec<ReservationId>,
    vm: VmInterface,
    identity: Option<PodIdentity>,
    /// The recorded addresses of a restored Pod that are not set aside yet.
    preferences: Vec<SetAside>,
}

impl PodFacts {
    fn build_action(
        &self,
        ledger: &Ledger,
        pods: &PodView,
        attach: &Attach,
    ) -> Result<Action, Unserved> {
        let identity = self.identity.clone();
        Ok(
            match (self.vm.build_action(ledger, pods, attach)?, identity) {
                (Some(claimed), _) => claimed,
                (None, Some(identity)) => {
                    Action::AttachRetained(AttachRetained::new(attach.clone(), identity))
                }
                (None, None) => Action::Attach(attach.clone()),
            },
        )
    }
}

/// Why an Attach returns no addresses.
enum AttachError {
    /// The allocation is pending, so the agent retries.
    NotYet(String),
    /// The attachment has ended, and its name cannot be reused: R21.8.
    Detached,
    Failed(Status),
}

impl AttachError {
    fn reason(&self) -> &str {
        match self {
            AttachError::NotYet(why) => why,
            AttachError::Detached => "the attachment has ended",
            AttachError::Failed(status) => status.message(),
        }
    }
}

impl From<Status> for AttachError {
    fn from(status: Status) -> AttachError {
        AttachError::Failed(status)
    }
}

impl From<Unserved> for AttachError {
    fn from(unserved: Unserved) -> AttachError {
        match unserved {
            Unserved::NotYet(why) => AttachError::NotYet(why),
            Unserved::Unknown(why) => unavailable(&why, None).into(),
            Unserved::Refused(why) => refused(&why).into(),
        }
    }
}

/// The span has the name and the fields of the agent's, so that one search finds both sides.
fn build_add_span(attach: &Attach) -> Span {
    debug_span!(
        "cni_add",
        pod = %format_args!("{}/{}", attach.pod.namespace, attach.pod.name),
        attachment = %format_args!("{}:{}", attach.id.container, attach.id.interface),
        node = %attach.id.node
    )
}

fn rejection_status(rejection: &Rejection) -> Status {
    match rejection {
        Rejection::StaleTerm { .. } => unavailable(rejection, None),
        _ => refused(&rejection.to_string()),
    }
}

fn awaits_agents(rejection: &Rejection) -> bool {
    match rejection {
        Rejection::Unreserved { waiting, .. } => waiting
            .iter()
            .any(|it| matches!(it, Waiting::Barred(Barred::AwaitingAgents { .. }))),
        _ => matches!(rejection, Rejection::Barred(Barred::AwaitingAgents { .. })),
    }
}

fn is_transient(rejection: &Rejection) -> bool {
    match rejection {
        _ if awaits_agents(rejection) => true,
        Rejection::Unreserved { waiting, .. } => waiting
            .iter()
            .all(|waiting| matches!(waiting, Waiting::Queued | Waiting::NotAdopted)),
        _ => matches!(
            rejection,
            Rejection::OtherPod { .. } | Rejection::NotAdopted | Rejection::NoAgent { .. }
        ),
    }
}

/// Parses the agent's ID, and checks that the caller may act for its Node.
pub fn authorize_agent(caller: &Caller, agent: Option<&v1::AgentId>) -> Result<PutAgent, Status> {
    // Viewers and operators rank above Nodes, but must not write on a Node's behalf.
    if caller.role != Role::Node {
        caller.must_be(Role::Admin, "acting as a Node's agent")?;
    }
    let agent = messages::parse_agent_id(agent).map_err(invalid)?;
    caller.check_node_access(Some(&agent.node))?;
    Ok(agent)
}

/// Rejects the token of a Node that has since been recreated. Only the leader's ledger is recent
/// enough for this.
fn check_node_uid(node: &Node, caller: &Caller, name: &Name) -> Result<(), Status> {
    let uid = node.read(|ledger| ledger.tables().nodes().get(name).map(|row| row.uid.clone()));
    if caller
        .node_uid
        .as_deref()
        .zip(uid)
        .is_some_and(|(of_token, uid)| *of_token != *uid)
    {
        return Err(refused(&format!(
            "the token belongs to a previous Node named {name}: delete this agent's Pod"
        )));
    }
    Ok(())
}

impl AgentService {
    pub fn new(
        node: Node,
        kubernetes: Option<Kubernetes>,
        last_seen: Arc<LastSeen>,
        callers: CallingAgents,
        reports: Arc<Reports>,
    ) -> AgentService {
        AgentService {
            node,
            kubernetes,
            last_seen,
            callers,
            reports,
        }
    }

    /// The service's background tasks. They never end.
    pub fn background_task(&self) -> impl Future<Output = ()> + use<> {
        let removing =
            deleted_nodes::remove_silent_agents(self.node.clone(), self.last_seen.clone());
        let awaiting = awaited::end_wait_when_due(self.node.clone(), self.reports.clone());
        async {
            tokio::join!(removing, awaiting);
        }
    }

    fn authorize_call<T>(
        &self,
        request: &Request<T>,
        agent: Option<&v1::AgentId>,
    ) -> Result<AgentCall, Status> {
        let caller = Caller::of(request.extensions());
        let agent = authorize_agent(&caller, agent)?;
        self.callers.record_call(&agent.node);
        let pods = match &self.kubernetes {
            Some(Kubernetes {
                mode: Mode::Standalone,
                pods,
                ..
            }) => pods.clone(),
            Some(_) => {
                return Err(refused(
                    "the controller runs in antrea mode, where Antrea allocates Pod IPs",
                ));
            }
            None => {
                return Err(refused(
                    "the controller runs without --kubernetes, so it knows no Pods",
                ));
            }
        };
        let term = self
            .node
            .leads_now()
            .ok_or_else(|| unavailable("this replica is not the leader", None))?;
        check_node_uid(&self.node, &caller, &agent.node)?;
        Ok(AgentCall {
            caller,
            agent,
            term,
            deadline: request_deadline(request.metadata()),
            pods,
        })
    }

    /// Proposes commands as one entry. Returns the first rejection.
    async fn propose(
        &self,
        call: &AgentCall,
        commands: Vec<Command>,
    ) -> Result<Option<Rejection>, Status> {
        // The history records what Nodes do. The audit log records when somebody else acts on their
        // behalf.
        let audit = commands
            .first()
            .filter(|_| call.caller.role != Role::Node)
            .map(|first| {
                Audit::begin(
                    call.caller.clone(),
                    first.action.name(),
                    vec![format!("Node {}", call.agent.node)],
                )
            });
        let proposed = self
            .node
            .propose_here(commands, call.deadline)
            .await
            .map_err(|error| status::from_propose_error(&error))?;
        let refusal = proposed.outcomes.into_iter().find_map(Result::err);
        if let Some(audit) = audit {
            audit.finish(
                [refusal.as_ref().map_or("done", Rejection::code)],
                Some(proposed.index),
            );
        }
        Ok(refusal)
    }

    async fn propose_actions(
        &self,
        call: &AgentCall,
        actions: impl IntoIterator<Item = Action>,
    ) -> Result<(), Status> {
        let commands = actions
            .into_iter()
            .map(|action| call.build_command(action))
            .collect();
        self.propose(call, commands)
            .await?
            .map_or(Ok(()), |rejection| Err(rejection_status(&rejection)))
    }

    fn heartbeat_timeout(&self) -> Duration {
        last_seen::heartbeat_timeout(self.node.read(|ledger| ledger.tables().agents().len()))
    }

    /// Registers the agent, unless another agent of its Node is alive.
    async fn register_agent(&self, call: &AgentCall) -> Result<(), Status> {
        let PutAgent {
            node,
            machine,
            boot,
        } = &call.agent;
        let recorded = self.node.read(|ledger| {
            ledger
                .tables()
                .agents()
                .get(node)
                .map(|row| (row.machine == *machine, row.boot == *boot))
        });
        let actions = if recorded == Some((true, true)) {
            Vec::new()
        } else {
            self.plan_registration(call)?
        };

        let silence = self.heartbeat_timeout();
        let has_recorded_boot = recorded.map(|(_, same_boot)| same_boot);
        if !self.last_seen.try_record_heartbeat(
            call.term,
            &call.agent,
            has_recorded_boot,
            silence,
            Instant::now(),
        ) {
            let seconds = silence.as_secs();
            let todo = "if this persists, give each machine a unique Node name";
            return Err(refused(&format!(
                "another agent for Node {node} sent a heartbeat in the last {seconds} s: {todo}"
            )));
        }

        if actions.len() > 1 {
            info!(%node, "the Node has its previous firmware UUID and a new disk; accepting it as reimaged");
        }
        if actions.is_empty() {
            Ok(())
        } else {
            self.propose_actions(call, actions).await
        }
    }

    /// The commands that record a new agent. A rejection becomes the Node's problem, because its
    /// Pods get no IPs.
    fn plan_registration(&self, call: &AgentCall) -> Result<Vec<Action>, Status> {
        let put = Action::PutAgent(call.agent.clone());
        let refusal = match self.node.preview(&call.build_command(put.clone())) {
            Ok(_) => return Ok(vec![put]),
            Err(rejection @ Rejection::OtherAgent { .. }) => {
                match self
                    .node
                    .read(|ledger| reimage::build_rejoin_actions(ledger, &call.agent))
                {
                    Ok(actions) => return Ok(actions),
                    Err(unproven) => {
                        format!("{rejection}. It does not count as reimaged, because {unproven}")
                    }
                }
            }
            Err(rejection @ Rejection::OutOfService { .. }) => rejection.to_string(),
            // The bridge may be a moment behind a new Node.
            Err(rejection) => return Err(rejection_status(&rejection)),
        };

        let problem = messages::sanitize_problem(&format!("the agent is rejected: {refusal}"));
        call.pods
            .node_problems
            .report(&call.agent.node, vec![problem], false, Instant::now());
        Err(refused(&refusal))
    }

    /// The UID under which an earlier sandbox of the Pod is recorded on this Node: R21.10.
    fn previous_sandbox_pod_uid(&self, attach: &Attach) -> Option<Name> {
        self.node.read(|ledger| {
            let pod = &attach.pod;
            let mut here = ledger.tables().attachments_on(&attach.id.node);
            let found = here.find(|(id, row)| {
                (&id.interface, &row.network) == (&attach.id.interface, &attach.network)
                    && (&row.pod.namespace, &row.pod.name) == (&pod.namespace, &pod.name)
                    && runtime_uid(&row.pod.uid) == runtime_uid(&pod.uid)
            });
            found.map(|(_, row)| row.pod.uid.clone())
        })
    }

    /// Completes the Attach from the Pod object.
    async fn fill_attach_from_pod(
        &self,
        call: &AgentCall,
        attach: &mut Attach,
        in_use: bool,
    ) -> Result<PodFacts, AttachError> {
        // A sandbox that the journal has served must be recorded even if its Pod is deleted by now.
        if in_use && let Some(uid) = self.previous_sandbox_pod_uid(attach) {
            debug!(%uid, "the running sandbox continues an earlier one");
            attach.pod.uid = uid;
            // If the earlier sandbox ends first, nothing may be allocated to this Pod, which was
            // not checked.
            attach.pools.clear();
            return Ok(PodFacts::default());
        }

        let resolved = timeout_at(
            call.deadline.into(),
            call.pods.resolve_pod(&attach.id.node, &attach.pod),
        )
        .await;
        let resolved =
            resolved.map_err(|_| unavailable("the Kubernetes API is not responding", None))??;

        // A running sandbox has its IPs already, so waiting for its network would change nothing.
        if !in_use {
            resolved.check_network(&attach.id.interface)?;
        }
        let preferences = self.node.read(|ledger| resolved.list_preferences(ledger));
        let request = resolved.request;

        attach.pod.uid = request.uid;
        attach.namespace_labels = request.namespace_labels;
        let is_annotated = attach.pools.is_empty() || attach.pools == request.pools;
        if attach.addresses.is_empty() {
            // The annotation may be meant for another network of the Pod.
            let is_of_network = |address: &IpAddr| {
                self.node.read(|ledger| {
                    ledger
                        .pool_with(*address)
                        .is_some_and(|pool| attach.pools.contains(&pool.name))
                })
            };
            attach.addresses = request
                .addresses
                .into_iter()
                .filter(|address| is_annotated || is_of_network(address))
                .collect();
        }
        if is_annotated {
            attach.pools = request.pools;
        }

        // A recreated sandbox needs no pool, because it keeps the IPs of its predecessor.
        if attach.pools.is_empty() && self.previous_sandbox_pod_uid(attach).is_none() {
            let network = &attach.network;
            let key = annotations::POOLS;
            let why = format!(
                "network {network} has no pools configured: annotate the Pod or its Namespace with {key}"
            );
            return Err(refused(&why).into());
        }

        let claim = request
            .claims
            .into_iter()
            .find(|claimed| claimed.interface == attach.id.interface)
            .map(|claimed| claimed.claim);
        let vm = VmInterface {
            claim,
            launcher: request.launcher,
            in_use,
        };
        Ok(PodFacts {
            reservations: request.reservations,
            vm,
            identity: resolved.identity,
            preferences,
        })
    }

    /// Keeps the IPs of a running sandbox from other owners, whatever became of its Attach: R25.21.
    async fn withhold_unattached(&self, call: &AgentCall, running: &Attach) -> Result<(), Status> {
        let action = self
            .node
            .read(|ledger| conflicts::build_report(ledger, running));
        let command = call.build_command(action);
        if self
            .node
            .preview(&command)
            .is_ok_and(|changes| !changes.is_empty())
        {
            self.propose(call, vec![command]).await?;
        }
        Ok(())
    }

    /// Proposes an attachment as soon as the ledger accepts it. Waits for at most `ATTACH_WAIT`.
    /// Returns whether it has an IPAMClaim's addresses for the target of a live migration.
    async fn propose_attach(
        &self,
        call: &AgentCall,
        mut attach: Attach,
        in_use: bool,
    ) -> Result<bool, AttachError> {
        let until = call.deadline.min(Instant::now() + ATTACH_WAIT);
        let facts = self.fill_attach_from_pod(call, &mut attach, in_use).await?;
        debug!(
            uid = %attach.pod.uid,
            pools = ?attach.pools,
            requested = ?attach.addresses,
            reservations = ?facts.reservations,
            in_use,
            "resolved the Pod's request"
        );

        // The ADD of a restored Pod may overtake the reconcile that sets its recorded IPs aside.
        if !facts.preferences.is_empty() && !in_use {
            debug!("setting the Pod's recorded IPs aside");
            let action = Action::SetAside(SetAsideReason::Record, facts.preferences.clone());
            self.propose_actions(call, [action]).await?;
        }

        let pod = &attach.pod;
        let mut revision = self.node.subscribe();
        loop {
            revision.mark_unchanged();

            // An unbound Pod would get an IP of its own instead of its ordinal's.
            let is_unbound =
                |id: &ReservationId| !self.node.read(|ledger| ledger.is_bound_in(id, &pod.uid));
            let unattached = if facts.reservations.iter().any(is_unbound) {
                AttachError::NotYet(format!(
                    "Pod {}/{} is not bound to its ordinal yet",
                    pod.namespace, pod.name
                ))
            } else {
                let command = call.build_command(
                    self.node
                        .read(|ledger| facts.build_action(ledger, &call.pods, &attach))?,
                );
                let is_claimed = matches!(command.action, Action::AttachClaim(_));
                // Keep commands that would be rejected out of the log.
                let refusal = match self.node.preview(&command) {
                    Ok(_) => {
                        debug!(action = command.action.name(), "proposing");
                        self.propose(call, vec![command]).await?
                    }
                    Err(rejection) => Some(rejection),
                };
                let Some(rejection) = refusal else {
                    return Ok(is_claimed && facts.vm.is_migration_target());
                };
                match self.classify_rejection(call, &attach, &facts, rejection, is_claimed, in_use)
                {
                    ControlFlow::Continue(unattached) => unattached,
                    ControlFlow::Break(error) => return Err(error),
                }
            };

            debug!(why = unattached.reason(), "waiting for the ledger");
            if Instant::now() >= until
                || !matches!(
                    timeout_at(until.into(), revision.changed()).await,
                    Ok(Ok(()))
                )
            {
                return Err(unattached);
            }
        }
    }

    /// The error for a rejected attachment. With `Continue`, it is worth waiting for the ledger to
    /// change. `is_claimed` means that the command was an `AttachClaim`.
    fn classify_rejection(
        &self,
        call: &AgentCall,
        attach: &Attach,
        facts: &PodFacts,
        rejection: Rejection,
        is_claimed: bool,
        in_use: bool,
    ) -> ControlFlow<AttachError, AttachError> {
        let pod = &attach.pod;
        let unattached = match rejection {
            Rejection::Detached { .. } => return ControlFlow::Break(AttachError::Detached),
            // The bridge may be a moment behind the claim.
            Rejection::Unknown { kind, name } if kind == "IPAMClaim" => {
                AttachError::NotYet(format!(
                    "IPAMClaim {}/{name} has no IP yet: see its status and Events",
                    pod.namespace
                ))
            }
            // The bridge may be about to move the claim to the IP that the Pod requests.
            late @ Rejection::OwnerHolds { .. } if is_claimed => {
                AttachError::NotYet(conflicts::explain_unmoved_claim(&late, attach))
            }
            Rejection::InUse { by, pod: user, .. }
                if is_claimed && user.uid == pod.uid && by.interface != attach.id.interface =>
            {
                return ControlFlow::Break(
                    refused(&conflicts::explain_shared_claim(
                        &facts.vm.claim.clone().unwrap_or_default(),
                        &by.interface,
                    ))
                    .into(),
                );
            }
            Rejection::OtherPod { pod: other } if other.name != pod.name => {
                AttachError::NotYet(format!(
                    "Pod {} has the same identity and still has its IPs",
                    other.name
                ))
            }
            // The ledger waits for this very report, which withholds the sandbox's IPs.
            awaited if in_use && awaits_agents(&awaited) => {
                return ControlFlow::Break(AttachError::NotYet(awaited.to_string()));
            }
            passing if is_transient(&passing) => AttachError::NotYet(passing.to_string()),
            // A restored ledger has sandboxes that ended long ago. An agent reports their ends once
            // it has the list, and after its running sandboxes, so waiting here for its own would
            // be in vain.
            Rejection::InUse { address, by, .. }
                if in_use
                    && (by.node == call.agent.node
                        || self.last_seen.is_early_in_term(
                            call.term,
                            self.heartbeat_timeout(),
                            Instant::now(),
                        )) =>
            {
                let why = format!(
                    "{address} is still attached to an earlier sandbox on Node {}",
                    by.node
                );
                return ControlFlow::Break(AttachError::NotYet(why));
            }
            // The previous Pod's DEL, or a pool that was made with the Pod, may be a moment late.
            late @ (Rejection::InUse { .. }
            | Rejection::MayBeInUse { .. }
            | Rejection::Unknown { .. }) => rejection_status(&late).into(),
            rejection => {
                return ControlFlow::Break(
                    self.node
                        .read(|ledger| conflicts::explain_rejection(ledger, &rejection))
                        .map_or_else(|| rejection_status(&rejection), |advice| refused(&advice))
                        .into(),
                );
            }
        };
        ControlFlow::Continue(unattached)
    }
}

#[tonic::async_trait]
impl Agent for AgentService {
    async fn heartbeat(
        &self,
        request: Request<v1::HeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatResponse>, Status> {
        let call = self.authorize_call(&request, request.get_ref().agent.as_ref())?;
        // A restored ledger may have as many attachments as the agent, but other ones.
        let is_first = !self.last_seen.has_heartbeat(call.term, &call.agent.node);
        self.register_agent(&call).await?;
        call.pods.node_problems.report(
            &call.agent.node,
            messages::sanitize_problems(request.get_ref()),
            request
                .get_ref()
                .agent
                .as_ref()
                .is_some_and(messages::is_outdated),
            Instant::now(),
        );

        let response = self.node.read(|ledger| {
            let here = || ledger.tables().attachments_on(&call.agent.node);
            let has_reported = request.get_ref().has_reported;
            let awaits_report =
                self.reports
                    .record_heartbeat(ledger, &call.agent.node, has_reported);
            let listed = is_first
                || awaits_report
                || request.get_ref().recorded != Some(here().count() as u64);
            let attachments = if listed {
                here().map(messages::encode_attachment).collect()
            } else {
                Vec::new()
            };
            let pause = last_seen::heartbeat_interval(ledger.tables().agents().len());
            let is_needed =
                awaits_report || ledger.tables().adoption().is_some_and(|it| !it.complete);
            v1::HeartbeatResponse {
                listed,
                attachments,
                pause_ms: pause.as_millis().try_into().unwrap_or(u32::MAX),
                // An agent that skips calls learns later of changes to its attachments, so only a
                // busy leader allows it.
                counts_session_heartbeats: !is_needed
                    && (pause > IPAM_HEARTBEAT || holdfast_gateway::simulates_large_cluster()),
                awaits_report,
            }
        });

        if response.counts_session_heartbeats {
            self.last_seen.allow_skipping(&call.agent.node);
        }
        Ok(Response::new(response))
    }

    async fn attach(
        &self,
        request: Request<v1::AttachRequest>,
    ) -> Result<Response<v1::AttachResponse>, Status> {
        let call = self.authorize_call(&request, request.get_ref().agent.as_ref())?;
        let attach =
            messages::parse_attach_request(&call.agent, request.get_ref()).map_err(invalid)?;
        let span = build_add_span(&attach);

        let id = attach.id.clone();
        let running = request.get_ref().in_use.then(|| attach.clone());
        let attached = self
            .propose_attach(&call, attach, running.is_some())
            .instrument(span.clone())
            .await;
        if let Err(error) = &attached {
            span.in_scope(|| debug!(why = error.reason(), "returning no IPs"));
        }
        if let Some(running) = running {
            self.withhold_unattached(&call, &running).await?;
        }

        let mut response = v1::AttachResponse::default();
        match attached {
            Ok(is_migration_target) => {
                let row = self
                    .node
                    .read(|ledger| ledger.tables().attachments().get(&id).cloned());
                let row = row.ok_or_else(|| rejection_status(&Rejection::Detached { id }))?;
                span.in_scope(|| debug!(addresses = ?row.addresses, "returning the IPs"));

                response.is_migration_target = is_migration_target;
                response.addresses = messages::encode_addresses(&row);
                response.pod_uid = runtime_uid(&row.pod.uid).into();
            }
            Err(AttachError::Detached) if request.get_ref().can_rename => response.detached = true,
            Err(AttachError::Detached) => {
                return Err(rejection_status(&Rejection::Detached { id }));
            }
            Err(AttachError::NotYet(why)) => response.waits_for = why,
            Err(AttachError::Failed(status)) => return Err(status),
        }
        Ok(Response::new(response))
    }

    async fn detach(
        &self,
        request: Request<v1::DetachRequest>,
    ) -> Result<Response<v1::DetachResponse>, Status> {
        let call = self.authorize_call(&request, request.get_ref().agent.as_ref())?;
        let ids = &request.get_ref().ids;
        if !(1..=DETACH_MAX).contains(&ids.len()) {
            return Err(invalid(Invalid::new(
                "ids",
                ids.len(),
                format!("1 to {DETACH_MAX} attachments"),
            )));
        }
        let mut actions = Vec::new();
        for id in ids {
            let id = messages::parse_attachment_id(&call.agent, id)
                .map_err(|error| invalid(error.within("ids")))?;
            actions.push(Action::Detach(Detach {
                id,
                boot: call.agent.boot.clone(),
            }));
        }
        let declines = self.node.read(|ledger| {
            conflicts::build_decline_actions(ledger, &actions, &request.get_ref().conflicts)
        });
        actions.extend(declines);
        self.propose_actions(&call, actions).await?;
        Ok(Response::new(v1::DetachResponse {}))
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveResponse>, Status> {
        let call = self.authorize_call(&request, request.get_ref().agent.as_ref())?;
        let PutAgent { node, boot, .. } = call.agent.clone();
        let is_recorded = || {
            self.node
                .read(|ledger| ledger.tables().agents().contains_key(&node))
        };
        if is_recorded() {
            self.propose_actions(
                &call,
                [Action::DeleteAgent(DeleteAgent {
                    node: node.clone(),
                    boot,
                })],
            )
            .await?;
        }
        if is_recorded() {
            return Err(refused(&format!("Node {node} still has attachments")));
        }
        Ok(Response::new(v1::LeaveResponse {}))
    }

    async fn list_problems(
        &self,
        _: Request<v1::ListProblemsRequest>,
    ) -> Result<Response<v1::ListProblemsResponse>, Status> {
        self.node
            .leads_now()
            .ok_or_else(|| unavailable("this replica is not the leader", None))?;
        let all = self
            .kubernetes
            .iter()
            .flat_map(|kubernetes| kubernetes.pods.node_problems.list(Instant::now()));
        let nodes = all.map(|(name, problems)| v1::list_problems_response::Node {
            name: name.to_string(),
            problems,
        });
        Ok(Response::new(v1::ListProblemsResponse {
            nodes: nodes.collect(),
        }))
    }
}
