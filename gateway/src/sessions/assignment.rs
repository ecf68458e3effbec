//! Decides which Node is assigned each egress IP. A Node gets an IP only when no other Node can
//! still hold it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::v1;
use holdfast_gateway_core::{HostingState, IpCause, IpOwner};
use holdfast_statemachine::Name;
use holdfast_statemachine::session::SessionState;
use tracing::{debug, debug_span};

use super::Sessions;
use super::long_leases::LongHolders;
use crate::lease::Agent;
use crate::long_lease::HeldIp;
use crate::placements::{Item, Place, Placements, StaticHost};

/// The Nodes that may hold each IP.
type Holders = HashMap<IpAddr, Vec<Name>>;
/// The Nodes that list each address as their own.
type Listings<'a> = HashMap<IpAddr, Vec<(&'a Name, &'a Agent)>>;

/// The ledger's placements and the agents' reports, before any assignment changes.
struct Inputs<'a> {
    placements: &'a Placements,
    holders: &'a Holders,
    long_holders: LongHolders<'a>,
    listings: Listings<'a>,
    /// A Node that may hold any IP, because it has not reported to this leader.
    unreported: Option<&'a Name>,
}

impl Inputs<'_> {
    fn holders_of(&self, address: IpAddr) -> &[Name] {
        self.holders.get(&address).map_or(&[], Vec::as_slice)
    }
}

/// The result for all IPs.
#[derive(Default)]
struct Decisions {
    assignments: HashMap<Name, BTreeMap<IpAddr, v1::Assignment>>,
    /// The IPs that stay on their holder although they are placed elsewhere, with the reason.
    delayed: HashMap<IpAddr, IpCause>,
}

impl Decisions {
    /// Of several Egresses with one static IP, the first counts.
    fn assign(&mut self, node: &Name, item: &Item, epoch: u64) {
        let of_node = self.assignments.entry(node.clone()).or_default();
        of_node
            .entry(item.address)
            .or_insert_with(|| v1::Assignment {
                epoch,
                ..item.assignment.clone()
            });
    }
}

/// A floating IP has no other Node to go to, so its state says what becomes of the Pod's traffic.
fn check_floating_host<'a>(
    address: IpAddr,
    node: &Name,
    agent: Option<&'a Agent>,
) -> Result<&'a Agent, HostingState> {
    let node = node.clone();
    match agent {
        Some(agent) if agent.ignores_floating_ips => Err(HostingState::Blocked(
            IpCause::AgentIgnoresFloatingIps(node),
        )),
        Some(agent) if agent.may_host_ips() || agent.keeps_floating_ips() => Ok(agent),
        Some(agent) if !agent.error.is_empty() => {
            let error = agent.error.clone();
            Err(HostingState::Blocked(IpCause::AgentWithdrawn {
                node,
                error,
            }))
        }
        Some(agent) if !agent.is_leased() && agent.long_lease.holds(address) => {
            let cause = IpCause::OnlyLongLease {
                address,
                node: node.clone(),
                seconds: agent.long_lease.length().as_secs(),
            };
            Err(HostingState::Impaired(node, cause))
        }
        Some(agent) if agent.long_lease.may_hold_unknown_ips() => {
            Err(HostingState::Waiting(node, IpCause::NoAgentSinceRestore))
        }
        _ => Err(HostingState::Waiting(node, IpCause::NoAgent)),
    }
}

impl Sessions {
    /// Assigns the egress IPs to the agents. Returns the state of each.
    pub fn assign_ips(&mut self, placements: &Placements, now: Instant) -> Vec<HostingState> {
        let holders = self.list_holders();
        self.begin_moves(placements, &holders, now);

        let inputs = Inputs {
            placements,
            holders: &holders,
            long_holders: self.list_long_holders(),
            listings: self.list_own_addresses(placements),
            unreported: self
                .agents
                .iter()
                .find(|(_, agent)| agent.may_hold.is_none())
                .map(|(node, _)| node),
        };
        let is_restored = self.is_recovering || inputs.long_holders.contains_key(&HeldIp::Any);

        let mut decisions = Decisions::default();
        let states: Vec<_> = placements
            .addresses
            .iter()
            .map(|item| self.assign_ip(item, &inputs, &mut decisions))
            .collect();

        self.advance_moves(placements, &states, &mut decisions, now);
        for (node, agent) in &mut self.agents {
            let assignments = decisions.assignments.remove(node).unwrap_or_default();

            // No silent Node can have these under a long lease that the backup lacks.
            if is_restored {
                self.kept_ips
                    .extend(assignments.keys().chain(agent.inherited.keys()));
            }
            agent.set_assignments(assignments, self.moves.list_departures(node));
        }
        states
    }

