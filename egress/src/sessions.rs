//! Failure detection and egress IP assignment for all agent sessions of one Raft term. No clock and no I/O.
//!
//! A Node is assigned an IP only when no other Node can still hold it (`egress/FENCING.md`).

mod expiry;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_k8s_status::Realised;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::{PutSessions, Session, SessionState};

use super::options::GatewayOptions;
use crate::lease::{Agent, Identity, with_margin};
use crate::placements::{Item, Owner, Place, Placements};
use crate::watchlist::Watchlist;
use crate::witnesses::WitnessSets;

/// How long exported conntrack entries are kept for the IP's next Node.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The Nodes that list each address as their own.
type Listings<'a> = HashMap<IpAddr, Vec<(&'a Name, &'a Agent)>>;

pub struct Sessions {
    options: GatewayOptions,
    pub agents: BTreeMap<Name, Agent>,
    pub witnesses: WitnessSets,
    pub watchlist: Watchlist,
    /// The Nodes that were polled, lost or recorded. The caller drains this set and sends their orders.
    pub pending_orders: BTreeSet<Name>,
    /// No agent can miss two heartbeats before this time.
    next_expiry_check: Instant,
    /// The Nodes whose expired leases the witnesses have not cleared.
    overdue: BTreeSet<Name>,
    /// The remedy for the overdue Nodes.
    remedy: String,
    hand_overs: HashMap<IpAddr, (Instant, v1::HandOver)>,
    /// The last time at which the vanished agents reached `vanish_share`.
    last_mass_failure: Instant,
    /// The time by which all leases granted by previous leaders have ended, except restart leases.
    previous_grants_end: Instant,
    /// Set from the discovery of a restore until the witnesses have cleared it, and each session of the backup is
    /// confirmed or has ended. Until then the ledger's placements may be on Nodes that cannot take them.
    is_recovering: bool,
}

/// The state of an egress IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressState {
    Unplaced,
    Blocked(String),
    /// Placed on this Node, but not yet sent to its agent, for this reason.
    Waiting(Name, String),
    Configuring(Name),
    Hosted(Name),
    /// This Node hosts it, but traffic may not pass, for this reason.
    Impaired(Name, String),
}

impl AddressState {
    /// The Node to which its traffic is sent. That Node drops the traffic until it hosts the address.
    pub fn node(&self) -> Option<&Name> {
        match self {
            AddressState::Waiting(node, _)
            | AddressState::Configuring(node)
            | AddressState::Hosted(node)
            | AddressState::Impaired(node, _) => Some(node),
            AddressState::Unplaced | AddressState::Blocked(_) => None,
        }
    }

    pub fn to_realised(&self, address: IpAddr) -> Realised {
        match self {
            AddressState::Unplaced => Realised::Unplaced,
            AddressState::Blocked(why) => Realised::Blocked(why.clone()),
            AddressState::Waiting(node, why) => {
                Realised::Pending(format!("{address} is assigned to Node {node}, but {why}"))
            }
            AddressState::Configuring(node) => Realised::Pending(format!("Node {node} is configuring {address}")),
            AddressState::Hosted(node) => Realised::On(node.clone()),
            AddressState::Impaired(node, why) => Realised::Impaired(node.clone(), why.clone()),
        }
    }
}

impl Sessions {
    pub fn new(
        options: GatewayOptions,
        recorded: impl IntoIterator<Item = (Name, Session)>,
        witnesses: WitnessSets,
        watchlist: Watchlist,
        now: Instant,
    ) -> Sessions {
        let agents = recorded.into_iter().map(|(node, it)| (node, Agent::new(Some(it), now + options.election)));
        let agents: BTreeMap<Name, Agent> = agents.collect();
        let renewing = agents.values().filter(|it| !matches!(it.state(), Some(SessionState::Restarting { .. })));
        Sessions {
            options,
            previous_grants_end: renewing
                .map(|it| it.lost_at)
                .fold(now + options.election + with_margin(options.lease), Ord::max),
            is_recovering: witnesses.has_unconfirmed_set(),
            agents,
            witnesses,
            watchlist,
            pending_orders: BTreeSet::new(),
            next_expiry_check: now,
            overdue: BTreeSet::new(),
            remedy: String::new(),
            hand_overs: HashMap::new(),
            last_mass_failure: now,
        }
    }

