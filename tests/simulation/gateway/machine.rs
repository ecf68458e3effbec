//! A Node with its agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_agent::GatewayOptions;
use holdfast_agent::simulated::{Boot, Effect, Process, Stimulus};
use holdfast_api::gateway::parse_first_boot;
use holdfast_api::v1;
use holdfast_gateway::Hello;
use holdfast_gateway::engine::StreamOutput;
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::PutAgent;
use rand::RngExt;

use crate::gateway_probes::GatewayProbes;
use crate::network::{Datagram, Network, Request, pop_due};

pub const RESTART_LEASE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeFault {
    /// No agent is started.
    Down,
    Paused,
    /// Another program holds the nftables commit mutex.
    CommitsBlocked,
    CutToLeader,
    CutFromLeader,
    CutToPeers,
    CutFromPeers,
    /// Its messages to other agents take up to two leases.
    SlowToPeers,
    /// It reaches only a deposed leader, and the other Nodes with this fault.
    InMinority,
    StalledDataPlane,
    ConntrackFull,
    /// Its health check finds that the IPs of the pool would not work there.
    PoolUnserved,
    /// The gateway of its default route does not answer.
    GatewayLost,
}

/// The leases that an agent requests for floating IPs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FloatingLease {
    #[default]
    Long,
    /// With an explicit `--restart-lease`.
    LongExceptRestarts,
    /// With `--floating-lease=short`.
    Short,
}

/// Why an agent gets SIGTERM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopCause {
    PodDeleted,
    FailedProbe,
    /// The Node reboots, and its kubelet says nothing.
    Shutdown,
    ReportedShutdown,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Machine {
    number: usize,
    pub name: Name,
    pub boot: Boot,
    /// The files in the run directory and on the disk, and how many boot IDs were made.
    boot_id: Option<Name>,
    pub first_boot: Option<Name>,
    boot_ids: u32,
    /// The epochs of its IPs on the disk, and when the agent started.
    saved_epochs: Vec<(String, u64)>,
    earlier_epochs: Vec<(String, u64)>,
    /// Whether one of its routers lacks graceful restart.
    pub has_no_restart_helper: bool,
    process: Option<Process>,
    /// Whether its next agent runs with `--lease-without-quorum=drop`.
    pub lacks_witnesses: bool,
    pub floating_lease: FloatingLease,
    pub is_cilium_mode: bool,
    /// Whether the `DaemonSet` no longer selects this Node.
    pub is_deselected: bool,
    /// Set after SIGTERM.
    stop: Option<StopCause>,
    pub faults: BTreeMap<NodeFault, Instant>,
    /// Falsifies its heartbeats, and omits its release.
    pub tamper: Option<fn(&mut v1::NodeReport)>,
    /// How much too long its kernel's timers run.
    pub timer_lag: Duration,
    /// How long its messages to other agents take.
    pub peer_latency: Duration,
    /// Replaces the limit of a hand-over that the leader names.
    pub hand_over_max: Option<u32>,
    pub inbox: Vec<v1::PeerMessage>,
    gateway: GatewayProbes,
    stream: Option<u64>,
    /// Whether its next stream was opened before the replica led.
    has_waited_for_leader: bool,
    next_connect: Option<Instant>,
    next_probe: Option<Instant>,
}

impl Machine {
    pub fn new(number: usize) -> Machine {
        Machine {
            number,
            name: format!("n{number}").into(),
            ..Machine::default()
        }
    }

    pub fn has_fault(&self, fault: NodeFault) -> bool {
        self.faults.contains_key(&fault)
    }

    pub fn has_agent(&self) -> bool {
        self.process.is_some()
    }

    pub fn is_pod_running(&self) -> bool {
        self.stop != Some(StopCause::PodDeleted)
    }

    pub fn reports_shutdown(&self) -> bool {
        self.stop == Some(StopCause::ReportedShutdown)
    }

