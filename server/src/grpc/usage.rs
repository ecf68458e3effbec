//! Counts used addresses and pending objects in the ledger, for status and metrics.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::v1;
use holdfast_k8s_status::count_ineligible_nodes;
use holdfast_statemachine::ledger::Usage;
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::scheduler::Explanation;
use holdfast_statemachine::{Name, PoolId, Revision, Store, Tables};
use jiff::Timestamp;

use super::batches::visit_in_batches;
use crate::wire::words::count;

/// The threshold for a nearly full pool. The corresponding alert uses the same number.
const HIGH_USAGE_PERCENT: u128 = 90;
/// The maximum number of pools in a summary.
const NAMED_MAX: usize = 5;

/// Usage statistics of a ledger. Entries are applied during collection, so they may span several
/// revisions.
#[derive(Debug)]
pub struct LedgerStats {
    /// The pools, the fullest first.
    pub pools: Vec<(PoolId, Usage)>,
    /// The Nodes with their egress IP count and capacity, highest count first.
    pub nodes: Vec<(Name, (u32, u32))>,
    /// The pools, reservations and egress IPs that are waiting.
    pub waiting: [Waiters; 3],
    /// The number of egress IPs without a Node, by reason.
    pub unplaced: BTreeMap<&'static str, u64>,
}

/// The waiting objects of one kind.
#[derive(Debug)]
pub struct Waiters {
    /// `pool`, `reservation` or `egress`.
    pub kind: &'static str,
    /// Their number.
    pub count: u64,
    /// The longest wait, as far as the history goes back.
    pub longest: Duration,
}

impl Waiters {
    /// `since` has the revision at which each began to wait.
    fn new(store: &Store, kind: &'static str, since: &[Revision]) -> Waiters {
        let longest = since
            .iter()
            .min()
            .and_then(|first| revision_age(store, *first))
            .unwrap_or_default();
        Waiters {
            kind,
            count: since.len() as u64,
            longest,
        }
    }
}

impl LedgerStats {
    /// Collects the statistics. This may block on disk reads.
    pub fn of(store: &Store) -> LedgerStats {
        let mut pools = Vec::new();
        let mut nodes = Vec::new();
        let [mut of_pools, mut of_reservations, mut of_egresses]: [Vec<Revision>; 3] =
            Default::default();
        let mut unassigned = BTreeMap::new();

        visit_in_batches(store, Tables::pools, |ledger, id, row| {
            pools.push((id.clone(), ledger.usage(id).unwrap_or_default()));
            of_pools.extend(row.waiting.as_ref().map(|(since, _)| *since));
        });
        visit_in_batches(store, Tables::nodes, |ledger, name, _| {
            nodes.push((name.clone(), ledger.load(name).unwrap_or_default()));
        });
        visit_in_batches(store, Tables::reservations, |_, _, row| {
            of_reservations.extend(row.waiting.as_ref().map(|(since, _)| *since));
        });
        visit_in_batches(store, Tables::egresses, |ledger, _, row| {
            for item in &row.items {
                of_egresses.extend(item.waiting.as_ref().map(|(since, _)| *since));
                if let Some(address) = item
                    .granted()
                    .filter(|it| !ledger.tables().placements().contains_key(it))
                {
                    unassigned
                        .entry(item.pool.clone())
                        .or_insert((address, 0_u64))
                        .1 += 1;
                }
            }
        });

        pools.sort_by_key(|(_, usage)| std::cmp::Reverse(percent_used(usage)));
        nodes.sort_by_key(|(_, (carried, _))| std::cmp::Reverse(*carried));
        let waiting = [
            ("pool", of_pools),
            ("reservation", of_reservations),
            ("egress", of_egresses),
        ];
        let waiting = waiting.map(|(kind, since)| Waiters::new(store, kind, &since));
        LedgerStats {
            pools,
            nodes,
            waiting,
            unplaced: count_unplaced_by_reason(store, unassigned.into_values()),
        }
    }

    /// The summary for `holdfast status`.
    pub fn summary(&self) -> v1::LedgerSummary {
        let nearly_full = self
            .pools
            .iter()
            .take_while(|(_, usage)| percent_used(usage) >= HIGH_USAGE_PERCENT);
        let pool = |(id, usage): &(PoolId, Usage)| v1::PoolFill {
            pool: id.to_string(),
            total: count(usage.total),
            free: count(usage.free),
        };
        let waiting = self
            .waiting
            .iter()
            .filter(|it| it.count > 0)
            .map(|it| v1::Waiters {
                kind: it.kind.to_owned(),
                count: it.count,
                longest_seconds: it.longest.as_secs(),
            });
        let unplaced = self.unplaced.iter().filter(|(_, count)| **count > 0);
        let unplaced = unplaced.map(|(reason, count)| v1::UnplacedCount {
            reason: (*reason).to_owned(),
            count: *count,
        });
        v1::LedgerSummary {
            nearly_full_total: nearly_full.clone().count() as u64,
            nearly_full: nearly_full.take(NAMED_MAX).map(pool).collect(),
            waiting: waiting.collect(),
            unplaced: unplaced.collect(),
        }
    }
}

fn percent_used(usage: &Usage) -> u128 {
    usage.used.saturating_mul(100) / usage.total.max(1)
}

/// The age of a revision, or of the oldest retained one if it has been trimmed.
fn revision_age(store: &Store, revision: Revision) -> Option<Duration> {
    let kept = revision.max(store.history_extent().first);
    let at = store.changes(kept.saturating_sub(1), 1).ok()?.first()?.at;
    let now = u64::try_from(Timestamp::now().as_millisecond()).ok()?;
    Some(Duration::from_millis(now.saturating_sub(at)))
}

/// `pools` has, for each pool, one unassigned egress IP and the number of them. The reason is the
/// same for all IPs of one pool (R11.1).
fn count_unplaced_by_reason(
    store: &Store,
    pools: impl Iterator<Item = (IpAddr, u64)>,
) -> BTreeMap<&'static str, u64> {
    let mut counts: BTreeMap<_, u64> = unplaced_reasons(&Explanation::default())
        .into_iter()
        .map(|(reason, _)| (reason, 0))
        .collect();

    for (address, count) in pools {
        let explanation = store.read(|ledger| ledger.count_nodes_for(address));
        if let Some((reason, _)) = unplaced_reasons(&explanation)
            .into_iter()
            .find(|(_, holds)| *holds)
        {
            *counts.entry(reason).or_default() += count;
        }
    }
    counts
}

/// Each reason, and whether it applies. The first that does is the last check of R11.1 that any
/// Node selected by the pool reaches.
fn unplaced_reasons(nodes: &Explanation) -> Vec<(&'static str, bool)> {
    // The metric has its own name for the last count, which is of the eligible Nodes.
    let mut counts = count_ineligible_nodes(nodes);
    counts.pop();

    // The selector is the cause only if it selects no Node.
    let mismatch = Ineligible::SelectorMismatch.name();
    counts.sort_by_key(|(_, reason)| *reason != mismatch);

    let mut reasons = vec![("NotChosen", nodes.eligible > 0)];
    for (count, reason) in counts.into_iter().rev() {
        reasons.push((reason, count > 0));
    }
    reasons.push(("NoNode", true));
    reasons
}
