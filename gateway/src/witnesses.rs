//! The leader's side of the witness protocol: it selects the witnesses, and polls them before it
//! declares a Node lost.
//!
//! Any majority of a witness set can renew a lease. The leader therefore needs answers from a
//! *blocking quorum*, which intersects every majority. `gateway/FENCING.md` has the safety argument.
//! No clock and no I/O.

mod bounds;
mod messages;
mod quiet_spans;
mod selection;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use holdfast_api::gateway::derive_key;
use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};
use tracing::debug;

use self::messages::{NO_KEY, from_message, to_message};
use self::quiet_spans::QuietSpans;
use crate::lease::{Agent, Identity};
use crate::options::with_margin;
use crate::placements::{Host, NO_WITNESS_LABEL, Placements};

/// The minimum interval between two changes of the sets, and between two roll calls for the same
/// moment.
const CHANGE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const ROLL_CALL_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// An agent that reports or answers nothing for this long counts as silent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A witness vouches for 5 s after an outage. One that has not stopped after this long counts as
/// unresponsive.
const VOUCHING_MAX: Duration = Duration::from_secs(10);

/// The witness state that an agent has reported on its latest stream.
#[derive(Debug)]
struct WitnessState {
    identity: Identity,
    is_open: bool,
    last_heartbeat: Instant,
    report: v1::WitnessReport,
    /// The time of its last vouch, and the time at which it first reported its current generation.
    quiet_since: Instant,
    generation_since: Instant,
    /// The last time at which it had not vouched for a whole lease, on this stream or an earlier
    /// one.
    last_quiet: Instant,
    /// The send time of the last answered roll call, and the order number and send time of the
    /// pending one.
    answered_roll_call: Option<Instant>,
    pending_roll_call: Option<(u64, Instant)>,
    has_config: bool,
}

#[derive(Debug)]
pub struct WitnessSets {
    cluster: u64,
    /// All sets that may be in use, oldest first.
    sets: Vec<WitnessSet>,
    proposed: Option<Vec<WitnessSet>>,
    changed_at: Instant,
    /// The time by which all leases vouched for by retired sets have ended.
    retired_leases_end: Instant,
    /// Whether this Raft cluster has recorded the sets. If not, the ledger may be restored and lack
    /// sets and sessions.
    are_own: bool,
    /// Whether a Node that is missing from the ledger may still renew a lease through these sets.
    has_unconfirmed_set: bool,
    witness_reports: HashMap<Name, WitnessState>,
    /// The latest identity under each name.
    identities: HashMap<Name, Identity>,
    /// The time since which each member of each generation is known to be down.
    gone_since: HashMap<(u64, Name), Instant>,
    /// While a set is unconfirmed: the Nodes that reported each generation, and the earliest time
    /// of confirmation.
    reporters: HashMap<u64, BTreeSet<Name>>,
    earliest_confirmation: Instant,
    /// The members that an operator has excluded by a label.
    excluded: BTreeSet<Name>,
    /// The latest time for which a roll call is needed.
    roll_call_needed_for: Option<Instant>,
    /// They are chosen last, because the witnesses are needed when these Nodes fail.
    pub replica_nodes: BTreeSet<Name>,
}

impl WitnessSets {
    pub fn new(cluster: u64, recorded: Option<&Witnesses>, now: Instant) -> WitnessSets {
        let are_own = recorded.is_some_and(|row| row.cluster == cluster);
        WitnessSets {
            cluster,
            sets: recorded.map_or_default(|row| row.sets.clone()),
            proposed: None,
            changed_at: now,
            retired_leases_end: now,
            are_own,
            has_unconfirmed_set: recorded.is_some() && !are_own,
            witness_reports: HashMap::new(),
            identities: HashMap::new(),
            gone_since: HashMap::new(),
            reporters: HashMap::new(),
            earliest_confirmation: now,
            excluded: BTreeSet::new(),
            roll_call_needed_for: None,
            replica_nodes: BTreeSet::new(),
        }
    }

