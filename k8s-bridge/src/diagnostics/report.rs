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

/// The state of this replica's bridge. All parts of the bridge write it. It outlives the leader sessions.
#[derive(Debug, Default)]
pub struct Report {
    state: Mutex<State>,
    /// How long its work takes, and how much of it there is.
    pub metrics: Metrics,
}

/// The state of the bridge at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    /// What the bridge does now. As long as its lanes do different things, it is what the slowest of them does.
    pub phase: Phase,
    /// The lanes, from the first lists on.
    pub lanes: BTreeMap<Lane, LaneState>,
    /// How many objects may need a write, in all lanes.
    pub unwritten: usize,
    /// Since when the oldest of them has needed one.
    pub behind_since: Option<Instant>,
    /// How many of them have a status that is held back by the budget in bytes.
    pub held_back: usize,
    /// Since when the first of these has been held back.
    pub held_back_since: Option<Instant>,
    /// The newest failure of any request, and its time. It stays after the cause is gone.
    pub last_error: Option<(Timestamp, String)>,
    /// The objects whose last write failed, until they show what they should.
    pub failures: Failures,
    /// How many writes of a `status` the API server has accepted.
    pub status_writes: u64,
    /// How many bytes of JSON these had together.
    pub status_bytes: u64,
    /// How many writes of an Egress's addresses the API server has accepted.
    pub spec_writes: u64,
    /// How often another writer's change was overwritten with what the ledger says.
    pub repairs: u64,
    /// How many Events were written.
    pub events: u64,
    /// How many Events were dropped.
    pub events_dropped: u64,
    /// The objects that another writer keeps changing, with that writer's name.
    pub contested: BTreeMap<Key, String>,
    /// The objects that cannot be read or that the ledger refuses, and why.
    pub refused: BTreeMap<Key, String>,
    /// How many IPs are used by several running Pods.
    pub duplicate_addresses: usize,
    /// The watch of each kind that is followed.
    pub watches: BTreeMap<Kind, Watch>,
    /// Why there are no Reservations, if so. The bridge works without them.
    pub reservations_not_shown: Option<String>,
    /// What the adoption left out, if this process did it. It stays when another replica leads.
    pub passed_over: PassedOver,
}

/// The state of one lane.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LaneState {
    /// What it does now.
    pub phase: Phase,
    /// Its objects that may need a write.
    unwritten: Backlog,
    /// Those of them whose status is held back.
    held_back: Backlog,
}

/// Objects that wait for a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// How many there are.
    pub objects: usize,
    /// Since when the first of them has waited.
    pub since: Option<Instant>,
}

impl Backlog {
    fn of_all(backlogs: impl Iterator<Item = Backlog> + Clone) -> (usize, Option<Instant>) {
        (backlogs.clone().map(|of| of.objects).sum(), backlogs.filter_map(|of| of.since).min())
    }
}

/// The watch of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Since when it has been up, or down.
    pub since: Timestamp,
    /// Why it is down. `None` while it is up.
    pub down: Option<String>,
}

/// What the adoption left out without a conflict: claims whose owner is gone, or that cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassedOver {
    /// The first [`PassedOver::LISTED_MAX`] of them: the object that makes the claim, and why it was left out.
    pub listed: Vec<(Key, String)>,
    /// How many there are.
    pub total: u64,
}

impl PassedOver {
    /// The ledger keeps as many conflicts.
    pub const LISTED_MAX: usize = AdoptionRow::CONFLICTS_MAX;
    /// The longest reason, in bytes. It is that of an Event's note, because a claim may be of any length.
    const WHY_MAX: usize = 1_024;

    /// Adds one.
    pub fn add(&mut self, object: Key, mut why: String) {
        self.total += 1;
        if self.listed.len() < PassedOver::LISTED_MAX {
            why.truncate(why.floor_char_boundary(PassedOver::WHY_MAX));
            self.listed.push((object, why));
        }
    }
}

/// What a bridge or one of its lanes does. The phases are in the order in which they follow each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Nothing: this replica does not lead.
    #[default]
    Following,
    /// It checks that the API server is what its mode needs.
    Checking,
    /// Nothing: the API server is not what its mode needs. It checks again now and then.
    Unfit {
        /// Since when this leader has found it so.
        since: Timestamp,
        /// Why.
        why: String,
    },
    /// It lists the objects.
    Listing,
    /// It imports the existing allocations, on the first start of a Raft cluster.
    Adopting,
    /// It compares all listed objects with the ledger.
    Comparing,
    /// It follows the Kubernetes API and the ledger.
    Working,
}

impl Report {
    /// The state as it is now.
    pub fn state(&self) -> State {
        self.change(|state| state.clone())
    }

    /// Notes a failure. Whatever failed is tried again.
    pub fn failed(&self, why: &impl ToString) {
        self.change(|state| state.last_error = Some((Timestamp::now(), why.to_string())));
    }

    /// Notes that a write of an object failed. It is tried again.
    pub fn object_failed(&self, object: &Key, why: &impl ToString) {
        let (at, why) = (Timestamp::now(), why.to_string());
        self.change(|state| {
            state.last_error = Some((at, format!("{object}: {why}")));
            state.failures.add(object, at, why);
        });
    }

    /// Records that the watch of a kind is established.
    pub fn watch_is_up(&self, kind: Kind) {
        self.watch(kind, None);
    }