    /// The IPs that its kernel lets out.
    pub fn passing_ips(&self) -> Vec<IpAddr> {
        let kernel = &self.boot.kernel;
        match kernel.lease_left() {
            Some(_) => kernel.carried_ips(),
            None => kernel.long_leased_ips(),
        }
    }

    /// Whether its kernel lets an IP out, and has the NAT rules for it.
    pub fn hosts_ip(&self, ip: IpAddr) -> bool {
        self.passing_ips().contains(&ip) && self.boot.conntrack.read_version(ip).is_some()
    }

    pub fn is_probing(&self, ip: IpAddr) -> bool {
        self.process.as_ref().is_some_and(|it| it.is_probing(ip))
    }

    pub fn programmed_floating_ips(&self) -> Option<Vec<v1::FloatingIp>> {
        self.process.as_ref()?.programmed_floating_ips()
    }

    pub fn renews_floating_ips(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(Process::renews_floating_ips)
    }

    pub fn kill_agent(&mut self, network: &mut Network) {
        self.open_streams(network)
            .into_iter()
            .for_each(|id| network.send_request(id, Request::Close));
        self.process = None;
        self.stream = None;
        self.faults
            .entry(NodeFault::Down)
            .or_insert_with(|| network.draw_time(300));
    }

    /// Its streams fall silent, and are not closed.
    pub fn cut_power(&mut self, network: &mut Network) {
        network
            .streams
            .values_mut()
            .filter(|it| it.machine == self.number)
            .for_each(|it| it.is_open_at_agent = false);
        self.boot_id = None;
        self.boot = Boot::default();
        self.boot.kernel.set_time(network.now);
        self.kill_agent(network);
    }

    /// The kernel keeps its fence and its timers.
    pub fn wipe_run_directory(&mut self, network: &mut Network) {
        self.kill_agent(network);
        self.boot_id = None;
        self.boot.witnesses = std::sync::Arc::default();
    }

    /// Another machine takes the Node's name. Returns the present one, which runs on without an agent.
    pub fn replace_machine(&mut self, network: &mut Network) -> Machine {
        let previous = Machine {
            number: usize::MAX,
            name: format!("the previous {}", self.name).into(),
            boot: std::mem::take(&mut self.boot),
            is_deselected: true,
            ..Machine::default()
        };
        self.cut_power(network);
        self.first_boot = None;
        self.saved_epochs.clear();
        previous
    }

    /// A machine with the same name and identity.
    pub fn clone_disk(&self, number: usize) -> Machine {
        Machine {
            number,
            name: self.name.clone(),
            first_boot: self.first_boot.clone(),
            boot_ids: 1_000,
            ..Machine::default()
        }
    }

    pub fn terminate_agent(&mut self, is_pod_deleted: bool, network: &mut Network) {
        let cause = if is_pod_deleted {
            StopCause::PodDeleted
        } else {
            StopCause::Shutdown
        };
        self.stop_agent(cause, network);
    }

    pub fn stop_agent(&mut self, cause: StopCause, network: &mut Network) {
        if self.stop.is_none() && !self.has_fault(NodeFault::Paused) {
            self.stop = Some(cause);
            self.stimulate(Stimulus::Terminate, network);
        }
    }

    /// Ends faults, starts the agent, and fires its timers. `term` is that of a leader that accepts
    /// streams.
    pub fn advance_time(&mut self, term: Option<u64>, network: &mut Network) {
        let now = network.now;
        self.boot.kernel.set_time(now);
        self.boot.kernel.set_timer_lag(self.timer_lag);
        self.faults.retain(|_, until| now < *until);
        self.boot
            .conntrack
            .set_full(self.has_fault(NodeFault::ConntrackFull));
        if !self.has_agent() && !self.is_deselected && !self.has_fault(NodeFault::Down) {
            self.start_agent(network);
        }
        self.gateway
            .set_lost(self.has_fault(NodeFault::GatewayLost), now);
        let is_stalled = self.has_fault(NodeFault::StalledDataPlane);
        self.process
            .iter_mut()
            .for_each(|process| process.set_plane_stalled(is_stalled));

        let Some(process) = self
            .process
            .as_ref()
            .filter(|_| !self.has_fault(NodeFault::Paused))
        else {
            return;
        };
        if process.is_timer_due(now) {
            self.stimulate(Stimulus::Timer, network);
        }
        if self.gateway.has_news(now) {
            self.stimulate(Stimulus::HealthChanged, network);
        }
        if Some(now) >= self.next_probe {
            self.next_probe = Some(now + Duration::from_secs(1));
            self.stimulate(Stimulus::Probe, network);
        }
        self.has_waited_for_leader |= term.is_none();
        if let Some(term) = term.filter(|_| self.has_agent() && Some(now) >= self.next_connect) {
            self.connect(term, network);
        }
    }

