//! A compaction changes nothing but the files, whatever is written meanwhile and wherever it ends.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use holdfast_statemachine::store::Options;
use holdfast_statemachine::{PoolKind, Store};

use crate::fixture::{apply_all, entry, grant, open, options, put_pool, release};

const FILLED: u64 = 600;

fn churn(store: &Store, index: u64) {
    let owner = |number| format!("owner-{}", number % 150);
    apply_all(
        store,
        &[entry(
            index,
            vec![grant(&owner(index), 0), release(&owner(index * 7))],
        )],
    );
    if index.is_multiple_of(3) {
        store.flush().unwrap();
    }
}

fn open_filled(dir: &Path) -> Arc<Store> {
    let store = open(dir);
    apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
    (2..=FILLED).for_each(|index| churn(&store, index));
    Arc::new(store)
}

fn count_databases(dir: &Path) -> usize {
    dir.read_dir()
        .unwrap()
        .filter(|item| item.as_ref().unwrap().path().is_dir())
        .count()
}

#[test]
fn entries_and_a_scan_continue_through_compactions() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let store = open_filled(&dir);
    store
        .begin_snapshot()
        .write_to(&root.path().join("before"))
        .unwrap();
    let scan = store.begin_snapshot();

    std::thread::scope(|scope| {
        let compacting =
            scope.spawn(|| (0..3).for_each(|_| assert!(store.compact(|| true).unwrap())));
        (FILLED + 1..u64::MAX)
            .take_while(|_| !compacting.is_finished())
            .for_each(|index| churn(&store, index));
    });

    scan.write_to(&root.path().join("after")).unwrap();
    let [before, after] = ["before", "after"].map(|name| {
        let restored = Arc::new(open(&root.path().join(format!("from-{name}"))));
        restored.install(&root.path().join(name)).unwrap();
        restored.check().unwrap()
    });
    assert_eq!(before, after);
    assert_eq!(count_databases(&dir), 1);

    store.flush().unwrap();
    let expected = (store.meta(), store.live_bytes().unwrap());
    drop(store);
    let reopened = Arc::new(open(&dir));
    assert_eq!(
        (reopened.check().unwrap(), reopened.live_bytes().unwrap()),
        expected
    );
}

#[test]
fn a_compaction_that_gives_up_or_crashes_at_any_step_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let store = open_filled(&dir);
    let mut index = FILLED;

    for last_step in 1.. {
        let crashed = root.path().join(format!("crashed-{last_step}"));
        let mut step = 0;
        let is_complete = store.compact(|| {
            step += 1;
            index += 1;
            churn(&store, index);
            if step == last_step {
                store.flush().unwrap();
                assert!(
                    Command::new("cp")
                        .arg("-r")
                        .args([&dir, &crashed])
                        .status()
                        .unwrap()
                        .success()
                );
            }
            step < last_step
        });

        assert_eq!(store.check().unwrap(), store.meta());
        assert_eq!(count_databases(&dir), 1);
        if is_complete.unwrap() {
            assert!(last_step > 3, "too few steps to show anything");
            break;
        }
        assert_eq!(Arc::new(open(&crashed)).check().unwrap(), store.meta());
        assert_eq!(count_databases(&crashed), 1);
    }
}

#[test]
fn a_copy_is_exact_if_its_journal_overflows_at_each_step() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    drop(open_filled(&dir));
    let options = Options {
        cache_bytes: 1024,
        ..options()
    };
    let store = Arc::new(Store::open(&dir, options).unwrap().store);

    let mut indexes = FILLED + 1..;
    let is_complete = store.compact(|| {
        for index in indexes.by_ref().take(30) {
            churn(&store, index);
        }
        true
    });

    assert!(is_complete.unwrap());
    assert_eq!(store.check().unwrap(), store.meta());
}