    /// While this is true, no IP may be assigned to a new Node.
    pub fn has_unconfirmed_set(&self) -> bool {
        self.has_unconfirmed_set
    }

    pub fn is_member(&self, node: &Name) -> bool {
        self.sets
            .last()
            .is_some_and(|set| set.members.iter().any(|member| member.node == *node))
    }

    pub fn members(&self) -> impl Iterator<Item = &Name> {
        self.sets
            .iter()
            .flat_map(|set| &set.members)
            .map(|member| &member.node)
    }

    /// Whether a failover may depend on this Node's answer, now or once the pending proposal
    /// commits.
    pub fn depends_on(&self, node: &Name) -> bool {
        self.sets
            .iter()
            .chain(self.proposed.iter().flatten())
            .flat_map(|set| &set.members)
            .any(|member| member.node == *node)
    }

    /// Records a running agent's identity, which proves that earlier boots of its machine have
    /// ended.
    pub fn record_identity(&mut self, node: &Name, identity: &Identity) {
        self.identities.insert(node.clone(), identity.clone());
    }

    pub fn close_stream(&mut self, node: &Name) {
        self.witness_reports
            .entry(node.clone())
            .and_modify(|state| state.is_open = false);
    }

    pub fn forget_deleted_nodes(&mut self, placements: &Placements) {
        self.witness_reports
            .retain(|node, state| state.is_open || placements.nodes.contains_key(node));
        self.identities
            .retain(|node, _| placements.nodes.contains_key(node));
    }

    pub fn handle_report(
        &mut self,
        node: &Name,
        identity: &Identity,
        mut report: v1::WitnessReport,
        now: Instant,
    ) {
        let sets = std::mem::take(&mut report.sets);
        self.learn_sets(node, sets.iter().filter_map(from_message).collect(), now);

        let longest = self
            .sets
            .iter()
            .map(longest_lease)
            .max()
            .unwrap_or_default();

        let state = self.witness_reports.get_mut(node);
        let Some(state) = state.filter(|state| state.is_open) else {
            // A new agent process restarts its count of vouches.
            let witness_state = WitnessState {
                identity: identity.clone(),
                is_open: true,
                last_heartbeat: now,
                report,
                quiet_since: now,
                generation_since: now,
                last_quiet: self
                    .witness_reports
                    .get(node)
                    .map_or(now, |previous| previous.last_quiet),
                answered_roll_call: None,
                pending_roll_call: None,
                has_config: false,
            };
            self.witness_reports.insert(node.clone(), witness_state);
            return self.record_identity(node, identity);
        };

        // A report does not say when these happened, so the latest possible time counts.
        if state.report.vouches != report.vouches {
            state.quiet_since = now;
        }
        if state.report.generation != report.generation {
            state.generation_since = now;
        }
        if now >= state.quiet_since + longest {
            state.last_quiet = now;
        }

        // Only a report that follows the roll call counts every vouch from before it.
        if let Some((number, sent)) = state.pending_roll_call
            && report.received >= number
        {
            debug!(%node, order = number, vouches = report.vouches, "a witness has answered the roll call");
            state.pending_roll_call = None;
            state.answered_roll_call = Some(sent);
        }

        state.report = report;
        state.last_heartbeat = now;
    }

    /// Adds the sets that an agent has from before this cluster.
    fn learn_sets(&mut self, node: &Name, reported: Vec<WitnessSet>, now: Instant) {
        let Some(newest) = reported.iter().map(|set| set.generation).max() else {
            return;
        };
        // This cluster writes the row only after the earlier leases have been cleared.
        if self.are_own || self.proposed.is_some() {
            return;
        }

        // The members of a backup's set may have left long ago. If it is still in use, agents
        // report it.
        self.sets
            .retain(|set| set.key == NO_KEY || set.generation > newest);

        for set in reported {
            let generation = set.generation;
            let is_new = self.sets.iter().all(|known| known.generation != generation);
            if is_new {
                // The row must keep room for this cluster's own set.
                if self.sets.len() + 1 >= Witnesses::SETS_MAX {
                    debug!(%node, generation, "ignoring a reported witness set: there are too many");
                    continue;
                }

                debug!(%node, generation, "honouring a witness set that the ledger lacks");
                self.sets.push(set);
                self.changed_at = now;
                self.has_unconfirmed_set = true;
            }

            let reporters = self.reporters.entry(generation).or_default();
            reporters.insert(node.clone());
        }
        self.sets.sort_by_key(|set| set.generation);
    }

