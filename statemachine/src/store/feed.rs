//! Appends changes to the feed, and hands the oldest to the audit trail. Up to [`BLOCK_CHANGES`]
//! changes of one entry share one value, a *block*.

use super::batch::{StagedBatch, value_error};
use super::disk::{BLOCK_CHANGES, Disk};
use super::error::StoreError;
use super::key::changes_key;
use super::meta::Meta;
use super::search_keys::{IndexPair, for_each_index_hash};
use super::trail::Trail;
use crate::codec::{self, Kind};
use crate::{Change, Ledger, Millis, Revision, rules};

/// One entry drops up to `TRIM_MIN` changes, or [`TRIM_FACTOR`] times as many as it adds, if that
/// is more. So no entry takes long after a bound was lowered, and the history comes back to its
/// bounds however much entries add.
const TRIM_MIN: u64 = 1_000;
/// See [`TRIM_MIN`].
const TRIM_FACTOR: u64 = 2;

/// How much history the settings let the store keep, at the time of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// The most changes of the feed.
    rows: u64,
    /// The most changes of the feed and records of the trail together.
    total: u64,
    /// The earliest time of a change.
    since: Millis,
    /// Whether a trail is begun if there is none.
    begins_trail: bool,
}

impl Bounds {
    /// Moves the whole feed to the trail, and drops nothing.
    pub(super) const NO_FEED: Bounds = Bounds {
        rows: 0,
        total: u64::MAX,
        since: 0,
        begins_trail: true,
    };

    pub(super) fn from_ledger(ledger: &Ledger) -> Bounds {
        let settings = ledger.tables().settings();
        let clock = ledger.tables().clock();
        let rows = settings.history_rows;
        let since = clock.time.saturating_sub(settings.history_age);
        Bounds {
            rows,
            total: 2 * rows,
            since,
            begins_trail: rules::keeps_audit_trail(clock.rules),
        }
    }
}

/// The feed writer's state between entries.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The pairs that this entry's changes add to the index.
    pub(super) index_pairs: Vec<IndexPair>,
    /// Whether the last entry has left trimming to the next.
    pub(super) has_trim_backlog: bool,
    /// The block of the oldest change kept, if it was read already.
    oldest: Vec<Change>,
    text: String,
    buffer: Vec<u8>,
}

impl Feed {
    /// Adds an entry's changes to the batch.
    pub(super) fn stage_changes(
        &mut self,
        staged: &mut StagedBatch<'_>,
        changes: &[Change],
        meta: &mut Meta,
    ) -> Result<(), StoreError> {
        self.index_pairs.clear();
        for block in changes.chunks(BLOCK_CHANGES) {
            let first = meta.history.next;
            for change in block {
                let revision = change.revision;
                let next = meta.history.next;
                if revision != next {
                    return Err(StoreError::Damaged(format!(
                        "found change {revision}, expected {next}"
                    )));
                }
                for_each_index_hash(change, &mut self.text, |hash| {
                    self.index_pairs.push((hash, revision));
                });
                meta.history.next += 1;
            }
            self.buffer.clear();
            codec::encode_into(Kind::Changes, block, &mut self.buffer)
                .map_err(value_error(&first))?;
            staged.put_new(&changes_key(first), &self.buffer);
        }
        Ok(())
    }

    /// Drops the oldest changes while there are too many or the oldest one is too old, and trims
    /// the trail. The changes of this entry, which begin at `fresh`, all stay. Returns how many
    /// records are lost before their age.
    pub(super) fn trim(
        &mut self,
        staged: &mut StagedBatch<'_>,
        trail: &mut Trail,
        meta: &mut Meta,
        bounds: Bounds,
        fresh: Revision,
    ) -> Result<u64, StoreError> {
        let steps = TRIM_FACTOR * (meta.history.next - fresh);
        // A restore empties the feed into the trail, which has the feed's room until the feed needs
        // it.
        let most = bounds.total - meta.history.count().min(bounds.rows);
        // A change has up to two records.
        let mut lost = trail.trim(staged, bounds.since, most, TRIM_MIN.max(2 * steps))?;

        let kept_from = meta.history.first;
        let budget = TRIM_MIN.max(steps);
        self.has_trim_backlog = trail.exceeds_bounds(bounds.since, most);
        for _ in 0..budget {
            let first = meta.history.first;
            let over = meta.history.count() > bounds.rows;
            if first >= fresh || (!over && self.oldest(staged.disk, first)?.at >= bounds.since) {
                break;
            }
            let change = self.oldest(staged.disk, first)?;
            if bounds.begins_trail || trail.head.is_some() {
                trail.append_change(staged, change, bounds.since)?;
            } else {
                lost += u64::from(change.at >= bounds.since);
            }

            let begin = self.oldest[0].revision;
            let end = self.oldest[self.oldest.len() - 1].revision;
            meta.history.first += 1;
            if first == end {
                staged.remove(&changes_key(begin))?;
                self.oldest.clear();
            }
        }

        // Records that the trail has just received are trimmed by the next entry, or each write to
        // a full history would cost two.
        let dropped = meta.history.first - kept_from;
        self.has_trim_backlog |=
            dropped == budget || (dropped > 0 && steps == 0) || meta.history.count() > bounds.rows;
        trail.stage(staged)?;
        Ok(lost)
    }

    /// The change `first`, which is the oldest one kept.
    fn oldest(&mut self, disk: &Disk, first: Revision) -> Result<&Change, StoreError> {
        let nth = |changes: &[Change]| changes.iter().position(|change| change.revision == first);
        if nth(&self.oldest).is_none() {
            self.oldest = disk.read_change_block(first)?;
        }
        let nth = nth(&self.oldest)
            .ok_or_else(|| StoreError::Damaged(format!("change {first} is missing")))?;
        Ok(&self.oldest[nth])
    }
}
