//! Decides which member the leader replaces by itself. There is no I/O and no clock here.
//!
//! A replacement cannot lose an acknowledged write, whenever it happens: see `raft/REPLICATION.md`.
//! The grace period only keeps a flapping replica from causing one membership change after another.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::types::NodeId;

/// The state of the replica at a member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// The member answers, or something that only an operator can judge.
    Present,
    /// Nothing answers.
    Unreachable,
    /// The replica with this ID has the member's name, and is empty or half-way through a
    /// replacement.
    Successor(NodeId),
}

/// The work that is due.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The one member to replace now.
    pub(crate) replace: Option<(String, NodeId)>,
    /// The members that have not answered for the grace period, by name.
    pub(crate) unreachable: Vec<String>,
}

/// Remembers since when each member has been in its present state.
pub(crate) struct RepairPlanner {
    grace: Duration,
    since: BTreeMap<String, (Observation, Instant)>,
}

impl RepairPlanner {
    pub(crate) fn new(grace: Duration) -> RepairPlanner {
        RepairPlanner {
            grace,
            since: BTreeMap::new(),
        }
    }

    /// Takes the observations of all other members. A replica that does not lead has none, which
    /// restarts all timers.
    pub(crate) fn plan(
        &mut self,
        observations: BTreeMap<String, Observation>,
        now: Instant,
    ) -> Plan {
        self.since
            .retain(|name, (earlier, _)| observations.get(name) == Some(earlier));
        for (name, observation) in observations {
            self.since.entry(name).or_insert((observation, now));
        }

        let mut plan = Plan::default();
        let lasting = self
            .since
            .iter_mut()
            .filter(|(_, (_, since))| now.duration_since(*since) >= self.grace);
        for (name, (observation, since)) in lasting {
            match *observation {
                Observation::Unreachable => plan.unreachable.push(name.clone()),
                Observation::Successor(node) if plan.replace.is_none() => {
                    plan.replace = Some((name.clone(), node));
                    // If it fails, the next attempt waits, and another member gets its turn.
                    *since = now;
                }
                Observation::Successor(_) | Observation::Present => {}
            }
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::Observation::{Present, Successor, Unreachable};
    use super::*;

    const GRACE: Duration = Duration::from_secs(10);

    /// The plans for observations of `b` and `c` that are made five seconds apart.
    fn plans(rounds: &[&[Observation]]) -> Vec<Plan> {
        let mut planner = RepairPlanner::new(GRACE);
        let start = Instant::now();
        let plan = |(round, observed): (u32, &&[Observation])| {
            let observations = ["b", "c"]
                .map(str::to_owned)
                .into_iter()
                .zip(observed.iter().copied())
                .collect();
            planner.plan(observations, start + GRACE / 2 * round)
        };
        (0..).zip(rounds).map(plan).collect()
    }

    fn replaced(rounds: &[&[Observation]]) -> Vec<Option<NodeId>> {
        plans(rounds)
            .into_iter()
            .map(|plan| plan.replace.map(|(_, node)| node))
            .collect()
    }

    #[test]
    fn successors_are_chosen_one_at_a_time_after_the_grace_period() {
        let both: &[Observation] = &[Successor(2), Successor(3)];
        assert_eq!(
            replaced(&[both, both, both, both]),
            [None, None, Some(2), Some(3)]
        );
    }

    #[test]
    fn any_change_restarts_the_grace_period() {
        let empty: &[Observation] = &[Successor(2)];
        for between in [&[Present][..], &[Unreachable], &[Successor(9)], &[]] {
            assert_eq!(
                replaced(&[empty, between, empty, empty, empty]),
                [None, None, None, None, Some(2)]
            );
        }
    }

    #[test]
    fn an_unreachable_member_is_reported_and_never_replaced() {
        let silent: &[Observation] = &[Present, Unreachable];
        let plans = plans(&[silent, silent, silent]);

        assert_eq!(plans[1], Plan::default());
        assert_eq!(
            plans[2],
            Plan {
                replace: None,
                unreachable: vec!["c".to_owned()]
            }
        );
    }
}