    /// The static IPs, each with its owner, that would have no Node if theirs were drained.
    pub fn list_tied_ips<'a>(&self, placements: &'a Placements) -> BTreeSet<(&'a IpOwner, IpAddr)> {
        let listings = self.list_own_addresses(placements);
        let has_successor = |address: IpAddr, eligible: &StaticHost| {
            let Ok((host, _)) =
                Sessions::find_static_host(address, eligible, placements, &listings)
            else {
                return false;
            };
            let others = listings[&address]
                .iter()
                .copied()
                .filter(|(node, _)| *node != host);
            Sessions::find_static_host(
                address,
                eligible,
                placements,
                &Listings::from([(address, others.collect())]),
            )
            .is_ok()
        };

        let tied = placements.addresses.iter().filter(
            |item| matches!(&item.place, Place::Static(eligible) if !has_successor(item.address, eligible)),
        );
        tied.map(|item| (&item.owner, item.address)).collect()
    }

    fn list_holders(&self) -> Holders {
        let mut holders = Holders::new();
        for (node, agent) in &self.agents {
            for address in agent.may_hold.iter().flatten() {
                holders.entry(*address).or_default().push(node.clone());
            }
        }
        holders
    }

    /// Only static IPs need this.
    fn list_own_addresses(&self, placements: &Placements) -> Listings<'_> {
        let mut listings = Listings::new();
        let mut items = placements.addresses.iter();
        if !items.any(|item| matches!(item.place, Place::Static(_))) {
            return listings;
        }

        for (node, agent) in self.agents.iter().filter(|(_, agent)| agent.may_host_ips()) {
            for address in &agent.own_addresses {
                listings.entry(*address).or_default().push((node, agent));
            }
        }
        listings
    }

    /// Begins a move for each IP that is placed on one Node and held by another, or whose Node
    /// withdraws.
    fn begin_moves(&mut self, placements: &Placements, holders: &Holders, now: Instant) {
        let placed: HashMap<_, _> = placements
            .list_placed()
            .map(|(item, _)| (item.address, item.assignment.epoch))
            .collect();
        self.moves
            .end_obsolete(|address| placed.get(&address).copied());

        // A floating IP's connections end with its Pod, so it has none to hand over.
        for (item, next) in placements
            .list_placed()
            .filter(|(item, _)| !item.is_floating())
        {
            // A Node that shuts down may report its connections before the ledger has the next Node.
            let is_withdrawing = |node: &Name| {
                self.agents[node].is_withdrawing_from(item.address, item.assignment.epoch)
            };
            let holder = match holders.get(&item.address).map(Vec::as_slice) {
                Some([only]) if only != next || is_withdrawing(only) => Some(only),
                _ => None,
            };
            if self
                .moves
                .direct(item.address, holder, next, item.assignment.epoch, now)
            {
                self.agents
                    .entry(next.clone())
                    .and_modify(Agent::request_report);
                self.pending_orders.insert(next.clone());
            }
        }
    }

    fn advance_moves(
        &mut self,
        placements: &Placements,
        states: &[HostingState],
        decisions: &mut Decisions,
        now: Instant,
    ) {
        for (item, state) in placements.addresses.iter().zip(states) {
            let Place::On(next) = &item.place else {
                continue;
            };
            let assignment = decisions
                .assignments
                .get(next)
                .and_then(|all| all.get(&item.address));

            if let Some(cause) = decisions.delayed.remove(&item.address) {
                self.moves.record_blocker(item.address, cause, now);
            } else if matches!(state, HostingState::Hosted(node) if node == next) {
                self.moves.finish(item.address);
            } else if assignment.is_some() {
                self.moves.record_assignment(item.address);
            }
        }
    }

    fn assign_ip(&self, item: &Item, inputs: &Inputs, decisions: &mut Decisions) -> HostingState {
        let _span =
            debug_span!("placement", egress = %item.owner, address = %item.address).entered();

        if let Some(node) = self.keep_inherited_ip(item, inputs, decisions) {
            debug!(%node, "leaving the IP on its host during the recovery");
            return self.describe_hosting(
                item.address,
                node,
                self.agents[node].carried.get(&item.address),
            );
        }

        // Continuing an assignment is always safe, and stopping it helps only if nothing else
        // delays the move.
        if let Some((holder, previous)) = self.find_previous_placement(item, inputs)
            && let Some(cause) = self.find_reason_to_stay(item, holder, inputs)
        {
            debug!(node = %holder, why = cause.to_string(), "leaving the IP on its previous Node");
            decisions.assign(holder, item, previous.epoch);
            decisions.delayed.insert(item.address, cause);
            return self.describe_hosting(
                item.address,
                holder,
                self.agents[holder].find_carried(item.address, previous),
            );
        }

        let (node, agent) = match self.find_host(item, inputs.placements, &inputs.listings) {
            Ok(host) => host,
            Err(state) => {
                debug!(?state, "no agent can host the IP");
                return state;
            }
        };

        if agent.last_heartbeat.is_none()
            && let Some(held) = &agent.may_hold
            && held.contains(&item.address)
        {
            // It has been restarting since before this term. `readiness` takes this for no proof.
            debug!(%node, "leaving the IP on a Node whose agent restarts");
            let realised = v1::CarriedAddress {
                realised: true,
                ..Default::default()
            };
            return self.describe_hosting(item.address, node, Some(&realised));
        }

        // An epoch without a lease proves nothing if the ledger has gone back. Then only a probe
        // would find a silent Node that has the IP.
        let is_claim_unproven = agent.find_lapsed_claim(item.address).is_some_and(|claim| {
            self.witnesses.has_unconfirmed_set()
                || (!claim.is_probed && inputs.unreported.is_some())
        });

        // Only a new assignment can give an IP a second host, so only that has to wait.
        if is_claim_unproven || !agent.was_assigned(item.address, item.assignment.epoch) {
            let other_holder = inputs
                .holders_of(item.address)
                .iter()
                .find(|holder| *holder != node);
            if let Some(cause) = self.find_assignment_blocker(item, node, other_holder, inputs) {
                debug!(%node, why = cause.to_string(), "delaying the assignment");
                return HostingState::Waiting(node.clone(), cause);
            }
            debug!(%node, epoch = item.assignment.epoch, "assigning the IP");
        }

        decisions.assign(node, item, item.assignment.epoch);
        self.describe_hosting(
            item.address,
            node,
            agent.find_carried(item.address, &item.assignment),
        )
    }

    /// The Node to which this leader has assigned the IP in an earlier epoch, if it can go on
    /// hosting it.
    fn find_previous_placement<'a>(
        &'a self,
        item: &Item,
        inputs: &'a Inputs,
    ) -> Option<(&'a Name, &'a v1::Assignment)> {
        // A floating IP follows its Pod at once, and a static IP has no placement.
        if item.is_floating() || !matches!(item.place, Place::On(_)) {
            return None;
        }

        let [holder] = inputs.holders_of(item.address) else {
            return None;
        };
        let agent = &self.agents[holder];
        if !agent.may_host_ips() {
            return None;
        }

        // The holder's SNAT rules must not serve an Egress that has lost the IP.
        let assigned = agent.assignment_of(item.address)?;
        if assigned.egress != item.assignment.egress {
            return None;
        }
        if assigned.epoch == 0 || assigned.epoch == item.assignment.epoch {
            return None;
        }
        Some((holder, assigned))
    }

    /// Why the next Node could not take the IP if its holder released it now.
    fn find_reason_to_stay(&self, item: &Item, holder: &Name, inputs: &Inputs) -> Option<IpCause> {
        let Ok((next, agent)) = self.find_host(item, inputs.placements, &inputs.listings) else {
            return Some(IpCause::NoNextAgent);
        };

        if let Some(cause) = self.find_assignment_blocker(item, next, None, inputs) {
            return Some(cause);
        }

        // The next Node may have failed within its lease, which would leave the IP without a host.
        let has_answered =
            next == holder || (agent.has_stream() && self.moves.has_answer(item.address));
        if !has_answered {
            return Some(IpCause::MoveUnanswered);
        }
        None
    }

    /// Why a Node may not be assigned an IP that it lacks.
    fn find_assignment_blocker(
        &self,
        item: &Item,
        node: &Name,
        other_holder: Option<&Name>,
        inputs: &Inputs,
    ) -> Option<IpCause> {
        // A later leader must wait for this Node, and this one must notice its loss within a lease.
        let agent = &self.agents[node];
        if !agent.accepts_new_ips() || !agent.is_awake() {
            return Some(self.explain_silence(node).unwrap_or(IpCause::AgentNotReady));
        }

        // Two Nodes must never answer for one IP, and a Node that has not reported may have any.
        // But if this machine had the IP in this very epoch, no other has been assigned it since.
        let is_returning = agent.had_placement(item.address, item.assignment.epoch);
        let unreported = if is_returning {
            None
        } else {
            inputs.unreported
        };
        if let Some(other) = other_holder.or(unreported) {
            return Some(
                self.explain_silence(other)
                    .unwrap_or_else(|| IpCause::AwaitsRelease(other.clone())),
            );
        }

        if let Some(cause) = self.find_long_lease_blocker(item, node, &inputs.long_holders) {
            return Some(cause);
        }

        // The assignment would revive the old SNAT rules, which may be another Egress's.
        if agent.has_stale_placement(item.address, item.assignment.epoch) {
            return Some(IpCause::AwaitsOwnRelease);
        }

        // A restored ledger may lack the session of the Node that holds the IP.
        if self.witnesses.has_unconfirmed_set() {
            let remedy = self.remedy.clone();
            return Some(IpCause::LeaseBeforeRestore { remedy });
        }
        None
    }

    /// Why a Node's last report may be stale.
    fn explain_silence(&self, node: &Name) -> Option<IpCause> {
        if !self.overdue.contains(node) {
            return None;
        }

        Some(IpCause::AgentUnresponsive {
            node: node.clone(),
            remedy: self.remedy.clone(),
        })
    }

    /// Derives an assigned IP's state from its Node's report.
    fn describe_hosting(
        &self,
        address: IpAddr,
        node: &Name,
        reported: Option<&v1::CarriedAddress>,
    ) -> HostingState {
        match (reported, self.explain_silence(node)) {
            (Some(report), None) if report.realised => HostingState::Hosted(node.clone()),
            (Some(report), Some(cause)) if report.realised => {
                HostingState::Impaired(node.clone(), cause)
            }
            (Some(report), _) if !report.obstacle.is_empty() => {
                let cause = IpCause::AgentFailed {
                    address,
                    node: node.clone(),
                    error: report.obstacle.clone(),
                };
                HostingState::Failed(node.clone(), cause)
            }
            _ => HostingState::Configuring(node.clone()),
        }
    }

    /// During a recovery, leaves an IP on the Node that has hosted it through the outage, and
    /// returns that Node.
    ///
    /// If several Nodes claim the IP, only one is right, so no claim revokes another.
    fn keep_inherited_ip<'a>(
        &self,
        item: &Item,
        inputs: &'a Inputs,
        decisions: &mut Decisions,
    ) -> Option<&'a Name> {
        if !self.is_recovering || matches!(item.place, Place::Refused(_)) {
            return None;
        }
        let pool = item.pool.as_ref()?;
        let holders = inputs.holders_of(item.address);

        // Once this leader has assigned the IP, claims from before the outage no longer count.
        let has_placement = |agent: &Agent| {
            !agent.inherited.contains_key(&item.address)
                && agent.was_assigned(item.address, item.assignment.epoch)
        };
        if holders.iter().any(|node| has_placement(&self.agents[node])) {
            return None;
        }

        let mut host = None;
        for node in holders {
            let agent = &self.agents[node];
            let Some(&inherited) = agent.inherited.get(&item.address) else {
                continue;
            };
            if !agent.may_host_ips() || !inputs.placements.pool_selects_node(pool, node) {
                continue;
            }

            let is_placed_here = matches!(&item.place, Place::On(placed) if placed == node);
            let epoch = if is_placed_here {
                item.assignment.epoch
            } else {
                // This leader may have replaced the inherited epoch, and an epoch must not return.
                let assigned = agent.assignment_of(item.address);
                assigned.map_or(inherited, |assignment| assignment.epoch)
            };
            decisions.assign(node, item, epoch);

            // Of several claimants, the one that the ledger has chosen counts as the host.
            if is_placed_here || host.is_none() {
                host = Some(node);
            }
        }
        host
    }

    /// The Node that is to host an address, if its agent can.
    fn find_host<'a>(
        &'a self,
        item: &'a Item,
        placements: &Placements,
        listings: &Listings<'a>,
    ) -> Result<(&'a Name, &'a Agent), HostingState> {
        let address = item.address;
        match &item.place {
            Place::Nowhere => Err(HostingState::Unplaced),
            Place::Refused(cause) => Err(HostingState::Blocked(cause.clone())),
            Place::On(node) => match self.agents.get(node) {
                agent if item.is_floating() => {
                    Ok((node, check_floating_host(address, node, agent)?))
                }
                Some(agent) if agent.may_host_ips() => Ok((node, agent)),
                Some(agent) if agent.state() == Some(&SessionState::Vanished) => {
                    let node = node.clone();
                    Err(HostingState::Blocked(IpCause::AgentVanished {
                        address,
                        node,
                    }))
                }
                _ => Err(HostingState::Waiting(node.clone(), IpCause::NoHostingAgent)),
            },
            Place::Static(eligible) => {
                Sessions::find_static_host(address, eligible, placements, listings)
                    .map_err(HostingState::Blocked)
            }
        }
    }

    /// The Node of a static egress IP. Another Node cannot take the IP, or block it, by listing it
    /// too.
    fn find_static_host<'a>(
        address: IpAddr,
        eligible: &StaticHost,
        placements: &Placements,
        listings: &Listings<'a>,
    ) -> Result<(&'a Name, &'a Agent), IpCause> {
        let hosts = |agent: &Agent| {
            agent
                .may_hold
                .as_ref()
                .is_some_and(|held| held.contains(&address))
        };
        let mut candidates = listings.get(&address).cloned().unwrap_or_default();
        let first = candidates
            .first()
            .map(|(node, _)| *node)
            .ok_or(IpCause::OnNoInterface(address))?;

        candidates.retain(|(node, _)| {
            placements
                .nodes
                .get(*node)
                .is_some_and(|host| !host.is_drained)
        });
        if candidates.is_empty() {
            let node = first.clone();
            return Err(IpCause::OnDrainedNode { address, node });
        }

        // Unless an annotation names the Node, a present host keeps the IP.
        match eligible {
            StaticHost::Only(named) => candidates.retain(|(node, _)| *node == named),
            StaticHost::Any if !candidates.iter().any(|(_, agent)| hosts(agent)) => {}
            StaticHost::Any | StaticHost::Unknown => candidates.retain(|(_, agent)| hosts(agent)),
        }

        match (&candidates[..], eligible) {
            ([only], _) => Ok(*only),
            ([(one, _), (other, _), ..], _) => Err(IpCause::OnSeveralNodes {
                address,
                one: Name::clone(one),
                other: Name::clone(other),
            }),
            ([], StaticHost::Only(named)) => Err(IpCause::WrongStaticNode {
                address,
                node: named.clone(),
            }),
            ([], _) => Err(IpCause::EgressesNotListed),
        }
    }
}
