//! Simulated agents that need no kernel state. This API is not stable.
//!
//! `cargo xtask bench fleet` runs thousands with [`run_simulated_agent`], and the simulation drives
//! a few as a [`Process`]. Each uses the real code to talk to the controller and the witnesses:
//! streams, heartbeats, leases and vouches. Only nftables, the tunnel and the data plane are
//! simulated.

#[doc(hidden)]
mod conntrack;
mod plane;
#[doc(hidden)]
mod process;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow::{Break, Continue};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use holdfast_api::v1::{AgentId, PeerMessage};
use holdfast_cni::Add;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;
use tokio::time::{sleep, sleep_until};

pub use self::conntrack::Conntrack;
pub use self::plane::Observed;
use self::plane::Plane;
pub use self::process::{Boot, Effect, Process, Stimulus};
use super::advertiser::Permits;
use super::data_plane::Event;
use super::failpoints::Failpoints;
pub use super::fence::simulated::Kernel;
use super::options::GatewayOptions;
use super::peers::{Deliver, Peers};
use super::runtime::Runtime;
use super::session::Session;
use super::streams::open_streams;
use super::witness::Witness;
use crate::controller::{Controller, LIST_INTERVAL, Replicas};

/// The environment of a simulated agent.
pub struct Machine {
    /// The agent's identity.
    pub agent: AgentId,
    /// The controller's replicas.
    pub replicas: Replicas,
    /// An empty directory.
    pub run_dir: PathBuf,
    /// Sends a message to the agent of another Node.
    pub send: Deliver,
    /// The messages of other agents.
    pub received: mpsc::UnboundedReceiver<PeerMessage>,
    /// The CNI ADDs that it serves after its start.
    pub adds: Vec<Add>,
    /// The agent's observable state.
    pub observed: Rc<RefCell<Observed>>,
}

/// Runs an agent with the default options, until it fails. While the future is not polled, the
/// agent is silent.
pub fn run_simulated_agent(mut machine: Machine) -> Pin<Box<dyn Future<Output = io::Result<()>>>> {
    Box::pin(async move {
        let controller = Arc::new(Controller::new(
            machine.replicas.clone(),
            machine.agent.clone(),
        )?);
        let adds = std::mem::take(&mut machine.adds);
        let observed = machine.observed.clone();
        tokio::select! {
            ended = run_gateway(&controller, machine) => ended,
            () = run_ipam(&controller, &adds, &observed) => Ok(()),
        }
    })
}

async fn run_ipam(controller: &Controller, adds: &[Add], observed: &RefCell<Observed>) {
    let mut list_due = Instant::now();
    let mut attached = 0;
    loop {
        let expected = (Instant::now() < list_due).then_some(attached);
        let can_skip = expected == Some(adds.len()) && controller.is_heartbeat_redundant(attached);
        if !can_skip && let Ok(listed) = controller.heartbeat(expected, &[]).await {
            list_due = listed.map_or(list_due, |_| Instant::now() + LIST_INTERVAL);
            while attached < adds.len() && controller.attach(&adds[attached], false).await.is_ok() {
                attached += 1;
            }
            observed.borrow_mut().attached = attached;
        }
        sleep(controller.heartbeat_interval()).await;
    }
}

async fn run_gateway(controller: &Arc<Controller>, machine: Machine) -> io::Result<()> {
    let Machine {
        agent,
        run_dir,
        send,
        received,
        observed,
        ..
    } = machine;
    let state = observed.borrow().state.clone();
    let kernel = Kernel::default();
    let failpoints = Failpoints::default();
    let fence = kernel.open_fence()?;
    let witness = Witness::open(agent.node.clone(), run_dir.join("witnesses"));
    let (to_plane, events) = std::sync::mpsc::channel();
    let (to_session, from_plane) = mpsc::unbounded_channel();
    let (to_writer, transactions) = std::sync::mpsc::channel();
    let (results, from_writer) = mpsc::unbounded_channel();
    let leaders = open_streams(controller, &state);
    let (_never_stops, stop) = oneshot::channel();
    let peers = Peers::Simulated { send, received };
    let permits = Permits::disconnected(&fence);
    let mut plane = Plane::new(agent.node, &fence, Conntrack::default(), observed.clone());
    let session = Session::new(
        default_options(),
        fence,
        witness,
        failpoints.clone(),
        rand::random(),
        Instant::now(),
    );
    let runtime = Runtime {
        leaders,
        peers,
        to_writer,
        from_writer,
        to_plane,
        from_plane,
        stop,
        permits,
        state,
        failpoints,
    };
    let mut session = pin!(runtime.run(session));
    loop {
        // The session sends to threads. Here its task does their work, whenever it has run.
        let next = poll_fn(|context| {
            if let Poll::Ready(ended) = session.as_mut().poll(context) {
                return Poll::Ready(Break(ended));
            }
            if let Some(written) = transactions
                .try_iter()
                .flatten()
                .last()
                .and_then(|it| kernel.commit(it))
            {
                drop(results.send(Ok(written)));
            }
            events
                .try_recv()
                .map_or(Poll::Pending, |event| Poll::Ready(Continue(event)))
        });
        let due = plane.next_deadline();
        tokio::select! {
            next = next => match next {
                Continue(event) => plane.handle_event(measure_order(event, &observed), Instant::now()),
                Break(ended) => return ended,
            },
            () = sleep_until(due.unwrap_or_else(Instant::now).into()), if due.is_some() => {}
        }

        // A real data plane also takes all waiting events before each pass, and never holds up a
        // connection.
        for event in events.try_iter() {
            plane.handle_event(measure_order(event, &observed), Instant::now());
        }
        if let Some(status) = plane.poll_status(Instant::now()) {
            drop(to_session.send(status));
        }
        yield_now().await;
    }
}

/// Records the size of an order, and removes the floating IPs of other Nodes, of which thousands of
/// copies would not fit into memory.
fn measure_order(mut event: Event, observed: &RefCell<Observed>) -> Event {
    if let Event::Order(_, order) = &mut event {
        let mut observed = observed.borrow_mut();
        observed.assignment_bytes += order.assignments.as_ref().map_or(0, Message::encoded_len);

        if let Some(update) = &mut order.floating {
            observed.floating_digest = update.digest;
            observed.mapped = Some(SystemTime::now());
            observed.floating_items += update.list_mappings().count();
            observed.floating_bytes += update.encoded_len();
            update.ipv4_mappings.clear();
            update.ipv6_mappings.clear();
        }
    }
    event
}

/// The session reads only the options that concern the lease.
fn default_options() -> GatewayOptions {
    GatewayOptions {
        asks_witnesses: true,
        has_long_lease: true,
        restart_lease: Duration::from_mins(1),
        ..GatewayOptions::default()
    }
}
