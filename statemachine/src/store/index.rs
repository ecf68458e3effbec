//! The history index, an LSM tree that finds changes by the hash of an address or owner.
//!
//! The index is a set of pairs, each of a hash and the revision of a change. The pairs are sorted
//! in *runs*. A run of level 0 has the pairs of [`RUN_CHANGES`] changes. It is written when all of
//! these changes are there; until then their pairs are in memory. [`FAN_IN`] neighbouring runs of
//! one level are merged into one run of the next level. So there are only about a dozen runs on
//! each level, and a pair is written once for each level.
//!
//! A run is stored in pieces of at most [`PIECE_PAIRS`] pairs, and the key of a piece is its first
//! pair. So a search reads only the pieces that can have its hash. A merge goes on with every few
//! entries and writes a few pieces at a time. The same batch removes the pieces that were merged
//! whole, so the index is complete after every entry, and the pieces that are stored show how far
//! the merge has come. A piece that was merged in part stays, as the first one of its run.
//!
//! Pairs move from lower levels to higher ones, and a search goes in the same direction. So it may
//! find a pair twice, but never misses one. The index depends on nothing but the entries that were
//! applied.

use std::ops::Range;

use super::batch::{StagedBatch, value_error};
use super::chunks::Iter;
use super::disk::{Disk, decode_value, key_text};
use super::error::StoreError;
use super::key::INDEX;
use super::meta::{Extent, Meta};
use super::search_keys::IndexPair;
use crate::Revision;
use crate::codec::{self, Kind};

/// How many changes a run of level 0 covers. These runs begin at revisions 1, 1 + `RUN_CHANGES`,
/// and so on.
pub(super) const RUN_CHANGES: u64 = 1_024;
/// How many runs of one level make one of the next.
const FAN_IN: u64 = 16;
/// The most pairs of a piece, which then takes about 1 KiB. sled reads and writes up to 16 chunks
/// at a time.
const PIECE_PAIRS: usize = 124;
/// The most hashes that one change has: those of its address and of three owners.
const HASHES_MAX: u64 = 4;
/// Runs are merged and dropped once for every so many changes that are made or dropped. More often
/// would cost more reading, and more seldom would leave more to a single entry.
const STEP_CHANGES: u64 = 256;
/// How many pieces are written, and how many dropped, on each level for `STEP_CHANGES` changes.
/// Half as many would be enough to keep up.
const STEP_PIECES: u64 = (2 * HASHES_MAX * STEP_CHANGES).div_ceil(PIECE_PAIRS as u64);

/// A run is named by its level and the first revision that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    level: u8,
    begin: Revision,
}

impl Run {
    /// The run of this level that covers a revision. `None` if there is no such level.
    fn covering(level: u8, revision: Revision) -> Option<Run> {
        let span = changes_per_run(level)?;
        Some(Run {
            level,
            begin: (revision - 1) / span * span + 1,
        })
    }

    /// One more than the last revision covered.
    fn end(self) -> Revision {
        self.begin
            .saturating_add(changes_per_run(self.level).unwrap_or(u64::MAX))
    }

    /// Whether the run covers a change.
    pub(crate) fn covers(self, revision: Revision) -> bool {
        (self.begin..self.end()).contains(&revision)
    }

    /// The run that this one is merged into.
    pub(crate) fn parent(self) -> Option<Run> {
        Run::covering(self.level + 1, self.begin)
    }

    /// The runs that are merged into this one.
    fn children(self) -> impl Iterator<Item = Run> {
        let level = self.level - 1;
        let span = changes_per_run(level).unwrap_or(u64::MAX);
        (0..FAN_IN).map(move |nth| Run {
            level,
            begin: self.begin + nth * span,
        })
    }

    /// The key of the piece whose first pair is this one.
    fn piece_key(self, first: IndexPair) -> [u8; KEY_BYTES] {
        let mut key = [INDEX; KEY_BYTES];
        key[1] = self.level;
        key[2..10].copy_from_slice(&self.begin.to_be_bytes());
        key[10..14].copy_from_slice(&first.0.to_be_bytes());
        key[14..].copy_from_slice(&first.1.to_be_bytes());
        key
    }

