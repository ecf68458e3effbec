//! Searches the audit trail, and says what a search may miss.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::record::{Gap, Head, Place, Queue, QueueId, Record, Tenant};
use crate::codec::Kind;
use crate::store::Store;
use crate::store::disk::{Disk, decode_value};
use crate::store::error::StoreError;
use crate::store::interval::SearchKey;
use crate::{Millis, Revision};

/// The period that the history covers for an address or an owner: from `since` on, except for the
/// gaps and the cuts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    /// The revision at which the history begins. It is 1 if no change was dropped from its
    /// beginning.
    pub revision: Revision,
    /// The time at which it begins.
    pub since: Millis,
    /// The periods lost in restores, ascending.
    pub gaps: Vec<Gap>,
    /// The tenants whose oldest records were dropped because the trail was full, and the time of
    /// the last such record.
    pub cuts: BTreeMap<Tenant, Millis>,
}

impl Store {
    /// The history's coverage of an address or an owner. Any tenant may have held an address, so
    /// all cuts apply to it.
    pub fn history_coverage(&self, search_key: SearchKey<'_>) -> Result<Coverage, StoreError> {
        let Head {
            revision,
            at: since,
            gaps,
        } = self.history_head()?;
        let mut cuts = BTreeMap::new();
        let mut note = |queue: &Queue| {
            if let Some((at, tenant)) = queue.cut.as_ref().filter(|(at, _)| *at >= since) {
                let latest = cuts.entry(tenant.clone()).or_insert(*at);
                *latest = (*latest).max(*at);
            }
        };
        let trail = self.trail.read();
        match search_key {
            SearchKey::Address(_) => trail.queues.all().for_each(&mut note),
            SearchKey::Owner(text) => trail
                .queues
                .for_tenant(&Tenant::from_owner(text))
                .for_each(&mut note),
        }
        Ok(Coverage {
            revision,
            since,
            gaps,
            cuts,
        })
    }

    /// The number of records dropped because the history was full, since the store was opened.
    pub fn history_trimmed(&self) -> u64 {
        self.trimmed.load(Ordering::Relaxed)
    }

    /// The trail's head. Without a trail, the history begins where the feed does.
    pub(in crate::store) fn history_head(&self) -> Result<Head, StoreError> {
        loop {
            if let Some(head) = self.trail.read().head.clone() {
                return Ok(head);
            }
            let first = self.history_extent().first;
            let at = match self.changes(first - 1, 1) {
                // An entry has dropped it meanwhile.
                Err(StoreError::TooOld { .. }) if self.history_extent().first != first => continue,
                changes => changes?.first().map(|change| change.at),
            };
            return Ok(Head::new(
                first,
                at.unwrap_or_else(|| self.read(|ledger| ledger.tables().clock().time)),
            ));
        }
    }

    /// Calls `each` with the trail's records of an address or an owner that precede a revision, the
    /// latest first.
    pub(in crate::store) fn walk_trail(
        &self,
        disk: &Disk,
        search_key: SearchKey<'_>,
        before: Revision,
        mut each: impl FnMut(Record),
    ) -> Result<(), StoreError> {
        let mut found: Vec<((Revision, bool), Place)> = Vec::new();
        match search_key {
            SearchKey::Address(address) => {
                for item in disk
                    .tree
                    .range(Place::FIRST.index_key(address)..=Place::LAST.index_key(address))?
                {
                    let (key, value) = item?;
                    found.push((
                        decode_value(Kind::Trail, &key, &value)?,
                        Place::from_key(&key)?,
                    ));
                }
            }
            // An index of owners would double the writes of every entry, for a query that is rare.
            SearchKey::Owner(text) => {
                let numbers = |queue: &Queue| (queue.group.id(), queue.first..queue.next);
                let queues: Vec<(QueueId, Range<u64>)> = self
                    .trail
                    .read()
                    .queues
                    .for_tenant(&Tenant::from_owner(text))
                    .map(numbers)
                    .collect();
                for (queue, numbers) in queues {
                    for place in numbers.map(|number| Place { queue, number }) {
                        let record = place
                            .read(disk)?
                            .filter(|record| search_key.matches_subject(&record.subject));
                        found.extend(record.map(|record| (record.sort_key(), place)));
                    }
                }
            }
        }

        found.retain(|((revision, _), _)| *revision < before);
        found.sort_unstable();
        for (order, place) in found.into_iter().rev() {
            // It may have been dropped meanwhile.
            place
                .read(disk)?
                .filter(|record| record.sort_key() == order)
                .into_iter()
                .for_each(&mut each);
        }
        Ok(())
    }
}