    /// Records which members are gone, and starts roll calls for the leases that have ended by
    /// `overdue`. Returns whether that confirms the sets, which cannot happen before `granted_end`,
    /// when the grants of previous leaders end.
    pub fn update_roll_calls(
        &mut self,
        placements: &Placements,
        overdue: Option<Instant>,
        granted_end: Instant,
        now: Instant,
    ) -> bool {
        // The label is the remedy for an agent that reports falsely, so its reports are ignored.
        let is_excluded = |node: &Name| {
            placements
                .nodes
                .get(node)
                .is_some_and(Host::is_excluded_from_witnesses)
        };
        if self.has_unconfirmed_set {
            self.sets.retain(|set| {
                self.reporters
                    .get(&set.generation)
                    .is_none_or(|all| !all.iter().all(is_excluded))
            });
        }

        self.update_gone_members(placements, now);
        self.excluded = self
            .members()
            .filter(|node| is_excluded(node))
            .cloned()
            .collect();

        // Only an agent can report a set that is newer than the backup.
        self.earliest_confirmation = self.changed_at.max(granted_end);
        let has_confirmed = self.has_unconfirmed_set
            && !self.witness_reports.is_empty()
            && self.have_cleared(self.earliest_confirmation, now);
        if has_confirmed {
            debug!(
                sets = self.sets.len(),
                "the witnesses have cleared all leases from before the restore"
            );
            self.has_unconfirmed_set = false;
        }

        let mut needed_for = overdue;
        if self.has_unconfirmed_set && now >= self.earliest_confirmation {
            needed_for = needed_for.max(Some(self.earliest_confirmation));
        }
        // No moment before the last change of the sets can be cleared.
        self.roll_call_needed_for = needed_for.map(|moment| moment.max(self.changed_at));
        has_confirmed
    }

    fn update_gone_members(&mut self, placements: &Placements, now: Instant) {
        let mut gone_since = HashMap::new();
        for set in &self.sets {
            for member in &set.members {
                if !self.is_gone(set, member, placements) {
                    continue;
                }

                let key = (set.generation, member.node.clone());
                let known = self.gone_since.get(&key).copied();
                if known.is_none() {
                    debug!(node = %member.node, generation = set.generation, "a witness is gone");
                }
                gone_since.insert(key, known.unwrap_or(now));
            }
        }
        self.gone_since = gone_since;
    }

    /// Whether a member is known, or declared by an operator, to vouch no more.
    fn is_gone(&self, set: &WitnessSet, member: &Witness, placements: &Placements) -> bool {
        // Another machine may be a clone that runs beside the member. But a reported set may also
        // name machines that were reinstalled since, or never existed.
        if let Some(latest) = self.identities.get(&member.node)
            && latest.boot != member.boot
            && (latest.machine == member.machine || set.key == NO_KEY)
        {
            return true;
        }

        // A Node is assumed to be off once it is deleted.
        let Some(host) = placements.nodes.get(&member.node) else {
            return true;
        };
        host.uid != member.node_uid || host.is_stopped || host.is_excluded_from_witnesses()
    }

    /// Whether there was a moment at or after `since` at which no lease renewed by witnesses was
    /// valid. The kernel extends no expired lease, so one such moment is enough.
    pub fn have_cleared(&self, since: Instant, now: Instant) -> bool {
        // At an earlier moment, a set other than these may have kept a lease valid.
        let since = since.max(self.changed_at).max(self.retired_leases_end);
        if since > now {
            return false;
        }

        let sets: Vec<QuietSpans> = self
            .sets
            .iter()
            .map(|set| self.collect_quiet_spans(set, now))
            .collect();

        // A quorum can begin only at `since`, or when a member falls quiet.
        let starts = sets.iter().flat_map(QuietSpans::starts);
        let mut moments = starts.filter(|start| *start > since).chain([since]);

        // Any one set can renew a lease, so all must be blocked at the same moment.
        moments.any(|moment| sets.iter().all(|set| set.has_blocking_quorum_at(moment)))
    }