    fn start_agent(&mut self, network: &mut Network) {
        let options = GatewayOptions {
            has_long_lease: self.floating_lease != FloatingLease::Short,
            has_long_restart_lease: self.floating_lease == FloatingLease::Long,
            asks_witnesses: !self.lacks_witnesses,
            is_cilium_mode: self.is_cilium_mode,
            restart_lease: RESTART_LEASE,
            ..GatewayOptions::default()
        };

        let process = Process::start(
            &self.name,
            options,
            &self.boot,
            network.random.random(),
            network.now,
        );
        self.process = Some(process.expect("the model does not fail"));
        self.stop = None;
        self.inbox.clear();
        self.gateway = GatewayProbes::default();
        self.earlier_epochs.clone_from(&self.saved_epochs);
        self.write_boot_id();
    }

    fn write_boot_id(&mut self) {
        let boot = self.boot_id.get_or_insert_with(|| {
            self.boot_ids += 1;
            match &self.first_boot {
                Some(first) => format!("{first}.{}", self.boot_ids).into(),
                None => self.boot_ids.to_string().into(),
            }
        });
        self.first_boot = Some(parse_first_boot(boot).into());
    }

    fn connect(&mut self, term: u64, network: &mut Network) {
        let is_open = network
            .streams
            .values()
            .any(|it| (it.machine, it.term) == (self.number, term) && it.is_open_at_agent);
        if !is_open
            && self.reaches_leader(term, network)
            && !self.has_fault(NodeFault::CutFromLeader)
        {
            let agent = PutAgent {
                node: self.name.clone(),
                machine: self.name.clone(),
                boot: self.boot_id.clone().expect("its agent runs"),
            };
            network.open_stream(
                self.number,
                term,
                Hello {
                    agent,
                    has_version: self.tamper.is_none(),
                    pod_uid: Some(self.name.to_string()),
                    node_uid: None,
                    is_fresh: !std::mem::take(&mut self.has_waited_for_leader),
                },
            );
        }
    }

    /// Whether its requests arrive at the leader of a term.
    pub fn reaches_leader(&self, term: u64, network: &Network) -> bool {
        !self.has_fault(NodeFault::CutToLeader)
            && (term != network.term || !self.has_fault(NodeFault::InMinority))
    }

    fn open_streams(&self, network: &Network) -> Vec<u64> {
        let open = network
            .streams
            .iter()
            .filter(|(_, it)| it.machine == self.number && it.is_open_at_agent);
        open.map(|(id, _)| *id).collect()
    }

    /// Handles one thing that has arrived. Returns `None` if there is nothing.
    pub fn handle_next(&mut self, network: &mut Network) -> Option<()> {
        let process = self
            .process
            .as_ref()
            .filter(|_| !self.has_fault(NodeFault::Paused))?;
        let stimulus = if process.has_transaction() && !self.has_fault(NodeFault::CommitsBlocked) {
            Stimulus::Commit
        } else if let Some(message) = self.inbox.pop() {
            Stimulus::Peer(message)
        } else {
            self.receive_response(network)?
        };
        self.stimulate(stimulus, network);
        Some(())
    }