    /// A key before those of all pieces of the run, and after those of the runs before it.
    fn start_key(self) -> [u8; KEY_BYTES] {
        self.piece_key((0, 0))
    }

    /// A key after those of all pieces of the run.
    fn end_key(self) -> [u8; KEY_BYTES] {
        self.piece_key((u32::MAX, Revision::MAX))
    }
}

/// How many changes a run of this level covers. `None` above the highest level: the place of a
/// change in its run has 32 bits.
fn changes_per_run(level: u8) -> Option<u64> {
    let span = FAN_IN.checked_pow(level.into())?.checked_mul(RUN_CHANGES)?;
    (span <= 1 << 32).then_some(span)
}

const KEY_BYTES: usize = 22;

/// The run and the first pair that the key of a piece names.
pub(crate) fn decode_piece_key(key: &[u8]) -> Result<(Run, IndexPair), StoreError> {
    let decoded = || {
        let (&[tag, level], rest) = key.split_first_chunk()?;
        let (begin, rest) = rest.split_first_chunk()?;
        let (hash, revision) = rest.split_first_chunk()?;
        let begin = Revision::from_be_bytes(*begin);
        let run =
            Run::covering(level, begin.max(1)).filter(|run| tag == INDEX && run.begin == begin)?;
        Some((
            run,
            (
                u32::from_be_bytes(*hash),
                Revision::from_be_bytes(*revision.try_into().ok().as_ref()?),
            ),
        ))
    };
    decoded().ok_or_else(|| StoreError::Damaged(format!("{} is not an index key", key_text(key))))
}

/// The pairs of a piece of a run, at least one.
pub(crate) fn decode_piece(
    run: Run,
    key: &[u8],
    value: &[u8],
) -> Result<Vec<IndexPair>, StoreError> {
    let stored: Vec<(u32, u32)> = decode_value(Kind::Index, key, value)?;
    if stored.is_empty() {
        return Err(StoreError::Damaged(format!("{} is empty", key_text(key))));
    }
    Ok(stored
        .into_iter()
        .map(|(hash, nth)| (hash, run.begin.saturating_add(nth.into())))
        .collect())
}

/// Appends the revisions in a range that the stored runs have for a hash. They are in no
/// order, and some come twice.
pub(super) fn find_revisions(
    disk: &Disk,
    hash: u32,
    within: &Range<Revision>,
    revisions: &mut Vec<Revision>,
) -> Result<(), StoreError> {
    let mut next = Run { level: 0, begin: 0 };
    while let Some(run) = first_run(disk, next)? {
        if run.end() > within.start && run.begin < within.end {
            find_in_run(disk, run, hash, within, revisions)?;
        }
        // Skip runs whose changes all precede the range.
        let oldest = Run::covering(run.level, within.start.max(1)).map_or(0, |run| run.begin);
        next = Run {
            level: run.level,
            begin: run.end().max(oldest),
        };
    }
    Ok(())
}

/// The first run that is stored from this one on, on its level or a higher one.
fn first_run(disk: &Disk, from: Run) -> Result<Option<Run>, StoreError> {
    let Some(item) = disk
        .tree
        .range(&from.start_key()[..]..&[INDEX + 1][..])?
        .next()
    else {
        return Ok(None);
    };
    decode_piece_key(&item?.0).map(|(run, _)| Some(run))
}

fn find_in_run(
    disk: &Disk,
    run: Run,
    hash: u32,
    within: &Range<Revision>,
    revisions: &mut Vec<Revision>,
) -> Result<(), StoreError> {
    let first = (hash, within.start);
    let end = (hash, within.end);
    let from = run.piece_key(first);
    // The piece before may end with pairs of this hash.
    let before = disk.tree.last_in_range(&run.start_key(), &from)?;
    let behind = disk.tree.range(from..=run.piece_key(end))?;
    for item in before.map(Ok).into_iter().chain(behind) {
        let (key, value) = item?;
        let pairs = decode_piece(run, &key, &value)?;
        let from = pairs.partition_point(|found| *found < first);
        revisions.extend(
            pairs[from..]
                .iter()
                .take_while(|found| **found < end)
                .map(|found| found.1),
        );
    }
    Ok(())
}