    fn collect_quiet_spans(&self, set: &WitnessSet, now: Instant) -> QuietSpans {
        let members = set.members.iter();
        QuietSpans {
            spans: members
                .filter_map(|member| self.find_quiet_span(set, member, now))
                .collect(),
            blocking_quorum: blocking_quorum(set),
        }
    }

    /// The period in which no lease that this member vouched for was valid.
    fn find_quiet_span(
        &self,
        set: &WitnessSet,
        member: &Witness,
        now: Instant,
    ) -> Option<RangeInclusive<Instant>> {
        match self.find_evidence(set, member, now)? {
            Evidence::Agent(state) => {
                // It may have vouched since the last roll call that it has answered.
                let end = state.answered_roll_call?;
                Some(state.quiet_since + longest_lease(set)..=end)
            }
            Evidence::Gone(since) => Some(since + longest_lease(set)..=now),
        }
    }

    fn find_evidence(
        &self,
        set: &WitnessSet,
        member: &Witness,
        now: Instant,
    ) -> Option<Evidence<'_>> {
        let key = (set.generation, member.node.clone());
        let gone_since = self.gone_since.get(&key).copied();
        let Some(state) = self.witness_reports.get(&member.node) else {
            return gone_since.map(Evidence::Gone);
        };

        // Another boot knows nothing of the member's vouches, and an excluded agent may lie.
        if state.identity.boot != member.boot || self.excluded.contains(&member.node) {
            return gone_since.map(Evidence::Gone);
        }