    /// See [`Agent::try_admit_stream`].
    pub fn open_stream(&mut self, node: &Name, identity: Identity, now: Instant) -> Option<Duration> {
        let agent = self.agents.entry(node.clone()).or_insert_with(|| Agent::new(None, now));
        let lease = agent.try_admit_stream(identity, self.options.lease, self.witnesses.has_unconfirmed_set());
        if lease.is_some() {
            self.witnesses.close_stream(node);
        } else if agent.request_heartbeat(self.options.lease, now) {
            // A Node that has rebooted need not wait for the idle intervals of its last boot.
            self.pending_orders.insert(node.clone());
        }
        lease
    }

    pub fn close_stream(&mut self, node: &Name) {
        self.agents.entry(node.clone()).and_modify(Agent::close_stream);
        self.witnesses.close_stream(node);
    }

    /// The next order of a Node. See [`Agent::next_order`].
    pub fn next_order(&mut self, node: &Name, has_more: bool, now: Instant) -> Option<v1::NodeOrder> {
        let agent = self.agents.get_mut(node)?;
        let order = agent.next_order(has_more, self.witnesses.depends_on(node), now);
        // A witness is polled even while it gets no lease, because its own expiry may depend on its answer.
        let mut order = order.or_else(|| self.witnesses.has_unsent(node, now).then(|| agent.empty_order())?)?;
        if !self.watchlist.contains(node) {
            agent.make_idle_if_unused(&mut order, self.options.lease, now);
        }
        self.witnesses.fill_order(node, &mut order, now);
        // A shutdown ack comes with a lease, and so needs a heartbeat.
        order.report_now |= order.witnesses.is_some() && agent.is_stopping();
        Some(order)
    }

    /// See [`Agent::handle_report`].
    pub fn handle_report(&mut self, node: &Name, mut report: v1::NodeReport, is_leaving: bool, now: Instant) -> bool {
        let Some(agent) = self.agents.get_mut(node) else { return false };
        let had_unconfirmed_set = self.witnesses.has_unconfirmed_set();
        if let Some(identity) = agent.identity() {
            self.witnesses.handle_report(node, identity, report.witness.clone(), now);
        }
        for hand_over in std::mem::take(&mut report.hand_overs) {
            let held = hand_over.address.parse().ok().filter(|it| agent.may_hold.iter().any(|held| held.contains(it)));
            self.hand_overs.extend(held.map(|address| (address, (now, hand_over))));
        }
        self.is_recovering |= self.witnesses.has_unconfirmed_set();
        let is_first = agent.last_heartbeat.is_none();
        let has_changed = agent.handle_report(report, &self.options, is_leaving, now);
        // Once the sets are confirmed, a late report may name an IP that has since moved to another Node.
        if is_first && self.witnesses.has_unconfirmed_set() {
            agent.inherit_leased_ips();
        }
        has_changed || had_unconfirmed_set != self.witnesses.has_unconfirmed_set()
    }

    /// The reason why no IP could fail over now, with the remedy. A new leader first gives the witnesses time to
    /// report.
    pub fn failover_blocker(&self, now: Instant) -> Option<String> {
        self.witnesses.failover_blocker(now).filter(|_| now >= self.previous_grants_end)
    }

    /// Whether the ledger has active sessions that come from a backup and are not confirmed.
    pub fn has_sessions_of_backup(&self) -> bool {
        let is_active = |it: &Agent| it.recorded.as_ref().is_some_and(|it| it.state == SessionState::Active);
        self.is_recovering && self.agents.values().any(|it| it.is_unconfirmed() && is_active(it))
    }

