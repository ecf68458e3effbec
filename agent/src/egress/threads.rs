//! Starts the gateway's threads. The session has its own, so that an fsync during CNI ADD never
//! delays a heartbeat.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use tokio::sync::{mpsc, oneshot};

use super::advertiser::Advertiser;
use super::claims::Claims;
use super::cold_start::ColdStart;
use super::data_plane::{Channels, DataPlane, Event};
use super::failpoints::Failpoints;
use super::fence::{CommittedFence, DesiredFence, Fence, Writer};
use super::options::GatewayOptions;
use super::peers::Peers;
use super::runtime::Runtime;
use super::session::Session;
use super::state::State;
use super::streams::open_streams;

use super::witness::Witness;
use crate::controller::Controller;
use crate::netlink::network::Network;
use crate::netlink::socket::Netlink;
use crate::netlink::{monitor, neighbours};

/// Runs the gateway until `stop` yields the restart lease, and the leader has acknowledged the
/// shutdown.
pub async fn run(
    options: GatewayOptions,
    controller: Arc<Controller>,
    run_dir: PathBuf,
    cold_start: ColdStart,
    state: Arc<State>,
    stop: impl Future<Output = Duration>,
) -> io::Result<()> {
    let fence = Fence::open()?;
    let (to_writer, transactions) = std::sync::mpsc::channel();
    let (results, from_writer) = mpsc::unbounded_channel();
    spawn_writer(state.clone(), transactions, results)?;

    let witness = Witness::open(controller.agent.node.clone(), run_dir.join("witnesses"));

    let (to_plane, events) = std::sync::mpsc::channel();
    let (to_session, from_plane) = mpsc::unbounded_channel();
    let on_claim = to_plane.clone();
    let changed = to_plane.clone();
    let check_fence = to_writer.clone();
    neighbours::listen(&move |claim| on_claim.send(Event::AddressClaimed(claim)).is_ok())?;
    monitor::listen(&move |change| {
        drop(check_fence.send(None));
        changed.send(Event::KernelChanged(change)).is_ok()
    })?;

    let peers_changed = to_plane.clone();
    let (advertiser, permits, advertising) =
        Advertiser::start(&options, &run_dir, &fence, move || {
            drop(peers_changed.send(Event::KernelChanged(monitor::Change::Other)));
        })?;
    let claims = Claims::inherit(
        &fence,
        &Network::read(&Netlink::open_route()?)?,
        &options,
        advertiser,
    );

    let channels = Channels {
        statuses: to_session,
        events: to_plane.clone(),
    };
    let node = controller.agent.node.clone();
    let earlier_epochs = cold_start.checkpoint.epochs.clone().into_iter().collect();
    let plane = DataPlane::open(
        node,
        options.clone(),
        state.clone(),
        &run_dir,
        cold_start,
        claims,
        channels,
    )?;
    let plane = thread::Builder::new()
        .name("data-plane".to_owned())
        .spawn(move || plane.run(&events))?;

    let failpoints = Failpoints(Some(run_dir));
    let (stop_sender, stop_receiver) = oneshot::channel();
    let (end_sender, ended) = oneshot::channel();
    let stop_plane = to_plane.clone();
    let session = async move {
        let leaders = open_streams(&controller, &state);
        let peers = Peers::open()?;
        let stop = stop_receiver;
        let mut session = Session::new(
            options,
            fence,
            witness,
            failpoints.clone(),
            rand::random(),
            Instant::now(),
        );
        session.earlier_epochs = earlier_epochs;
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
        runtime.run(session).await
    };

    thread::Builder::new()
        .name("session".to_owned())
        .spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let result = runtime.and_then(|runtime| runtime.block_on(session));

            // The agent may exit once it has the result, so the other threads finish first.
            stop_plane.send(Event::Stop).ok();
            join_thread("data plane", plane);
            join_thread("advertiser", advertising);
            end_sender.send(result).ok();
        })?;

    wait_for_session(stop, stop_sender, ended).await
}

/// Starts the thread that commits the fence's transactions.
fn spawn_writer(
    state: Arc<State>,
    transactions: std::sync::mpsc::Receiver<Option<DesiredFence>>,
    results: mpsc::UnboundedSender<io::Result<CommittedFence>>,
) -> io::Result<()> {
    let writer = Writer {
        netlink: Netlink::open_netfilter()?,
        state,
        results,
    };
    thread::Builder::new()
        .name("fence".to_owned())
        .spawn(move || writer.run(&transactions))?;
    Ok(())
}

/// Passes the restart lease to the session once `stop` yields it, and returns the session's result.
async fn wait_for_session(
    stop: impl Future<Output = Duration>,
    stop_sender: oneshot::Sender<Duration>,
    mut ended: oneshot::Receiver<io::Result<()>>,
) -> io::Result<()> {
    let ended = tokio::select! {
        ended = &mut ended => ended,
        last_lease = stop => {
            // If the session has ended already, `ended` says why.
            stop_sender.send(last_lease).ok();
            ended.await
        }
    };
    ended.map_err(|_| io::Error::other("the Egress gateway's session thread failed"))?
}

fn join_thread(name: &str, thread: thread::JoinHandle<()>) {
    if thread.join().is_err() {
        tracing::error!(thread = name, "a thread of the Egress gateway panicked");
    }
}
