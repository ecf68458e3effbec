//! The leader's side of the witness protocol: it selects the witnesses, and polls them before it
//! declares a Node lost.
//!
//! Any majority of a witness set can renew a lease. The leader therefore needs answers from a
//! *blocking quorum*, which intersects every majority. `gateway/FENCING.md` has the safety argument.
//! No clock and no I/O.

mod bounds;
mod messages;
mod selection;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use holdfast_api::gateway::derive_key;
use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};

use self::messages::{NO_KEY, from_message, to_message};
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
        let are_own = recorded.is_some_and(|it| it.cluster == cluster);
        WitnessSets {
            cluster,
            sets: recorded.map_or_default(|it| it.sets.clone()),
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
            .is_some_and(|set| set.members.iter().any(|it| it.node == *node))
    }

    pub fn members(&self) -> impl Iterator<Item = &Name> {
        self.sets
            .iter()
            .flat_map(|set| &set.members)
            .map(|it| &it.node)
    }

    /// Whether a failover may depend on this Node's answer, now or once the pending proposal
    /// commits.
    pub fn depends_on(&self, node: &Name) -> bool {
        self.sets
            .iter()
            .chain(self.proposed.iter().flatten())
            .flat_map(|set| &set.members)
            .any(|it| it.node == *node)
    }

    /// Records a running agent's identity, which proves that earlier boots of its machine have
    /// ended.
    pub fn record_identity(&mut self, node: &Name, identity: &Identity) {
        self.identities.insert(node.clone(), identity.clone());
    }

    pub fn close_stream(&mut self, node: &Name) {
        self.witness_reports
            .entry(node.clone())
            .and_modify(|it| it.is_open = false);
    }

    pub fn forget_deleted_nodes(&mut self, placements: &Placements) {
        self.witness_reports
            .retain(|node, it| it.is_open || placements.nodes.contains_key(node));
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

        let Some(it) = self.witness_reports.get_mut(node).filter(|it| it.is_open) else {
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

        let has_vouched = it.report.vouches != report.vouches;
        let has_moved_on = it.report.generation != report.generation;
        it.quiet_since = if has_vouched { now } else { it.quiet_since };
        it.generation_since = if has_moved_on {
            now
        } else {
            it.generation_since
        };
        it.last_quiet = if now >= it.quiet_since + longest {
            now
        } else {
            it.last_quiet
        };

        it.answered_roll_call = it
            .pending_roll_call
            .take_if(|(number, _)| report.received >= *number)
            .map(|(_, at)| at)
            .or(it.answered_roll_call);

        it.report = report;
        it.last_heartbeat = now;
    }

    /// Adds the sets that an agent has from before this cluster.
    fn learn_sets(&mut self, node: &Name, reported: Vec<WitnessSet>, now: Instant) {
        let Some(newest) = reported.iter().map(|it| it.generation).max() else {
            return;
        };
        if self.are_own || self.proposed.is_some() {
            return;
        }
        // The members of a backup's set may have left long ago. If it is still in use, agents
        // report it.
        self.sets
            .retain(|it| it.key == NO_KEY || it.generation > newest);
        for set in reported {
            if self.sets.iter().all(|it| it.generation != set.generation) {
                if self.sets.len() + 1 >= Witnesses::SETS_MAX {
                    continue;
                }
                self.sets.push(set.clone());
                self.changed_at = now;
                self.has_unconfirmed_set = true;
            }
            self.reporters
                .entry(set.generation)
                .or_default()
                .insert(node.clone());
        }
        self.sets.sort_by_key(|it| it.generation);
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

        let is_gone = |set: &WitnessSet, member: &Witness| {
            // Another machine may be a clone that runs beside the member. But a reported set may
            // also name machines that were reinstalled since, or never existed.
            let is_successor = |it: &Identity| {
                it.boot != member.boot && (it.machine == member.machine || set.key == NO_KEY)
            };
            let host = placements.nodes.get(&member.node);
            self.identities.get(&member.node).is_some_and(is_successor)
                || host.is_none_or(|host| {
                    host.uid != member.node_uid
                        || host.is_stopped
                        || host.is_excluded_from_witnesses()
                })
        };

        let members = self
            .sets
            .iter()
            .flat_map(|set| set.members.iter().map(move |member| (set, member)));
        let gone = members
            .filter(|(set, it)| is_gone(set, it))
            .map(|(set, it)| (set.generation, it.node.clone()));
        self.gone_since = gone
            .map(|key| {
                (
                    key.clone(),
                    self.gone_since.get(&key).copied().unwrap_or(now),
                )
            })
            .collect();

        self.excluded = self
            .members()
            .filter(|node| is_excluded(node))
            .cloned()
            .collect();

        let earliest_confirmation = self.changed_at.max(granted_end);
        self.earliest_confirmation = earliest_confirmation;
        // Only an agent can report a set that is newer than the backup.
        let is_cleared = self.has_unconfirmed_set
            && !self.witness_reports.is_empty()
            && self.have_cleared(earliest_confirmation, now);
        self.has_unconfirmed_set &= !is_cleared;

        let doubted = (self.has_unconfirmed_set && now >= earliest_confirmation)
            .then_some(earliest_confirmation);
        self.roll_call_needed_for = overdue.max(doubted).map(|it| it.max(self.changed_at));
        is_cleared
    }

    /// Whether there was a moment at or after `since` at which no lease renewed by witnesses was
    /// valid.
    pub fn have_cleared(&self, since: Instant, now: Instant) -> bool {
        let since = since.max(self.changed_at).max(self.retired_leases_end);
        let spans = |set: &WitnessSet| {
            set.members
                .iter()
                .filter_map(|it| self.vouch_free_span(set, it, now))
                .collect()
        };
        let spans: Vec<Vec<_>> = self.sets.iter().map(spans).collect();
        let is_clear = |moment: Instant| {
            let quiet = |spans: &Vec<RangeInclusive<Instant>>| {
                spans.iter().filter(|it| it.contains(&moment)).count()
            };
            self.sets
                .iter()
                .zip(&spans)
                .all(|(set, spans)| quiet(spans) >= blocking_quorum(set))
        };
        since <= now
            && spans
                .iter()
                .flatten()
                .map(|span| since.max(*span.start()))
                .chain([since])
                .any(is_clear)
    }

    /// The period in which no lease that this member vouched for was valid.
    fn vouch_free_span(
        &self,
        set: &WitnessSet,
        member: &Witness,
        now: Instant,
    ) -> Option<RangeInclusive<Instant>> {
        match self.find_evidence(set, member, now)? {
            Evidence::Agent(it) => {
                Some(it.quiet_since + longest_lease(set)..=it.answered_roll_call?)
            }
            Evidence::Gone(since) => Some(since + longest_lease(set)..=now),
        }
    }

    /// An agent that still reports overrides an operator's mark that its Node is gone. An open
    /// stream alone does not.
    fn find_evidence(
        &self,
        set: &WitnessSet,
        member: &Witness,
        now: Instant,
    ) -> Option<Evidence<'_>> {
        let witness_state = self
            .witness_reports
            .get(&member.node)
            .filter(|it| it.identity.boot == member.boot);
        let witness_state = witness_state.filter(|_| !self.excluded.contains(&member.node));
        let gone = self.gone_since.get(&(set.generation, member.node.clone()));
        let last_heartbeat = witness_state.map(|it| it.last_heartbeat);
        let gone = gone.filter(|_| last_heartbeat.is_none_or(|at| now > at + RESPONSE_TIMEOUT));
        gone.map(|since| Evidence::Gone(last_heartbeat.unwrap_or(*since).max(*since)))
            .or(witness_state.map(Evidence::Agent))
    }

    /// When the last lease ends that a set has vouched for. `None` while a majority of it may vouch
    /// again.
    fn last_lease_end(&self, set: &WitnessSet, now: Instant) -> Option<Instant> {
        let last_vouches =
            set.members
                .iter()
                .filter_map(|member| match self.find_evidence(set, member, now)? {
                    Evidence::Agent(it) => {
                        let has_left = it.report.generation > set.generation;
                        has_left.then_some(it.generation_since.min(it.quiet_since))
                    }
                    Evidence::Gone(since) => (now >= since + longest_lease(set)).then_some(since),
                });
        let mut ends: Vec<_> = last_vouches.map(|at| at + longest_lease(set)).collect();
        ends.sort_unstable();
        blocking_quorum(set)
            .checked_sub(1)
            .map_or(Some(now), |last| ends.get(last).copied())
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
        let is_urgent = self.has_stopping_member(agents);
        if self.proposed.is_some()
            || self.has_unconfirmed_set
            || (now < self.changed_at + CHANGE_INTERVAL_MIN && !is_urgent)
        {
            return None;
        }
        // A new set would postpone the clearing of a lease by a roll call.
        let may_add = self.roll_call_needed_for.is_none() || is_urgent;
        if !may_add && !self.are_own {
            return None;
        }
        let (current, earlier) = self
            .sets
            .split_last()
            .map_or((None, &[][..]), |(last, rest)| (Some(last), rest));
        // A retired set leaves the ledger at once, because its members may not be there to answer
        // the next leader. That one waits for a whole lease anyway.
        let mut sets = Vec::new();
        for set in earlier {
            match self.last_lease_end(set, now) {
                Some(end) => self.retired_leases_end = self.retired_leases_end.max(end),
                None => sets.push(set.clone()),
            }
        }
        sets.extend(current.cloned());
        if may_add && sets.len() < Witnesses::SETS_MAX {
            sets.extend(self.next_set(agents, placements, isolated, blank, now));
        }
        self.proposed = Some(sets).filter(|sets| *sets != self.sets);
        Some(Witnesses {
            cluster: self.cluster,
            sets: self.proposed.clone()?,
        })
    }

    pub fn commit_proposal(&mut self, now: Instant) {
        if let Some(sets) = self.proposed.take() {
            self.sets = sets;
            self.are_own = true;
            self.changed_at = now;
            self.witness_reports
                .values_mut()
                .for_each(|it| it.has_config = false);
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
        self.roll_call_needed_for
            .zip(self.witness_reports.get(node))
            .is_some_and(|(needed, it)| {
                let is_stale = it
                    .answered_roll_call
                    .is_none_or(|at| at < needed || now >= at + ROLL_CALL_INTERVAL_MIN);
                let is_member = || self.members().any(|it| it == node);
                it.is_open && it.pending_roll_call.is_none() && is_stale && is_member()
            })
    }

    pub fn has_unsent(&self, node: &Name, now: Instant) -> bool {
        let lacks_config = |it: &WitnessState| it.is_open && !it.has_config;
        (self.are_own && self.witness_reports.get(node).is_some_and(lacks_config))
            || self.needs_poll(node, now)
    }

    /// Adds the unsent witness configuration and any roll call to an order.
    pub fn fill_order(&mut self, node: &Name, order: &mut v1::NodeOrder, now: Instant) {
        let is_to_call = self.needs_poll(node, now);
        order.report_now |= is_to_call;
        let is_retiring = self.sets.len() > 1 && self.depends_on(node);
        let Some(it) = self.witness_reports.get_mut(node).filter(|it| it.is_open) else {
            return;
        };
        it.pending_roll_call = it
            .pending_roll_call
            .or(is_to_call.then_some((order.number, now)));
        if let Some(current) = self.sets.last().filter(|_| self.are_own)
            && !std::mem::replace(&mut it.has_config, true)
        {
            // Its report of the new generation retires the earlier sets.
            order.report_now |= is_retiring;
            let key_of = |member: &Witness| derive_key(&current.key, &member.node);
            let own = current
                .members
                .iter()
                .find(|member| member.node == *node && member.boot == it.identity.boot);
            order.witnesses = Some(v1::WitnessConfig {
                sets: self.sets.iter().map(to_message).collect(),
                keys: current
                    .members
                    .iter()
                    .map(|it| (it.node.to_string(), derive_key(&key_of(it), node)))
                    .collect(),
                own_key: own.map_or_default(key_of),
            });
        }
    }

    /// The reason why no lease can be cleared, with the remedy. `None` if a blocking quorum of each
    /// set responds.
    pub fn failover_blocker(&self, now: Instant) -> Option<String> {
        let mut unresponsive = BTreeSet::new();
        for set in &self.sets {
            let failing: Vec<_> = set
                .members
                .iter()
                .filter(|it| !self.is_responsive(set, it, now))
                .collect();
            if set.members.len() - failing.len() < blocking_quorum(set) {
                unresponsive.extend(failing.into_iter().map(|it| &*it.node));
            } else if self.has_unconfirmed_set && now > self.earliest_confirmation + VOUCHING_MAX {
                // Enough members answer, but the set has a long lease, which only one Node claims.
                let reporters = self
                    .reporters
                    .get(&set.generation)
                    .filter(|all| all.len() == 1);
                let is_long = now < self.earliest_confirmation + longest_lease(set);
                unresponsive.extend(
                    reporters
                        .into_iter()
                        .flatten()
                        .filter(|_| is_long)
                        .map(Name::as_str),
                );
            }
        }
        let nodes = Some(Vec::from_iter(unresponsive))
            .filter(|it| !it.is_empty())?
            .join(", ");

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
            Some(Evidence::Agent(it)) => {
                it.is_open
                    && now < it.last_heartbeat + longest_lease(set)
                    && now < it.last_quiet + longest_lease(set) + VOUCHING_MAX
                    && it
                        .pending_roll_call
                        .is_none_or(|(_, at)| now <= at + RESPONSE_TIMEOUT)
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
