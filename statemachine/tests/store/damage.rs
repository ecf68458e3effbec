use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_statemachine::store::{Meta, Opened, encode_key};
use holdfast_statemachine::{Key, PoolKind, Store, StoreError};

use crate::fixture::{address, apply_all, entry, grant, open, options, put_pool, release};

/// A store with some rows, closed.
pub fn make(dir: &Path) -> Meta {
    let store = open(dir);
    let pool = || put_pool(PoolKind::IpPool, 0);
    let entries: Vec<_> = (1..200)
        .map(|n| entry(n, vec![pool(), grant(&format!("owner-{n}"), 0)]))
        .collect();
    apply_all(&store, &entries);
    store.flush().unwrap();
    store.meta()
}

/// Opens a damaged store: it is empty, and what was there is beside it, still there.
fn is_set_aside(dir: &Path, word: &str) -> StoreError {
    let Opened { store, set_aside } = Store::open(dir, options()).unwrap();
    let aside = set_aside.expect("set aside");
    assert_eq!(
        aside.path,
        dir.with_added_extension(format!("bad-1700000000-{word}"))
    );
    assert!(aside.path.is_dir());
    assert_eq!(store.position(), None);
    assert_eq!(store.read(|ledger| ledger.tables().clock().revision), 0);
    apply_all(
        &store,
        &[entry(
            1,
            vec![put_pool(PoolKind::IpPool, 0), grant("someone", 0)],
        )],
    );
    let digest = store.digest();
    drop(store);
    assert_eq!(open(dir).digest(), digest);
    aside.why
}

/// The same frame in another format version: sound otherwise.
pub fn of_version(frame: &[u8], version: u8) -> Vec<u8> {
    let mut frame = frame.to_vec();
    frame[1] = version;
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&frame[..6]);
    checksum.update(&frame[10..]);
    let checksum = checksum.finalize();
    frame[6..10].copy_from_slice(&checksum.to_le_bytes());
    frame
}

/// Opens what a closed store left. sled's threads hold on to their lock for a moment.
fn behind_its_back(dir: &Path) -> sled::Db {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        match sled::open(dir.join("rows-1")) {
            Err(sled::Error::Io(error)) if Instant::now() < deadline => drop(error),
            opened => return opened.unwrap(),
        }
        std::thread::yield_now();
    }
}

/// Changes the records, behind the store's back. This reads and writes chunks as `raft/FORMATS.md`
/// describes them.
pub fn tamper(dir: &Path, change: impl FnOnce(&sled::Tree)) {
    let db = behind_its_back(dir);
    let chunks = db.open_tree("rows").unwrap();
    let records = db.open_tree("records").unwrap();
    while let Some((_, chunk)) = chunks.pop_min().unwrap() {
        let mut rest = &snap::raw::Decoder::new().decompress_vec(&chunk).unwrap()[..];
        while let Some(lengths) = rest.split_off(..8) {
            let length =
                |at: usize| u32::from_le_bytes(*lengths[at..].first_chunk().unwrap()) as usize;
            records
                .insert(
                    rest.split_off(..length(0)).unwrap(),
                    rest.split_off(..length(4)).unwrap(),
                )
                .unwrap();
        }
    }
    change(&records);
    while let Some((key, value)) = records.pop_min().unwrap() {
        let lengths =
            [key.len(), value.len()].map(|length| u32::try_from(length).unwrap().to_le_bytes());
        let chunk = snap::raw::Encoder::new()
            .compress_vec(&[lengths.as_flattened(), &key, &value].concat())
            .unwrap();
        chunks
            .insert([&[key[0], 0], &key[1..]].concat(), chunk)
            .unwrap();
    }
    db.flush().unwrap();
}

pub fn grant_key() -> Vec<u8> {
    let mut key = Vec::new();
    encode_key(&Key::Grant(address(7)), &mut key);
    key
}

fn fixture() -> (tempfile::TempDir, PathBuf, Meta) {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let meta = make(&dir);
    (root, dir, meta)
}

#[test]
fn a_flipped_byte_of_a_row_is_found() {
    for at in [0, 3, 7, 12, 40] {
        let (_root, dir, _) = fixture();
        tamper(&dir, |tree| {
            let mut row = tree.get(grant_key()).unwrap().unwrap().to_vec();
            row[at] ^= 4;
            tree.insert(grant_key(), row).unwrap();
        });
        assert!(matches!(
            is_set_aside(&dir, "value"),
            StoreError::Value { .. }
        ));
    }
}

