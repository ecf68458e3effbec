//! Periods that begin while the ledger's time lags.

use holdfast_statemachine::command::{ReserveSpec, Retention};
use holdfast_statemachine::{Key, Ledger, Millis, TimeNote};
use holdfast_test_size::choose_size;
use proptest::prelude::*;

use crate::fixture::{Fixture, ip, ip_pool, on_both, pool, raise_rules, spec};
use crate::machine::Machine;
use crate::model::Model;
use crate::strategy::{entries, history, resolved};

on_both!(
    only_periods_from_before_the_doubt_count_a_jump,
    a_doubt_can_reach_back,
    a_note_needs_cluster_version_6
);

const DAY: Millis = 24 * 3_600_000;

fn fixture<M: Machine>(version: u32) -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(version));
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]);
    put.cool_down = DAY;
    fixture.pool(put);
    fixture
}

fn note_after<M: Machine>(fixture: &mut Fixture<M>, jump: Millis, note: TimeNote) {
    fixture.time += jump;
    fixture.commands(vec![note.to_command()]);
}

fn is_cooling<M: Machine>(fixture: &Fixture<M>, address: &str) -> bool {
    fixture.row(&Key::Cooling(ip(address))).is_some()
}

/// R1.18, R1.19, R1.20
fn only_periods_from_before_the_doubt_count_a_jump<M: Machine>() {
    let mut fixture = fixture::<M>(6);
    fixture.hold("p", &["10.0.0.10", "10.0.0.11"]);
    fixture.reserve(
        "s",
        ReserveSpec {
            when_deleted: Retention::After(DAY),
            ..spec(1, &["p"])
        },
    );
    fixture.bind("s", 0, "a", &["p"]);
    fixture.unbind("s", 0, "a");
    fixture.release("10.0.0.10");

    note_after(&mut fixture, 0, TimeNote::InDoubt);
    fixture.release("10.0.0.11");
    fixture.release_set("s");
    let mut fixture = fixture.rebuilt();
    note_after(&mut fixture, 2 * DAY, TimeNote::InDoubt);
    assert!(!is_cooling(&fixture, "10.0.0.10"));

    note_after(&mut fixture, 9 * DAY, TimeNote::Confirmed);
    fixture.after(DAY - 1);
    assert!(is_cooling(&fixture, "10.0.0.11"));
    assert_eq!(fixture.addresses("s").len(), 1);

    note_after(&mut fixture, 1, TimeNote::Confirmed);
    assert!(!is_cooling(&fixture, "10.0.0.11"));
    assert!(fixture.addresses("s").is_empty());
}

/// R1.19
fn a_doubt_can_reach_back<M: Machine>() {
    let mut fixture = fixture::<M>(6);
    fixture.hold("p", &["10.0.0.10"]);
    fixture.release("10.0.0.10");

    fixture.time -= 1;
    note_after(&mut fixture, 0, TimeNote::InDoubt);
    note_after(&mut fixture, 2 * DAY, TimeNote::Confirmed);
    assert!(is_cooling(&fixture, "10.0.0.10"));
}

/// R1.17
fn a_note_needs_cluster_version_6<M: Machine>() {
    let mut fixture = fixture::<M>(5);
    let before = fixture.machine.rows();
    note_after(&mut fixture, 0, TimeNote::InDoubt);
    assert_eq!(fixture.machine.rows(), before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(choose_size(16, 400)))]

    /// R1.20: whatever has begun in doubt, a jump brings no deadline closer.
    #[test]
    fn a_jump_ends_nothing_that_began_in_doubt(steps in history(3)) {
        let mut raise = TimeNote::InDoubt.to_command();
        raise.only_in_term = None;
        raise.action = raise_rules(6);
        let first = vec![(0, vec![raise]), (1, vec![TimeNote::InDoubt.to_command()])];
        let mut entries = entries(&[first, steps, vec![(0, Vec::new())]].concat());
        let mut last = entries.pop().unwrap();

        let mut ledger = Ledger::empty();
        let mut model = Model::empty();
        for entry in entries {
            let entry = resolved(&entry, &ledger.rows());
            ledger.apply(&entry);
            model.apply(&entry);
        }
        let time = ledger.tables().clock().time;
        let next = ledger.next_deadline().filter(|next| *next > time);

        last.proposed_at = time + 30 * DAY;
        last.commands.push(TimeNote::Confirmed.to_command());
        ledger.apply(&last);
        model.apply(&last);

        prop_assert_eq!(ledger.rows(), model.rows());
        prop_assert_eq!(ledger.check(), []);
        if let Some(next) = next {
            prop_assert_eq!(ledger.next_deadline(), Some(next.saturating_add(30 * DAY)));
        }
    }
}
