//! A worker process that runs simulated agents, and simulates their Nodes' power state, addresses
//! and tunnel.
//!
//! It reads [`Request`]s from standard input, and writes [`Summary`]s to standard output, as lines
//! of JSON.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use anyhow::{Context, Result, bail};
use holdfast_agent::Replicas;
use holdfast_agent::simulated::{self, Machine, Observed};
use holdfast_api::Access;
use holdfast_api::connection::{Connect, Connection};
use holdfast_api::v1::peer_message::Kind;
use holdfast_api::v1::{AgentId, PeerMessage};
use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpSocket;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{JoinSet, LocalSet};

use crate::objects::{ATTACHMENTS_PER_NODE, PODS_PER_NODE, Shape, node_name, node_number};
use crate::tokens::Issuer;

/// The variable that makes this program such a process. It has a [`Share`] in JSON.
pub const SHARE: &str = "HOLDFAST_BENCH_SHARE";
/// The least time between the starts of two agents, so that the gateways come first.
const ROLLOUT: Duration = Duration::from_millis(12);
/// The most agents of one process that have started and wait for their routes. Each has to decode
/// the whole topology, and too many would keep the others on that thread from meeting their timeouts.
const STARTING_MAX: usize = 16;
pub const GATEWAY_PROCESSES: u32 = 10;
const ADDRESSES_PER_NODE: usize = (PODS_PER_NODE + ATTACHMENTS_PER_NODE) as usize;
/// The first so many gateways get their probes as datagrams. Those of all would take more than one
/// machine has.
const PROBED_GATEWAYS: u32 = 2;
/// A simulated agent probes every 10 s. With so many copies, a gateway gets as many as from real
/// ones.
const PROBE_COPIES: usize = 10;

/// What one process runs: see [`Share::process_of`].
#[derive(Clone, Deserialize, Serialize)]
pub struct Share {
    pub number: usize,
    pub nodes: u32,
    pub gateways: u32,
    pub endpoints: Vec<String>,
    /// The UDP address of each process.
    pub tunnels: Vec<String>,
    /// A directory with the replicas' CA bundle.
    pub certificates: PathBuf,
    /// The key of the [`Issuer`].
    pub key: Vec<u8>,
}

impl Share {
    /// The gateway Nodes have the first processes to themselves, because a real agent has a thread
    /// for its lease.
    fn process_of(&self, node: u32) -> usize {
        let first = self.gateways.min(GATEWAY_PROCESSES) as usize;
        let number = node as usize;
        if node < self.gateways {
            number % first
        } else {
            first + number % (self.tunnels.len() - first)
        }
    }
}

#[derive(Deserialize, Serialize)]
pub enum Request {
    Summary { since: SystemTime },
    Power { node: u32, is_on: bool },
    ResetReceived,
}

/// The sums of what is [`Observed`] of the agents. Those without power add only to the three
/// counters of events.
#[derive(Default, Deserialize, Serialize)]
pub struct Summary {
    pub running: u32,
    /// The agents that have begun a session, and that have received all their routes, since the
    /// time of the request.
    pub joined: u32,
    pub listed: u32,
    /// The agents whose Pods all have a route to a Node that has power and hosts their IP.
    pub routed: u32,
    pub hosted: u32,
    /// The agents whose CNI ADDs are all recorded.
    pub attached: u32,
    /// The most IPs on one Node, and that Node.
    pub busiest: (u32, u32),
    pub sessions: u64,
    pub lapses: u64,
    pub taken: u64,
    pub last_joined: Option<SystemTime>,
    pub last_listed: Option<SystemTime>,
    pub last_rerouted: Option<SystemTime>,
    pub last_mapped: Option<SystemTime>,
    /// The digests of the agents' maps of floating IPs.
    pub floating_digests: BTreeSet<u64>,
    /// The most that one agent has received since [`Request::ResetReceived`].
    pub floating_items: usize,
    pub floating_bytes: usize,
    pub assignment_bytes: usize,
    /// The agents that have received assignments since then.
    pub assigned: u32,
    /// Why one of the agents has no session.
    pub refusal: Option<String>,
}

impl Summary {
    fn of(node: u32, seen: &Observed, since: SystemTime, off: &BTreeSet<String>) -> Summary {
        let hosted = u32::try_from(seen.hosted).unwrap_or(u32::MAX);
        Summary {
            running: 1,
            joined: (seen.joined >= Some(since)).into(),
            listed: (seen.listed >= Some(since)).into(),
            routed: (seen.routed == ADDRESSES_PER_NODE && seen.egress_nodes.is_disjoint(off))
                .into(),
            hosted,
            attached: (seen.attached == ATTACHMENTS_PER_NODE as usize).into(),
            busiest: (hosted, node),
            sessions: seen.sessions,
            lapses: seen.lapses(),
            taken: seen.taken,
            last_joined: seen.joined,
            last_listed: seen.listed,
            last_rerouted: seen.rerouted,
            last_mapped: seen.mapped,
            floating_digests: BTreeSet::from([seen.floating_digest]),
            floating_items: seen.floating_items,
            floating_bytes: seen.floating_bytes,
            assignment_bytes: seen.assignment_bytes,
            assigned: (seen.assignment_bytes > 0).into(),
            refusal: seen.refusal(),
        }
    }

