//! Chooses the members of the next witness set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use holdfast_statemachine::Name;
use holdfast_statemachine::witness::{Witness, WitnessSet};

use super::bounds::MEMBERS_MIN;
use super::{RESPONSE_TIMEOUT, WitnessSets};
use crate::lease::{Agent, Identity};
use crate::placements::Placements;

const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

impl WitnessSets {
    /// The next set, if the current one must be replaced.
    pub(super) fn next_set(
        &self,
        agents: &BTreeMap<Name, Agent>,
        placements: &Placements,
        isolated: &BTreeSet<Name>,
        blank: &WitnessSet,
        now: Instant,
    ) -> Option<WitnessSet> {
        let current = self.sets.last();
        let is_unchanged = |members: &[Witness]| match current {
            Some(set) => self.are_own && set.members == members && set.lease == blank.lease,
            None => members.is_empty() && !self.needs_empty_set(placements, now),
        };
        let is_eligible = |witness: &Witness| {
            self.is_eligible(witness, agents, placements) && !isolated.contains(&witness.node)
        };

        // A member that is silent but not yet lost is no reason for a new set.
        let eligible = self.choose_members(placements, is_eligible);
        if is_unchanged(&eligible) {
            return None;
        }

        // It must not be in a new one, because it may never answer a roll call.
        let members = self.choose_members(placements, |witness| {
            is_eligible(witness) && self.is_reporting(&witness.node, agents, now)
        });
        // After a stall of the leader all are silent, and the set would be empty.
        if members.len() < eligible.len() && !self.has_stopping_member(agents) {
            return None;
        }
        if is_unchanged(&members) {
            return None;
        }

        // An agent ignores a generation below the one that it has.
        let generation = current
            .map_or(0, |set| set.generation.saturating_add(1))
            .max(blank.generation);
        Some(WitnessSet {
            generation,
            members,
            ..*blank
        })
    }

    fn is_reporting(&self, node: &Name, agents: &BTreeMap<Name, Agent>, now: Instant) -> bool {
        let Some(state) = self.witness_reports.get(node) else {
            return false;
        };

        // An idle agent is not expected to report that often.
        let is_in_time = now < state.last_heartbeat + RESPONSE_TIMEOUT
            || agents.get(node).is_some_and(|agent| !agent.is_awake());
        state.is_open && is_in_time
    }

    /// Whether to record a first set although it has no members. Only a recorded set lets a leader
    /// detect a restore.
    ///
    /// The leader then stops learning an earlier cluster's sets, so it hears as many agents as for
    /// any other set, and gives the rest a lease's time to report theirs.
    fn needs_empty_set(&self, placements: &Placements, now: Instant) -> bool {
        let is_trusted = |node: &Name| {
            placements
                .nodes
                .get(node)
                .is_some_and(|host| !host.is_excluded_from_witnesses())
        };

        let declining = self
            .witness_reports
            .iter()
            .filter(|(node, state)| is_trusted(node) && !state.report.is_candidate);
        now >= self.earliest_confirmation && declining.count() >= MEMBERS_MIN
    }

    fn is_eligible(
        &self,
        witness: &Witness,
        agents: &BTreeMap<Name, Agent>,
        placements: &Placements,
    ) -> bool {
        // Only this boot can vouch, and the leader must notice when it ends.
        let agent = agents.get(&witness.node);
        if !agent.is_some_and(|agent| agent.is_active_in(&witness.boot)) {
            return false;
        }

        // Its agent does not run with `--lease-without-quorum=witnesses`.
        if let Some(state) = self.witness_reports.get(&witness.node)
            && !state.report.is_candidate
        {
            return false;
        }

        // Otherwise it would count as gone from the start.
        placements.nodes.get(&witness.node).is_some_and(|host| {
            host.uid == witness.node_uid && !host.is_stopped && !host.is_excluded_from_witnesses()
        })
    }

    /// Keeps the current members that are still eligible, and fills up from the zones with the
    /// fewest members. A replica's Node is a member only if no other Node can be.
    fn choose_members(
        &self,
        placements: &Placements,
        serves: impl Fn(&Witness) -> bool,
    ) -> Vec<Witness> {
        let present = self.sets.last().into_iter().flat_map(|set| &set.members);
        let present: Vec<_> = present.filter(|witness| serves(witness)).collect();
        let has_replica = |witness: &Witness| self.replica_nodes.contains(&witness.node);
        let mut members: Vec<Witness> = present
            .iter()
            .copied()
            .filter(|witness| !has_replica(witness))
            .cloned()
            .collect();

        let zone = |witness: &Witness| {
            placements
                .nodes
                .get(&witness.node)
                .and_then(|host| host.labels.get(ZONE_LABEL))
        };
        while members.len() < WitnessSet::MEMBERS_MAX {
            let open = self
                .witness_reports
                .iter()
                .filter(|(_, state)| state.is_open);
            let others = open.filter_map(|(node, state)| {
                let Identity { machine, boot } = state.identity.clone();
                Some(Witness {
                    node: node.clone(),
                    node_uid: placements.nodes.get(node)?.uid.clone(),
                    machine,
                    boot,
                })
            });

            let rank = |witness: &Witness| {
                (
                    has_replica(witness),
                    !present.contains(&witness),
                    members
                        .iter()
                        .filter(|other| zone(other) == zone(witness))
                        .count(),
                    witness.node.clone(),
                )
            };
            let candidates = others
                .filter(&serves)
                .chain(present.iter().copied().cloned())
                .filter(|witness| members.iter().all(|member| member.node != witness.node));
            let Some(next) = candidates.min_by_key(rank) else {
                break;
            };
            members.push(next);
        }

        // A lone witness would keep its own IPs forever if it were cut off.
        if members.len() < MEMBERS_MIN {
            return Vec::new();
        }

        // The same members in another order would be a new set.
        members.sort_by_key(|witness| {
            present
                .iter()
                .position(|old| *old == witness)
                .unwrap_or(usize::MAX)
        });
        members
    }
}
