//! Runs the session's engine on real streams, sockets and timers. Nothing here blocks on an
//! nftables transaction.

use std::future::pending;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep_until;
use tracing::{info, warn};

use super::advertiser::Permits;
use super::data_plane::Event;
use super::failpoints::Failpoints;
use super::fence::{CommittedFence, DesiredFence};
use super::peers::Peers;
use super::session::{Input, Output, Session};
use super::state::State;
use super::status::DataPlaneStatus;
use super::streams::{Leader, StreamError};

/// After this time, an update of the data plane counts as hung.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);

/// The session's channels to the rest of the agent.
pub struct Runtime {
    pub leaders: mpsc::Receiver<Leader>,
    pub peers: Peers,
    pub to_writer: Sender<Option<DesiredFence>>,
    pub from_writer: mpsc::UnboundedReceiver<io::Result<CommittedFence>>,
    pub to_plane: Sender<Event>,
    pub from_plane: mpsc::UnboundedReceiver<DataPlaneStatus>,
    /// Receives the duration of the restart lease.
    pub stop: oneshot::Receiver<Duration>,
    pub permits: Permits,
    pub state: Arc<State>,
    pub failpoints: Failpoints,
}

impl Runtime {
    /// Returns after a shutdown, or when another thread has failed.
    pub async fn run(mut self, mut session: Session) -> io::Result<()> {
        let mut leader = None::<Leader>;
        let mut next_probe = Instant::now();
        let exited = |thread: &str| io::Error::other(format!("the {thread} thread has exited"));

        loop {
            let order = async {
                if let Some(leader) = &mut leader {
                    leader.receive_order().await
                } else {
                    pending().await
                }
            };
            let input = tokio::select! {
                biased;
                result = self.from_writer.recv() => Input::Committed(result.ok_or_else(|| exited("fence writer"))?),
                status = self.from_plane.recv() => Input::DataPlane(Box::new(status.ok_or_else(|| exited("data plane"))?)),
                Some(next) = self.leaders.recv() => {
                    Input::Welcome(leader.insert(next).welcome, self.state.readings().routes.clone())
                }
                last_lease = &mut self.stop, if !self.stop.is_terminated() => {
                    session.has_no_restart_helper = self.state.readings().has_no_restart_helper;
                    Input::Stop(last_lease.unwrap_or_default())
                }
                () = sleep_until(session.next_timer().into()) => {
                    self.peers.bind_to_tunnel();
                    Input::Timer
                }
                order = order => match order {
                    Ok((order, extension)) => Input::Order(Box::new(order), extension),
                    Err(error) => {
                        self.drop_stream(&mut leader, &error);
                        Input::StreamEnded
                    }
                },
                () = sleep_until(next_probe.into()) => {
                    self.peers.bind_to_tunnel();
                    next_probe = Instant::now() + self.peers.probe_interval();
                    Input::Probe
                }
                message = self.peers.receive() => Input::Peer(message),
            };

            let outputs = session.handle_input(input, Instant::now());
            self.permits.update_from_fence(session.fence());
            if outputs
                .into_iter()
                .try_for_each(|it| self.execute_output(it, &mut leader))
                .is_break()
            {
                return Ok(());
            }

            let mut readings = self.state.readings();
            readings.lease_end = session.fence().lease_end();
            readings.idle_until = session.idle_until();
            readings.latest_lease_end = readings
                .latest_lease_end
                .max(readings.lease_end)
                .max(readings.idle_until);
        }
    }

    /// A thread that has exited is noticed by its other channel.
    fn execute_output(&mut self, output: Output, leader: &mut Option<Leader>) -> ControlFlow<()> {
        match output {
            Output::Heartbeat(mut report, extension) => {
                report.lacks_rules |= self
                    .state
                    .readings()
                    .updating_since
                    .is_some_and(|it| it.elapsed() > UPDATE_TIMEOUT);
                self.state.readings().error =
                    Some(report.trouble.clone()).filter(|why| !why.is_empty());
                if let Some(leader) = leader {
                    leader.send_report(*report, extension);
                }
                self.failpoints.stop_if_set("sent");
            }
            Output::StreamTimedOut => self.drop_stream(leader, &StreamError::TimedOut),
            Output::Peer(node, message) => self.peers.send(&node, &message),
            Output::Commit(transaction) => drop(self.to_writer.send(transaction)),
            Output::DataPlane(event) => drop(self.to_plane.send(event)),
            Output::Renewed { is_first_of_stream } => {
                if is_first_of_stream {
                    info!("the leader accepted the session");
                    self.state.readings().refusal = None;
                }
                self.state.renewals.inc();
            }
            Output::Discarded(it) => {
                self.state
                    .record_discarded(&it.address, it.connections, it.reason);
            }
            Output::Extended => _ = self.state.extensions.inc(),
            Output::Lapsed => {
                warn!(
                    "the lease expired, or nftables was flushed; the lease filter blocks this Node's IPs until the next lease"
                );
                self.state.lapses.inc();
            }
            Output::Exit { has_shutdown_ack } => {
                if !has_shutdown_ack {
                    warn!("no response from a leader; this Node's IPs will expire with the lease");
                }
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    fn drop_stream(&self, leader: &mut Option<Leader>, error: &StreamError) {
        let why = error.to_string();
        let mut readings = self.state.readings();

        // Each rollout of the replicas changes the leader. If none follows, the lease warns.
        if error.is_orderly() {
            info!(why, "the leader has ended the stream");
        } else if readings.refusal.as_ref() != Some(&why) {
            warn!(why, "lost the stream to the leader");
        }

        *leader = None;
        readings.refusal = Some(why);
    }
}
