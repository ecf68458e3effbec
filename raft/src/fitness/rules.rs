//! Decides whether a replica is fit to lead. There is no I/O and no clock here.
//!
//! A problem alone changes nothing. A replica gives way only to one that shows that it lacks the
//! problem, so trouble that all replicas share moves no leadership.

use std::cmp::Reverse;
use std::time::Duration;

use holdfast_api::raft::v1::Vitals;
use holdfast_statemachine::store::Operation;

use crate::time::deadline::millis;
use crate::types::NodeId;

/// A disk access that takes this long is not expected to end.
const HUNG_AFTER: Duration = Duration::from_mins(1);

// These limits are in units of `Inputs::unit`.
const SLOW_AFTER: u64 = 1;
const STUCK_AFTER: u64 = 3;
const UNCOMMITTED_AFTER: u64 = 5;
const UNCALLABLE_AFTER: u64 = 5;
const API_SERVER_LOST_AFTER: u64 = 8;
/// Well below the limit above, so that the replicas need not notice an outage at the same moment.
const API_SERVER_REACHED_WITHIN: u64 = 5;
/// For this long after an election, the agents may still count for the previous leader.
const AGENTS_MOVE_WITHIN: u64 = 12;
/// The most that one delay in the past counts against the successor of a stuck leader.
const SINGLE_DELAY_MAX: u64 = 2;
/// With slower syncs, a change of leader may take more than 30 units.
const ELECTION_SYNC_MAX: u64 = 3;

/// A delay is a pattern once it has occurred this often.
const REPEATS: usize = 3;
/// A successor must be this many times faster than the replica that it relieves.
const SPEED_FACTOR: u64 = 4;

/// What a replica knows of its own progress.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// The minimum election timeout, and at least a second.
    pub(super) unit: Duration,
    /// The operations in progress and their ages, the oldest first.
    pub(super) running: Vec<(Operation, Duration)>,
    pub(super) delays: Vec<(Operation, Duration)>,
    /// How long a sync of the log usually takes.
    pub(super) log_sync: Duration,
    pub(super) api_server_silence: Option<Duration>,
    /// Whether that silence has lasted since the start.
    pub(super) awaits_api_server: bool,
    pub(super) leader_silence: Duration,
    pub(super) agents: u64,
    /// `None` unless this replica is elected.
    pub(super) leader: Option<LeaderInputs>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderInputs {
    /// The time since the election.
    pub(crate) tenure: Duration,
    /// For how long entries have waited while none was applied, and no voter received anything new.
    pub(crate) uncommitted: Duration,
    pub(crate) quorum: usize,
    /// The other voters that have just responded, the most advanced first.
    pub(crate) followers: Vec<Follower>,
}

#[derive(Clone, Debug)]
pub(crate) struct Follower {
    pub(crate) node: NodeId,
    /// Whether its log has all that the leader has applied.
    pub(crate) is_caught_up: bool,
    /// Whether it also has the entries that wait for their commit.
    pub(crate) has_all_entries: bool,
    pub(crate) vitals: Vitals,
}

/// Why a replica is unfit, the worst first. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Problem {
    Stuck(u64),
    Uncommitted(u64),
    Uncallable,
    NoApiServer(u64),
    NoAgents,
    Slow(u64),
}

impl Problem {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Problem::Stuck(_) => "stuck",
            Problem::Uncommitted(_) => "uncommitted",
            Problem::Uncallable => "no-peers",
            Problem::NoApiServer(_) => "no-api-server",
            Problem::NoAgents => "no-agents",
            Problem::Slow(_) => "slow",
        }
    }

    /// `operation` is the one that is stuck or slow, if that is known.
    pub(crate) fn describe(self, operation: Option<Operation>) -> String {
        let operation = operation.map_or("disk access or apply", Operation::name);
        match self {
            Problem::Stuck(age) => format!("its {operation} has been stuck for {} s", age / 1_000),
            Problem::Uncommitted(age) => {
                format!("its entries have waited {} s for a commit", age / 1_000)
            }
            Problem::Uncallable => "its followers cannot connect to it".to_owned(),
            Problem::NoApiServer(age) => {
                format!(
                    "its requests to the API server have failed for {} s",
                    age / 1_000
                )
            }
            Problem::NoAgents => "most agents reach only other replicas".to_owned(),
            Problem::Slow(took) => format!("its {operation} repeatedly takes {took} ms or more"),
        }
    }
}

