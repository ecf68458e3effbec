//! The agent's engine: it sends heartbeats, and updates the fence as the leader or the witnesses
//! allow.
//!
//! Inputs and the time go in, and outputs come out. Two effects must be complete before the next
//! step, and so are calls through an interface: the kernel's lease commands, and saving the
//! witnesses' configuration.
//!
//! | file | does |
//! |---|---|
//! | `heartbeat` | arms a lease, and reports to the leader |
//! | `long_lease` | chooses the floating IPs that outlast the agent |
//! | `orders` | takes the leader's orders, and grants leases |
//! | `outbox` | keeps the connections of released IPs |
//! | `vouching` | renews the lease without a leader, and answers other agents |

mod heartbeat;
mod long_lease;
mod orders;
mod outbox;
mod vouching;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::pace::Pace;
use holdfast_api::topology::Parts;
use holdfast_api::v1::{self, PeerMessage};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tracing::debug;

use self::outbox::{Discarded, Outbox};
use super::data_plane::Event;
use super::failpoints::Failpoints;
use super::fence::{CommittedFence, DesiredFence, Fence, Leased};
use super::options::GatewayOptions;
use super::probes::Probes;
use super::status::{DataPlaneStatus, OrderId};
use super::witness::Witness;

/// How long a stopping agent waits for the leader's shutdown ack (`farewell`).
const SHUTDOWN_ACK_TIMEOUT: Duration = Duration::from_secs(4);
/// How much longer an idle agent waits for an answer. It has no lease to lose, and a new connection
/// would add a TLS handshake to the work of a busy leader. HTTP/2 pings find a dead connection
/// sooner.
const IDLE_RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// How much longer an idle agent waits before it repeats a heartbeat.
const IDLE_TICK: Duration = Duration::from_secs(4);
/// After this many failed transactions in a row, the Node reports that it cannot host IPs.
const COMMIT_FAILURES_MAX: u32 = 3;

pub enum Input {
    /// A leader has accepted a stream, which replaces the current one. The routes are those of
    /// selected Pods.
    Welcome(v1::Welcome, Vec<v1::PodRoute>),
    Order(Box<v1::NodeOrder>, v1::OrderExtension),
    StreamEnded,
    Peer(PeerMessage),
    Committed(io::Result<CommittedFence>),
    DataPlane(Box<DataPlaneStatus>),
    /// Shut down, and leave a restart lease of this duration.
    Stop(Duration),
    /// The time of [`Session::next_timer`] has been reached.
    Timer,
    /// The peers are due for a probe.
    Probe,
}

pub enum Output {
    Heartbeat(Box<v1::NodeReport>, v1::ReportExtension),
    /// The engine has left the stream, because the leader does not respond.
    StreamTimedOut,
    Peer(String, PeerMessage),
    /// A transaction of the fence. `None` repairs the fence with the last one.
    Commit(Option<DesiredFence>),
    DataPlane(Event),
    Renewed {
        is_first_of_stream: bool,
    },
    Extended,
    /// The lease has expired while the Node hosts IPs.
    Lapsed,
    Discarded(Discarded),
    Exit {
        has_shutdown_ack: bool,
    },
}

/// The active stream to the leader. Orders from any other are ignored.
struct Stream {
    lease: Duration,
    pace: Pace,
    /// The last order received.
    received: OrderId,
    /// The last order that the fence enforces. It is 0 until a grant has revoked any longer lease.
    last_enforced: u64,
    /// The routes for the first heartbeat, until that is sent.
    unreported_routes: Option<Vec<v1::PodRoute>>,
    /// The sandboxes of the last heartbeat that had any.
    reported_sandboxes: Option<v1::Sandboxes>,
    /// As in [`DataPlaneStatus::questions`], until a grant follows the heartbeat that had them.
    unanswered: Option<u64>,
    reported_questions: u64,
    has_granted: bool,
    /// A grant that waits for a removal from the fence, and whether it is the shutdown ack.
    grant: Option<(u32, Option<ShutdownAck>)>,
}