    /// Whether this leader knows what each Node may hold, or has waited long enough for that.
    pub fn are_holders_known(&self) -> bool {
        self.agents.iter().all(|(node, agent)| agent.may_hold.is_some() || self.overdue.contains(node))
    }

    /// The sessions that differ from the ledger's. Call [`Sessions::commit_proposal`] before the next proposal.
    pub fn prepare_proposal(&mut self) -> Vec<(Name, Option<Session>)> {
        let differing = self.agents.iter_mut().filter(|(_, agent)| agent.desired != agent.recorded);
        let propose = |(node, agent): (&Name, &mut Agent)| {
            agent.proposed.clone_from(&agent.desired);
            (node.clone(), agent.desired.clone())
        };
        differing.take(PutSessions::MAX).map(propose).collect()
    }

    pub fn commit_proposal(&mut self) {
        for (node, agent) in self.agents.iter_mut().filter(|(_, agent)| agent.recorded != agent.proposed) {
            agent.recorded.clone_from(&agent.proposed);
            self.pending_orders.insert(node.clone());
        }
    }

    /// The last proposal will never commit.
    pub fn withdraw_proposal(&mut self) {
        for (node, agent) in self.agents.iter_mut().filter(|(_, agent)| agent.recorded != agent.proposed) {
            agent.proposed.clone_from(&agent.recorded);
            self.pending_orders.insert(node.clone());
        }
    }

    /// Updates the watchlist after [`Sessions::assign_ips`], and requests heartbeats from the idle agents on it.
    pub fn update_watchlist(&mut self, placements: &Placements, states: &[AddressState], now: Instant) {
        let placed = placements.addresses.iter().filter_map(|it| match &it.place {
            Place::On(node) => Some(node),
            _ => None,
        });
        let needed = placed.chain(states.iter().filter_map(AddressState::node)).chain(self.witnesses.members());
        self.watchlist.update(&self.agents, placements.nodes.len(), needed);
        for (node, agent) in &mut self.agents {
            if self.watchlist.contains(node) && agent.request_heartbeat(self.options.lease, now) {
                self.pending_orders.insert(node.clone());
            }
        }
    }