/// A reason for the leader to resign, and who should follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Handover {
    pub(crate) problem: Problem,
    pub(crate) successor: NodeId,
    /// Under load, a follower is caught up at one moment and not at the next.
    pub(crate) is_caught_up: bool,
    /// How long the reason must last before the leader acts.
    pub(crate) after: Duration,
}

/// Whether a replica is fit to lead, at one moment.
#[derive(Clone, Debug)]
pub struct Fitness {
    unit_ms: u64,
    pub(crate) vitals: Vitals,
    /// The worst first.
    problems: Vec<Problem>,
    /// The operation that is stuck, or else slow.
    operation: Option<Operation>,
    hung: Option<(Operation, Duration)>,
    /// The worst problem first, and for each the best successor first.
    pub(crate) handovers: Vec<Handover>,
}

/// Makes the one assessment that elections, probes, metrics and the status all use.
pub(super) fn assess(inputs: &Inputs) -> Fitness {
    let unit_ms = millis(inputs.unit);
    let blocking = || {
        inputs
            .running
            .iter()
            .filter(|(operation, _)| operation.blocks_requests())
    };
    let mut delays = inputs.delays.clone();
    delays.sort_by_key(|(_, took)| Reverse(*took));
    let repeated = delays.get(REPEATS - 1);

    let to_millis =
        |timed: Option<&(Operation, Duration)>| timed.map_or(0, |(_, time)| millis(*time));
    let mut vitals = Vitals {
        oldest_operation_ms: to_millis(blocking().next()),
        longest_delay_ms: to_millis(delays.first()),
        repeated_delay_ms: to_millis(repeated),
        api_server_silence_ms: inputs.api_server_silence.map(millis),
        ..Vitals::default()
    };
    if inputs.awaits_api_server {
        // A leader takes a shorter silence for a contact.
        vitals.api_server_silence_ms = vitals
            .api_server_silence_ms
            .max(Some(API_SERVER_REACHED_WITHIN * unit_ms));
    }
    vitals.leader_silence_ms = millis(inputs.leader_silence);
    vitals.agents = inputs.agents;
    let syncing = blocking().find(|(operation, _)| *operation == Operation::SyncLog);
    vitals.log_sync_ms = Some(millis(inputs.log_sync).max(to_millis(syncing)));

    // The other operations wait for a stuck disk access, so that one is named.
    let stuck = blocking()
        .filter(|(_, age)| millis(*age) >= STUCK_AFTER * unit_ms)
        .min_by_key(|(operation, _)| !operation.is_disk_access());
    let is_hung =
        |(operation, age): &(Operation, Duration)| operation.is_disk_access() && *age >= HUNG_AFTER;

    let mut fitness = Fitness {
        unit_ms,
        vitals,
        problems: list_local_problems(&vitals, unit_ms),
        operation: stuck.or(repeated).map(|(operation, _)| *operation),
        hung: inputs.running.iter().copied().find(is_hung),
        handovers: Vec::new(),
    };
    if let Some(leader) = &inputs.leader {
        fitness
            .problems
            .extend(fitness.list_leader_problems(leader));
        fitness.problems.sort();
        fitness.handovers = fitness
            .problems
            .iter()
            .flat_map(|problem| fitness.plan_handovers(*problem, leader))
            .collect();
    }
    fitness
}

/// The problems that a replica can see by itself, the worst first.
fn list_local_problems(vitals: &Vitals, unit_ms: u64) -> Vec<Problem> {
    let beyond = |time: u64, limit: u64| (time >= limit * unit_ms).then_some(time);
    let problems = [
        beyond(vitals.oldest_operation_ms, STUCK_AFTER).map(Problem::Stuck),
        beyond(vitals.api_server_silence_ms(), API_SERVER_LOST_AFTER).map(Problem::NoApiServer),
        beyond(vitals.repeated_delay_ms, SLOW_AFTER).map(Problem::Slow),
    ];
    problems.into_iter().flatten().collect()
}