/// The leader's permission to exit, with the lease for the IPs that the Node keeps.
#[derive(Clone, Copy, PartialEq)]
enum ShutdownAck {
    WithRestartLease,
    WithoutRestartLease,
}

pub struct Session {
    options: GatewayOptions,
    fence: Fence,
    witness: Witness,
    probes: Probes,
    failpoints: Failpoints,
    /// Generates nonces and jitter.
    random: StdRng,
    outputs: Vec<Output>,
    stream: Option<Stream>,
    stream_count: u64,
    next_tick: Instant,
    is_heartbeat_due: bool,
    topology: Parts,
    floating_digest: u64,
    /// `None` until a leader has sent all routes.
    route_digests: Option<v1::RouteDigests>,
    /// While the agent is idle, the time until which it is ready without a lease.
    idle_until: Option<Instant>,
    /// The data plane's part of the next report.
    plane_status: DataPlaneStatus,
    outbox: Outbox,
    /// Orders for the data plane that wait for the fence.
    orders: Vec<Event>,
    /// The IPs that were removed without a lease, each with its epoch and the order that removed it,
    /// until the data plane has applied that order.
    lapsed_ips: BTreeMap<IpAddr, (u64, OrderId)>,
    /// The time of the stop request, and the duration of the restart lease.
    stopping: Option<(Instant, Duration)>,
    /// The key of the restart lease.
    restart_lease: Option<u32>,
    has_shutdown_ack: bool,
    /// The lease state last sent to the data plane.
    leased: Leased,
    /// The IPs that the previous agent had under the long lease, and those that a leader permits.
    inherited_long_ips: BTreeSet<IpAddr>,
    permitted_long_ips: BTreeSet<IpAddr>,
    /// As in `ReportExtension`.
    pub earlier_epochs: Vec<(String, u64)>,
    /// Whether a router would drop the routes of its egress IPs during a restart.
    pub has_no_restart_helper: bool,
    /// The number of consecutive failed transactions, and the last error.
    commit_failures: Option<(u32, String)>,
}

impl Session {
    /// `seed` must be secret.
    pub fn new(
        options: GatewayOptions,
        fence: Fence,
        witness: Witness,
        failpoints: Failpoints,
        seed: [u8; 32],
        now: Instant,
    ) -> Session {
        let mut session = Session {
            options,
            inherited_long_ips: fence.long_ips().clone(),
            permitted_long_ips: fence.long_ips().clone(),
            fence,
            witness,
            probes: Probes::default(),
            failpoints,
            random: StdRng::from_seed(seed),
            outputs: Vec::new(),
            stream: None,
            stream_count: 0,
            next_tick: now,
            is_heartbeat_due: false,
            route_digests: None,
            topology: Parts::default(),
            floating_digest: 0,
            idle_until: None,
            plane_status: DataPlaneStatus::default(),
            outbox: Outbox::default(),
            orders: Vec::new(),
            lapsed_ips: BTreeMap::new(),
            stopping: None,
            restart_lease: None,
            has_shutdown_ack: false,
            leased: Leased::All,
            earlier_epochs: Vec::new(),
            has_no_restart_helper: false,
            commit_failures: None,
        };

        // This lets the agent renew the previous agent's lease during an outage.
        if let Some(regular) = session.witness.max_lease() {
            let durations = session.choose_durations(regular, Duration::MAX);
            session.fence.set_lease_durations(durations);
        }
        session
    }

