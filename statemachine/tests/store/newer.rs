//! Data written by a newer build is refused and left unchanged, and the error names both versions.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_statemachine::codec::{self, CodecError, Kind};
use holdfast_statemachine::rules::NEWEST;
use holdfast_statemachine::snapshot::{self, SnapshotInfo};
use holdfast_statemachine::store::Meta;
use holdfast_statemachine::{PoolKind, Store, StoreError};

use crate::damage::{grant_key, make, of_version, tamper};
use crate::fixture::{apply_all, entry, open, options, put_pool};

/// Where the store's own record is.
const META: [u8; 1] = [0];

/// Replaces a value of a closed store by what is made of it, and returns what it was.
fn replace(dir: &Path, key: &[u8], change: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let mut before = Vec::new();
    tamper(dir, |tree| {
        before = tree.get(key).unwrap().unwrap().to_vec();
        tree.insert(key, change(&before)).unwrap();
    });
    before
}

fn with_rules(record: &[u8], rules: u32) -> Vec<u8> {
    let meta: Meta = codec::decode(Kind::Meta, record).unwrap();
    codec::encode(Kind::Meta, &Meta { rules, ..meta }).unwrap()
}

/// Opens a store of a newer build, twice: the first time has changed nothing. Then puts back what
/// was replaced.
fn is_left_alone(
    dir: &Path,
    key: &[u8],
    before: Vec<u8>,
    meta: &Meta,
    is_right: impl Fn(&StoreError) -> bool,
) {
    for _ in 0..2 {
        let refused = Store::open(dir, options()).expect_err("it is of a newer build");
        assert!(refused.is_newer() && is_right(&refused), "{refused}");
    }
    let beside = fs::read_dir(dir.parent().unwrap()).unwrap();
    let names: Vec<_> = beside
        .map(|item| item.unwrap().file_name().into_string().unwrap())
        .collect();
    assert!(names.iter().all(|name| !name.contains("bad")), "{names:?}");
    replace(dir, key, |_| before);
    assert_eq!(open(dir).meta(), *meta);
}

#[test]
fn a_store_of_a_newer_cluster_version_is_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let meta = make(&dir);
    let before = replace(&dir, &META, |record| with_rules(record, NEWEST + 1));
    is_left_alone(&dir, &META, before, &meta, |error| {
        let text = format!(
            "the data is at cluster version {}; this build supports up to version {NEWEST}",
            NEWEST + 1
        );
        matches!(error, StoreError::Rules { found, known } if (*found, *known) == (NEWEST + 1, NEWEST))
            && error.to_string() == text
    });
}

#[test]
fn a_store_with_a_value_of_a_newer_format_is_left_untouched() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let meta = make(&dir);
    for key in [META.to_vec(), grant_key()] {
        let before = replace(&dir, &key, |value| of_version(value, 9));
        is_left_alone(&dir, &key, before, &meta, |error| {
            matches!(
                error,
                StoreError::Value {
                    source: CodecError::Version { found: 9, .. },
                    ..
                }
            )
        });
    }
}

#[test]
fn a_cluster_version_that_differs_from_the_clock_is_corruption() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    make(&dir);
    replace(&dir, &META, |record| with_rules(record, 0));
    let aside = Store::open(&dir, options())
        .unwrap()
        .set_aside
        .expect("set aside");
    assert!(
        matches!(&aside.why, StoreError::Damaged(why) if why.contains("at version 0")),
        "{}",
        aside.why
    );
}

/// A snapshot whose header is the one that is made of its own.
fn snapshot_with(
    root: &Path,
    store: &Arc<Store>,
    change: impl FnOnce(SnapshotInfo) -> Vec<u8>,
) -> PathBuf {
    let file = root.join("snapshot");
    let info = store.begin_snapshot().write_to(&file).unwrap();
    let bytes = fs::read(&file).unwrap();
    let length = u32::from_le_bytes(*bytes[13..].first_chunk().unwrap()) as usize;
    let header = change(info);
    let mut changed = bytes[..12].to_vec();
    let mut block = vec![b'H'];
    block.extend_from_slice(&u32::try_from(header.len()).unwrap().to_le_bytes());
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&block);
    checksum.update(&header);
    block.extend_from_slice(&checksum.finalize().to_le_bytes());
    changed.extend_from_slice(&block);
    changed.extend_from_slice(&header);
    changed.extend_from_slice(&bytes[12 + 9 + length..]);
    fs::write(&file, changed).unwrap();
    file
}

#[test]
fn a_snapshot_of_a_newer_build_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    make(&dir);
    let store = Arc::new(open(&dir));
    let before = store.meta();
    let file = snapshot_with(root.path(), &store, |info| {
        let meta = Meta {
            rules: NEWEST + 1,
            ..info.meta
        };
        codec::encode(Kind::SnapshotHeader, &SnapshotInfo { meta, ..info }).unwrap()
    });
    let is_right = |error: &StoreError| matches!(error, StoreError::Rules { .. });
    assert!(
        is_right(&snapshot::verify(&file).unwrap_err())
            && is_right(&store.install(&file).unwrap_err())
    );
    let file = snapshot_with(root.path(), &store, |info| {
        of_version(&codec::encode(Kind::SnapshotHeader, &info).unwrap(), 2)
    });
    let refused = snapshot::verify(&file).unwrap_err();
    assert!(
        refused.is_newer() && matches!(refused, StoreError::Value { .. }),
        "{refused}"
    );
    assert!(store.install(&file).is_err());
    assert_eq!(store.check().unwrap(), before);
}

#[test]
fn a_store_of_a_newer_layout_is_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let store = open(&dir);
    apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
    store.flush().unwrap();
    let meta = store.meta();
    drop(store);
    let [current, newer] = ["layout-1", "layout-2"].map(|name| dir.join("rows-1").join(name));
    fs::rename(&current, &newer).unwrap();
    let bytes = || fs::read(dir.join("rows-1/db")).unwrap();
    let before = bytes();
    let refused = Store::open(&dir, options()).expect_err("it is of a newer build");
    assert!(
        refused.is_newer() && matches!(refused, StoreError::Layout { found: 2, known: 1 }),
        "{refused}"
    );
    assert!(bytes() == before && !current.exists());

    // A database without the file has layout 1.
    fs::remove_file(newer).unwrap();
    assert_eq!(open(&dir).meta(), meta);
    assert!(current.exists());
}
