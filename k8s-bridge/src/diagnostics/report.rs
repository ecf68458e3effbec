//! The bridge's state, as `holdfast status` reports it.

use std::collections::BTreeMap;

use holdfast_statemachine::row::AdoptionRow;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

pub use super::failures::Failures;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;

use super::metrics::Metrics;

/// The state of this replica's bridge. All parts of the bridge write it. It outlives the leader
/// sessions.
#[derive(Debug, Default)]
pub struct Report {
    state: Mutex<State>,
    volume_warnings: Mutex<Vec<String>>,
    /// Latency and load measurements.
    pub metrics: Metrics,
}

/// A snapshot of the bridge's state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// The current phase. While the lanes are in different phases, it is that of the slowest lane.
    pub phase: Phase,
    /// The state of each lane, once listing has begun.
    pub lanes: BTreeMap<Lane, LaneState>,
    /// The number of objects that may need a write, in all lanes.
    pub unwritten: usize,
    /// The time at which the oldest pending write was queued.
    pub behind_since: Option<Instant>,
    /// The number of pending status writes that the byte rate limit delays.
    pub held_back: usize,
    /// The time at which the oldest of these writes was first delayed.
    pub held_back_since: Option<Instant>,
    /// The latest error of any request, and its time. It is kept after the cause is gone.
    pub last_error: Option<(Timestamp, String)>,
    /// The objects whose last write failed, until they are up to date.
    pub failures: Failures,
    /// The number of successful status writes.
    pub status_writes: u64,
    /// The total size of those writes, in bytes of JSON.
    pub status_bytes: u64,
    /// The number of successful writes of egress IPs to an Egress's spec.
    pub spec_writes: u64,
    /// The number of times that another writer's change was reverted to the ledger's state.
    pub repairs: u64,
    /// The number of Events written.
    pub events: u64,
    /// The number of Events dropped.
    pub events_dropped: u64,
    /// The objects that another writer keeps changing, with that writer's name.
    pub contested: BTreeMap<Key, String>,
    /// The objects that are invalid or that the ledger rejects, with the reason.
    pub refused: BTreeMap<Key, String>,
    /// The number of IPs that several running Pods use.
    pub duplicate_addresses: usize,
    /// The state of each kind's watch.
    pub watches: BTreeMap<Kind, Watch>,
    /// The reason why Reservation objects are not written, if so. The bridge works without them.
    pub reservations_not_shown: Option<String>,
    /// The claims that the adoption skipped, if this process ran it. They are kept after a leader
    /// change.
    pub passed_over: PassedOver,
}

/// The state of one lane.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LaneState {
    /// The lane's current phase.
    pub phase: Phase,
    /// The objects that may need a write.
    unwritten: Backlog,
    /// The subset whose status write is delayed by the rate limit.
    held_back: Backlog,
}

/// Objects that wait for a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of objects.
    pub objects: usize,
    /// The time at which the oldest one was queued.
    pub since: Option<Instant>,
}

impl Backlog {
    fn sum(backlogs: impl Iterator<Item = Backlog> + Clone) -> (usize, Option<Instant>) {
        (
            backlogs.clone().map(|of| of.objects).sum(),
            backlogs.filter_map(|of| of.since).min(),
        )
    }
}

/// The watch of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// The time of the last transition between up and down.
    pub since: Timestamp,
    /// The error that broke the watch. `None` while it is up.
    pub down: Option<String>,
}

/// The claims that the adoption skipped without a conflict, because they are invalid or their owner
/// is gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassedOver {
    /// The first [`PassedOver::LISTED_MAX`] claims: the claiming object, and the reason for
    /// skipping it.
    pub listed: Vec<(Key, String)>,
    /// The number of skipped claims, listed or not.
    pub total: u64,
}

impl PassedOver {
    /// The maximum number of listed claims. The ledger keeps the same number of conflicts.
    pub const LISTED_MAX: usize = AdoptionRow::CONFLICTS_MAX;
    /// The same limit as for an Event's note. A claim may be of any length.
    const REASON_BYTES_MAX: usize = 1_024;

