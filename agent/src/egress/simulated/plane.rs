//! A data plane that programs nothing, and reports what a healthy one would.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use holdfast_api::ports::TUPLE_LIFETIME;
use holdfast_api::v1;

use super::conntrack::{Conntrack, Pods};
use crate::egress::continuity::Continuity;
use crate::egress::data_plane::Event;
use crate::egress::desired_state::DesiredState;
use crate::egress::fence::{Fence, Leased};
use crate::egress::plan::PortBlocks;
use crate::egress::state::State;
use crate::egress::status::{DataPlaneStatus, NEIGHBOURS, OrderId};

/// How long the probes for a duplicate IP take.
const PROBE_DURATION: Duration = Duration::from_millis(150);
/// How often the ports are audited.
const AUDIT_INTERVAL: Duration = Duration::from_secs(2);

/// The state of a simulated agent. Times are by the wall clock, so that other processes can compare
/// them.
#[derive(Default)]
pub struct Observed {
    /// The streams on which a leader has granted it a lease.
    pub sessions: u64,
    /// When the last of them began.
    pub joined: Option<SystemTime>,
    /// When a leader that had listed the Pods last sent an update.
    pub listed: Option<SystemTime>,
    /// The egress IPs that it hosts.
    pub hosted: usize,
    /// How often it was assigned an IP that it did not have in that epoch.
    pub taken: u64,
    /// Its Pods whose egress IP is hosted.
    pub routed: usize,
    /// The Egress Nodes of its Pods.
    pub egress_nodes: BTreeSet<String>,
    /// The CNI ADDs that the controller has recorded.
    pub attached: usize,
    /// When one of its Pods last got another Egress Node, or that began to host the IP.
    pub rerouted: Option<SystemTime>,
    /// The digest of its map of floating IPs.
    pub floating_digest: u64,
    /// When that map last changed.
    pub mapped: Option<SystemTime>,
    /// The items of that map that it has received.
    pub floating_items: usize,
    /// Their encoded size.
    pub floating_bytes: usize,
    /// The encoded size of the assignments that it has received.
    pub assignment_bytes: usize,
    pub(super) state: Arc<State>,
}

impl Observed {
    /// How often its lease has expired while it hosted IPs.
    pub fn lapses(&self) -> u64 {
        self.state.lapses.get()
    }

    /// The error of its last attempt to open a session.
    pub fn refusal(&self) -> Option<String> {
        self.state.readings().refusal.clone()
    }
}

struct Claim {
    epoch: u64,
    /// `None` once the IP is hosted.
    probed_until: Option<Instant>,
    continuity: Continuity,
}

impl Claim {
    fn inherit(epoch: u64) -> Claim {
        let mut continuity = Continuity::default();
        continuity.record_rules();

        Claim {
            epoch,
            probed_until: None,
            continuity,
        }
    }
}

pub struct Plane {
    node: String,
    /// Without the topology, of which thousands of copies would not fit into memory.
    orders: DesiredState,
    neighbours: Vec<String>,
    received: OrderId,
    claims: BTreeMap<IpAddr, Claim>,
    /// When it has last audited each egress IP, and when the next audit is due.
    audited_at: BTreeMap<IpAddr, Instant>,
    next_audit: Option<Instant>,
    has_new_order: bool,
    leased: Leased,
    conntrack: Conntrack,
    /// The hand-overs for the next status.
    hand_overs: Vec<v1::HandOver>,
    next: DataPlaneStatus,
    sent: DataPlaneStatus,
    observed: Rc<RefCell<Observed>>,
}