    /// Notes that changes of a kind are not seen, and why.
    pub fn watch_is_down(&self, kind: Kind, why: &impl ToString) {
        self.watch(kind, Some(why.to_string()));
    }

    fn watch(&self, kind: Kind, down: Option<String>) {
        self.change(|state| {
            let watch = state.watches.get(&kind).filter(|watch| watch.down.is_some() == down.is_some());
            let since = watch.map_or_else(Timestamp::now, |watch| watch.since);
            state.watches.insert(kind, Watch { since, down });
        });
    }

    /// Whether the bridge follows both sides, and has looked at every object once.
    pub fn is_working(&self) -> bool {
        self.change(|state| state.phase == Phase::Working)
    }

    /// Notes what the bridge does from now on, in all of its lanes.
    pub fn enter(&self, phase: Phase) {
        self.change(|state| {
            state.lanes.values_mut().for_each(|lane| lane.phase = phase.clone());
            state.phase = phase;
        });
    }

    /// Notes the lanes of a leader session. All of them begin with their lists.
    pub fn begin_lanes(&self, lanes: impl IntoIterator<Item = Lane>) {
        let begun = LaneState { phase: Phase::Listing, ..LaneState::default() };
        self.change(|state| {
            state.lanes = lanes.into_iter().map(|lane| (lane, begun.clone())).collect();
            state.phase = Phase::Listing;
        });
    }

    /// Notes what a lane does from now on. A lane's task may run a moment longer than its leader session. What it notes
    /// then is dropped.
    pub fn enter_lane(&self, lane: Lane, phase: Phase) {
        self.change(|state| {
            let Some(lane) = state.lanes.get_mut(&lane) else { return };
            lane.phase = phase;
            state.phase = state.lanes.values().map(|lane| &lane.phase).min().cloned().unwrap_or_default();
        });
    }

    /// Notes which objects of a lane may need a write, and which of them have a status that is held back.
    pub fn behind(&self, lane: Lane, unwritten: Backlog, held_back: Backlog) {
        self.change(|state| {
            let Some(lane) = state.lanes.get_mut(&lane) else { return };
            (lane.unwritten, lane.held_back) = (unwritten, held_back);
            let lanes = state.lanes.values();
            (state.unwritten, state.behind_since) = Backlog::of_all(lanes.clone().map(|lane| lane.unwritten));
            (state.held_back, state.held_back_since) = Backlog::of_all(lanes.map(|lane| lane.held_back));
        });
    }

    /// Notes that the API server is not what the mode needs, and why.
    pub fn unfit(&self, why: &impl ToString) {
        self.change(|state| {
            let since = if let Phase::Unfit { since, .. } = state.phase { since } else { Timestamp::now() };
            state.phase = Phase::Unfit { since, why: why.to_string() };
        });
    }

    /// Forgets everything about the leader session that has ended, except what outlives it.
    pub fn end_session(&self) {
        self.change(|state| {
            let ended = std::mem::take(state);
            state.last_error = ended.last_error;
            state.passed_over = ended.passed_over;
        });
    }

    /// Changes the state.
    pub fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_has_the_time_of_its_last_turn_and_its_newest_error() {
        let report = Report::default();
        let watch = || report.state().watches[&Kind::Pod].clone();
        report.watch_is_down(Kind::Pod, &"one");
        let first = watch();
        report.watch_is_down(Kind::Pod, &"two");
        assert_eq!(watch(), Watch { since: first.since, down: Some("two".into()) });
        report.watch_is_up(Kind::Pod);
        let up = watch();
        assert!(up.since > first.since && up.down.is_none(), "{up:?}");
        report.watch_is_up(Kind::Pod);
        assert_eq!(watch(), up);
        report.watch_is_down(Kind::Pod, &"one");
        assert!(watch().since > up.since);
    }

    #[test]
    fn the_bridge_does_what_its_slowest_lane_does_and_is_as_far_behind() {
        let report = Report::default();
        report.begin_lanes(Lane::ALL);
        report.enter_lane(Lane::Placement, Phase::Working);
        assert_eq!(report.state().phase, Phase::Listing);
        report.enter_lane(Lane::Addresses, Phase::Working);
        assert_eq!(report.state().phase, Phase::Working);
        let now = Instant::now();
        let (none, two) = (Backlog::default(), Backlog { objects: 2, since: Some(now) });
        let three = Backlog { objects: 3, since: Some(now + std::time::Duration::from_secs(1)) };
        report.behind(Lane::Addresses, two, none);
        report.behind(Lane::Placement, three, three);
        assert_eq!((report.state().unwritten, report.state().behind_since), (5, Some(now)));
        report.behind(Lane::Addresses, none, none);
        assert_eq!((report.state().unwritten, report.state().held_back), (3, 3));
        report.end_session();
        report.enter_lane(Lane::Placement, Phase::Working);
        assert_eq!(report.state(), State::default());
    }

    #[test]
    fn all_that_is_left_out_is_counted_and_the_first_are_listed() {
        let mut passed_over = PassedOver::default();
        for number in 0..300_u64 {
            passed_over.add(Key::cluster(Kind::IpPool, "p".into()), format!("{number:03}{}", "\u{fc}".repeat(600)));
        }
        assert_eq!((passed_over.total, passed_over.listed.len()), (300, PassedOver::LISTED_MAX));
        assert!(passed_over.listed.iter().all(|(_, why)| why.len() == 1_023 && why.ends_with('\u{fc}')));
        assert!(passed_over.listed[255].1.starts_with("255"));
    }
}
