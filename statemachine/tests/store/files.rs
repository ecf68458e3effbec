//! Files that are corrupted on disk while the store is open.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_statemachine::{PoolKind, Store, StoreError};

use crate::fixture::{apply_all, entry, grant, open, options, put_pool, release};

/// Flips a bit of this text wherever the database has it. Returns how often that was.
fn flip(dir: &Path, text: &str) -> usize {
    let path = dir.join("rows-1/db");
    let bytes = fs::read(&path).unwrap();
    let at: Vec<usize> = (0..bytes.len())
        .filter(|at| bytes[*at..].starts_with(text.as_bytes()))
        .collect();
    let file = fs::File::options().write(true).open(&path).unwrap();
    for at in &at {
        file.write_all_at(&[bytes[*at] ^ 1], *at as u64).unwrap();
    }
    at.len()
}

#[test]
fn a_row_that_is_flipped_on_disk_is_found_while_the_store_is_open() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let store = open(&dir);
    let entries: Vec<_> = (1..200)
        .map(|n| {
            entry(
                n,
                vec![
                    put_pool(PoolKind::IpPool, 0),
                    grant(&format!("owner-{n}"), 0),
                ],
            )
        })
        .collect();
    apply_all(&store, &entries);
    store.check_files().unwrap();
    assert!(
        flip(&dir, "owner-") > 0,
        "compression leaves the first name of a chunk as it is"
    );
    let rotten = store.check_files().unwrap_err();
    assert!(
        matches!(&rotten, StoreError::Rotten { kinds } if kinds.contains(&"Grant")),
        "{rotten}"
    );
    store.mark_corrupt(&rotten).unwrap();
    drop(store);
    let set_aside = Store::open(&dir, options())
        .unwrap()
        .set_aside
        .expect("it is set aside");
    assert!(
        set_aside.why.to_string().contains("Grant"),
        "{}",
        set_aside.why
    );
}

#[test]
fn intact_files_pass_the_scrub_during_writes() {
    let root = tempfile::tempdir().unwrap();
    let store = open(&root.path().join("state"));
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
            for n in 2.. {
                let some = (0..40)
                    .map(|owner| format!("owner-{owner}"))
                    .flat_map(|name| [grant(&name, 0), release(&name)]);
                apply_all(&store, &[entry(n, some.collect())]);
                if done.load(Ordering::Relaxed) {
                    break;
                }
            }
        });
        let checked: Result<(), StoreError> = (0..20).try_for_each(|_| store.check_files());
        done.store(true, Ordering::Relaxed);
        checked.unwrap();
    });
}
