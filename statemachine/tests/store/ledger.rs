//! The ledger in its store: new rows, previews that run concurrently with entries, and how long the
//! ledger stays locked.

use std::sync::Arc;
use std::time::Duration;

use holdfast_statemachine::command::{Grant, PutSettings};
use holdfast_statemachine::{Action, Change, Command, Key, PoolKind, Rejection, Source};

use crate::fixture::{address, apply_all, entry, grant, open, put_pool, release};

fn command(action: Action) -> Command {
    Command {
        source: Source::Api,
        only_in_term: None,
        action,
    }
}

/// The store does not look for the old value of a fresh row, so a wrong answer would leave that
/// value in the digest.
#[test]
fn a_row_is_fresh_only_if_it_was_absent_before_the_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
    let take = |owner: &str| {
        let Action::Grant(any) = grant(owner, 0) else {
            unreachable!("it makes this command")
        };
        Action::Grant(Grant {
            addresses: vec![address(9)],
            ..any
        })
    };
    for (index, actions, is_fresh) in [
        (2, vec![take("a"), release("a"), take("b")], true),
        (3, vec![release("b"), take("c")], false),
        (4, vec![release("c")], false),
        (5, vec![take("d")], true),
    ] {
        let applied = store.apply(&entry(index, actions), b"").unwrap();
        assert!(
            applied.outcomes.iter().all(Result::is_ok),
            "{:?}",
            applied.outcomes
        );
        assert_eq!(
            applied.fresh.contains(&Key::Grant(address(9))),
            is_fresh,
            "entry {index}"
        );
        assert_eq!(store.check().unwrap(), store.meta());
    }
}

#[test]
fn a_preview_returns_the_changes_without_applying_them() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    apply_all(
        &store,
        &[entry(1, vec![put_pool(PoolKind::IpPool, 0), grant("a", 0)])],
    );
    let rows = || store.read(|ledger| ledger.tables().clone());
    let before = (rows(), store.meta());
    let told = store.preview(&command(grant("b", 0))).unwrap();
    let refused = Action::PutSettings(PutSettings {
        entry_changes: Some(0),
        ..PutSettings::default()
    });
    assert!(matches!(
        store.preview(&command(refused)),
        Err(Rejection::Malformed { .. })
    ));
    assert_eq!(before, (rows(), store.meta()));
    assert_eq!(store.check().unwrap(), store.meta());
    let done = store.apply(&entry(2, vec![grant("b", 0)]), b"").unwrap();
    let events = |changes: &[Change]| -> Vec<_> {
        changes
            .iter()
            .map(|change| (change.revision, change.event.clone()))
            .collect()
    };
    assert_eq!(events(&told), events(&done.changes));
}

/// Previews come between an entry's change of the ledger and the writing of it.
#[test]
fn concurrent_previews_do_not_affect_the_stored_rows() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(open(dir.path()));
    apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
    std::thread::scope(|threads| {
        let asking = threads.spawn(|| {
            let mut asked = 0;
            while store.read(|ledger| ledger.tables().clock().revision) < 400 {
                let told = store.preview(&command(grant("b", 0)));
                assert_eq!(told.unwrap().len(), 1);
                asked += 1;
            }
            asked
        });
        for index in 2..=201 {
            apply_all(&store, &[entry(index, vec![grant("a", 0), release("a")])]);
        }
        assert!(asking.join().unwrap() > 0);
    });
    assert_eq!(store.check().unwrap(), store.meta());
    let rows = store.read(|ledger| ledger.tables().clone());
    drop(store);
    assert!(open(dir.path()).read(|ledger| *ledger.tables() == rows));
}

#[test]
fn the_longest_ledger_lock_hold_is_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    assert_eq!(store.longest_hold(), Duration::ZERO);
    apply_all(&store, &[entry(1, vec![put_pool(PoolKind::IpPool, 0)])]);
    let first = store.longest_hold();
    assert!(first > Duration::ZERO);
    apply_all(
        &store,
        &[entry(
            2,
            (0..200).map(|n| grant(&format!("owner-{n}"), 0)).collect(),
        )],
    );
    assert!(store.longest_hold() >= first);
    store.reset_longest_hold();
    assert_eq!(store.longest_hold(), Duration::ZERO);
    store.preview(&command(grant("b", 0))).unwrap();
    assert!(store.longest_hold() > Duration::ZERO);
}
