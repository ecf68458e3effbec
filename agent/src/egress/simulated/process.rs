//! An agent's process in virtual time: the real engine on a modelled kernel and data plane.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::v1::{self, PeerMessage};
use parking_lot::Mutex;

use super::conntrack::Conntrack;
use super::plane::Plane;
use crate::egress::data_plane::Event;
use crate::egress::failpoints::Failpoints;
use crate::egress::fence::DesiredFence;
use crate::egress::fence::simulated::Kernel;
use crate::egress::options::GatewayOptions;
use crate::egress::session::{Input, Output, Session};
use crate::egress::witness::Witness;
use crate::netlink::monitor::Change;

/// The Node's state that survives an agent restart, but not a reboot.
#[derive(Default)]
pub struct Boot {
    pub kernel: Kernel,
    pub conntrack: Conntrack,
    /// The routes that the kernel steers and translates by, which the agent also saves for its
    /// successor.
    pub routes: Vec<v1::PodRoute>,
    /// The agent's file of witnesses.
    pub witnesses: Arc<Mutex<v1::WitnessConfig>>,
}

/// An event from outside the process.
pub enum Stimulus {
    Welcome(v1::Welcome),
    Order(Box<v1::NodeOrder>, v1::OrderExtension),
    StreamEnded,
    Peer(PeerMessage),
    Terminate,
    /// The kernel commits the oldest pending transaction.
    Commit,
    Timer,
    Probe,
    /// The data plane reports that at once, even on an idle Node.
    HealthChanged,
}

/// An output of the process.
pub enum Effect {
    Heartbeat(Box<v1::NodeReport>, v1::ReportExtension),
    CloseStream,
    Peer(String, PeerMessage),
    Exit,
}

pub struct Process {
    session: Session,
    plane: Plane,
    /// The events that the data plane has not handled, because it is stalled.
    events: Vec<Event>,
    is_plane_stalled: bool,
    restart_lease: Duration,
    transactions: VecDeque<DesiredFence>,
}

impl Process {
    pub fn start(
        node: &str,
        options: GatewayOptions,
        boot: &Boot,
        seed: [u8; 32],
        now: Instant,
    ) -> io::Result<Process> {
        let fence = boot.kernel.open_fence()?;
        let file = boot.witnesses.clone();
        let config = file.lock().clone();
        let save = move |it: &v1::WitnessConfig| {
            file.lock().clone_from(it);
            Ok(())
        };
        let witness = Witness::new(node.to_owned(), config, Box::new(save));
        Ok(Process {
            plane: Plane::new(
                node.to_owned(),
                &fence,
                boot.conntrack.clone(),
                Rc::default(),
            ),
            // The data plane reports the previous agent's state before the session sends anything.
            events: vec![Event::KernelChanged(Change::Other)],
            is_plane_stalled: false,
            restart_lease: options.restart_lease,
            session: Session::new(options, fence, witness, Failpoints::default(), seed, now),
            transactions: VecDeque::new(),
        })
    }

    pub fn has_transaction(&self) -> bool {
        !self.transactions.is_empty()
    }

    pub fn is_probing(&self, address: IpAddr) -> bool {
        self.plane.is_probing(address)
    }

    /// The map of floating IPs, once this process has programmed one.
    pub fn programmed_floating_ips(&self) -> Option<Vec<v1::FloatingIp>> {
        self.plane.programmed_floating_ips()
    }

    /// Whether it keeps that map from expiring.
    pub fn renews_floating_ips(&self) -> bool {
        self.plane.is_leased()
    }

    /// A stalled data plane does nothing, as during a long dump of conntrack.
    pub fn set_plane_stalled(&mut self, is_stalled: bool) {
        self.is_plane_stalled = is_stalled;
    }

    pub fn is_timer_due(&self, now: Instant) -> bool {
        now >= self.session.next_timer() || self.is_plane_due(now)
    }

    fn is_plane_due(&self, now: Instant) -> bool {
        !self.is_plane_stalled
            && (!self.events.is_empty() || self.plane.next_deadline().is_some_and(|due| now >= due))
    }

    pub fn handle_stimulus(
        &mut self,
        stimulus: Stimulus,
        boot: &mut Boot,
        now: Instant,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut next = self.convert_stimulus(stimulus, boot);
        while let Some(input) = next.take() {
            for output in self.session.handle_input(input, now) {
                match output {
                    Output::Heartbeat(report, extension) => {
                        effects.push(Effect::Heartbeat(report, extension));
                    }
                    Output::StreamTimedOut => effects.push(Effect::CloseStream),
                    Output::Peer(node, message) => effects.push(Effect::Peer(node, message)),
                    Output::Commit(transaction) => self.transactions.extend(transaction),
                    Output::DataPlane(event) => self.events.push(event),
                    Output::Exit { .. } => effects.push(Effect::Exit),
                    Output::Renewed { .. }
                    | Output::Extended
                    | Output::Lapsed
                    | Output::Discarded(_) => {}
                }
            }
            if self.is_plane_due(now) {
                self.events
                    .drain(..)
                    .for_each(|event| self.plane.handle_event(event, now));
                self.plane
                    .programmed_routes()
                    .into_iter()
                    .for_each(|routes| boot.routes = routes);
                next = self
                    .plane
                    .poll_status(now)
                    .map(|it| Input::DataPlane(Box::new(it)));
            }
        }
        effects
    }

    fn convert_stimulus(&mut self, stimulus: Stimulus, boot: &Boot) -> Option<Input> {
        Some(match stimulus {
            Stimulus::Welcome(welcome) => Input::Welcome(
                welcome,
                boot.routes
                    .iter()
                    .filter(|it| it.selected)
                    .cloned()
                    .collect(),
            ),
            Stimulus::Order(order, extension) => Input::Order(order, extension),
            Stimulus::StreamEnded => Input::StreamEnded,
            Stimulus::Peer(message) => Input::Peer(message),
            Stimulus::Terminate => Input::Stop(self.restart_lease),
            Stimulus::Commit => {
                Input::Committed(Ok(boot.kernel.commit(self.transactions.pop_front()?)?))
            }
            Stimulus::Timer => Input::Timer,
            Stimulus::Probe => Input::Probe,
            Stimulus::HealthChanged => {
                self.plane.repeat_status();
                self.events.push(Event::KernelChanged(Change::Other));
                Input::Timer
            }
        })
    }
}