        // An agent that still reports overrides an operator's mark that its Node is gone. An open
        // stream alone does not.
        if let Some(since) = gone_since
            && now > state.last_heartbeat + RESPONSE_TIMEOUT
        {
            return Some(Evidence::Gone(since.max(state.last_heartbeat)));
        }
        Some(Evidence::Agent(state))
    }

    /// When the last lease ends that a set has vouched for. `None` while a majority of it may vouch
    /// again.
    fn last_lease_end(&self, set: &WitnessSet, now: Instant) -> Option<Instant> {
        // A set without members has vouched for nothing.
        let Some(last_of_quorum) = blocking_quorum(set).checked_sub(1) else {
            return Some(now);
        };

        let lease = longest_lease(set);
        let mut ends = Vec::new();
        for member in &set.members {
            match self.find_evidence(set, member, now) {
                // A witness that knows a newer set never vouches in this one again.
                Some(Evidence::Agent(state)) if state.report.generation > set.generation => {
                    ends.push(state.generation_since.min(state.quiet_since) + lease);
                }
                Some(Evidence::Gone(since)) if now >= since + lease => ends.push(since + lease),
                _ => {}
            }
        }

        // Each lease needed a vouch from the blocking quorum that has stopped first.
        ends.sort_unstable();
        ends.get(last_of_quorum).copied()
    }

    pub fn has_stopping_member(&self, agents: &BTreeMap<Name, Agent>) -> bool {
        self.members()
            .any(|node| agents.get(node).is_some_and(Agent::is_stopping))
    }

    /// The row to propose, if it differs from the ledger's. Call [`WitnessSets::commit_proposal`]
    /// before the next proposal.
    ///
    /// `blank` has the lease, a new key, and the wall-clock time as a generation that is above
    /// those of lost sets.
    pub fn prepare_proposal(
        &mut self,
        agents: &BTreeMap<Name, Agent>,
        placements: &Placements,
        isolated: &BTreeSet<Name>,
        blank: &WitnessSet,
        now: Instant,
    ) -> Option<Witnesses> {
        if self.proposed.is_some() {
            return None;
        }
        // Once this cluster has written the row, the next leader cannot detect the restore.
        if self.has_unconfirmed_set {
            return None;
        }
        // The shutdown of a member waits for a set without it.
        let is_urgent = self.has_stopping_member(agents);
        if now < self.changed_at + CHANGE_INTERVAL_MIN && !is_urgent {
            return None;
        }

        // A new set would postpone the clearing of a lease by a roll call.
        let may_add = self.roll_call_needed_for.is_none() || is_urgent;
        // This cluster's first row must end with a set of its own: a reported one has no key.
        if !may_add && !self.are_own {
            return None;
        }

        let mut sets = self.retire_sets(now);
        if may_add && sets.len() < Witnesses::SETS_MAX {
            sets.extend(self.next_set(agents, placements, isolated, blank, now));
        }
        if sets == self.sets {
            return None;
        }

        debug!(
            previous = ?list_generations(&self.sets),
            next = ?list_generations(&sets),
            is_urgent,
            "changing the witness sets"
        );
        self.proposed = Some(sets.clone());
        Some(Witnesses {
            cluster: self.cluster,
            sets,
        })
    }

    /// Returns the sets that are not retired, and records when the leases of the others end.
    fn retire_sets(&mut self, now: Instant) -> Vec<WitnessSet> {
        let Some((current, earlier)) = self.sets.split_last() else {
            return Vec::new();
        };

        // A retired set leaves the ledger at once, because its members may not be there to answer
        // the next leader. That one waits for a whole lease anyway.
        let mut sets = Vec::new();
        for set in earlier {
            match self.last_lease_end(set, now) {
                Some(end) => self.retired_leases_end = self.retired_leases_end.max(end),
                None => sets.push(set.clone()),
            }
        }
        sets.push(current.clone());
        sets
    }

    pub fn commit_proposal(&mut self, now: Instant) {
        let Some(sets) = self.proposed.take() else {
            return;
        };

        self.sets = sets;
        self.are_own = true;
        self.changed_at = now;
        for state in self.witness_reports.values_mut() {
            state.has_config = false;
        }
    }

    /// The last proposal will never commit.
    pub fn withdraw_proposal(&mut self) {
        self.proposed = None;
    }

    pub fn members_to_poll(&self, now: Instant) -> impl Iterator<Item = &Name> {
        self.members()
            .filter(move |node| self.needs_poll(node, now))
    }

    fn needs_poll(&self, node: &Name, now: Instant) -> bool {
        let Some(needed_for) = self.roll_call_needed_for else {
            return false;
        };
        let Some(state) = self.witness_reports.get(node) else {
            return false;
        };
        if !state.is_open || state.pending_roll_call.is_some() {
            return false;
        }

        // An answer that has not cleared the moment may do so later, when the vouches have stopped.
        let is_stale = state
            .answered_roll_call
            .is_none_or(|sent| sent < needed_for || now >= sent + ROLL_CALL_INTERVAL_MIN);
        is_stale && self.members().any(|member| member == node)
    }

    pub fn has_unsent(&self, node: &Name, now: Instant) -> bool {
        let lacks_config = |state: &WitnessState| state.is_open && !state.has_config;
        (self.are_own && self.witness_reports.get(node).is_some_and(lacks_config))
            || self.needs_poll(node, now)
    }

    /// Adds the unsent witness configuration and any roll call to an order.
    pub fn fill_order(&mut self, node: &Name, order: &mut v1::NodeOrder, now: Instant) {
        let needs_poll = self.needs_poll(node, now);
        let is_retiring = self.sets.len() > 1 && self.depends_on(node);
        let state = self.witness_reports.get_mut(node);
        let Some(state) = state.filter(|state| state.is_open) else {
            return;
        };

        if needs_poll {
            debug!(%node, order = order.number, "sending a roll call to a witness");
            order.report_now = true;
            state.pending_roll_call = Some((order.number, now));
        }

        // The agents keep an earlier cluster's sets until this one has recorded its own.
        if !self.are_own || state.has_config {
            return;
        }
        let Some(current) = self.sets.last() else {
            return;
        };
        state.has_config = true;

        // Its report of the new generation retires the earlier sets.
        order.report_now |= is_retiring;

        let key_of = |member: &Witness| derive_key(&current.key, &member.node);
        let own = current
            .members
            .iter()
            .find(|member| member.node == *node && member.boot == state.identity.boot);
        order.witnesses = Some(v1::WitnessConfig {
            sets: self.sets.iter().map(to_message).collect(),
            keys: current
                .members
                .iter()
                .map(|member| (member.node.to_string(), derive_key(&key_of(member), node)))
                .collect(),
            own_key: own.map_or_default(key_of),
        });
    }

    /// The reason why no lease can be cleared, with the remedy. `None` if a blocking quorum of each
    /// set responds.
    pub fn failover_blocker(&self, now: Instant) -> Option<String> {
        let mut unresponsive = BTreeSet::new();
        for set in &self.sets {
            let failing: Vec<_> = set
                .members
                .iter()
                .filter(|member| !self.is_responsive(set, member, now))
                .collect();
            if set.members.len() - failing.len() < blocking_quorum(set) {
                unresponsive.extend(failing.into_iter().map(|member| &*member.node));
                continue;
            }

            // Enough members answer, but the set has a long lease, which only one Node claims.
            if self.has_unconfirmed_set
                && now > self.earliest_confirmation + VOUCHING_MAX
                && now < self.earliest_confirmation + longest_lease(set)
                && let Some(reporters) = self.reporters.get(&set.generation)
                && reporters.len() == 1
            {
                unresponsive.extend(reporters.iter().map(Name::as_str));
            }
        }
        if unresponsive.is_empty() {
            return None;
        }
        let nodes = Vec::from_iter(unresponsive).join(", ");

        // Nodes rarely fail all at once, and a fence of a running Node lets two Nodes use one IP.
        if !self.is_any_agent_reporting(now) {
            return Some(format!(
                "no agent reaches the leader, not even the witnesses {nodes}: check the agents' Pods and logs, the \
                 network to the replicas, and whether the Services replica-N were recreated"
            ));
        }

        Some(format!(
            "too few witnesses respond: if {nodes} will not return, power off and `holdfast node fence` each; for a \
             Node that stays up, stop its agent and run `kubectl label node NODE {NO_WITNESS_LABEL}=true`"
        ))
    }

    fn is_any_agent_reporting(&self, now: Instant) -> bool {
        let lease = self.sets.iter().map(longest_lease).max();
        let lease = lease.unwrap_or_default();
        self.witness_reports
            .values()
            .any(|agent| agent.is_open && now < agent.last_heartbeat + lease)
    }

    /// Whether a member would help to clear a lease that ended now.
    fn is_responsive(&self, set: &WitnessSet, member: &Witness, now: Instant) -> bool {
        match self.find_evidence(set, member, now) {
            None => false,
            Some(Evidence::Gone(_)) => true,
            Some(Evidence::Agent(state)) => {
                let is_reporting = state.is_open && now < state.last_heartbeat + longest_lease(set);
                let keeps_vouching = now >= state.last_quiet + longest_lease(set) + VOUCHING_MAX;
                let has_missed_roll_call = state
                    .pending_roll_call
                    .is_some_and(|(_, sent)| now > sent + RESPONSE_TIMEOUT);
                is_reporting && !keeps_vouching && !has_missed_roll_call
            }
        }
    }
}

/// The leader's evidence about a member.
enum Evidence<'a> {
    Agent(&'a WitnessState),
    Gone(Instant),
}

/// The smallest number of members that intersects every majority.
fn blocking_quorum(set: &WitnessSet) -> usize {
    set.members.len().div_ceil(2)
}

fn longest_lease(set: &WitnessSet) -> Duration {
    with_margin(Duration::from_millis(set.lease))
}

/// For the log, which must not have the sets' keys.
fn list_generations(sets: &[WitnessSet]) -> Vec<u64> {
    sets.iter().map(|set| set.generation).collect()
}
