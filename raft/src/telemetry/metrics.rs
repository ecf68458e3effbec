//! The counters and histograms of a replica.

use std::time::{Duration, Instant};

use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::{Applied, Entry, Event, TimeNote};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The name and the value of one label.
type Label = [(&'static str, String); 1];

/// Their counters exist from the start, because Prometheus sees no increase in the first sample of
/// a series.
const MOVE_REASONS: [MoveReason; 12] = [
    MoveReason::Homeless,
    MoveReason::NodeNotReady,
    MoveReason::NodeGone,
    MoveReason::NodeMismatch,
    MoveReason::OverCapacity,
    MoveReason::NodeDrained,
    MoveReason::Pin,
    MoveReason::Rebalance,
    MoveReason::Recomputed,
    MoveReason::AddressGone,
    MoveReason::NoAgent,
    MoveReason::NodeExcluded,
];

/// A replica's counters and histograms since startup. Histograms are in seconds.
#[derive(Debug)]
pub struct Metrics {
    /// Leaders whose first entry was applied here.
    pub leader_changes: Counter,
    /// Local proposals that have no result yet.
    pub proposals_pending: Gauge,
    /// Local proposals that ended in an error.
    pub proposals_failed: Counter,
    /// The latency of successful local proposals.
    pub proposal: Histogram,
    /// Commands applied, whatever their outcome.
    pub commands_applied: Counter,
    /// Commands that the ledger rejected.
    pub commands_refused: Counter,
    /// Readers that got no read index.
    pub read_indexes_failed: Counter,
    /// The time from an append until it is synced.
    pub log_sync: Histogram,
    /// The time to apply one entry.
    pub apply: Histogram,
    /// The time to take a snapshot.
    pub snapshot_take: Histogram,
    /// The time to send a snapshot, until the receiver has installed it.
    pub snapshot_send: Histogram,
    /// The time to install a snapshot.
    pub snapshot_install: Histogram,
    /// Snapshots that could not be taken.
    pub snapshots_failed: Counter,
    /// 1 if the ledger failed its latest regular check.
    pub ledger_broken: Gauge,
    /// 1 if this replica leads, and has found rows that differ while no majority agrees.
    pub rows_disputed: Gauge,
    /// This leader's own comparisons of rows that failed or left out a voter, since the last one
    /// that was complete.
    pub comparisons_failed: Gauge,
    /// The round-trip time of an append, by `member`.
    pub peer_round_trip: Family<Label, Histogram>,
    /// Assignments and unassignments of egress IPs, by `reason`.
    pub moves: Family<Label, Counter>,
}

/// From 0.25 ms to 8 s.
fn short_latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_25, 2.0, 16))
}

/// From 10 ms to 11 minutes.
fn long_latency_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.01, 4.0, 9))
}

impl Default for Metrics {
    fn default() -> Metrics {
        let metrics = Metrics {
            leader_changes: Counter::default(),
            proposals_pending: Gauge::default(),
            proposals_failed: Counter::default(),
            proposal: short_latency_histogram(),
            commands_applied: Counter::default(),
            commands_refused: Counter::default(),
            read_indexes_failed: Counter::default(),
            log_sync: short_latency_histogram(),
            apply: short_latency_histogram(),
            snapshot_take: long_latency_histogram(),
            snapshot_send: long_latency_histogram(),
            snapshot_install: long_latency_histogram(),
            snapshots_failed: Counter::default(),
            ledger_broken: Gauge::default(),
            rows_disputed: Gauge::default(),
            comparisons_failed: Gauge::default(),
            peer_round_trip: Family::new_with_constructor(short_latency_histogram),
            moves: Family::default(),
        };
        for why in MOVE_REASONS {
            metrics.count_moves(why, 0);
        }
        metrics
    }
}

impl Metrics {
    pub(crate) fn record_applied(&self, entry: &Entry, applied: &Applied, took: Duration) {
        self.apply.observe(took.as_secs_f64());

        // A note has the form of a command that is always rejected, but nobody has asked for it.
        if TimeNote::from_commands(&entry.commands).is_none() {
            let refused = applied.outcomes.iter().filter(|outcome| outcome.is_err());
            self.commands_applied.inc_by(applied.outcomes.len() as u64);
            self.commands_refused.inc_by(refused.count() as u64);
        }

        for change in &applied.changes {
            if let Event::Placed { why, .. } | Event::Unplaced { why, .. } = change.event {
                self.count_moves(why, 1);
            }
        }
    }

    fn count_moves(&self, why: MoveReason, addresses: u64) {
        self.moves
            .get_or_create(&[("reason", format!("{why:?}"))])
            .inc_by(addresses);
    }

    pub(crate) fn round_trip_histogram(&self, member: &str) -> Histogram {
        self.peer_round_trip
            .get_or_create_owned(&[("member", member.to_owned())])
    }

    /// Counts a proposal as pending.
    pub(crate) fn track_proposal(&self) -> PendingProposal<'_> {
        self.proposals_pending.inc();
        PendingProposal {
            metrics: self,
            since: Instant::now(),
        }
    }
}

/// Counts a proposal as pending until it finishes or its caller is cancelled.
pub(crate) struct PendingProposal<'a> {
    metrics: &'a Metrics,
    since: Instant,
}

impl PendingProposal<'_> {
    pub(crate) fn record_result<T, E>(self, result: Result<T, E>) -> Result<T, E> {
        if result.is_ok() {
            self.metrics
                .proposal
                .observe(self.since.elapsed().as_secs_f64());
        } else {
            self.metrics.proposals_failed.inc();
        }
        result
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.metrics.proposals_pending.dec();
    }
}