#[test]
fn only_the_two_newest_quarantined_stores_are_kept() {
    let (root, dir, _) = fixture();
    for round in 1..5 {
        fs::write(dir.join("CURRENT"), "?").unwrap();
        let aside = Store::open(&dir, options())
            .unwrap()
            .set_aside
            .expect("set aside");
        let names = std::fs::read_dir(root.path())
            .unwrap()
            .map(|item| item.unwrap().path());
        let bad: Vec<_> = names
            .filter(|path| path.to_string_lossy().contains(".bad-"))
            .collect();
        assert_eq!(bad.len(), round.min(2), "{bad:?}");
        assert!(bad.contains(&aside.path));
    }
}

#[test]
fn an_invalid_format_version_is_detected() {
    let (_root, dir, _) = fixture();
    tamper(&dir, |tree| {
        let row = tree.get(grant_key()).unwrap().unwrap();
        tree.insert(grant_key(), of_version(&row, 0)).unwrap();
    });
    let why = is_set_aside(&dir, "version").to_string();
    assert!(why.contains("format version 0"), "{why}");
}

#[test]
fn a_missing_row_an_old_row_and_a_row_too_many_are_found() {
    type Tamper = fn(&sled::Tree);
    let cases: [Tamper; 6] = [
        |tree| drop(tree.remove(grant_key()).unwrap()),
        |tree| {
            let mut other = grant_key();
            *other.last_mut().unwrap() += 1;
            let row = tree.get(other).unwrap().unwrap();
            tree.insert(grant_key(), row).unwrap();
        },
        |tree| {
            let row = tree.get(grant_key()).unwrap().unwrap();
            tree.insert([&grant_key()[..2], &[99, 0, 0, 1]].concat(), row)
                .unwrap();
        },
        |tree| drop(tree.remove([0u8]).unwrap()),
        // The newest changes, and the oldest.
        |tree| {
            drop(
                tree.range([0x40u8]..[0x41])
                    .next_back()
                    .map(|item| tree.remove(item.unwrap().0).unwrap()),
            );
        },
        |tree| {
            drop(
                tree.range([0x40u8]..[0x41])
                    .next()
                    .map(|item| tree.remove(item.unwrap().0).unwrap()),
            );
        },
    ];
    for tamper_with in cases {
        let (_root, dir, _) = fixture();
        tamper(&dir, tamper_with);
        assert!(matches!(
            is_set_aside(&dir, "damaged"),
            StoreError::Damaged(_)
        ));
    }
}

#[test]
fn a_change_missing_in_the_middle_is_found_by_a_check() {
    let (_root, dir, _) = fixture();
    tamper(&dir, |tree| {
        drop(
            tree.range([0x40u8]..[0x41])
                .nth(50)
                .map(|item| tree.remove(item.unwrap().0).unwrap()),
        );
    });
    let opened = Store::open(&dir, options()).unwrap();
    // What the index does not cover yet is read at once, and so is everything here.
    assert!(opened.set_aside.is_some());
}

/// Pieces of the index of a history that is long enough for several runs, one of them being merged.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_piece_of_the_index_that_is_missing_or_elsewhere_is_found_by_a_check() {
    type Tamper = fn(&sled::Tree, Vec<sled::IVec>);
    let cases: [Tamper; 4] = [
        |tree, keys| drop(tree.remove(&keys[keys.len() / 2]).unwrap()),
        |tree, keys| drop(tree.remove(&keys[0]).unwrap()),
        |tree, keys| {
            let piece = tree.remove(&keys[1]).unwrap().unwrap();
            tree.insert([&keys[1][..21], &[0xee]].concat(), piece)
                .unwrap();
        },
        |tree, keys| {
            let piece = tree.get(&keys[1]).unwrap().unwrap();
            tree.insert([&[0x41, 1], &keys[1][2..]].concat(), piece)
                .unwrap();
        },
    ];
    let root = tempfile::tempdir().unwrap();
    for (nth, tamper_with) in cases.into_iter().enumerate() {
        let dir = root.path().join(nth.to_string());
        {
            let store = Arc::new(open(&dir));
            let some = || (0..120).flat_map(|_| [grant("a", 0), release("a")]);
            let entries: Vec<_> = (1..80)
                .map(|n| {
                    entry(
                        n,
                        std::iter::once(put_pool(PoolKind::IpPool, 0))
                            .chain(some())
                            .collect(),
                    )
                })
                .collect();
            apply_all(&store, &entries);
            assert_eq!(store.check().unwrap(), store.meta());
        }
        tamper(&dir, |tree| {
            tamper_with(
                tree,
                tree.range([0x41u8]..[0x42])
                    .keys()
                    .map(Result::unwrap)
                    .collect(),
            );
        });
        let store = Arc::new(open(&dir));
        assert!(
            matches!(store.check(), Err(StoreError::Damaged(_))),
            "case {nth}"
        );
    }
}

