//! The status of this replica's Kubernetes bridge.

use std::sync::Arc;

use holdfast_api::v1;
use holdfast_bridge::pods::PodView;
use holdfast_bridge::report::{Phase, Report, State, Watch};
use holdfast_bridge::session::Mode;
use holdfast_gateway::Gateway;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::row::AdoptionRow;
use jiff::Timestamp;
use tokio::time::Instant;

use crate::wire::words::{phases, time};

/// The maximum number of objects in a list of problems.
const LISTED_MAX: usize = 100;

/// A handle to the state of a replica's Kubernetes bridge.
#[derive(Clone)]
pub struct Kubernetes {
    /// Whether Holdfast runs standalone or alongside Antrea.
    pub mode: Mode,
    /// The state that the bridge reports.
    pub report: Arc<Report>,
    /// The Pod cache, while this replica is the leader.
    pub pods: Arc<PodView>,
    /// The egress gateway, if enabled.
    pub gateway: Option<Arc<Gateway>>,
}

impl Kubernetes {
    /// The bridge's current status. `adoption` is the ledger's record of the import at first start.
    pub fn status(&self, adoption: Option<&AdoptionRow>) -> v1::KubernetesStatus {
        let state = self.report.state();
        let lanes = encode_lanes(&state);
        let millis =
            |since: Instant| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);

        v1::KubernetesStatus {
            mode: self.mode.to_string(),
            phase: phase_name(&state.phase).to_owned(),
            unfit: preflight_error(&state.phase),
            unwritten: state.unwritten as u64,
            behind_ms: state.behind_since.map(millis),
            held_back: state.held_back as u64,
            held_back_ms: state.held_back_since.map(millis),
            last_error: state.last_error.map(|(at, why)| v1::TimedError {
                at: format_time(at),
                why,
            }),
            failures: state.failures.listed().map(encode_failure).collect(),
            failures_total: state.failures.total() as u64,
            status_writes: state.status_writes,
            status_bytes: state.status_bytes,
            spec_writes: state.spec_writes,
            repairs: state.repairs,
            events: state.events,
            events_dropped: state.events_dropped,
            contested: state
                .contested
                .iter()
                .take(LISTED_MAX)
                .map(encode_problem)
                .collect(),
            contested_total: state.contested.len() as u64,
            refused: state
                .refused
                .iter()
                .take(LISTED_MAX)
                .map(encode_problem)
                .collect(),
            refused_total: state.refused.len() as u64,
            conflicts: adoption
                .into_iter()
                .flat_map(|row| &row.conflicts)
                .map(ToString::to_string)
                .collect(),
            conflicts_total: adoption.map_or(0, |row| row.conflicts_total),
            passed_over: state
                .passed_over
                .listed
                .iter()
                .map(|(key, why)| encode_problem((key, why)))
                .collect(),
            passed_over_total: state.passed_over.total,
            reservations_not_shown: state
                .reservations_not_shown
                .filter(|_| state.phase != Phase::Following),
            // A watch may report once more after its leader session ended: its report is not shown.
            watches: state
                .watches
                .iter()
                .filter(|_| state.phase != Phase::Following)
                .map(encode_watch_status)
                .collect(),
            lanes,
        }
    }

    /// The bridge's phase, in one line.
    pub fn line(&self) -> String {
        let state = self.report.state();
        match &state.phase {
            Phase::Unfit { since, why } => {
                format!("kubernetes: unfit since {}: {why}", format_time(*since))
            }
            other => format!(
                "kubernetes: {}",
                phases(phase_name(other), &encode_lanes(&state))
            ),
        }
    }
}

/// A lane may report once more after its leader session ended: its report is not shown.
fn encode_lanes(state: &State) -> Vec<v1::LaneStatus> {
    let lanes = state
        .lanes
        .iter()
        .filter(|_| state.phase != Phase::Following);
    lanes
        .map(|(lane, it)| v1::LaneStatus {
            name: lane.name().to_owned(),
            phase: phase_name(&it.phase).to_owned(),
        })
        .collect()
}

fn encode_problem((key, why): (&Key, &String)) -> v1::ObjectProblem {
    v1::ObjectProblem {
        object: key.to_string(),
        why: why.clone(),
    }
}

fn encode_failure((key, (at, why)): (&Key, &(Timestamp, String))) -> v1::ObjectFailure {
    v1::ObjectFailure {
        object: key.to_string(),
        at: format_time(*at),
        why: why.clone(),
    }
}

fn encode_watch_status((kind, watch): (&Kind, &Watch)) -> v1::WatchStatus {
    v1::WatchStatus {
        kind: kind.name().to_owned(),
        up: watch.down.is_none(),
        since: format_time(watch.since),
        error: watch.down.clone(),
    }
}

fn format_time(at: Timestamp) -> String {
    time(u64::try_from(at.as_millisecond()).unwrap_or(0))
}

fn preflight_error(phase: &Phase) -> Option<v1::TimedError> {
    let Phase::Unfit { since, why } = phase else {
        return None;
    };
    Some(v1::TimedError {
        at: format_time(*since),
        why: why.clone(),
    })
}

fn phase_name(phase: &Phase) -> &'static str {
    match phase {
        Phase::Following => "following",
        Phase::Checking => "checking",
        Phase::Unfit { .. } => "unfit",
        Phase::Listing => "listing",
        Phase::Adopting => "adopting",
        Phase::Comparing => "comparing",
        Phase::Working => "working",
    }
}