    /// Records a skipped claim.
    pub fn add(&mut self, object: Key, mut why: String) {
        self.total += 1;
        if self.listed.len() < PassedOver::LISTED_MAX {
            why.truncate(why.floor_char_boundary(PassedOver::REASON_BYTES_MAX));
            self.listed.push((object, why));
        }
    }
}

/// The phase of the bridge or of one lane. The variants are in chronological order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Idle, because this replica is not the leader.
    #[default]
    Following,
    /// Checking that the cluster meets the requirements of the mode.
    Checking,
    /// Idle, because the cluster fails those checks. They are repeated periodically.
    Unfit {
        /// The time at which this leader first saw the checks fail.
        since: Timestamp,
        /// The reason for the failure.
        why: String,
    },
    /// Listing the objects.
    Listing,
    /// Importing the existing allocations, on the first start of a Raft cluster.
    Adopting,
    /// Comparing all listed objects with the ledger.
    Comparing,
    /// Watching the Kubernetes API and the ledger.
    Working,
}

impl Report {
    /// Self-repair's warnings about the replicas' volumes.
    pub fn volume_warnings(&self) -> Vec<String> {
        self.volume_warnings.lock().clone()
    }

    /// Replaces those warnings.
    pub fn set_volume_warnings(&self, warnings: &[String]) {
        *self.volume_warnings.lock() = warnings.to_vec();
    }

    /// A snapshot of the current state.
    pub fn state(&self) -> State {
        self.change(|state| state.clone())
    }

    /// Records an error. The failed operation is retried.
    pub fn failed(&self, why: &impl ToString) {
        self.change(|state| state.last_error = Some((Timestamp::now(), why.to_string())));
    }

    /// Records a failed write of an object. The write is retried.
    pub fn object_failed(&self, object: &Key, why: &impl ToString) {
        let at = Timestamp::now();
        let why = why.to_string();
        self.change(|state| {
            state.last_error = Some((at, format!("{object}: {why}")));
            state.failures.add(object, at, why);
        });
    }

    /// Records that the watch of a kind is established.
    pub fn watch_is_up(&self, kind: Kind) {
        self.set_watch_state(kind, None);
    }

    /// Records that the watch of a kind is broken, and why.
    pub fn watch_is_down(&self, kind: Kind, why: &impl ToString) {
        self.set_watch_state(kind, Some(why.to_string()));
    }

    fn set_watch_state(&self, kind: Kind, down: Option<String>) {
        self.change(|state| {
            let watch = state
                .watches
                .get(&kind)
                .filter(|watch| watch.down.is_some() == down.is_some());
            let since = watch.map_or_else(Timestamp::now, |watch| watch.since);
            state.watches.insert(kind, Watch { since, down });
        });
    }

    /// Whether the bridge watches the API and the ledger, and has reconciled every object once.
    pub fn is_working(&self) -> bool {
        self.change(|state| state.phase == Phase::Working)
    }

    /// Sets the phase of the bridge and of all its lanes.
    pub fn enter(&self, phase: Phase) {
        self.change(|state| {
            state
                .lanes
                .values_mut()
                .for_each(|lane| lane.phase = phase.clone());
            state.phase = phase;
        });
    }

    /// Registers the lanes of a leader session. All start in [`Phase::Listing`].
    pub fn begin_lanes(&self, lanes: impl IntoIterator<Item = Lane>) {
        let begun = LaneState {
            phase: Phase::Listing,
            ..LaneState::default()
        };
        self.change(|state| {
            state.lanes = lanes
                .into_iter()
                .map(|lane| (lane, begun.clone()))
                .collect();
            state.phase = Phase::Listing;
        });
    }

    /// Sets the phase of a lane. A lane's task may briefly outlive its leader session; its calls
    /// are then ignored.
    pub fn enter_lane(&self, lane: Lane, phase: Phase) {
        self.change(|state| {
            let Some(lane) = state.lanes.get_mut(&lane) else {
                return;
            };
            lane.phase = phase;
            state.phase = state
                .lanes
                .values()
                .map(|lane| &lane.phase)
                .min()
                .cloned()
                .unwrap_or_default();
        });
    }