    pub fn merge(&mut self, other: Summary) {
        self.running += other.running;
        self.joined += other.joined;
        self.listed += other.listed;
        self.routed += other.routed;
        self.attached += other.attached;
        self.hosted += other.hosted;
        self.busiest = self.busiest.max(other.busiest);
        self.sessions += other.sessions;
        self.lapses += other.lapses;
        self.taken += other.taken;
        self.last_joined = self.last_joined.max(other.last_joined);
        self.last_listed = self.last_listed.max(other.last_listed);
        self.last_rerouted = self.last_rerouted.max(other.last_rerouted);
        self.last_mapped = self.last_mapped.max(other.last_mapped);
        self.floating_digests.extend(other.floating_digests);
        self.floating_items = self.floating_items.max(other.floating_items);
        self.floating_bytes = self.floating_bytes.max(other.floating_bytes);
        self.assignment_bytes = self.assignment_bytes.max(other.assignment_bytes);
        self.assigned += other.assigned;
        self.refusal = self.refusal.take().or(other.refusal);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary {
            running,
            joined,
            listed,
            attached,
            routed,
            hosted,
            sessions,
            ..
        } = self;
        write!(
            f,
            "of {running} agents, {joined} joined, {listed} listed, {attached} attached, {routed} routed; "
        )?;
        write!(f, "{hosted} IPs hosted; {sessions} sessions so far")?;
        self.refusal
            .iter()
            .try_for_each(|why| write!(f, "; one says: {why}"))
    }
}

/// Stands in for the VXLAN tunnel between the agents.
struct Tunnel {
    socket: UdpSocket,
    share: Share,
    processes: Vec<SocketAddr>,
    /// The names of the Nodes without power, in all processes.
    off: Mutex<BTreeSet<String>>,
}

impl Tunnel {
    /// A message to a Node with power travels to its agent, but most probes are answered on the
    /// spot.
    fn send(
        &self,
        own_inbox: &mpsc::UnboundedSender<PeerMessage>,
        to: &str,
        message: &PeerMessage,
    ) {
        let Some(node) = node_number(to).filter(|_| !self.off.lock().contains(to)) else {
            return;
        };
        let is_probe = message.kind() == Kind::Probe;
        if is_probe && node >= PROBED_GATEWAYS {
            let echo = PeerMessage {
                kind: Kind::Echo.into(),
                node: to.to_owned(),
                ..PeerMessage::default()
            };
            return drop(own_inbox.send(echo));
        }
        let datagram = [node.to_be_bytes().to_vec(), message.encode_to_vec()].concat();
        for _ in 0..if is_probe { PROBE_COPIES } else { 1 } {
            drop(
                self.socket
                    .send_to(&datagram, self.processes[self.share.process_of(node)]),
            );
        }
    }
}

struct Handle {
    inbox: mpsc::UnboundedSender<PeerMessage>,
    power: watch::Sender<bool>,
    observed: Rc<RefCell<Observed>>,
}

/// Runs until standard input ends, or an agent fails.
pub fn run(share: &Share) -> Result<()> {
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false)
        .with_writer(io::stderr)
        .init();
    holdfast_listener::raise_open_files();
    // An agent's run directory is on a tmpfs. On a disk, one agent's fsync would stall all of them.
    let directory = tempfile::Builder::new()
        .prefix("holdfast-fleet")
        .tempdir_in("/dev/shm")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let result = LocalSet::new().block_on(&runtime, serve(share, directory.path()));
    // A thread may still wait for input.
    runtime.shutdown_background();
    result
}