/// Writes the runs of level 0 that are complete now, and merges and drops runs as far as that is
/// due. `tail` has the pairs that no run covered before the entry, and `fresh` those of the entry,
/// both by ascending revision. `before` is the history as it was before the entry.
pub(super) fn stage_updates(
    staged: &mut StagedBatch<'_>,
    tail: &[IndexPair],
    fresh: &[IndexPair],
    before: Extent,
    meta: &mut Meta,
) -> Result<(), StoreError> {
    let steps = |from: Revision, to: Revision| to / STEP_CHANGES - from / STEP_CHANGES;
    let due = steps(before.next, meta.history.next) + steps(before.first, meta.history.first);
    if due > 0 {
        let mut work = Compaction {
            staged,
            first: meta.history.first,
            indexed: meta.indexed,
            buffer: Vec::new(),
        };
        for level in 0.. {
            if changes_per_run(level).is_none_or(|span| span >= meta.indexed) {
                break;
            }
            work.drop_pieces(level, due * STEP_PIECES)?;
            work.merge(level, due * STEP_PIECES)?;
        }
    }

    if meta.history.next - meta.indexed < RUN_CHANGES {
        return Ok(());
    }
    let all = [tail, fresh].concat();
    let mut buffer = Vec::new();
    while meta.history.next - meta.indexed >= RUN_CHANGES {
        let run = Run {
            level: 0,
            begin: meta.indexed,
        };
        let from =
            all.partition_point(|(_, revision)| *revision < run.begin.max(meta.history.first));
        let to = all.partition_point(|(_, revision)| *revision < run.end());
        meta.indexed = run.end();

        let mut pairs = all[from.min(to)..to].to_vec();
        pairs.sort_unstable();
        for piece in pairs.chunks(PIECE_PAIRS) {
            put_piece(staged, run, piece, &mut buffer)?;
        }
    }
    Ok(())
}

fn put_piece(
    staged: &mut StagedBatch<'_>,
    run: Run,
    pairs: &[IndexPair],
    buffer: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let key = run.piece_key(pairs[0]);
    let nth = |revision: Revision| u32::try_from(revision - run.begin).expect("no run covers more");
    let stored: Vec<(u32, u32)> = pairs
        .iter()
        .map(|(hash, revision)| (*hash, nth(*revision)))
        .collect();
    buffer.clear();
    codec::encode_into(Kind::Index, &stored, buffer).map_err(value_error(&run))?;
    // `put_new` would not do: from the key of a piece a snapshot that is being written cannot tell
    // that the piece is newer.
    staged.put(&key, Some(buffer), None)
}

/// The merging and dropping of one entry. It sees the runs that are stored, and not those that its
/// own batch writes.
struct Compaction<'a, 'b> {
    staged: &'a mut StagedBatch<'b>,
    /// The oldest change kept.
    first: Revision,
    /// The stored runs cover the changes before this one.
    indexed: Revision,
    buffer: Vec<u8>,
}

impl Compaction<'_, '_> {
    /// Removes up to `most` pieces of runs whose changes are all dropped.
    fn drop_pieces(&mut self, level: u8, most: u64) -> Result<(), StoreError> {
        let Some(oldest) = Run::covering(level, self.first) else {
            return Ok(());
        };
        let start = Run { level, begin: 0 }.start_key();
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        for item in self
            .staged
            .disk
            .tree
            .range(start..oldest.start_key())?
            .take(most)
        {
            let (key, value) = item?;
            self.staged.put(&key, None, Some(value))?;
        }
        Ok(())
    }

