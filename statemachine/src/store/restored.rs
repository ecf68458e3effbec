//! Builds the initial snapshot of a Raft cluster that is restored from a backup (R16.36, R16.37).

use std::collections::BTreeSet;
use std::path::Path;

use super::Store;
use super::batch::value_error;
use super::disk::{row_digest, split_into_parts};
use super::error::StoreError;
use super::index::RUN_CHANGES;
use super::key::{ROWS, TRAIL, TRAIL_QUEUES, encode_key};
use super::meta::{Extent, Meta};
use super::snapshot_file::{self, SnapshotInfo};
use super::trail::{self, Gap};
use crate::ports::PortsRow;
use crate::row::{AdoptionRow, Clock, PlacementRow, Stamp};
use crate::{Key, Millis, Revision, Row, Tables};

impl Store {
    /// Writes a snapshot of this ledger at another position, with a revision that is higher by
    /// at least `raise`. Its history has a gap from the ledger's time until `now`.
    ///
    /// A feed cannot have a gap, so this store's changes are first moved to its audit trail.
    /// Nothing else may write to the store meanwhile.
    pub fn write_restored(
        &self,
        path: &Path,
        position: &[u8],
        raise: u64,
        now: Millis,
    ) -> Result<SnapshotInfo, StoreError> {
        self.empty_feed()?;
        let before = self.meta();

        let from = self.read(|ledger| ledger.tables().clock().time);
        let revision = choose_revision(before.history.last() + raise, from, now);
        let next = revision + 1;
        let position = Some(position.to_vec());
        let history = Extent { first: next, next };
        let mut meta = Meta {
            position,
            digest: 0,
            rows: 0,
            history,
            indexed: next,
            rules: before.rules,
        };

        let mut records = Vec::new();
        let mut buffer = Vec::new();
        for (key, row) in self.read(|ledger| restored_rows(ledger.tables(), revision)) {
            let value = row.encode(meta.rules).map_err(value_error(&key))?;
            let mut stored = Vec::new();
            encode_key(&key, &mut stored);
            meta.rows += 1;
            meta.digest = meta
                .digest
                .wrapping_add(row_digest(&stored, &value, &mut buffer));
            records.extend(split_into_parts(&stored, &value));
        }

        let mut head = self.history_head()?;
        // A ledger that never had an entry has no time, and its loss is the beginning of the
        // history.
        if from == 0 {
            head.revision = next;
            head.at = now;
        } else {
            head.gaps.push(Gap {
                from,
                to: now.max(from),
                after: before.history.last(),
                resumes: revision,
            });
        }

        let head = trail::encode(&head)?;
        let disk = self.disk.read();
        let trail = split_into_parts(&[TRAIL], &head)
            .map(Ok)
            .chain(disk.tree.range([TRAIL_QUEUES]..[ROWS])?);
        let info = SnapshotInfo { meta, revision };
        snapshot_file::write_all(path, &info, trail.chain(records.into_iter().map(Ok)))?;
        Ok(info)
    }
}

/// The revision of a ledger that has stood still since `from`, and is restored `now`: R16.36.
///
/// It becomes the epoch of every placement, so no other restore may have had it. A ledger makes far
/// fewer than one change per microsecond, so the clock outruns every cluster that an earlier restore
/// has founded. It stays exact as a JSON number until the year 2255.
fn choose_revision(least: Revision, from: Millis, now: Millis) -> Revision {
    let to_micros = |millis: Millis| millis * 1_000;

    // The backup of a restored cluster may be ahead of the clock.
    let age = if from == 0 {
        0
    } else {
        now.saturating_sub(from)
    };
    let revision = to_micros(now).max(least + to_micros(age));

    // The next change has to be the first of a run of the index.
    revision.next_multiple_of(RUN_CHANGES)
}

