//! A dry run equals the real run, for every command that `strategy` makes.

use std::sync::Arc;

use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Applied, Command, DryRun, Entry, Ledger, Millis, Store};
use holdfast_test_size::choose_size;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::machine::Machine;
use crate::strategy::{Step, entries, history, resolved};

/// More empty entries than any work of these histories needs.
const RESUMED_MAX: usize = 10_000;

/// A store, with a leader that proposes to it.
struct Real {
    store: Arc<Store>,
    index: u64,
    now: Millis,
}

impl Real {
    fn apply(&mut self, entry: &Entry) -> Applied {
        self.index = entry.index;
        self.now = entry.proposed_at;
        self.store
            .apply(entry, &entry.index.to_be_bytes())
            .expect("the store writes")
    }

    fn propose(&mut self, commands: Vec<Command>) -> Applied {
        self.apply(&Entry {
            index: self.index + 1,
            term: 1,
            proposed_at: self.now,
            commands,
        })
    }

    fn resume(&mut self) -> Option<Applied> {
        let (due, time) = self
            .store
            .read(|ledger| (ledger.next_deadline(), ledger.tables().clock().time));
        (due? <= time.max(self.now)).then(|| self.propose(Vec::new()))
    }
}

/// Plays the first part of a history on a store, and the rest as a dry run and then for real.
fn equals_the_real_run(steps: &[Step], split: usize) -> Result<(), TestCaseError> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = Arc::new(
        Store::open(&directory.path().join("ledger"), Options::default())
            .expect("it opens")
            .store,
    );
    let mut real = Real {
        store: Arc::clone(&store),
        index: 0,
        now: 0,
    };
    let entries = entries(steps);
    let (past, asked) = entries.split_at(split % entries.len());
    for entry in past {
        real.apply(&resolved(entry, &store.read(Ledger::rows)));
    }
    // Not the time of an entry, which may be that of a clock that is years ahead.
    real.now = store.read(|ledger| ledger.tables().clock().time) + 1_000;
    let before = (store.read(Ledger::rows), store.meta());

    let mut dry = DryRun::new(
        store.copy_ledger().expect("it is read"),
        real.index,
        real.now,
    );
    let mut foreseen = Vec::new();
    for entry in asked {
        let commands = resolved(entry, &dry.ledger().rows()).commands;
        let commands: Vec<Command> = commands
            .into_iter()
            .map(|it| Command {
                only_in_term: None,
                ..it
            })
            .collect();
        let mut applied = vec![dry.propose(commands.clone())];
        applied.extend(std::iter::from_fn(|| dry.resume()).take(RESUMED_MAX));
        prop_assert!(
            applied.len() <= RESUMED_MAX,
            "the work of {:#?} does not end",
            commands
        );
        foreseen.push((commands, applied));
    }
    prop_assert_eq!(
        (store.read(Ledger::rows), store.meta()),
        before,
        "the dry run changed the store"
    );

    for (commands, dry) in foreseen {
        let mut applied = vec![real.propose(commands.clone())];
        applied.extend(std::iter::from_fn(|| real.resume()).take(RESUMED_MAX));
        let told = |all: Vec<Applied>| {
            all.into_iter()
                .map(|it| (it.outcomes, it.changes))
                .collect::<Vec<_>>()
        };
        prop_assert_eq!(
            told(dry),
            told(applied),
            "the dry run (left) of {:#?}",
            commands
        );
    }
    prop_assert_eq!(dry.ledger().rows(), store.read(Ledger::rows));
    Ok(())
}

proptest! {
    // `cargo xtask simulation` tries more.
    #![proptest_config(ProptestConfig::with_cases(choose_size(8, 32)))]

    #[test]
    fn a_dry_run_equals_the_real_run(steps in history(3), split in any::<usize>()) {
        equals_the_real_run(&steps, split)?;
    }
}
