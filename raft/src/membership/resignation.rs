//! An unfit leader hands over to a fitter voter. Nothing here waits for openraft or the disk.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;

use super::transfer::LeadershipTransfer;
use crate::fitness::{Follower, Handover, LeaderInputs, Problem};
use crate::network::members::matched_index;
use crate::snapshot::SnapshotTransfers;
use crate::storage::applied::Applied;
use crate::types::{NodeId, Vote};

/// Resignations for one problem back off within this period, unless the replica is stuck. That
/// bounds the harm of a fault that only looks like the leader's.
const RESIGNATION_PERIOD: Duration = Duration::from_mins(15);
/// The least time between the second and the third. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(30);

/// Keeps the leader's inputs to its fitness up to date, and acts on the result.
pub(crate) struct Resignation {
    pub(crate) transfer: LeadershipTransfer,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) snapshots: Arc<SnapshotTransfers>,
    pub(crate) interval: Duration,
}

impl Resignation {
    pub(crate) async fn run(self) {
        let mut resignations = Vec::new();
        while let Some(vote) = self.transfer.leadership.wait_for_own_vote().await {
            // This paces the retries of a resignation that has failed.
            tokio::time::sleep(self.interval).await;

            let handover = self.wait_for_handover(vote, &mut resignations).await;
            let why = self.transfer.fitness.assess().describe_problem();
            self.transfer.fitness.set_leader_inputs(None);
            let Some(handover) = handover else { continue };

            resignations.push((handover.problem.name(), Instant::now()));
            self.transfer.fitness.resignations.inc();
            let outcome = self.transfer.resign_for(handover.successor, vote).await;

            // Only now, because standard error may be what is stuck.
            tracing::warn!(why, "resigned, because this replica is unfit to lead");
            if let Err(error) = outcome {
                tracing::info!(%error, "this replica has not heard of its successor yet");
            }
        }
    }

    /// Returns a handover once it is due, or `None` when this replica no longer has this vote.
    async fn wait_for_handover(
        &self,
        vote: Vote,
        resignations: &mut Vec<(&'static str, Instant)>,
    ) -> Option<Handover> {
        let fitness = &self.transfer.fitness;
        let elected = Instant::now();
        let mut last_progress = None;
        // These two count rounds and not time, so that a pause of the machine is no evidence.
        let mut uncommitted = Duration::ZERO;
        let mut confirmations = Confirmations::default();

        while self.transfer.leadership.find_own_vote() == Some(vote) {
            let applied = self.applied.borrow().index();
            let last_log = self.transfer.raft.metrics().borrow_watched().last_log_index;
            let progress = Some((applied, self.read_replication_progress()));
            if progress != last_progress || applied >= last_log {
                uncommitted = Duration::ZERO;
            }
            last_progress = progress;
            fitness.set_leader_inputs(Some(self.read_inputs(elected.elapsed(), uncommitted)));

            resignations.retain(|(_, at)| at.elapsed() < RESIGNATION_PERIOD);
            let mut handovers = fitness.assess().handovers;
            handovers.retain(|handover| may_resign(handover.problem, resignations));
            if let Some(due) = confirmations.count_round(&handovers, self.interval) {
                return Some(due);
            }

            tokio::time::sleep(self.interval).await;
            uncommitted += self.interval;
        }
        None
    }

    /// A value that changes whenever a voter gets more entries, or more of a snapshot.
    fn read_replication_progress(&self) -> Vec<impl PartialEq + use<>> {
        let voters = self.transfer.members.voters();
        let metrics = self.transfer.raft.metrics();
        let metrics = metrics.borrow_watched();

        let others = voters.into_iter().filter(|node| *node != metrics.id);
        others
            .map(|node| {
                (
                    matched_index(&metrics, node),
                    self.snapshots.find_progress(node),
                )
            })
            .collect()
    }

    fn read_inputs(&self, tenure: Duration, uncommitted: Duration) -> LeaderInputs {
        let voters = self.transfer.members.next_voters();
        let metrics = self.transfer.raft.metrics().borrow_watched().clone();
        // A leader that is stuck from its election on knows nothing of the others' logs.
        let applied = metrics
            .last_applied
            .filter(|id| id.leader_id.term == metrics.current_term)
            .map(|id| id.index);

        let read_follower = |node| {
            Some(Follower {
                node,
                is_caught_up: matched_index(&metrics, node) >= applied,
                has_all_entries: matched_index(&metrics, node) >= metrics.last_log_index,
                vitals: self.transfer.fitness.find_peer(node)?,
            })
        };
        let mut followers: Vec<Follower> =
            voters.iter().copied().filter_map(read_follower).collect();
        followers.sort_by_key(|follower| Reverse(matched_index(&metrics, follower.node)));

        LeaderInputs {
            tenure,
            uncommitted,
            quorum: voters.len() / 2 + 1,
            followers,
        }
    }
}

/// For how long each successor has been the answer to each problem, without a break.
#[derive(Default)]
struct Confirmations(BTreeMap<(&'static str, NodeId), Duration>);

impl Confirmations {
    /// Returns the first handover that is due.
    fn count_round(&mut self, handovers: &[Handover], interval: Duration) -> Option<Handover> {
        let earlier = std::mem::take(&mut self.0);
        for handover in handovers {
            let key = (handover.problem.name(), handover.successor);
            let confirmed = earlier.get(&key).copied().unwrap_or_default();
            if confirmed >= handover.after && handover.is_caught_up {
                return Some(*handover);
            }
            self.0.insert(key, confirmed + interval);
        }
        None
    }
}

fn may_resign(problem: Problem, resignations: &[(&'static str, Instant)]) -> bool {
    let earlier = resignations
        .iter()
        .filter(|(name, _)| *name == problem.name());
    let mut repeated = (0..).zip(earlier.skip(1));
    matches!(problem, Problem::Stuck(_))
        || repeated.all(|(doublings, (_, at))| at.elapsed() >= BACKOFF_MIN * (1 << doublings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_successor_and_problem_is_confirmed_by_itself() {
        let second = Duration::from_secs(1);
        let plan = |problem, successor| Handover {
            problem,
            successor,
            is_caught_up: true,
            after: second * 2,
        };
        let one = plan(Problem::NoAgents, 1);
        let other = plan(Problem::NoAgents, 2);
        let uncallable = plan(Problem::Uncallable, 2);

        let mut confirmations = Confirmations::default();
        for handover in [one, one, other, other, uncallable, uncallable, one, one] {
            assert_eq!(confirmations.count_round(&[handover], second), None);
        }
        assert_eq!(confirmations.count_round(&[other, one], second), Some(one));
    }
}
