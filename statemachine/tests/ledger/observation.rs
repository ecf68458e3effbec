//! Which entries of another allocator's list an Observe includes: R14.24, R14.25.

use std::collections::BTreeSet;

use holdfast_statemachine::codec::{Kind, encode};
use holdfast_statemachine::command::{Observe, Observed};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Command, Ledger, Source};
use holdfast_test_size::choose_size;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use crate::fixture::{Fixture, ip, ip_pool, pool, set, spec};
use crate::machine::Machine;
use crate::strategy::{Step, entries, history, resolved};

/// The whole of a list: every entry, and everything that was observed before and has no entry.
fn whole(ledger: &Ledger, observe: &Observe) -> Observe {
    let entries: BTreeSet<_> = observe.entries.iter().map(|entry| entry.address).collect();
    let grants = ledger.tables().grants().iter();
    let observed = grants.filter(|(_, row)| {
        row.pool == ip_pool(&observe.pool) && matches!(row.holder, Holder::Observed { .. })
    });
    let gone = observed
        .map(|(address, _)| address)
        .filter(|address| !entries.contains(address))
        .collect();
    Observe {
        gone,
        ..observe.clone()
    }
}

fn command(observe: Observe) -> Command {
    Command {
        source: Source::Kubernetes,
        only_in_term: None,
        action: Action::Observe(observe),
    }
}

/// Takes the entries of each Observe of a history for a whole list.
fn differences_are_enough(steps: &[Step]) -> Result<(), TestCaseError> {
    let mut ledger = Ledger::empty();
    for entry in entries(steps) {
        let entry = resolved(&entry, &ledger.rows());
        for asked in &entry.commands {
            let Action::Observe(asked) = &asked.action else {
                continue;
            };
            let list = whole(&ledger, asked);
            let difference = ledger.unobserved(&list.pool, &list.entries, &BTreeSet::new());
            let expected = ledger.preview(&command(list.clone()));
            if expected.is_err() {
                continue;
            }
            let changes = ledger.preview(&command(difference.clone()));
            prop_assert_eq!(
                changes,
                expected.clone(),
                "{:#?} instead of {:#?}",
                difference,
                list
            );
            // A preview includes the placements for which an earlier entry had no budget left.
            let nothing = Observe {
                entries: Vec::new(),
                gone: Vec::new(),
                ..list
            };
            prop_assert_eq!(
                difference.is_empty(),
                expected == ledger.preview(&command(nothing))
            );
        }
        Machine::apply(&mut ledger, &entry);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(choose_size(16, 256)))]

    /// R14.24, R14.25
    #[test]
    fn observing_the_diff_equals_observing_the_full_list(steps in history(3)) {
        differences_are_enough(&steps)?;
    }
}

/// The Pod of an ordinal is about to be unbound. Then others may take what the ordinal holds:
/// R14.24.
#[test]
fn the_diff_includes_the_entries_of_a_rebound_ordinal() {
    let mut fixture = Fixture::<Ledger>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.29"]));
    fixture.reserve("s", spec(2, &["p"]));
    fixture.bind("s", 0, "a", &["p"]);
    let list = [Observed {
        address: ip("10.0.0.10"),
        owner: "them".into(),
        ordinal: None,
    }];
    let named = |ordinals: &[u32]| {
        let rebound = ordinals
            .iter()
            .map(|ordinal| (set("s"), *ordinal))
            .collect();
        fixture
            .machine
            .unobserved(&"p".into(), &list, &rebound)
            .entries
    };
    assert_eq!(named(&[]), [], "the Pod may use the address");
    assert_eq!(named(&[1]), []);
    assert_eq!(named(&[0]), list);
}

/// An agent sets up one more Pod in a pool of 6,000: what goes into the log.
#[test]
fn one_change_of_a_long_list_is_a_short_command() {
    let mut fixture = Fixture::<Ledger>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/16", &["10.0.1.0-10.0.255.0"]));
    let entry = |n: u32| {
        let [_, _, high, low] = (n + 256).to_be_bytes();
        let owner = format!("Pod production/checkout-{n:08x}-{:05x}", n * 7);
        Observed {
            address: [10, 0, high, low].into(),
            owner: owner.into(),
            ordinal: None,
        }
    };
    let mut list: Vec<Observed> = (0..6_000).map(entry).collect();
    let none = BTreeSet::new();
    // What is new at first comes in several commands of a bounded size.
    let mut commands = 0;
    let bytes = |observe: &Observe| {
        encode(Kind::PeerRequest, &[command(observe.clone())])
            .expect("is small")
            .len()
    };
    loop {
        let observe = fixture.machine.unobserved(&"p".into(), &list, &none);
        if observe.is_empty() {
            break;
        }
        assert!(observe.entries.len() <= 1_000 && bytes(&observe) < 100 << 10);
        fixture.act(Action::Observe(observe));
        commands += 1;
    }
    assert!(commands >= 6, "{commands}");
    list.push(entry(6_000));
    let gone = list.remove(17);
    let observe = fixture.machine.unobserved(&"p".into(), &list, &none);
    assert_eq!(
        (&observe.entries[..], &observe.gone[..]),
        (&list[5_999..], &[gone.address][..])
    );
    let all = bytes(&Observe {
        entries: list,
        ..observe.clone()
    });
    println!("{} bytes instead of {all}", bytes(&observe));
    assert!(
        all > 300_000 && bytes(&observe) < 150,
        "{} bytes instead of {all}",
        bytes(&observe)
    );
}