impl Plane {
    pub fn new(
        node: String,
        fence: &Fence,
        conntrack: Conntrack,
        observed: Rc<RefCell<Observed>>,
    ) -> Plane {
        // The previous agent may have stopped between the fence and the address.
        let installed = conntrack.list_ips();
        let inherited = fence
            .allowed_ips()
            .iter()
            .filter(|(ip, _)| installed.contains(ip));

        Plane {
            node,
            orders: DesiredState::default(),
            neighbours: Vec::new(),
            received: OrderId::default(),
            claims: inherited
                .map(|(ip, epoch)| (*ip, Claim::inherit(*epoch)))
                .collect(),
            conntrack,
            hand_overs: Vec::new(),
            audited_at: BTreeMap::new(),
            next_audit: None,
            has_new_order: false,
            leased: Leased::All,
            next: DataPlaneStatus::default(),
            sent: DataPlaneStatus::default(),
            observed,
        }
    }

    /// The next time at which [`Plane::poll_status`] may change without an event.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.claims
            .iter()
            .filter(|(address, _)| self.leased.covers(**address))
            .filter_map(|(_, claim)| claim.probed_until)
            .chain(self.next_audit)
            .min()
    }

    pub fn handle_event(&mut self, event: Event, now: Instant) {
        if let Event::Leased(leased) = event {
            for (_, claim) in self
                .claims
                .iter_mut()
                .filter(|(it, _)| !leased.covers(**it))
            {
                claim.continuity.listen_again();
            }
            self.leased = leased;
        } else if let Event::Order(id, order) = event {
            self.apply_order(id, *order, now);
        }
    }

    fn apply_order(&mut self, id: OrderId, mut order: v1::NodeOrder, now: Instant) {
        if let Some(topology) = order.topology.take() {
            self.apply_topology(&topology);
        }
        let mut observed = self.observed.borrow_mut();
        // A stream's first order grants a lease.
        if std::mem::replace(&mut self.received, id).stream != id.stream {
            observed.sessions += 1;
            observed.joined = Some(SystemTime::now());
        }
        // Only a leader that has listed the Pods sets this.
        if order.awaits_pods.is_some() {
            observed.listed = Some(SystemTime::now());
        }
        if order
            .routes
            .iter()
            .any(|it| it.node == self.node && self.is_rerouted(it))
        {
            observed.rerouted = Some(SystemTime::now());
        }
        let has_new_routes =
            order.all_routes || !order.routes.is_empty() || !order.ended_routes.is_empty();
        drop(observed);

        self.orders.apply_order(order);
        self.has_new_order = true;
        self.release_unassigned(now);
        if !self.orders.has_routes {
            return;
        }

        let taken = self.claim_assigned(now);
        let mut observed = self.observed.borrow_mut();
        observed.taken += taken;
        let routes = &self.orders.routes;
        let local = || {
            routes
                .values()
                .filter(|route| route.node == self.node && !route.egress_node.is_empty())
        };
        let egress_nodes: BTreeSet<String> =
            local().map(|route| route.egress_node.clone()).collect();
        let realised = local().filter(|route| route.realised).count();
        let others = egress_nodes.iter().filter(|node| **node != self.node);
        self.next.peers = others.chain(&self.neighbours).cloned().collect();
        self.next.applied = id;
        let floating = self.orders.list_local_floating_ips();
        let mapped = floating.filter(|address| self.orders.floating[address].pod_ip.is_some());
        self.next.guarded_ips = Some(mapped.collect());
        self.next.report.health = Some(v1::NodeHealth::default());
        self.next.faults = Some(v1::ScopedFaults::default());
        if has_new_routes {
            observed.state.readings().routes = self.selected_routes();
        }
        observed.routed = realised;
        observed.egress_nodes = egress_nodes;
    }

    fn release_unassigned(&mut self, now: Instant) {
        for (address, assignment) in self
            .orders
            .assignments
            .iter()
            .filter(|(_, it)| it.is_continued)
        {
            self.claims
                .entry(*address)
                .and_modify(|claim| claim.epoch = assignment.epoch);
        }

        for (address, claim) in self.claims.extract_if(.., |address, it| {
            self.orders.has_withdrawn(*address, it.epoch)
        }) {
            if claim.probed_until.is_none() {
                let owners = self.conntrack.list_owners(address);
                let find_uid = |pod| owners.get(&pod).map(String::as_str);
                let known = self.conntrack.remove_ip(address, now);
                self.hand_overs
                    .push(claim.continuity.into_hand_over(address, known, find_uid));
            } else {
                self.hand_overs.extend(claim.continuity.pass_on(address));
            }
        }
    }

    /// Returns the number of new claims.
    fn claim_assigned(&mut self, now: Instant) -> u64 {
        for leftover in self
            .conntrack
            .list_ips()
            .into_iter()
            .filter(|it| !self.claims.contains_key(it))
        {
            self.conntrack.remove_ip(leftover, now);
        }

        let mut taken = 0;
        let epochs = self
            .orders
            .assignments
            .iter()
            .map(|(address, it)| (*address, it.epoch));
        for (address, epoch) in epochs.collect::<Vec<_>>() {
            let is_handed = self.orders.is_handed_over(address);
            let claim = self.claims.entry(address).or_insert_with(|| {
                taken += 1;
                Claim {
                    epoch,
                    probed_until: Some(if is_handed { now } else { now + PROBE_DURATION }),
                    continuity: Continuity::default(),
                }
            });
            self.orders.pass_knowledge(address, &mut claim.continuity);
        }
        taken
    }

    /// Imports the connections of the hosted IPs, and writes their SNAT rules.
    fn program_snat(&mut self, now: Instant) {
        let is_due = |claim: &Claim| claim.continuity.pending_listening().is_some();
        if !std::mem::take(&mut self.has_new_order) && !self.claims.values().any(is_due) {
            return;
        }

        let mut pods = self.list_mapped_pods();
        for (address, claim) in &mut self.claims {
            if claim.probed_until.is_some() || !self.leased.covers(*address) {
                continue;
            }

            let continuity = &mut claim.continuity;
            let pods = pods.remove(address).unwrap_or_default();
            let imports = continuity.list_imports(|pod| Some(pods.get(&pod)?.0.as_str()));
            self.conntrack.program(
                *address,
                pods,
                &imports,
                continuity.pending_listening(),
                now,
            );
            continuity.finish_import();
            continuity.record_rules();
        }
    }

    /// The Pods of each IP of this Node.
    fn list_mapped_pods(&self) -> BTreeMap<IpAddr, Pods> {
        let mut by_ip = BTreeMap::<_, Pods>::new();
        for (pod, route) in self
            .orders
            .routes
            .iter()
            .filter(|(_, it)| it.egress_node == self.node)
        {
            if let Ok(source) = route.source.parse()
                && !self.orders.is_reassigned(source, &route.egress)
            {
                let epoch = self.orders.assignments.get(&source).map(|it| it.epoch);
                let ports = PortBlocks::new(
                    route.port_block,
                    route.shared_block,
                    route.certificate,
                    epoch,
                );
                by_ip
                    .entry(source)
                    .or_default()
                    .insert(*pod, (route.pod_uid.clone(), ports));
            }
        }
        by_ip
    }

    fn audit_ports(&mut self, now: Instant) {
        if Some(now) < self.next_audit {
            return;
        }

        let mut audits = self.conntrack.audit_ips(self.orders.ports_serial, now);
        audits.retain(|address, _| !self.orders.floating.contains_key(address));
        self.audited_at
            .extend(audits.keys().map(|address| (*address, now)));
        self.audited_at.retain(|_, at| now < *at + TUPLE_LIFETIME);
        self.next_audit = (!self.audited_at.is_empty()).then_some(now + AUDIT_INTERVAL);

        let released = self.audited_at.keys().filter(|it| !audits.contains_key(it));
        self.next.report.traffic = Some(v1::TrafficReport {
            released: released.map(IpAddr::to_string).collect(),
            audits: audits
                .into_iter()
                .map(|(ip, audit)| (ip.to_string(), audit))
                .collect(),
            ..v1::TrafficReport::default()
        });
    }

    fn is_rerouted(&self, route: &v1::PodRoute) -> bool {
        let before = route
            .address
            .parse()
            .ok()
            .and_then(|address| self.orders.routes.get(&address));
        before.is_some_and(|it| {
            (&it.egress_node, it.realised) != (&route.egress_node, route.realised)
        })
    }

    fn apply_topology(&mut self, topology: &v1::Topology) {
        let own = topology.nodes.iter().find(|it| it.name == self.node);
        self.next.report.own_addresses = own.map_or_default(|it| it.addresses.clone());
        // The next ones by name, and then the first.
        let others = topology.nodes.iter().filter(|it| it.name != self.node);
        let mut others: Vec<(bool, &String)> =
            others.map(|it| (it.name < self.node, &it.name)).collect();
        if others.len() > NEIGHBOURS {
            others.select_nth_unstable(NEIGHBOURS);
        }
        self.neighbours = others
            .into_iter()
            .take(NEIGHBOURS)
            .map(|(_, name)| name.clone())
            .collect();
    }

    pub fn repeat_status(&mut self) {
        self.sent = DataPlaneStatus::default();
    }

    /// Hosts the IPs whose probes have ended, and returns the status if it has changed.
    pub fn poll_status(&mut self, now: Instant) -> Option<DataPlaneStatus> {
        for (address, claim) in &mut self.claims {
            claim
                .probed_until
                .take_if(|until| *until <= now && self.leased.covers(*address));
        }
        if self.orders.has_routes {
            self.program_snat(now);
            self.audit_ports(now);

            // The real data plane maps an IP only once its probes have found no other host.
            let cleared = self
                .claims
                .iter()
                .filter(|(_, claim)| claim.probed_until.is_none());
            let mapped = cleared.map(|(address, _)| *address);
            self.next.mappings = Some(self.orders.digest_mappings(mapped));
        }

        let carried = self
            .claims
            .iter()
            .map(|(address, claim)| v1::CarriedAddress {
                address: address.to_string(),
                epoch: claim.epoch,
                realised: claim.probed_until.is_none() && self.leased.covers(*address),
                ..Default::default()
            });
        self.next.report.carried = carried.collect();
        self.observed.borrow_mut().hosted = self
            .next
            .report
            .carried
            .iter()
            .filter(|it| it.realised)
            .count();

        (self.sent != self.next || !self.hand_overs.is_empty()).then(|| {
            self.sent.clone_from(&self.next);
            let mut status = self.next.clone();
            status.report.hand_overs = std::mem::take(&mut self.hand_overs);
            status
        })
    }

    /// The routes in the kernel. `None` while the previous agent's tables are in use.
    pub fn programmed_routes(&self) -> Option<Vec<v1::PodRoute>> {
        let is_stale = |it: &v1::PodRoute| {
            it.source
                .parse()
                .is_ok_and(|ip| self.orders.is_reassigned(ip, &it.egress))
        };
        self.orders.has_routes.then(|| {
            self.orders
                .routes
                .values()
                .filter(|it| !is_stale(it))
                .cloned()
                .collect()
        })
    }

    pub fn is_probing(&self, address: IpAddr) -> bool {
        let claim = self.claims.get(&address);
        claim.is_some_and(|it| it.probed_until.is_some())
    }

    /// Whether the real data plane would renew the timer of the map of floating IPs.
    pub fn is_leased(&self) -> bool {
        self.leased == Leased::All
    }

    /// The map of floating IPs in the kernel. `None` while the previous agent's tables are in use.
    pub fn programmed_floating_ips(&self) -> Option<Vec<v1::FloatingIp>> {
        let items = self
            .orders
            .floating
            .iter()
            .map(|(address, target)| v1::FloatingIp {
                address: address.to_string(),
                pod_ip: target.pod_ip.map_or_default(|ip| ip.to_string()),
                pod_uid: target.uid.clone(),
                ..v1::FloatingIp::default()
            });
        self.orders.has_routes.then(|| items.collect())
    }

    fn selected_routes(&self) -> Vec<v1::PodRoute> {
        self.orders
            .routes
            .values()
            .filter(|it| it.selected && self.orders.has_routes)
            .cloned()
            .collect()
    }
}