    /// Assigns egress IPs to the agents. Returns the state of each IP in `decided`.
    pub fn assign_ips(&mut self, placements: &Placements) -> Vec<AddressState> {
        // An IP that was unplaced must be probed for again.
        for it in placements.addresses.iter().filter(|it| matches!(it.place, Place::Nowhere)) {
            self.hand_overs.remove(&it.address);
        }
        let unknown = self.agents.iter().find(|(_, agent)| agent.may_hold.is_none()).map(|(node, _)| node);
        let mut holders = HashMap::<IpAddr, Vec<&Name>>::new();
        for (node, agent) in &self.agents {
            agent.may_hold.iter().flatten().for_each(|address| holders.entry(*address).or_default().push(node));
        }
        let mut listings = Listings::new();
        if placements.addresses.iter().any(|it| matches!(it.place, Place::Static(_))) {
            for (node, agent) in self.agents.iter().filter(|(_, agent)| agent.may_host_ips()) {
                agent.own_addresses.iter().for_each(|it| listings.entry(*it).or_default().push((node, agent)));
            }
        }
        let mut assignments = HashMap::<Name, BTreeMap<_, _>>::new();
        let remedy = &self.remedy;
        let silence = |node: &Name| {
            self.overdue.contains(node).then(|| format!("the agent on Node {node} is unresponsive, and {remedy}"))
        };
        let stand = |it: &Item| {
            if let Some(node) = self.keep_inherited_ip(it, placements, holders.get(&it.address), &mut assignments) {
                let reported = self.agents[node].carried.get(&it.address);
                return Ok(hosting_state(it.address, node, reported, silence(node)));
            }
            let (node, agent) = self.find_host(it, placements, &listings)?;
            let waiting = |why: &str| Err(AddressState::Waiting(node.clone(), why.to_owned()));
            if agent.last_heartbeat.is_none() && agent.may_hold.iter().any(|held| held.contains(&it.address)) {
                // It has been restarting since before this term.
                let realised = v1::CarriedAddress { realised: true, ..Default::default() };
                return Ok(hosting_state(it.address, node, Some(&realised), silence(node)));
            }
            if !agent.was_assigned(it.address, it.assignment.epoch) {
                let other = holders.get(&it.address).into_iter().flatten().copied().find(|holder| *holder != node);
                match other.or(unknown) {
                    _ if !agent.accepts_new_ips() || !agent.is_awake() => {
                        return waiting(silence(node).as_deref().unwrap_or("its agent is not ready"));
                    }
                    Some(other) => {
                        return waiting(&silence(other).unwrap_or(format!("Node {other} may still host it")));
                    }
                    None if self.witnesses.has_unconfirmed_set() => {
                        return waiting(&format!("a lease from before the restore may still be valid, and {remedy}"));
                    }
                    None => {}
                }
            }
            assignments.entry(node.clone()).or_default().entry(it.address).or_insert_with(|| it.assignment.clone());
            let is_current = |reported: &&v1::CarriedAddress| {
                reported.epoch == it.assignment.epoch || agent.inherited.contains_key(&it.address)
            };
            Ok(hosting_state(it.address, node, agent.carried.get(&it.address).filter(is_current), silence(node)))
        };
        let states = placements.addresses.iter().map(stand).map(|it| it.unwrap_or_else(|untold| untold)).collect();
        for (node, agent) in &mut self.agents {
            let assignments = assignments.remove(node).unwrap_or_default();
            let hand_overs =
                assignments.keys().filter_map(|address| self.hand_overs.remove(address)).map(|(_, it)| it).collect();
            agent.set_assignments(assignments, hand_overs);
        }
        states
    }