/// The rows of a ledger after its restore at `revision`, in the order of their keys. The clock is
/// always among them.
pub fn restored_rows(tables: &Tables, revision: Revision) -> Vec<(Key, Row)> {
    let restored = |row: Row| match row {
        Row::Placement(row) => Row::Placement(PlacementRow {
            stamp: Stamp {
                revision,
                ..row.stamp
            },
            ..row
        }),
        Row::Floating(mut row) => {
            row.placed.revision = revision;
            Row::Floating(row)
        }
        Row::Adoption(row) => {
            let conflicts = Vec::new();
            let others = BTreeSet::new();
            Row::Adoption(AdoptionRow {
                complete: false,
                restored: true,
                conflicts,
                conflicts_total: 0,
                others,
                ..row
            })
        }
        // R30.5
        Row::Ports(_) => Row::Ports(PortsRow::default()),
        row => row,
    };
    let clock = Row::Clock(Clock {
        revision,
        placements: revision,
        ..tables.clock()
    });
    let others = tables
        .rows()
        .filter(|(key, _)| *key != Key::Clock(()))
        .map(|(key, row)| (key, restored(row)));
    std::iter::once((Key::Clock(()), clock))
        .chain(others)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::command::{Kubelet, PutNode};
    use crate::store::Options;
    use crate::{Action, Adopt, Command, Entry, Mode, Source};

    fn apply(store: &Store, action: Action) {
        let commands = vec![Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        }];
        let applied = store
            .apply(
                &Entry {
                    index: 1,
                    term: 1,
                    proposed_at: 1,
                    commands,
                },
                b"1",
            )
            .expect("it is written");
        assert!(
            applied.outcomes.iter().all(Result::is_ok),
            "{:?}",
            applied.outcomes
        );
    }

    fn node(name: &str, labels: usize, ready: bool) -> Action {
        let labels = (0..labels)
            .map(|label| (format!("label-{label}").into(), "x".repeat(60).into()))
            .collect();
        let name = name.into();
        let uid = "u".into();
        let kubelet = Kubelet::Ready;
        Action::from(PutNode {
            name,
            uid,
            labels,
            ready,
            capacity: None,
            kubelet,
        })
    }

    /// R16.36
    #[test]
    fn a_later_restore_of_one_backup_gets_a_higher_revision() {
        const RAISE: u64 = 1_000_000_000;
        let now = 1_800_000_000_000;
        let restored = choose_revision(50 + RAISE, now - 60_000, now);

        for (last, from) in [(0, 0), (50, now - 60_000), (restored + 50, now + 1_000)] {
            let [first, second] =
                [2_000, 3_000].map(|later| choose_revision(last + RAISE, from, now + later));

            assert!(first >= last + RAISE && first > restored, "{last}");
            assert!(second > first + 900_000, "{last}");
            assert!(second < 1 << 53, "{last}");
        }
    }

    /// R16.36, R16.37
    #[test]
    fn a_restored_store_adopts_again_and_resumes_at_a_higher_revision() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Arc::new(
            Store::open(&dir.path().join("ledger"), Options::default())
                .expect("it opens")
                .store,
        );
        apply(
            &store,
            Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone,
            }),
        );
        apply(&store, Action::Adopt(Adopt::End));
        apply(&store, node("stored-in-parts", 60, true));
        let file = dir.path().join("snapshot");
        let revision = store
            .write_restored(&file, b"2", 1_000_000_000, 0)
            .expect("it is written")
            .revision;
        assert!(revision >= 1_000_000_003);
        store.install(&file).expect("it is sound");
        let adoption = store
            .read(|ledger| ledger.tables().adoption().cloned())
            .expect("it was begun");
        assert!(adoption.restored && !adoption.complete);
        assert!(matches!(
            store.changes(3, 1),
            Err(StoreError::TooOld { .. })
        ));
        for number in 0..RUN_CHANGES + 300 {
            apply(&store, node("flaps", 0, number % 2 == 0));
        }
        assert_eq!(
            store.changes(revision, 1).expect("it is kept")[0].revision,
            revision + 1
        );
        store.check().expect("it is sound");
    }
}
