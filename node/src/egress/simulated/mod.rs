//! A simulated agent that needs no kernel state. `cargo xtask bench fleet` runs thousands. This API is not stable.
//!
//! It uses the real agent's code to talk to the controller and the witnesses: streams, heartbeats, leases and vouches.
//! Only nftables, the tunnel and the data plane are simulated. The Node's Pods have their IPs from another IPAM.

mod plane;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow::{Break, Continue};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};

use holdfast_api::v1::{AgentId, PeerMessage};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, sleep_until};

pub use self::plane::Observed;
use self::plane::Plane;
use super::advertiser::Permits;
use super::failpoints::Failpoints;
use super::fence::simulated::Kernel;
use super::options::GatewayOptions;
use super::peers::{Deliver, Peers};
use super::session::{Inputs, LeaderSession};
use super::streams::keep_open;
use super::witness::Witness;
use crate::controller::{Controller, Replicas};
use crate::ipam::sync::LIST;

/// What a simulated agent runs on.
pub struct Machine {
    /// Who the agent says it is.
    pub agent: AgentId,
    /// The controller's replicas.
    pub replicas: Replicas,
    /// An empty directory.
    pub run_dir: PathBuf,
    /// Sends a message to the agent of another Node.
    pub send: Deliver,
    /// The messages of other agents.
    pub received: mpsc::UnboundedReceiver<PeerMessage>,
    /// Where the agent shows its state.
    pub observed: Rc<RefCell<Observed>>,
}

/// Runs an agent with the default options, until it fails. While the future is not polled, the agent is silent.
pub fn run(machine: Machine) -> Pin<Box<dyn Future<Output = io::Result<()>>>> {
    Box::pin(async move {
        let controller = Controller::new(machine.replicas.clone(), machine.agent.clone())?;
        tokio::select! {
            ended = run_gateway(machine) => ended,
            () = run_ipam(&controller) => Ok(()),
        }
    })
}

async fn run_ipam(controller: &Controller) {
    let mut list_due = Instant::now();
    loop {
        if let Ok(Some(_)) = controller.heartbeat((Instant::now() < list_due).then_some(0), &[]).await {
            list_due = Instant::now() + LIST;
        }
        sleep(controller.pause()).await;
    }
}

async fn run_gateway(machine: Machine) -> io::Result<()> {
    let Machine { agent, replicas, run_dir, send, received, observed } = machine;
    let state = observed.borrow().state.clone();
    let (mut kernel, fence, written) = Kernel::boot()?;
    let witness = Witness::open(agent.node.clone(), run_dir.join("witnesses"), false)?;
    let ((to_plane, events), (to_session, standings)) = (std::sync::mpsc::channel(), mpsc::unbounded_channel());
    let ((welcomed, leaders), (_never_stops, stop)) = (mpsc::channel(1), oneshot::channel());
    for endpoint in &replicas.endpoints {
        let replica = Replicas { endpoints: vec![endpoint.clone()], ..replicas.clone() };
        tokio::spawn(keep_open(replica, agent.clone(), welcomed.clone(), state.clone()));
    }
    let (peers, permits) = (Peers::Simulated { send, received }, Permits::unread(&fence));
    let session = LeaderSession::new(options(), fence, witness, peers, to_plane, state, Failpoints(run_dir));
    let mut session = pin!(session.run(Inputs { leaders, standings, written, stop }, permits));
    let mut plane = Plane::new(agent.node, to_session, observed);
    loop {
        // The session sends to threads. Here its task does their work, whenever it has run.
        let next = poll_fn(|context| {
            if let Poll::Ready(ended) = session.as_mut().poll(context) {
                return Poll::Ready(Break(ended));
            }
            kernel.commit();
            events.try_recv().map_or(Poll::Pending, |event| Poll::Ready(Continue(event)))
        });
        let due = plane.due();
        tokio::select! {
            next = next => match next {
                Continue(event) => plane.take(event),
                Break(ended) => return ended,
            },
            () = sleep_until(due.unwrap_or_else(Instant::now).into()), if due.is_some() => {}
        }
        plane.report();
    }
}

/// The session reads only those that concern the lease.
fn options() -> GatewayOptions {
    GatewayOptions { asks_witnesses: true, restart_lease: Duration::from_mins(1), ..GatewayOptions::default() }
}