    /// Merges runs of this level, the oldest first, and writes up to `most` pieces. Runs that would
    /// be merged into one with dropped changes stay as they are, since they are soon dropped
    /// themselves.
    fn merge(&mut self, level: u8, mut most: u64) -> Result<(), StoreError> {
        let Some(wider) = changes_per_run(level + 1) else {
            return Ok(());
        };
        let mut from = (self.first - 1).next_multiple_of(wider) + 1;
        while most > 0 {
            let run = first_run(self.staged.disk, Run { level, begin: from })?;
            let Some(target) = run.filter(|run| run.level == level).and_then(Run::parent) else {
                break;
            };
            if !self.can_merge_into(target)? {
                break;
            }
            most -= self.merge_into(target, most)?;
            from = target.end();
        }
        Ok(())
    }

    /// Whether everything that belongs into a run is stored one level below it.
    fn can_merge_into(&self, target: Run) -> Result<bool, StoreError> {
        for level in 0..target.level - 1 {
            let run = first_run(
                self.staged.disk,
                Run {
                    level,
                    begin: target.begin,
                },
            )?;
            if run.is_some_and(|run| run.level == level && run.begin < target.end()) {
                return Ok(false);
            }
        }
        Ok(target.end() <= self.indexed)
    }

    /// Continues a merge until `most` pieces are written or nothing is left. Returns how many were
    /// written.
    fn merge_into(&mut self, target: Run, most: u64) -> Result<u64, StoreError> {
        let disk = self.staged.disk;
        let done = match disk
            .tree
            .last_in_range(&target.start_key(), &target.end_key())?
        {
            Some((key, value)) => decode_piece(target, &key, &value)?.last().copied(),
            None => None,
        };
        let mut sources = Vec::new();
        for run in target.children() {
            let mut source = MergeInput {
                run,
                items: disk.tree.range(run.start_key()..run.end_key())?,
                piece: None,
            };
            source.next_piece(self.staged)?;
            while source.peek().is_some_and(|pair| Some(pair) <= done) {
                source.next_pair(self.staged)?;
            }
            sources.push(source);
        }
        let mut written = 0;
        let mut pairs = Vec::with_capacity(PIECE_PAIRS);
        while written < most {
            let least = sources
                .iter_mut()
                .filter(|source| source.piece.is_some())
                .min_by_key(|source| source.peek());
            if let Some(source) = least {
                pairs.extend(source.peek());
                source.next_pair(self.staged)?;
                if pairs.len() < PIECE_PAIRS {
                    continue;
                }
            } else if pairs.is_empty() {
                break;
            }
            put_piece(self.staged, target, &pairs, &mut self.buffer)?;
            pairs.clear();
            written += 1;
        }
        Ok(written)
    }
}

/// A run that is merged into another.
struct MergeInput<'a> {
    run: Run,
    items: Iter<'a>,
    /// The piece that is being merged: its key, its value, its pairs, and the index of the next
    /// pair.
    piece: Option<(sled::IVec, sled::IVec, Vec<IndexPair>, usize)>,
}

impl MergeInput<'_> {
    fn peek(&self) -> Option<IndexPair> {
        self.piece.as_ref().map(|(_, _, pairs, at)| pairs[*at])
    }

    /// Goes to the next pair. If the piece has no more, removes it and reads the next one.
    fn next_pair(&mut self, staged: &mut StagedBatch<'_>) -> Result<(), StoreError> {
        let Some((_, _, pairs, at)) = &mut self.piece else {
            return Ok(());
        };
        *at += 1;
        if *at == pairs.len() {
            self.next_piece(staged)
        } else {
            Ok(())
        }
    }

    /// Removes the piece that was read last, if there is one, and reads the next.
    fn next_piece(&mut self, staged: &mut StagedBatch<'_>) -> Result<(), StoreError> {
        if let Some((key, value, ..)) = self.piece.take() {
            staged.put(&key, None, Some(value))?;
        }
        if let Some(item) = self.items.next() {
            let (key, value) = item?;
            let pairs = decode_piece(self.run, &key, &value)?;
            self.piece = Some((key, value, pairs, 0));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