/// Every file of the database filled with bytes without a pattern.
#[test]
fn a_database_of_random_bytes_is_quarantined() {
    for seed in 0..4u32 {
        let (_root, dir, _) = fixture();
        for item in fs::read_dir(dir.join("rows-1")).unwrap() {
            let path = item.unwrap().path();
            if path.is_file() {
                let mut state = seed.wrapping_mul(0x9e37_79b9) | 1;
                let noise: Vec<u8> = std::iter::repeat_with(|| {
                    state ^= state << 13;
                    state ^= state >> 17;
                    state ^= state << 5;
                    state.to_le_bytes()[0]
                })
                .take(usize::try_from(path.metadata().unwrap().len()).unwrap())
                .collect();
                fs::write(&path, noise).unwrap();
            }
        }
        is_set_aside_or_empty(&dir);
    }
}

/// sled takes a database cut short for one that was not flushed: an older state, whole, is as good
/// as an empty one, because the caller goes on from its position.
#[test]
fn a_truncated_database_is_quarantined_or_opens_at_an_older_entry() {
    for part in [0, 1, 2, 3] {
        let (_root, dir, meta) = fixture();
        let file = dir.join("rows-1/db");
        let length = file.metadata().unwrap().len();
        fs::OpenOptions::new()
            .write(true)
            .open(&file)
            .unwrap()
            .set_len(length * part / 4)
            .unwrap();
        let store = Arc::new(Store::open(&dir, options()).unwrap().store);
        assert!(store.position().is_none() || store.check().unwrap() == store.meta());
        assert!(store.history_extent().last() <= meta.history.last());
    }
}

fn is_set_aside_or_empty(dir: &Path) {
    let Opened { store, set_aside } = Store::open(dir, options()).unwrap();
    assert_eq!(store.position(), None);
    assert_eq!(store.history_extent().count(), 0);
    assert!(set_aside.is_some(), "noise is not an empty database");
}

#[test]
fn a_store_deleted_or_without_its_pointer() {
    let (_root, dir, _) = fixture();
    fs::remove_dir_all(&dir).unwrap();
    assert_eq!(open(&dir).position(), None);

    let (_root, dir, _) = fixture();
    fs::remove_dir_all(dir.join("rows-1")).unwrap();
    assert_eq!(open(&dir).position(), None);

    let (_root, dir, _) = fixture();
    fs::remove_file(dir.join("CURRENT")).unwrap();
    is_set_aside(&dir, "damaged");

    let (_root, dir, _) = fixture();
    fs::write(dir.join("CURRENT"), "rows-one\n").unwrap();
    is_set_aside(&dir, "damaged");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_database_locked_by_another_is_not_damage() {
    let (_root, dir, meta) = fixture();
    let other = behind_its_back(&dir);
    assert!(matches!(
        Store::open(&dir, options()),
        Err(StoreError::InUse { .. })
    ));
    drop(other);
    assert_eq!(open(&dir).meta(), meta);
}

#[test]
fn quarantine_directory_names_do_not_collide() {
    let (_root, dir, _) = fixture();
    for more in ["", "-2", "-3"] {
        fs::write(dir.join("CURRENT"), "?").unwrap();
        let opened = Store::open(&dir, options()).unwrap();
        let path = dir.with_added_extension(format!("bad-1700000000-damaged{more}"));
        assert_eq!(opened.set_aside.unwrap().path, path);
    }
}
