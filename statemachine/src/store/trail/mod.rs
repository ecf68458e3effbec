//! The audit trail: the history beyond the change feed.
//!
//! The feed is one sequence without gaps, so it can only drop its oldest changes, whoever made
//! them, and it cannot span a restore. When it drops a change that is not old yet, the trail keeps
//! the beginnings and ends of intervals that the change has. They go into one queue for each tenant
//! and Node. A full trail drops the oldest record of the tenant or Node that has the most, so churn
//! costs only those that cause it.
//!
//! Both ends of an interval are in one queue. So an end may outlive its beginning, but never the
//! reverse.
//!
//! | file | has |
//! |---|---|
//! | `record` | what is stored, and under which keys |
//! | `queues` | which queue loses the next record |
//! | `read` | searches, and what they may miss |
//! | `tally` | the integrity check |

mod queues;
mod read;
mod record;
mod tally;

use std::collections::BTreeSet;

use serde::Serialize;

pub use read::Coverage;
pub use record::{Gap, Tenant};
pub(super) use record::{Head, Record};
pub(super) use tally::Tally;

use super::batch::{StagedBatch, value_error};
use super::disk::{Disk, decode_value};
use super::error::StoreError;
use super::key::{TRAIL, TRAIL_QUEUES, TRAIL_RECORDS};
use crate::codec::{self, Kind};
use crate::{Change, Millis};
use queues::Queues;
use record::{Place, Queue, QueueId, queue_key};

/// The in-memory state of the trail. The records are only on disk.
#[derive(Debug, Default)]
pub(crate) struct Trail {
    /// `None` until the feed hands over its first change.
    pub(super) head: Option<Head>,
    queues: Queues,
    /// The parts that the current entry has changed.
    is_head_changed: bool,
    changed: BTreeSet<QueueId>,
}

impl Trail {
    pub(super) fn load(disk: &Disk) -> Result<Trail, StoreError> {
        let mut trail = Trail::default();
        disk.for_each_row(TRAIL..TRAIL_RECORDS, |key, value| {
            if key.first() == Some(&TRAIL_QUEUES) {
                let queue: Queue = decode_value(Kind::Trail, key, value)?;
                trail.queues.put(queue.group.id(), queue);
            } else {
                trail.head = Some(decode_value(Kind::Trail, key, value)?);
            }
            Ok(())
        })?;
        Ok(trail)
    }

    /// Takes over a change that the feed drops. `since` is the earliest time of a change that is
    /// kept.
    pub(super) fn append_change(
        &mut self,
        staged: &mut StagedBatch<'_>,
        change: &Change,
        since: Millis,
    ) -> Result<(), StoreError> {
        self.is_head_changed |= self.head.is_none();
        let head = self
            .head
            .get_or_insert_with(|| Head::new(change.revision, change.at));
        // While older records await their removal, an end must not go before its beginning.
        if change.at < since && self.queues.find_older_than(since).is_none() {
            head.advance_past(change.revision, change.at);
            self.is_head_changed = true;
            return Ok(());
        }

        for record in Record::from_change(change) {
            let group = record.group();
            let id = group.id();
            let empty = || Queue {
                group,
                first: 0,
                next: 0,
                oldest: change.at,
                cut: None,
            };
            let mut queue = self.queues.remove(id).unwrap_or_else(empty);
            let place = Place {
                queue: id,
                number: queue.next,
            };
            queue.next += 1;
            self.queues.put(id, queue);
            self.changed.insert(id);

            staged.put(&place.key(), Some(&encode(&record)?), None)?;
            if let Some(address) = record.subject.address() {
                staged.put(
                    &place.index_key(address),
                    Some(&encode(&record.sort_key())?),
                    None,
                )?;
            }
        }
        Ok(())
    }

    /// Drops what is older than `since`, then what exceeds `most` records, in at most `steps`
    /// steps. Returns how many records were dropped for their number. This reads the records, so it
    /// has to precede the entry's [`Trail::append_change`].
    pub(super) fn trim(
        &mut self,
        staged: &mut StagedBatch<'_>,
        since: Millis,
        most: u64,
        steps: u64,
    ) -> Result<u64, StoreError> {
        let Some(head) = &mut self.head else {
            return Ok(0);
        };

        while let Some(gap) = head.gaps.first().copied().filter(|gap| gap.to < since) {
            head.gaps.remove(0);
            head.advance_past(gap.resumes, gap.to);
            self.is_head_changed = true;
        }

        let mut dropped = 0;
        for _ in 0..steps {
            let too_old = self.queues.find_older_than(since).map(|id| (id, None));
            let too_many = || {
                self.queues
                    .find_fullest(most)
                    .map(|(id, tenant)| (id, Some(tenant)))
            };
            let Some((id, fullest)) = too_old.or_else(too_many) else {
                break;
            };
            let Some(mut queue) = self.queues.remove(id) else {
                break;
            };
            self.changed.insert(id);

            if queue.len() == 0 {
                // It only remembered a cut, which is too old to matter now.
                head.advance_past(1, queue.oldest);
                self.is_head_changed = true;
                continue;
            }

            let place = Place {
                queue: id,
                number: queue.first,
            };
            let missing =
                || StoreError::Damaged(format!("{place:?} of the audit trail is missing"));
            let record = place.read(staged.disk)?.ok_or_else(missing)?;
            queue.oldest = record.edge.at;

            if fullest.is_some() || record.edge.at < since {
                queue.first += 1;
                staged.remove(&place.key())?;
                if let Some(address) = record.subject.address() {
                    staged.remove(&place.index_key(address))?;
                }
                if let Some(tenant) = fullest {
                    queue.cut = Some((record.edge.at, tenant));
                    dropped += 1;
                } else {
                    head.advance_past(record.edge.revision, record.edge.at);
                    self.is_head_changed = true;
                }
            }
            self.queues.put(id, queue);
        }

        Ok(dropped)
    }

    /// Whether [`Trail::trim`] has anything left to drop.
    pub(super) fn exceeds_bounds(&self, since: Millis, most: u64) -> bool {
        self.queues.find_older_than(since).is_some() || self.queues.find_fullest(most).is_some()
    }

    /// Adds the head and the queues to the batch, as far as the entry has changed them.
    pub(super) fn stage(&mut self, staged: &mut StagedBatch<'_>) -> Result<(), StoreError> {
        let mut replace = |key: &[u8], new: Option<Vec<u8>>| {
            let old = staged.disk.read_value(key)?;
            staged.put(key, new.as_deref(), old)
        };
        if std::mem::take(&mut self.is_head_changed) {
            replace(&[TRAIL], self.head.as_ref().map(encode).transpose()?)?;
        }
        for id in std::mem::take(&mut self.changed) {
            replace(&queue_key(id), self.queues.get(id).map(encode).transpose()?)?;
        }
        Ok(())
    }
}

pub(super) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, StoreError> {
    codec::encode(Kind::Trail, value).map_err(value_error(&"the audit trail"))
}