    /// Records a lane's pending writes, and the subset that the rate limit delays.
    pub fn set_backlog(&self, lane: Lane, unwritten: Backlog, held_back: Backlog) {
        self.change(|state| {
            let Some(lane) = state.lanes.get_mut(&lane) else {
                return;
            };
            lane.unwritten = unwritten;
            lane.held_back = held_back;
            let lanes = state.lanes.values();
            (state.unwritten, state.behind_since) =
                Backlog::sum(lanes.clone().map(|lane| lane.unwritten));
            (state.held_back, state.held_back_since) =
                Backlog::sum(lanes.map(|lane| lane.held_back));
        });
    }

    /// Records that the cluster does not meet the requirements of the mode, and why.
    pub fn record_preflight_failure(&self, why: &impl ToString) {
        self.change(|state| {
            let since = if let Phase::Unfit { since, .. } = state.phase {
                since
            } else {
                Timestamp::now()
            };
            state.phase = Phase::Unfit {
                since,
                why: why.to_string(),
            };
        });
    }

    /// Resets the state after a leader session, except for the last error and the skipped claims.
    pub fn end_session(&self) {
        self.change(|state| {
            let ended = std::mem::take(state);
            state.last_error = ended.last_error;
            state.passed_over = ended.passed_over;
        });
    }

    /// Runs a closure on the locked state.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_keeps_its_last_transition_time_and_latest_error() {
        let report = Report::default();
        let watch = || report.state().watches[&Kind::Pod].clone();
        report.watch_is_down(Kind::Pod, &"one");
        let first = watch();
        report.watch_is_down(Kind::Pod, &"two");
        assert_eq!(
            watch(),
            Watch {
                since: first.since,
                down: Some("two".into())
            }
        );
        report.watch_is_up(Kind::Pod);
        let up = watch();
        assert!(up.since > first.since && up.down.is_none(), "{up:?}");
        report.watch_is_up(Kind::Pod);
        assert_eq!(watch(), up);
        report.watch_is_down(Kind::Pod, &"one");
        assert!(watch().since > up.since);
    }

    #[test]
    fn the_bridge_reports_the_phase_and_lag_of_its_slowest_lane() {
        let report = Report::default();
        report.begin_lanes(Lane::ALL);
        report.enter_lane(Lane::Placement, Phase::Working);
        assert_eq!(report.state().phase, Phase::Listing);
        report.enter_lane(Lane::Addresses, Phase::Working);
        assert_eq!(report.state().phase, Phase::Working);
        let now = Instant::now();
        let none = Backlog::default();
        let two = Backlog {
            objects: 2,
            since: Some(now),
        };
        let three = Backlog {
            objects: 3,
            since: Some(now + std::time::Duration::from_secs(1)),
        };
        report.set_backlog(Lane::Addresses, two, none);
        report.set_backlog(Lane::Placement, three, three);
        assert_eq!(
            (report.state().unwritten, report.state().behind_since),
            (5, Some(now))
        );
        report.set_backlog(Lane::Addresses, none, none);
        assert_eq!((report.state().unwritten, report.state().held_back), (3, 3));
        report.end_session();
        report.enter_lane(Lane::Placement, Phase::Working);
        assert_eq!(report.state(), State::default());
    }

    #[test]
    fn all_skipped_claims_are_counted_and_the_first_are_listed() {
        let mut passed_over = PassedOver::default();
        for number in 0..300_u64 {
            passed_over.add(
                Key::cluster(Kind::IpPool, "p".into()),
                format!("{number:03}{}", "\u{fc}".repeat(600)),
            );
        }
        assert_eq!(
            (passed_over.total, passed_over.listed.len()),
            (300, PassedOver::LISTED_MAX)
        );
        assert!(
            passed_over
                .listed
                .iter()
                .all(|(_, why)| why.len() == 1_023 && why.ends_with('\u{fc}'))
        );
        assert!(passed_over.listed[255].1.starts_with("255"));
    }
}