impl Fitness {
    /// The worst reason why the replica is unfit. `None` if it is fit.
    pub fn describe_problem(&self) -> Option<String> {
        Some(self.problems.first()?.describe(self.operation))
    }

    /// One word for that reason, and the name of the operation that it is about, which may be
    /// empty.
    pub fn problem_labels(&self) -> Option<(&'static str, &'static str)> {
        let problem = *self.problems.first()?;
        let operation = self
            .operation
            .filter(|_| matches!(problem, Problem::Stuck(_) | Problem::Slow(_)));
        Some((problem.name(), operation.map_or("", Operation::name)))
    }

    /// Whether requests to this replica wait for an operation that is stuck.
    pub fn is_stuck(&self) -> bool {
        matches!(self.problems.first(), Some(Problem::Stuck(_)))
    }

    /// Whether that operation is a disk access.
    pub fn is_disk_stuck(&self) -> bool {
        self.is_stuck() && self.operation.is_some_and(Operation::is_disk_access)
    }

    /// Names the disk access that has been stuck for a minute, if any. The process must then exit.
    pub fn describe_hang(&self) -> Option<String> {
        let (operation, age) = self.hung?;
        Some(Problem::Stuck(millis(age)).describe(Some(operation)))
    }

    /// Names the disk, if it delays the present election or is too slow for the next.
    pub(crate) fn describe_slow_disk(&self, has_leader: bool) -> Option<String> {
        let time = self.vitals.log_sync_ms();
        let effect = if !self.syncs_in_time(&self.vitals) {
            "is too slow for a timely election, so no leader resigns for it"
        } else if !has_leader && time >= self.unit_ms / 2 {
            "delays the election"
        } else {
            return None;
        };
        Some(format!(
            "this replica's disk takes {time} ms to sync the Raft log, which {effect}: check its volume"
        ))
    }

    /// The worst problem of another replica that this one lacks. That replica should not lead in
    /// place of this one.
    pub(crate) fn find_objection_to(&self, other: &Vitals) -> Option<Problem> {
        let mut problems = list_local_problems(other, self.unit_ms).into_iter();
        problems.find(|problem| self.can_relieve(&self.vitals, other, *problem))
    }

    /// Whether another replica has no problem of its own.
    pub(crate) fn is_peer_fit(&self, other: &Vitals) -> bool {
        list_local_problems(other, self.unit_ms).is_empty()
    }

    fn list_leader_problems(&self, leader: &LeaderInputs) -> Vec<Problem> {
        // Only the followers' reports can show these two.
        let mut problems = vec![Problem::Uncallable, Problem::NoAgents];
        problems.retain(|problem| !self.plan_handovers(*problem, leader).is_empty());

        let uncommitted = millis(leader.uncommitted);
        if uncommitted >= UNCOMMITTED_AFTER * self.unit_ms {
            problems.push(Problem::Uncommitted(uncommitted));
        }
        problems
    }

    fn plan_handovers(&self, problem: Problem, leader: &LeaderInputs) -> Vec<Handover> {
        // A fault between two replicas may be at either end. It is the leader's if a quorum of
        // others has it with the leader.
        let is_between_replicas = matches!(problem, Problem::Uncommitted(_) | Problem::Uncallable);
        if is_between_replicas && self.count_affected_followers(problem, leader) < leader.quorum {
            return Vec::new();
        }

        if !self.can_elect_in_time(problem, leader) {
            return Vec::new();
        }
        if problem == Problem::NoAgents && millis(leader.tenure) < AGENTS_MOVE_WITHIN * self.unit_ms
        {
            return Vec::new();
        }

        // After an outage or an election, connections come back some seconds apart.
        let units = match problem {
            Problem::Stuck(_) | Problem::Uncommitted(_) | Problem::Slow(_) => 1,
            Problem::Uncallable | Problem::NoApiServer(_) | Problem::NoAgents => 6,
        };
        let mut successors: Vec<&Follower> = leader
            .followers
            .iter()
            .filter(|follower| self.can_relieve(&follower.vitals, &self.vitals, problem))
            .filter(|follower| self.syncs_in_time(&follower.vitals))
            .collect();
        successors.sort_by_key(|follower| !self.is_peer_fit(&follower.vitals));

        let plan = |successor: &Follower| Handover {
            problem,
            successor: successor.node,
            is_caught_up: successor.is_caught_up,
            after: Duration::from_millis(units * self.unit_ms),
        };
        successors.into_iter().map(plan).collect()
    }

