use std::collections::{BTreeMap, BTreeSet};

use super::*;

/// An index of made-up changes beside the plain list of them.
struct Fixture {
    _dir: tempfile::TempDir,
    disk: Disk,
    meta: Meta,
    tail: Vec<IndexPair>,
    all: BTreeMap<u32, Vec<Revision>>,
    random: u64,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(
            &dir.path().join("rows"),
            64 << 20,
            &crate::store::Operations::default(),
        )
        .unwrap();
        Fixture {
            _dir: dir,
            disk,
            meta: Meta::empty(),
            tail: Vec::new(),
            all: BTreeMap::new(),
            random: 1,
        }
    }

    fn random(&mut self, below: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % below
    }

    /// One to four hashes: of a few that nearly every change has, or of many.
    fn hash(&mut self) -> u32 {
        let among = [3, 1_000, 1_000_000][usize::try_from(self.random(3)).unwrap()];
        u32::try_from(self.random(among))
            .unwrap()
            .wrapping_mul(0x9e37_79b1)
    }

    /// One entry that makes so many changes and drops all before `first`.
    fn entry(&mut self, changes: u64, first: Revision) {
        let before = self.meta.history;
        let mut fresh = Vec::new();
        for revision in before.next..before.next + changes {
            let hashes: BTreeSet<u32> = (0..=self.random(4)).map(|_| self.hash()).collect();
            for hash in hashes {
                fresh.push((hash, revision));
                self.all.entry(hash).or_default().push(revision);
            }
        }
        self.meta.history = Extent {
            first: first.max(before.first),
            next: before.next + changes,
        };
        let mut staged = StagedBatch::new(&self.disk, &[]);
        stage_updates(&mut staged, &self.tail, &fresh, before, &mut self.meta).unwrap();
        staged.commit(&self.meta, &mut Vec::new()).unwrap();
        self.tail.extend(fresh);
        self.tail
            .retain(|(_, revision)| *revision >= self.meta.indexed);
    }

    fn keys(&self) -> BTreeSet<Vec<u8>> {
        self.disk
            .tree
            .range([INDEX]..[INDEX + 1])
            .unwrap()
            .map(|item| item.unwrap().0.to_vec())
            .collect()
    }

    fn runs(&self) -> BTreeSet<Run> {
        self.keys()
            .iter()
            .map(|key| decode_piece_key(key).unwrap().0)
            .collect()
    }

    /// Every kept change is found by each of its hashes, and no other is.
    fn is_right(&self, hashes: impl IntoIterator<Item = u32>) {
        let kept = self.meta.history;
        for hash in hashes {
            let mut found: Vec<Revision> = self
                .tail
                .iter()
                .filter(|found| found.0 == hash)
                .map(|it| it.1)
                .collect();
            find_revisions(&self.disk, hash, &(kept.first..Revision::MAX), &mut found).unwrap();
            let found: BTreeSet<_> = found
                .into_iter()
                .filter(|revision| *revision >= kept.first)
                .collect();
            let expected = self
                .all
                .get(&hash)
                .into_iter()
                .flatten()
                .filter(|revision| **revision >= kept.first);
            assert!(found.iter().eq(expected), "hash {hash} at {:?}", self.meta);
        }
    }

    fn some_hashes(&mut self, many: u64) -> Vec<u32> {
        (0..many).map(|_| self.hash()).collect()
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_change_is_found_while_runs_are_merged_and_dropped() {
    let mut fixture = Fixture::new();
    let mut bound = u64::MAX;
    for round in 0..2_000u64 {
        let changes = match round % 200 {
            99 => 5_000,
            _ => fixture.random(160),
        };
        // Now and then another bound, as an operator sets it.
        match round {
            700 => bound = 40_000,
            1_100 => bound = 100_000,
            1_500 => bound = 3_000,
            1_700 => bound = 60_000,
            _ => {}
        }
        let next = fixture.meta.history.next + changes;
        let first =
            (fixture.meta.history.first + 2 * changes.max(500)).min(next.saturating_sub(bound));
        fixture.entry(changes, first.max(1));
        if round % 50 == 0 {
            let hashes = fixture.some_hashes(40);
            fixture.is_right(hashes);
        }
    }
    let every: Vec<u32> = fixture.all.keys().copied().collect();
    fixture.is_right(every.into_iter().step_by(7));
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn there_are_few_runs_and_short_pieces_however_long_the_history() {
    let mut fixture = Fixture::new();
    let mut most = 0;
    while fixture.meta.history.next < 300_000 {
        fixture.entry(100, 1);
        if fixture.meta.history.next % 10_000 < 100 {
            most = most.max(fixture.runs().len());
        }
    }
    // Fifteen a level and what is being merged, where 292 runs were written.
    assert!((15..=48).contains(&most), "{most} runs");
    assert!(fixture.runs().iter().any(|run| run.level == 2));
    for item in fixture.disk.tree.range([INDEX]..[INDEX + 1]).unwrap() {
        let (key, value) = item.unwrap();
        let (run, first) = decode_piece_key(&key).unwrap();
        assert!(value.len() <= 1_024);
        assert_eq!(decode_piece(run, &key, &value).unwrap()[0], first);
    }
    let hashes = fixture.some_hashes(500);
    fixture.is_right(hashes);
}

#[test]
fn an_entry_does_a_bounded_part_of_a_merge() {
    let mut fixture = Fixture::new();
    let mut most = 0;
    let mut keys = fixture.keys();
    while fixture.meta.history.next < 20_000 {
        fixture.entry(64, 1);
        let before = std::mem::replace(&mut keys, fixture.keys());
        most = most.max(keys.symmetric_difference(&before).count());
    }
    // A run of level 0, written whole, and on one level the pieces of a step and those used up.
    let run = RUN_CHANGES * HASHES_MAX / PIECE_PAIRS as u64 + 1;
    let step = 2 * STEP_PIECES + FAN_IN;
    assert!(
        (STEP_PIECES..=run + 2 * step).contains(&(most as u64)),
        "{most} pieces"
    );
}

#[test]
fn trimmed_changes_are_removed_from_the_stored_index() {
    let mut fixture = Fixture::new();
    while fixture.meta.history.next < 80_000 {
        fixture.entry(100, 1);
    }
    let before = fixture.keys().len();
    // Entries that make nothing, as they come when a bound was lowered.
    while fixture.meta.history.first < 78_000 {
        fixture.entry(0, (fixture.meta.history.first + 1_000).min(78_000));
    }
    for _ in 0..100 {
        fixture.entry(256, fixture.meta.history.first + 256);
    }
    let after = fixture.keys().len();
    assert!(after < before / 8, "{before} pieces, then {after}");
    let oldest = fixture.runs().iter().map(|run| run.end()).min().unwrap();
    assert!(
        oldest + FAN_IN * RUN_CHANGES > fixture.meta.history.first,
        "{oldest}, {:?}",
        fixture.meta
    );
    let hashes = fixture.some_hashes(200);
    fixture.is_right(hashes);
}

#[test]
fn only_valid_piece_keys_decode() {
    for (level, revision) in [(0, 1), (0, 1_025), (1, 16_385), (5, 1)] {
        let run = Run::covering(level, revision).unwrap();
        assert_eq!(run.begin, revision);
        assert_eq!(
            decode_piece_key(&run.piece_key((7, 9))).unwrap(),
            (run, (7, 9))
        );
        assert!(level == 0 || run.children().all(|part| part.parent() == Some(run)));
    }
    let right = Run {
        level: 1,
        begin: 16_385,
    }
    .piece_key((7, 9));
    for wrong in [
        &right[..21],
        &[&right[..], &[0]].concat(),
        &Run {
            level: 1,
            begin: 1_025,
        }
        .piece_key((7, 9)),
        &[&[INDEX, 6][..], &right[2..]].concat(),
    ] {
        assert!(decode_piece_key(wrong).is_err(), "{wrong:?}");
    }
}