async fn serve(share: &Share, directory: &Path) -> Result<()> {
    let processes = share
        .tunnels
        .iter()
        .map(|address| address.parse())
        .collect::<Result<Vec<SocketAddr>, _>>()?;
    let socket = UdpSocket::bind(processes[share.number])?;
    // One socket stands for those of many Nodes.
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 4 << 20)?;
    socket.set_nonblocking(true)?;
    let incoming = tokio::net::UdpSocket::from_std(socket.try_clone()?)?;
    let tunnel = Arc::new(Tunnel {
        socket,
        share: share.clone(),
        processes,
        off: Mutex::default(),
    });
    let issuer = Issuer::of(share.key.clone())?;
    let mut handles = BTreeMap::new();
    let mut agents = JoinSet::new();
    let starts = Arc::new(Semaphore::new(STARTING_MAX));
    for node in (0..share.nodes).filter(|node| share.process_of(*node) == share.number) {
        let run_dir = directory.join(node_name(node));
        std::fs::create_dir(&run_dir)?;
        std::fs::write(run_dir.join("token"), issuer.token(node)?)?;
        // With shared credentials, the agents would resume each other's TLS sessions.
        let credentials = Some(holdfast_test_support::credentials(
            &share.certificates,
            false,
        ));
        let access = Access {
            credentials,
            connect: connect_from(node),
            ..Access::default()
        };
        let (inbox, received) = mpsc::unbounded_channel();
        let handle = Handle {
            inbox,
            power: watch::Sender::new(true),
            observed: Rc::default(),
        };
        let tunnel = tunnel.clone();
        let own_inbox = handle.inbox.clone();
        let machine = Machine {
            agent: AgentId {
                node: node_name(node),
                machine: format!("{node:032x}"),
                boot: format!("b{node:031x}"),
                version: env!("CARGO_PKG_VERSION").to_owned(),
            },
            replicas: Replicas {
                endpoints: share.endpoints.clone(),
                access,
                token_file: Some(run_dir.join("token")),
            },
            run_dir,
            send: Box::new(move |to: &str, message: &PeerMessage| {
                tunnel.send(&own_inbox, to, message);
            }),
            received,
            adds: Shape {
                nodes: share.nodes,
                gateways: share.gateways,
            }
            .cni_adds(node),
            observed: handle.observed.clone(),
        };
        let power = handle.power.subscribe();
        agents.spawn_local(run_while_powered(node, machine, starts.clone(), power));
        handles.insert(node, handle);
    }

    let mut requests = BufReader::new(tokio::io::stdin()).lines();
    let mut datagram = [0; 1_500];
    loop {
        tokio::select! {
            Some(ended) = agents.join_next() => bail!("an agent has ended: {ended:?}"),
            length = incoming.recv(&mut datagram) => {
                let (node, message) = datagram[..length?].split_first_chunk().context("a datagram names a Node")?;
                let handle: &Handle = handles.get(&u32::from_be_bytes(*node)).context("it is for another process")?;
                handle.inbox.send(PeerMessage::decode(message)?)?;
            }
            line = requests.next_line() => {
                let Some(line) = line? else { return Ok(()) };
                answer(&serde_json::from_str::<Request>(&line)?, &handles, &mut tunnel.off.lock())?;
            }
        }
    }
}

fn answer(
    request: &Request,
    handles: &BTreeMap<u32, Handle>,
    off: &mut BTreeSet<String>,
) -> Result<()> {
    match *request {
        Request::Power { node, is_on } => {
            _ = if is_on {
                off.remove(&node_name(node))
            } else {
                off.insert(node_name(node))
            };
            if let Some(handle) = handles.get(&node) {
                handle.power.send_replace(is_on);
            }
        }
        Request::ResetReceived => {
            for handle in handles.values() {
                let mut observed = handle.observed.borrow_mut();
                observed.floating_items = 0;
                observed.floating_bytes = 0;
                observed.assignment_bytes = 0;
            }
        }
        Request::Summary { since } => {
            let mut all = Summary::default();
            for (node, handle) in handles {
                let one = Summary::of(*node, &handle.observed.borrow(), since, off);
                let counters = Summary {
                    sessions: one.sessions,
                    lapses: one.lapses,
                    taken: one.taken,
                    ..Summary::default()
                };
                all.merge(if *handle.power.borrow() {
                    one
                } else {
                    counters
                });
            }
            println!("{}", serde_json::to_string(&all)?);
        }
    }
    Ok(())
}

/// Without power the agent is not polled. It falls silent, and its connections stay open.
async fn run_while_powered(
    node: u32,
    machine: Machine,
    starts: Arc<Semaphore>,
    mut power: watch::Receiver<bool>,
) -> Result<()> {
    tokio::time::sleep(ROLLOUT * node).await;
    let turn = starts.acquire_owned().await?;
    let observed = machine.observed.clone();
    tokio::task::spawn_local(async move {
        while observed.borrow().listed.is_none() {
            tokio::time::sleep(ROLLOUT).await;
        }
        drop(turn);
    });

    let mut agent = simulated::run_simulated_agent(machine);
    loop {
        let is_on = *power.borrow_and_update();
        tokio::select! {
            biased;
            changed = power.changed() => changed?,
            ended = &mut agent, if is_on => return ended.with_context(|| node_name(node)),
        }
    }
}

/// Each Node has a loopback address of its own, and so its own ports and its own share of the
/// connection limits.
fn connect_from(node: u32) -> Connect {
    let source = SocketAddr::from((
        Ipv4Addr::from_bits(Ipv4Addr::new(127, 251, 0, 1).to_bits() + node),
        0,
    ));
    Connect::new(move |address| {
        Box::pin(async move {
            let socket = TcpSocket::new_v4()?;
            let address = address.parse::<SocketAddr>().map_err(io::Error::other)?;
            socket.bind(source)?;
            let stream = socket.connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    })
}