    pub fn handle_input(&mut self, input: Input, now: Instant) -> Vec<Output> {
        match input {
            Input::Welcome(welcome, routes) => self.begin_stream(welcome, routes, now),
            Input::Order(order, extension) => self.handle_order(*order, &extension, now),
            Input::StreamEnded => self.stream = None,
            Input::Peer(message) => self.handle_peer_message(&message, now),
            Input::Committed(result) => self.handle_commit(result),
            Input::DataPlane(mut status) => {
                self.outbox
                    .add(std::mem::take(&mut status.report.hand_overs), now);
                self.lapsed_ips
                    .retain(|_, (_, removed_by)| *removed_by > status.applied);
                self.plane_status = *status;
                self.is_heartbeat_due = true;
            }
            Input::Stop(last_lease) => {
                self.stopping = Some((now, last_lease));
                self.is_heartbeat_due = true;
            }
            Input::Timer if now >= self.next_tick => self.handle_tick(now),
            Input::Timer => {}
            Input::Probe => self.probe_peers(),
        }

        self.update_long_ips();
        self.grant_lease();
        if let Some(desired) = self.fence.take_transaction() {
            self.outputs.push(Output::Commit(Some(desired)));
        }
        self.update_data_plane(now);
        self.outputs.extend(
            self.outbox
                .take_discarded(now)
                .into_iter()
                .map(Output::Discarded),
        );

        let has_shutdown_ack = self.has_shutdown_ack && self.fence.is_committed();
        let has_timed_out = self
            .stopping
            .is_some_and(|(since, _)| now >= since + SHUTDOWN_ACK_TIMEOUT);
        if has_shutdown_ack || has_timed_out {
            self.outputs.push(Output::Exit { has_shutdown_ack });
        } else if std::mem::take(&mut self.is_heartbeat_due) {
            self.send_heartbeat();
        }
        std::mem::take(&mut self.outputs)
    }

    pub fn next_timer(&self) -> Instant {
        if self.is_idle() && self.stopping.is_none() && self.commit_failures.is_none() {
            let due = self
                .stream
                .as_ref()
                .and_then(|stream| stream.pace.idle_until());
            let earliest = self.next_tick + IDLE_TICK;
            return due.map_or(earliest, |due| due.max(earliest));
        }

        // The data plane must learn at once that the lease has expired.
        if self.leased == Leased::All
            && !self.is_idle()
            && let Some(lease_end) = self.fence.lease_end()
        {
            return lease_end.min(self.next_tick);
        }
        self.next_tick
    }

    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    pub fn idle_until(&self) -> Option<Instant> {
        self.idle_until
    }

    /// Whether the Node needs no lease.
    fn is_idle(&self) -> bool {
        self.idle_until.is_some() && self.fence.allowed_ips().is_empty()
    }

    fn begin_stream(&mut self, welcome: v1::Welcome, routes: Vec<v1::PodRoute>, now: Instant) {
        let lease = Duration::from_millis(welcome.lease_ms);
        let restart = welcome
            .restart_lease_ms
            .map_or(Duration::MAX, Duration::from_millis);
        debug!(?lease, "a leader has accepted the stream");
        self.fence
            .set_lease_durations(self.choose_durations(lease, restart));
        self.outputs
            .push(Output::DataPlane(Event::LeaseLength(lease)));
        self.outbox.begin_stream(&welcome);

        self.stream_count += 1;
        self.stream = Some(Stream {
            lease,
            pace: Pace::new(lease, now),
            received: OrderId {
                stream: self.stream_count,
                number: 0,
            },
            last_enforced: 0,
            unreported_routes: Some(routes),
            reported_sandboxes: None,
            unanswered: None,
            reported_questions: 0,
            has_granted: false,
            grant: None,
        });
        self.is_heartbeat_due = true;
    }

    fn handle_tick(&mut self, now: Instant) {
        let lease = self
            .fence
            .lease_durations()
            .map(|durations| durations.regular);
        self.next_tick = now + Pace::heartbeat(lease.unwrap_or(Duration::MAX));

        if self.commit_failures.is_some() {
            self.outputs.push(Output::Commit(None));
        }
        if let Some(lease) = lease
            && !self.witness.has_leader(now)
        {
            self.renew_without_leader(lease, now);
        }

        // Another replica may have been elected, which only a new stream can find.
        let timeout = if self.is_idle() {
            IDLE_RESPONSE_TIMEOUT
        } else {
            Duration::ZERO
        };
        if let Some(stream) = &self.stream
            && now > stream.pace.deadline() + timeout
        {
            self.stream = None;
            self.outputs.push(Output::StreamTimedOut);
        }

        let idle_until = self
            .stream
            .as_ref()
            .and_then(|stream| stream.pace.idle_until());
        self.is_heartbeat_due =
            self.stopping.is_some() || idle_until.is_none_or(|until| until <= now);
    }
}
