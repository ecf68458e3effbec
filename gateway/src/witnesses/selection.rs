//! Chooses the members of the next witness set.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use holdfast_statemachine::Name;
use holdfast_statemachine::witness::{Witness, WitnessSet};

use super::bounds::MEMBERS_MIN;
use super::{RESPONSE_TIMEOUT, WitnessSets, WitnessState};
use crate::lease::{Agent, Identity};
use crate::placements::{Host, Placements};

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
        let fits = |members: &[Witness]| match current {
            Some(set) => self.are_own && set.members == members && set.lease == blank.lease,
            None => members.is_empty() && !self.needs_empty_set(placements, now),
        };
        let is_eligible =
            |it: &Witness| self.is_eligible(it, agents, placements) && !isolated.contains(&it.node);
        let eligible = self.choose_members(placements, is_eligible);
        if fits(&eligible) {
            return None;
        }
        // A member that is silent but not yet lost is no reason for a new set, but must not be in
        // one.
        let is_heard = |node: &Name| {
            let is_in_time = |it: &WitnessState| {
                now < it.last_heartbeat + RESPONSE_TIMEOUT
                    || agents.get(node).is_some_and(|it| !it.is_awake())
            };
            self.witness_reports
                .get(node)
                .is_some_and(|it| it.is_open && is_in_time(it))
        };
        let members = self.choose_members(placements, |it| is_eligible(it) && is_heard(&it.node));
        // After a stall of the leader all are silent, and the set would be empty.
        if members.len() < eligible.len() && !self.has_stopping_member(agents) {
            return None;
        }
        let generation = current
            .map_or(0, |it| it.generation.saturating_add(1))
            .max(blank.generation);
        (!fits(&members)).then_some(WitnessSet {
            generation,
            members,
            ..*blank
        })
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
                .is_some_and(|it| !it.is_excluded_from_witnesses())
        };
        let declines = |it: &WitnessState| !it.report.is_candidate;

        let declining = self
            .witness_reports
            .iter()
            .filter(|(node, it)| is_trusted(node) && declines(it));
        now >= self.earliest_confirmation && declining.count() >= MEMBERS_MIN
    }

    fn is_eligible(
        &self,
        it: &Witness,
        agents: &BTreeMap<Name, Agent>,
        placements: &Placements,
    ) -> bool {
        let is_candidate = |it: &WitnessState| it.report.is_candidate;
        let is_usable = |host: &Host| {
            host.uid == it.node_uid && !host.is_stopped && !host.is_excluded_from_witnesses()
        };
        agents
            .get(&it.node)
            .is_some_and(|agent| agent.is_active_in(&it.boot))
            && self.witness_reports.get(&it.node).is_none_or(is_candidate)
            && placements.nodes.get(&it.node).is_some_and(is_usable)
    }

    /// Keeps the current members that are still eligible, and fills up from the zones with the
    /// fewest members. A replica's Node is a member only if no other Node can be.
    fn choose_members(
        &self,
        placements: &Placements,
        serves: impl Fn(&Witness) -> bool,
    ) -> Vec<Witness> {
        let present = self.sets.last().into_iter().flat_map(|set| &set.members);
        let present: Vec<_> = present.filter(|it| serves(it)).collect();
        let has_replica = |it: &Witness| self.replica_nodes.contains(&it.node);
        let mut members: Vec<Witness> = present
            .iter()
            .copied()
            .filter(|it| !has_replica(it))
            .cloned()
            .collect();

        let zone = |it: &Witness| {
            placements
                .nodes
                .get(&it.node)
                .and_then(|host| host.labels.get(ZONE_LABEL))
        };
        while members.len() < WitnessSet::MEMBERS_MAX {
            let open = self.witness_reports.iter().filter(|(_, it)| it.is_open);
            let others = open.filter_map(|(node, it)| {
                let Identity { machine, boot } = it.identity.clone();
                Some(Witness {
                    node: node.clone(),
                    node_uid: placements.nodes.get(node)?.uid.clone(),
                    machine,
                    boot,
                })
            });

            let rank = |it: &Witness| {
                (
                    has_replica(it),
                    !present.contains(&it),
                    members
                        .iter()
                        .filter(|other| zone(other) == zone(it))
                        .count(),
                    it.node.clone(),
                )
            };
            let candidates = others
                .filter(&serves)
                .chain(present.iter().copied().cloned())
                .filter(|it| members.iter().all(|member| member.node != it.node));
            let Some(next) = candidates.min_by_key(rank) else {
                break;
            };
            members.push(next);
        }

        // The same members in another order would be a new set.
        members.sort_by_key(|it| {
            present
                .iter()
                .position(|old| *old == it)
                .unwrap_or(usize::MAX)
        });
        if members.len() < MEMBERS_MIN {
            Vec::new()
        } else {
            members
        }
    }
}