    /// During a recovery, leaves an IP on the Node that has hosted it through the outage, and returns that Node.
    ///
    /// If several Nodes claim the IP, only one is right, so no claim revokes another.
    fn keep_inherited_ip<'a>(
        &'a self,
        it: &Item,
        placements: &Placements,
        holders: Option<&Vec<&'a Name>>,
        assignments: &mut HashMap<Name, BTreeMap<IpAddr, v1::Assignment>>,
    ) -> Option<&'a Name> {
        let pool = it.pool.as_ref().filter(|_| self.is_recovering && !matches!(it.place, Place::Refused(_)))?;
        let has_placement = |agent: &Agent| {
            !agent.inherited.contains_key(&it.address) && agent.was_assigned(it.address, it.assignment.epoch)
        };
        if holders?.iter().any(|node| has_placement(&self.agents[*node])) {
            return None;
        }
        let mut host = None;
        for &node in holders? {
            let agent = &self.agents[node];
            let inherited = agent
                .inherited
                .get(&it.address)
                .filter(|_| agent.may_host_ips() && placements.pool_selects_node(pool, node));
            let Some(&epoch) = inherited else { continue };
            let is_placed_here = matches!(&it.place, Place::On(placed) if placed == node);
            let epoch = if is_placed_here { it.assignment.epoch } else { epoch };
            assignments
                .entry(node.clone())
                .or_default()
                .insert(it.address, v1::Assignment { epoch, ..it.assignment.clone() });
            host = host.filter(|_| !is_placed_here).or(Some(node));
        }
        host
    }

    /// The Node that is to host an address, if its agent can.
    fn find_host<'a>(
        &'a self,
        it: &'a Item,
        placements: &Placements,
        listings: &Listings<'a>,
    ) -> Result<(&'a Name, &'a Agent), AddressState> {
        let address = it.address;
        match &it.place {
            Place::Nowhere => Err(AddressState::Unplaced),
            Place::Refused(why) => Err(AddressState::Blocked(why.clone())),
            Place::On(node) => match self.agents.get(node) {
                Some(agent) if agent.ignores_vlans && it.assignment.vlan != 0 => {
                    Err(AddressState::Blocked(format!("Node {node} cannot tag its frames")))
                }
                Some(agent) if agent.may_host_ips() => Ok((node, agent)),
                Some(agent) if agent.state() == Some(&SessionState::Vanished) => Err(AddressState::Blocked(format!(
                    "{address} stays on Node {node}, because many agents became unresponsive at once: if the Node has \
                     failed, run `holdfast drain {node}`"
                ))),
                _ => Err(AddressState::Waiting(node.clone(), "no agent there hosts egress IPs".to_owned())),
            },
            Place::Static(owner) => Sessions::find_static_host(address, owner, placements, listings)
                .map_err(|error| AddressState::Blocked(error.to_string())),
        }
    }

    /// The Node of a static egress IP. Another Node cannot take the IP, or block it, by listing it too.
    fn find_static_host<'a>(
        address: IpAddr,
        owner: &Owner,
        placements: &Placements,
        listings: &Listings<'a>,
    ) -> Result<(&'a Name, &'a Agent), StaticOwnerError> {
        let hosts = |agent: &Agent| agent.may_hold.as_ref().is_some_and(|held| held.contains(&address));
        let mut owners = listings.get(&address).cloned().unwrap_or_default();
        let first = owners.first().map(|(node, _)| *node).ok_or(StaticOwnerError::Absent { address })?;
        owners.retain(|(node, _)| placements.nodes.get(*node).is_some_and(|host| !host.is_drained));
        match owner {
            _ if owners.is_empty() => return Err(StaticOwnerError::Drained { address, node: first.clone() }),
            Owner::Only(named) => owners.retain(|(node, _)| *node == named),
            Owner::Any if !owners.iter().any(|(_, agent)| hosts(agent)) => {}
            Owner::Any | Owner::Unknown => owners.retain(|(_, agent)| hosts(agent)),
        }
        match (&owners[..], owner) {
            ([only], _) => Ok(*only),
            ([(one, _), (other, _), ..], _) => {
                Err(StaticOwnerError::Ambiguous { address, one: Name::clone(one), other: Name::clone(other) })
            }
            ([], Owner::Only(named)) => Err(StaticOwnerError::Misnamed { address, node: named.clone() }),
            ([], _) => Err(StaticOwnerError::Unlisted),
        }
    }
}

/// Why no Node hosts a static egress IP.
#[derive(Debug, thiserror::Error)]
enum StaticOwnerError {
    #[error("no Node has {address} on an interface")]
    Absent { address: IpAddr },
    #[error("Node {node} has {address}, but is drained")]
    Drained { address: IpAddr, node: Name },
    #[error("several Nodes have {address}: {one} and {other}: name one in the annotation holdfast.dev/static-node")]
    Ambiguous { address: IpAddr, one: Name, other: Name },
    #[error("holdfast.dev/static-node names Node {node}, which is drained or lacks {address}")]
    Misnamed { address: IpAddr, node: Name },
    #[error("the leader has not listed the Egresses yet")]
    Unlisted,
}

/// Derives an assigned IP's state from its Node's report. `silence` is the reason why that report may be stale.
fn hosting_state(
    address: IpAddr,
    node: &Name,
    reported: Option<&v1::CarriedAddress>,
    silence: Option<String>,
) -> AddressState {
    match (reported, silence) {
        (Some(it), None) if it.realised => AddressState::Hosted(node.clone()),
        (Some(it), Some(why)) if it.realised => AddressState::Impaired(node.clone(), why),
        (Some(v1::CarriedAddress { obstacle, .. }), _) if !obstacle.is_empty() => {
            AddressState::Blocked(format!("Node {node} cannot host {address}: {obstacle}"))
        }
        _ => AddressState::Configuring(node.clone()),
    }
}