    fn receive_response(&mut self, network: &mut Network) -> Option<Stimulus> {
        while !self.has_fault(NodeFault::CutFromLeader) {
            let unreachable = self
                .has_fault(NodeFault::InMinority)
                .then_some(network.term);
            let own = network
                .streams
                .iter_mut()
                .filter(|(_, it)| it.machine == self.number && it.is_open_at_agent);
            let mut own = own.filter(|(_, it)| Some(it.term) != unreachable);
            let (id, response) =
                own.find_map(|(id, it)| Some((*id, pop_due(&mut it.responses, network.now)?)))?;
            match (id, response) {
                (id, StreamOutput::Welcome(mut welcome)) => {
                    welcome.hand_over_max = self.hand_over_max.unwrap_or(welcome.hand_over_max);
                    self.stream
                        .replace(id)
                        .into_iter()
                        .for_each(|it| network.send_request(it, Request::Close));
                    return Some(Stimulus::Welcome(welcome));
                }
                (_, StreamOutput::Order(order, extension)) => {
                    if let Some(assignments) = &order.assignments {
                        let items = assignments.items.iter();
                        self.saved_epochs =
                            items.map(|it| (it.address.clone(), it.epoch)).collect();
                    }
                    return Some(Stimulus::Order(order, *extension));
                }
                (id, end @ (StreamOutput::Refuse(_) | StreamOutput::Close)) => {
                    let pause = if matches!(end, StreamOutput::Close) {
                        100
                    } else {
                        1_000
                    };
                    self.next_connect = Some(network.now + Duration::from_millis(pause));
                    network.send_request(id, Request::Close);
                    if self.stream.take_if(|it| *it == id).is_some() {
                        return Some(Stimulus::StreamEnded);
                    }
                }
                (_, StreamOutput::Delegate { .. } | StreamOutput::RevokeDelegation) => {}
            }
        }
        None
    }

    fn stimulate(&mut self, stimulus: Stimulus, network: &mut Network) {
        let Some(process) = &mut self.process else {
            return;
        };

        let effects = process.handle_stimulus(stimulus, &mut self.boot, network.now);
        for effect in effects {
            match effect {
                Effect::Heartbeat(mut report, mut extension) => {
                    if report.obeyed == 0 {
                        extension.earlier_epochs = self.earlier_epochs.iter().cloned().collect();
                    }
                    if let Some(millis) = report
                        .last_lease_ms
                        .as_mut()
                        .filter(|_| self.has_no_restart_helper)
                    {
                        extension.floating_restart_lease_ms = std::mem::take(millis);
                    }
                    if let Some(health) = &mut report.health {
                        self.report_faults(health, &mut extension, network.now);
                    }
                    self.tamper.iter().for_each(|tamper| tamper(&mut report));
                    network.send_request(
                        self.stream.expect("the engine has a stream"),
                        Request::Heartbeat(report, Box::new(extension)),
                    );
                }
                Effect::CloseStream => {
                    network.send_request(self.stream.take().expect("it has one"), Request::Close);
                }
                Effect::Peer(..) if self.has_fault(NodeFault::CutToPeers) => {}
                Effect::Peer(to, message) => {
                    let arrival = if self.has_fault(NodeFault::SlowToPeers) {
                        network.draw_time(6_000)
                    } else {
                        network.now + self.peer_latency
                    };
                    network.datagrams.push(Datagram {
                        to,
                        message,
                        arrival,
                        is_from_minority: self.has_fault(NodeFault::InMinority),
                    });
                }
                Effect::Exit => {
                    return match self.stop {
                        Some(StopCause::PodDeleted | StopCause::FailedProbe) => {
                            self.kill_agent(network);
                        }
                        _ => self.cut_power(network),
                    };
                }
            }
        }
    }

    fn report_faults(
        &mut self,
        health: &mut v1::NodeHealth,
        extension: &mut v1::ReportExtension,
        now: Instant,
    ) {
        if self.has_fault(NodeFault::PoolUnserved) {
            let why = "its link has no carrier";
            health.unserved_pools.insert("lan".into(), why.into());
        }

        self.gateway
            .fill_report(health, extension.mappings.as_mut(), now);
    }
}
