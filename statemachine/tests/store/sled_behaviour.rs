//! The behaviour of sled 0.34.7 on which the store relies. If one of these tests fails with a new
//! version of sled, the code that it names needs review.
//!
//! Two more are elsewhere: `crash` shows that a batch is applied whole or not at all
//! (`Tree::apply_batch`), and `damage::a_database_locked_by_another_is_not_damage` that the error
//! of `Config::open` for a database in use is known.

use std::fs;
use std::path::Path;

use sled::{Batch, Db};

fn open(path: &Path) -> Db {
    sled::Config::new()
        .path(path)
        .flush_every_ms(None)
        .open()
        .unwrap()
}

/// The files in which sled keeps what does not fit into its log.
fn own_files(path: &Path) -> usize {
    fs::read_dir(path.join("blobs")).map_or(0, Iterator::count)
}

/// sled puts a page of more than a quarter of a segment into a file of its own (`Log::reserve`),
/// and does not sync that file. So `Disk` keeps longer values in parts of `PART_BYTES`.
#[test]
fn values_of_4_kib_stay_in_the_log_and_a_long_one_does_not() {
    let root = tempfile::tempdir().unwrap();
    let db = open(root.path());
    for round in 0..40u8 {
        let mut batch = Batch::default();
        for key in 0..200u8 {
            batch.insert(&[key], vec![key ^ round; 4 * 1024]);
        }
        db.apply_batch(batch).unwrap();
        // As in `Chunks::write`: sled can deadlock on a backlog of batches.
        db.flush().unwrap();
    }
    assert_eq!(own_files(root.path()), 0);
    db.insert([0], vec![0; 200 * 1024]).unwrap();
    db.flush().unwrap();
    assert!(own_files(root.path()) > 0);
}

/// Everything is in the files when `Db::flush` returns. So `Disk::sync` only has to sync them, and
/// `Store::check_files` may read a copy of them.
#[test]
fn a_flush_writes_everything_to_the_files() {
    let root = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let db = open(root.path());
    for n in 0..500u32 {
        db.insert(n.to_be_bytes(), vec![7; 300]).unwrap();
        if n % 50 == 0 {
            db.flush().unwrap();
            let there = copy.path().join(n.to_string());
            fs::create_dir(&there).unwrap();
            for item in fs::read_dir(root.path())
                .unwrap()
                .map(Result::unwrap)
                .filter(|item| item.path().is_file())
            {
                fs::copy(item.path(), there.join(item.file_name())).unwrap();
            }
            assert_eq!(open(&there).len(), n as usize + 1);
        }
    }
}
