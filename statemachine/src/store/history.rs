//! History queries: changes in revision order, and intervals built from their opening and closing
//! changes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::{Bound, Range};

use super::disk::Disk;
use super::error::StoreError;
use super::interval::{Edge, Interval, SearchKey, Slot, Subject};
use super::meta::Extent;
use super::trail::Record;
use super::{Store, index};
use crate::attachment::{AttachmentId, AttachmentRow};
use crate::kinds::Table;
use crate::row::{GrantRow, Holder, PlacementRow, PoolId};
use crate::stamp::Stamp;
use crate::{Change, Millis, Revision, Tables};

/// How many rows are read at a time while the ledger is locked. That takes a fraction of a
/// millisecond, for which entries may have to wait.
const ROWS_AT_A_TIME: usize = 256;
/// How many revisions a later page first reads on each side of its start, and the factor by which it
/// widens that.
const FIRST_SPAN: Revision = 256;
const SPAN_FACTOR: Revision = 8;

fn read_changes(
    disk: &Disk,
    kept: Extent,
    after: Revision,
    limit: usize,
) -> Result<Vec<Change>, StoreError> {
    let too_old = || StoreError::TooOld {
        after,
        oldest: kept.first,
        newest: kept.last(),
    };
    if after >= kept.last() {
        return Ok(Vec::new());
    }
    if after + 1 < kept.first {
        return Err(too_old());
    }
    let mut found = Vec::new();
    let mut next = after + 1;
    while found.len() < limit && next < kept.next {
        let block = disk.read_change_block(next)?;
        let from = block.iter().position(|change| change.revision == next);
        // It was dropped from the history after `kept` was read.
        let Some(from) = from else {
            return Err(too_old());
        };
        let left = limit - found.len();
        found.extend(block.into_iter().skip(from).take(left));
        next = found.last().map_or(next, |change: &Change| change.revision) + 1;
    }
    Ok(found)
}

/// The filter and page of an interval query.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// Only intervals that began before this revision. For the next page, pass that of the last
    /// interval's `from`.
    pub before: Option<Revision>,
    /// The page size. Intervals without a known beginning all come on the last page, regardless of
    /// it.
    pub limit: usize,
    /// Only intervals that include this time, or may include it because their beginning is unknown.
    pub at: Option<Millis>,
    /// Reads only the feed, and not the audit trail. That leaves out everything before a restore.
    pub is_recent: bool,
}

impl Search {
    /// A page of the whole history.
    pub fn page(before: Option<Revision>, limit: usize) -> Search {
        Search {
            before,
            limit,
            at: None,
            is_recent: false,
        }
    }

    fn matches_interval(&self, from: &Edge, to: Option<&Edge>) -> bool {
        // An interval excludes its end, unless it began in the same millisecond.
        let includes = |at| from.at == at || (from.at < at && to.is_none_or(|to| at < to.at));
        self.before.is_none_or(|before| from.revision < before) && self.at.is_none_or(includes)
    }
}

/// Pairs the ends of intervals with their beginnings. It gets the records the latest first.
struct IntervalBuilder {
    search: Search,
    found: Vec<Interval>,
    /// The ends whose beginning has not come yet.
    open: BTreeMap<Slot, Record>,
    /// The ends whose beginning was dropped.
    orphans: Vec<Record>,
    /// The slots with a beginning that has no end.
    unended: BTreeSet<Slot>,
}

impl IntervalBuilder {
    fn new(search: Search) -> IntervalBuilder {
        IntervalBuilder {
            search,
            found: Vec::new(),
            open: BTreeMap::new(),
            orphans: Vec::new(),
            unended: BTreeSet::new(),
        }
    }

    fn add(&mut self, record: Record) {
        let slot = record.subject.slot();
        if !record.begins {
            // The later interval began after this end, so it cannot include an earlier time.
            let may_include = self.search.at.is_none_or(|at| record.edge.at <= at);
            self.orphans
                .extend(self.open.insert(slot, record).filter(|_| may_include));
            return;
        }
        let to = self.open.remove(&slot).map(|end| end.edge);
        if to.is_none() {
            self.unended.insert(slot);
        }
        if !self.is_full() && self.search.matches_interval(&record.edge, to.as_ref()) {
            self.found.push(Interval {
                subject: record.subject,
                from: Some(record.edge),
                to,
            });
        }
    }