    /// Whether a quorum has disks on which an election ends soon.
    fn can_elect_in_time(&self, problem: Problem, leader: &LeaderInputs) -> bool {
        // A successor that needs this replica's slow log for every commit is no better.
        let counts_itself =
            !matches!(problem, Problem::Slow(_)) && self.syncs_in_time(&self.vitals);
        let others = leader
            .followers
            .iter()
            .filter(|follower| self.syncs_in_time(&follower.vitals));
        others.count() + usize::from(counts_itself) >= leader.quorum
    }

    /// Whether a replica with these vitals can win an election in time.
    pub(crate) fn syncs_in_time(&self, vitals: &Vitals) -> bool {
        vitals.log_sync_ms() < ELECTION_SYNC_MAX * self.unit_ms
    }

    /// Counts the followers that have this problem with the leader, and do not cause it.
    fn count_affected_followers(&self, problem: Problem, leader: &LeaderInputs) -> usize {
        // Entries do not wait for an idle disk, however slow it was before. A slow disk that has
        // work cannot stay below this limit for as long as a handover waits.
        let idle_limit = SLOW_AFTER * self.unit_ms / SPEED_FACTOR;
        let is_affected = |follower: &Follower| match problem {
            // It shows that the leader can replicate. Those that need a snapshot are never a quorum.
            Problem::Uncommitted(_) if follower.has_all_entries => false,
            Problem::Uncommitted(_) if follower.vitals.oldest_operation_ms <= idle_limit => true,
            _ => self.can_relieve(&follower.vitals, &self.vitals, problem),
        };

        leader
            .followers
            .iter()
            .filter(|follower| is_affected(follower))
            .count()
    }

    /// Whether `candidate` clearly lacks this problem of `unfit`, and has no worse one instead.
    fn can_relieve(&self, candidate: &Vitals, unfit: &Vitals, problem: Problem) -> bool {
        let usual_delay = candidate
            .oldest_operation_ms
            .max(candidate.repeated_delay_ms);
        let is_faster =
            |time: u64, single_delay: u64| usual_delay.max(single_delay) <= time / SPEED_FACTOR;

        let lacks_problem = match problem {
            Problem::Stuck(age) => is_faster(
                age,
                candidate
                    .longest_delay_ms
                    .min(SINGLE_DELAY_MAX * self.unit_ms),
            ),
            Problem::Uncommitted(time) | Problem::Slow(time) => {
                is_faster(time, candidate.longest_delay_ms)
            }
            // The leader's calls do reach it, or the leader would not know this.
            Problem::Uncallable => candidate.leader_silence_ms >= UNCALLABLE_AFTER * self.unit_ms,
            Problem::NoApiServer(_) => candidate
                .api_server_silence_ms
                .is_some_and(|silence| silence < API_SERVER_REACHED_WITHIN * self.unit_ms),
            // Agents turn to a follower only while they find no leader.
            Problem::NoAgents => candidate.agents > 0 && candidate.agents / 2 >= unfit.agents,
        };

        let shared = list_local_problems(unfit, self.unit_ms);
        let is_new = |other: &Problem| shared.iter().all(|known| known.name() != other.name());
        let has_worse = list_local_problems(candidate, self.unit_ms)
            .iter()
            .any(|other| matches!(other, Problem::Stuck(_)) || (*other < problem && is_new(other)));
        lacks_problem && !has_worse
    }
}