    fn is_full(&self) -> bool {
        self.found.len() >= self.search.limit
    }

    fn finish(mut self) -> Vec<Interval> {
        self.found
            .sort_by_key(|interval| Reverse(interval.from.as_ref().map(|edge| edge.revision)));
        if self.is_full() {
            self.found.truncate(self.search.limit);
            return self.found;
        }
        self.orphans.extend(self.open.into_values());
        self.orphans
            .retain(|end| self.search.at.is_none_or(|at| at < end.edge.at));
        self.orphans.sort_by_key(|end| Reverse(end.edge.revision));
        let interval = |end: Record| Interval {
            subject: end.subject,
            from: None,
            to: Some(end.edge),
        };
        self.found.extend(self.orphans.into_iter().map(interval));
        self.found
    }
}

impl Store {
    /// At most `limit` changes right after a revision, ascending and without a gap. There are none
    /// if the revision is the latest, or one that this replica has yet to reach.
    /// [`StoreError::TooOld`] if the first of them is no longer kept.
    pub fn changes(&self, after: Revision, limit: usize) -> Result<Vec<Change>, StoreError> {
        read_changes(&self.disk.read(), self.history_extent(), after, limit)
    }

    /// The intervals in which an address was held, hosted or attached, latest first.
    ///
    /// Returns at most `limit` intervals that began before the revision `before`, if that is given.
    /// For the next page, `before` is the revision of the last interval's `from`. Intervals that
    /// began before the history all come on the last page.
    pub fn history_of_address(
        &self,
        address: IpAddr,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<Vec<Interval>, StoreError> {
        self.intervals(SearchKey::Address(address), Search::page(before, limit))
    }

    /// The intervals of an owner, paged like [`Store::history_of_address`]. The owner is named by
    /// the text that [`owner_text`](super::owner_text) gives, and a Node by `node/NAME`.
    pub fn history_of_owner(
        &self,
        owner: &str,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<Vec<Interval>, StoreError> {
        self.intervals(SearchKey::Owner(owner), Search::page(before, limit))
    }

    /// The intervals of an address or an owner, the latest first, and last those whose beginning is
    /// not known.
    pub fn intervals(
        &self,
        search_key: SearchKey<'_>,
        search: Search,
    ) -> Result<Vec<Interval>, StoreError> {
        // The page before ended among those without a beginning.
        if search.before == Some(0) {
            return Ok(Vec::new());
        }

        let disk = self.disk.read();
        if let Some(page) = self.find_later_page(&disk, search_key, search)? {
            return Ok(page);
        }

        let mut pairing = IntervalBuilder::new(search);
        let end = self.history_extent().next;
        let Some(reached) = self.pair_changes(&disk, search_key, end, &mut pairing)? else {
            return Ok(pairing.found);
        };

        if !search.is_recent {
            self.walk_trail(&disk, search_key, reached, |record| pairing.add(record))?;
        }
        drop(disk);
        self.add_open_intervals_from_rows(search_key, &mut pairing);
        self.add_open_floating_intervals(search_key, &mut pairing);
        Ok(pairing.finish())
    }

    /// The addresses that an owner gave up in its last `limit` changes of the feed, latest first,
    /// each with its pool and the holder that it had. Unlike [`Store::history_of_owner`], this
    /// reads neither the audit trail nor any row.
    pub fn recent_releases(
        &self,
        owner: &str,
        limit: usize,
    ) -> Result<Vec<(IpAddr, PoolId, Holder)>, StoreError> {
        let search_key = SearchKey::Owner(owner);
        let disk = self.disk.read();

        let mut released = Vec::new();
        for revision in self
            .find_indexed_revisions(&disk, search_key.hash(), 0..Revision::MAX)?
            .into_iter()
            .rev()
            .take(limit)
        {
            let block = disk.read_change_block(revision)?;
            let records = block
                .iter()
                .filter(|change| change.revision == revision)
                .flat_map(Record::from_change);
            for record in records
                .filter(|record| !record.begins && search_key.matches_subject(&record.subject))
            {
                if let Subject::Held {
                    address,
                    pool,
                    holder,
                } = record.subject
                {
                    released.push((address, pool, holder));
                }
            }
        }
        Ok(released)
    }

    /// Reads a page that is not the first from the changes near it, or else each page would read all
    /// those before it again. `None` if that is not enough: the page is the last of the feed, or has
    /// an interval that may still last.
    fn find_later_page(
        &self,
        disk: &Disk,
        search_key: SearchKey<'_>,
        search: Search,
    ) -> Result<Option<Vec<Interval>>, StoreError> {
        // Whether an interval includes a time depends on its end.
        let (Some(before), None) = (search.before, search.at) else {
            return Ok(None);
        };

        let mut span = FIRST_SPAN;
        while let Some(end) = before.checked_add(span)
            && end < self.history_extent().next
        {
            let mut pairing = IntervalBuilder::new(search);
            self.pair_changes(disk, search_key, end, &mut pairing)?;
            if !pairing.is_full() {
                break;
            }
            if pairing.found.iter().all(|interval| interval.to.is_some()) {
                return Ok(Some(pairing.found));
            }
            span = span.saturating_mul(SPAN_FACTOR);
        }
        Ok(None)
    }

    /// Pairs the feed's records before `end`, the latest first. Returns the revision of the last
    /// change that it read, or `None` if it left changes unread because the page was full.
    fn pair_changes(
        &self,
        disk: &Disk,
        search_key: SearchKey<'_>,
        mut end: Revision,
        pairing: &mut IntervalBuilder,
    ) -> Result<Option<Revision>, StoreError> {
        // There is only one first page, so that can look up all revisions at once.
        let mut span = pairing.search.before.map_or(Revision::MAX, |_| FIRST_SPAN);
        let mut block = Vec::<Change>::new();
        let mut reached = end;

        while end > self.history_extent().first {
            let start = end.saturating_sub(span);
            let revisions = self.find_indexed_revisions(disk, search_key.hash(), start..end)?;
            for revision in revisions.into_iter().rev() {
                if pairing.is_full() {
                    return Ok(None);
                }
                if block
                    .first()
                    .is_none_or(|change| change.revision > revision)
                {
                    block = disk.read_change_block(revision)?;
                }
                // If this change has left the feed meanwhile, so have all before it.
                let Some(change) = block.iter().find(|change| change.revision == revision) else {
                    return Ok(Some(reached));
                };
                Record::from_change(change)
                    .rev()
                    .filter(|record| search_key.matches_subject(&record.subject))
                    .for_each(|record| pairing.add(record));
                reached = revision;
            }
            (end, span) = (start, span.saturating_mul(SPAN_FACTOR));
        }
        Ok(Some(reached))
    }

    /// The revisions in a range that the index has for a hash, ascending.
    fn find_indexed_revisions(
        &self,
        disk: &Disk,
        hash: u32,
        mut within: Range<Revision>,
    ) -> Result<Vec<Revision>, StoreError> {
        // The tail comes before the stored runs. So a pair that moves from here to there meanwhile
        // is found twice, not missed.
        let mut revisions: Vec<Revision> = self
            .tail
            .read()
            .iter()
            .filter(|found| found.0 == hash)
            .map(|found| found.1)
            .collect();
        within.start = within.start.max(self.history_extent().first);
        if !within.is_empty() {
            index::find_revisions(disk, hash, &within, &mut revisions)?;
        }
        revisions.retain(|revision| within.contains(revision));
        revisions.sort_unstable();
        revisions.dedup();
        Ok(revisions)
    }

    /// Adds the open intervals whose beginning was trimmed, which only the rows record.
    fn add_open_intervals_from_rows(
        &self,
        search_key: SearchKey<'_>,
        pairing: &mut IntervalBuilder,
    ) {
        let oldest = self.history_extent().first;
        if oldest == 1 {
            return;
        }

        let mut add = |subject: Subject, stamp: Stamp| {
            let from = Edge::from_stamp(stamp);
            let is_wanted = stamp.revision < oldest
                && search_key.matches_subject(&subject)
                && pairing.search.matches_interval(&from, None);
            if is_wanted && !pairing.unended.contains(&subject.slot()) {
                pairing.found.push(Interval {
                    subject,
                    from: Some(from),
                    to: None,
                });
            }
        };

        if let SearchKey::Address(address) = &search_key {
            self.read(|ledger| {
                let tables = ledger.tables();
                tables
                    .grants()
                    .get(address)
                    .into_iter()
                    .for_each(|row| add(held_subject(*address, &row), row.stamp));
                tables
                    .placements()
                    .get(address)
                    .into_iter()
                    .for_each(|row| add(hosted_subject(*address, row), row.stamp));
                for (id, row) in ledger.attachments_of(*address) {
                    for_each_attached_subject(id, row, &mut add);
                }
            });
            return;
        }

        self.scan_table(Tables::grants, |address, row| {
            add(held_subject(*address, row), row.stamp);
        });
        self.scan_table(Tables::placements, |address, row| {
            add(hosted_subject(*address, row), row.stamp);
        });
        self.scan_table(Tables::attachments, |id, row| {
            for_each_attached_subject(id, row, &mut add);
        });
        self.scan_table(Tables::ordinals, |(id, ordinal), row| {
            if let Some(bound) = &row.pod {
                add(
                    Subject::Bound {
                        id: id.clone(),
                        ordinal: *ordinal,
                        pod: bound.pod.clone(),
                    },
                    row.stamp,
                );
            }
        });
    }

    /// Adds the floating IPs whose beginning was trimmed, or precedes cluster version 7.
    fn add_open_floating_intervals(&self, key: SearchKey<'_>, pairing: &mut IntervalBuilder) {
        let mut uids = Vec::new();
        if let SearchKey::Address(address) = key {
            uids.extend(self.read(|ledger| ledger.find_floating_user(address)));
        } else {
            self.scan_table(Tables::floating, |uid, row| {
                if key.names_pod_or_node(&row.namespace, &row.name, &row.node) {
                    uids.push(uid.clone());
                }
            });
        }

        for uid in uids {
            let (placements, placed) = self.read(|ledger| {
                let placed = ledger.tables().floating().get(&uid).map(|row| row.placed);
                (ledger.list_floating_placements(&uid), placed)
            });
            let from = Edge::from_stamp(placed.unwrap_or_default());
            for subject in placements.into_iter().map(Subject::Floating) {
                if key.matches_subject(&subject)
                    && pairing.search.matches_interval(&from, None)
                    && !pairing.unended.contains(&subject.slot())
                {
                    pairing.found.push(Interval {
                        subject,
                        from: Some(from.clone()),
                        to: None,
                    });
                }
            }
        }
    }

    /// Reads all rows of a table, some at a time, so that entries need not wait until all are read.
    fn scan_table<K: Clone, R, T: Table<K, R>>(
        &self,
        table: impl Fn(&Tables) -> &T,
        mut each: impl FnMut(&K, &R),
    ) {
        let mut after = Bound::Unbounded;
        while let Some(last) = self.read(|ledger| {
            let rows = table(ledger.tables())
                .iter_from(after.clone())
                .take(ROWS_AT_A_TIME);
            rows.map(|(key, row)| {
                each(&key, &row);
                key
            })
            .last()
        }) {
            after = Bound::Excluded(last);
        }
    }
}

fn held_subject(address: IpAddr, row: &GrantRow) -> Subject {
    Subject::Held {
        address,
        pool: row.pool.clone(),
        holder: row.holder.clone(),
    }
}

fn hosted_subject(address: IpAddr, row: &PlacementRow) -> Subject {
    Subject::Carried {
        address,
        egress: row.egress.clone(),
        node: row.node.clone(),
    }
}

/// Calls `each` for every address of an attachment. The row has the stamp of the last one, and the
/// changes of the others came right before it: R21.16.
fn for_each_attached_subject(
    id: &AttachmentId,
    row: &AttachmentRow,
    each: &mut impl FnMut(Subject, Stamp),
) {
    for (earlier, it) in (0..).zip(row.addresses.iter().rev()) {
        let stamp = Stamp {
            revision: row.stamp.revision.saturating_sub(earlier),
            ..row.stamp
        };
        each(
            Subject::Attached {
                address: it.address,
                id: id.clone(),
                pod: row.pod.clone(),
            },
            stamp,
        );
    }
}
