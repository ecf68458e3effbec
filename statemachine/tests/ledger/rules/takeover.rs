//! A StatefulSet that is deleted and recreated under the same name. Ordinals that the new one does
//! not want follow the retention rule of the previous one.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::command::{Gone, ObjectId, ReserveSpec, Retention, Sweep};
use holdfast_statemachine::row::OrdinalRow;
use holdfast_statemachine::{Action, Event, Key, Row};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pod_of, pool, set, spec};
use crate::machine::Machine;

on_both!(
    what_is_not_wanted_is_freed,
    what_is_not_wanted_is_kept_for_its_time,
    one_that_never_had_a_pod_is_freed_at_once,
    what_was_scaled_away_before_is_left_too,
    wanted_again_it_is_the_new_ones,
    a_pod_of_one_that_is_left_changes_nothing,
    a_deletion_that_was_seen_counts_as_well,
    a_running_retention_under_another_rule_counts_anew,
    the_first_mark_stays,
    the_end_of_the_new_one_changes_nothing,
    one_that_names_no_pools_leaves_no_less,
    beside_antrea_it_is_freed,
    without_a_uid_nothing_is_left,
    what_was_adopted_with_a_uid_is_left,
    a_pod_goes_on_with_what_it_has,
);

const AFTER: Retention = Retention::After(1_000);

fn rule(replicas: u32, when_scaled: Retention, when_deleted: Retention) -> ReserveSpec {
    ReserveSpec {
        when_scaled,
        when_deleted,
        ..spec(replicas, &["p"])
    }
}

fn begun<M: Machine>(mut fixture: Fixture<M>) -> Fixture<M> {
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.13"]));
    fixture
}

/// Three ordinals of the StatefulSet `s` of UID `u`, the last two with Pods.
fn former<M: Machine>(when_deleted: Retention) -> Fixture<M> {
    let mut fixture = begun(Fixture::<M>::new());
    fixture.reserve("s", rule(3, Retention::Retain, when_deleted));
    fixture.bind("s", 1, "p1", &["p"]);
    fixture.bind("s", 2, "p2", &["p"]);
    fixture
}

/// A new StatefulSet that wants only the first of three ordinals. Pod `p2` was gone before that,
/// and `p1` is still there.
fn taken_over<M: Machine>(when_deleted: Retention) -> Fixture<M> {
    let mut fixture = former::<M>(when_deleted);
    fixture.unbind("s", 2, "p2");
    fixture.reserve_as("s", "new", spec(1, &["p"]));
    fixture
}

fn ordinals<M: Machine>(fixture: &Fixture<M>) -> Vec<u32> {
    let text = fixture.addresses("s").into_iter();
    text.map(|line| {
        line.split(' ')
            .next()
            .and_then(|first| first.parse().ok())
            .expect("an ordinal")
    })
    .collect()
}

fn row<M: Machine>(fixture: &Fixture<M>, ordinal: u32) -> Option<OrdinalRow> {
    match fixture.row(&Key::Ordinal((set("s"), ordinal)))? {
        Row::Ordinal(row) => Some(row),
        other => panic!("{other:?} is no ordinal"),
    }
}

fn left<M: Machine>(fixture: &Fixture<M>, ordinal: u32) -> Option<Retention> {
    row(fixture, ordinal).and_then(|row| row.left)
}

fn retained<M: Machine>(fixture: &Fixture<M>, ordinal: u32) -> Option<u64> {
    row(fixture, ordinal)
        .and_then(|row| row.retained)
        .map(|retained| retained.until)
}

/// R6.16, R6.17. It does not matter whether the Pods end before the new StatefulSet is seen or
/// after it, nor what its own rule is.
fn what_is_not_wanted_is_freed<M: Machine>() {
    for release in [Retention::Release, Retention::After(0)] {
        for when_scaled in [Retention::Retain, Retention::Release, AFTER] {
            let mut before = former::<M>(release);
            before.unbind("s", 1, "p1");
            before.unbind("s", 2, "p2");
            before.reserve_as("s", "new", rule(1, when_scaled, AFTER));
            assert_eq!(ordinals(&before), [0]);

            let mut after = former::<M>(release);
            after.reserve_as("s", "new", rule(1, when_scaled, AFTER));
            assert_eq!(ordinals(&after), [0, 1, 2], "their Pods run");
            assert_eq!(
                (left(&after, 0), left(&after, 1), left(&after, 2)),
                (None, Some(release), Some(release))
            );
            after.unbind("s", 2, "p2");
            after.unbind("s", 1, "p1");
            assert_eq!(ordinals(&after), [0]);
            assert_eq!(before.addresses("s"), after.addresses("s"));
        }
    }
}

/// R6.16, R6.9, R6.20. The time counts from when the ordinal was neither wanted nor bound.
fn what_is_not_wanted_is_kept_for_its_time<M: Machine>() {
    for when_scaled in [Retention::Retain, Retention::Release, Retention::After(300)] {
        let mut fixture = former::<M>(AFTER);
        fixture.unbind("s", 2, "p2");
        fixture.after(400);
        fixture.reserve_as("s", "new", rule(1, when_scaled, Retention::Release));
        let end = fixture.time + 1_000;
        assert_eq!(
            (retained(&fixture, 1), retained(&fixture, 2)),
            (None, Some(end))
        );
        fixture.after(400);
        fixture.unbind("s", 1, "p1");
        assert_eq!(
            (retained(&fixture, 1), retained(&fixture, 2)),
            (Some(end + 400), Some(end))
        );
        // What the new one says of its own later is not said of these.
        fixture.reserve_as(
            "s",
            "new",
            rule(1, Retention::After(7), Retention::After(8)),
        );
        fixture.after(599);
        assert_eq!(ordinals(&fixture), [0, 1, 2]);
        fixture.after(1);
        assert_eq!(ordinals(&fixture), [0, 1]);
        fixture.after(400);
        assert_eq!(ordinals(&fixture), [0]);
    }
}

/// R6.5
fn one_that_never_had_a_pod_is_freed_at_once<M: Machine>() {
    let mut fixture = begun(Fixture::<M>::new());
    fixture.reserve("s", rule(3, Retention::Retain, AFTER));
    fixture.reserve_as("s", "new", spec(1, &["p"]));
    assert_eq!(ordinals(&fixture), [0]);
}

/// R6.16. The ordinal was to be kept until its StatefulSet is deleted, which has happened now.
fn what_was_scaled_away_before_is_left_too<M: Machine>() {
    let mut fixture = former::<M>(Retention::Release);
    fixture.unbind("s", 2, "p2");
    fixture.reserve("s", rule(2, Retention::Retain, Retention::Release));
    assert_eq!(ordinals(&fixture), [0, 1, 2]);
    fixture.reserve_as("s", "new", rule(2, Retention::Retain, Retention::Release));
    assert_eq!(ordinals(&fixture), [0, 1]);
    assert_eq!(left(&fixture, 1), None, "it is wanted");
}

/// R6.19
fn wanted_again_it_is_the_new_ones<M: Machine>() {
    for rule in [Retention::Release, AFTER] {
        let mut fixture = taken_over::<M>(rule);
        assert_eq!(left(&fixture, 1), Some(rule));
        fixture.reserve_as("s", "new", spec(3, &["p"]));
        assert_eq!(
            fixture.addresses("s"),
            ["0 10.0.0.10", "1 10.0.0.11", "2 10.0.0.12"]
        );
        assert_eq!(
            (left(&fixture, 1), left(&fixture, 2), retained(&fixture, 2)),
            (None, None, None)
        );
        // Scaled away now, it is kept as the new one says.
        fixture.unbind("s", 1, "p1");
        fixture.reserve_as("s", "new", spec(1, &["p"]));
        assert_eq!(left(&fixture, 1), None);
        fixture.after(1_000_000);
        assert!(ordinals(&fixture).contains(&1));
    }
}

/// R6.19. The Pod may belong to the previous StatefulSet, or to none.
fn a_pod_of_one_that_is_left_changes_nothing<M: Machine>() {
    let mut fixture = taken_over::<M>(AFTER);
    fixture.bind("s", 2, "again", &["p"]);
    assert_eq!(
        (left(&fixture, 2), retained(&fixture, 2)),
        (Some(AFTER), None)
    );
    fixture.after(5_000);
    assert_eq!(ordinals(&fixture), [0, 1, 2]);
    fixture.unbind("s", 2, "again");
    assert_eq!(retained(&fixture, 2), Some(fixture.time + 1_000));
    fixture.after(1_000);
    assert_eq!(ordinals(&fixture), [0, 1]);
}

/// R6.17
fn a_deletion_that_was_seen_counts_as_well<M: Machine>() {
    let mut fixture = former::<M>(AFTER);
    fixture.release_set("s");
    fixture.unbind("s", 2, "p2");
    let end = fixture.time + 1_000;
    fixture.after(300);
    fixture.reserve_as("s", "new", spec(1, &["p"]));
    assert_eq!(
        (retained(&fixture, 1), retained(&fixture, 2)),
        (None, Some(end)),
        "one rule, whoever is declared"
    );
    assert!(
        !fixture
            .changes
            .iter()
            .any(|change| matches!(change.event, Event::Retained { .. }))
    );
    fixture.unbind("s", 1, "p1");
    fixture.after(700);
    assert_eq!(ordinals(&fixture), [0, 1]);
    fixture.after(300);
    assert_eq!(ordinals(&fixture), [0]);

    let mut fixture = former::<M>(Retention::Release);
    fixture.release_set("s");
    fixture.reserve_as("s", "new", spec(1, &["p"]));
    fixture.unbind("s", 1, "p1");
    fixture.unbind("s", 2, "p2");
    assert_eq!(ordinals(&fixture), [0]);
    // Of the same UID it is the same one, of which nothing was left.
    let mut fixture = former::<M>(Retention::Release);
    fixture.release_set("s");
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!(left(&fixture, 1), None);
    fixture.unbind("s", 1, "p1");
    assert_eq!(ordinals(&fixture), [0, 1, 2]);
}

/// R6.9, R6.16
fn a_running_retention_under_another_rule_counts_anew<M: Machine>() {
    for (when_scaled, from_the_command) in [
        (Retention::After(600), true),
        (Retention::Retain, true),
        (AFTER, false),
    ] {
        let mut fixture = former::<M>(AFTER);
        fixture.unbind("s", 2, "p2");
        fixture.reserve("s", rule(2, when_scaled, AFTER));
        let scaled = fixture.time;
        fixture.after(500);
        fixture.reserve_as("s", "new", rule(2, when_scaled, Retention::Release));
        let counted = if from_the_command {
            fixture.time
        } else {
            scaled
        };
        assert_eq!(
            (left(&fixture, 2), retained(&fixture, 2)),
            (Some(AFTER), Some(counted + 1_000))
        );
    }
    let mut fixture = former::<M>(Retention::Release);
    fixture.unbind("s", 2, "p2");
    fixture.reserve("s", rule(2, AFTER, Retention::Release));
    assert_eq!(ordinals(&fixture), [0, 1, 2]);
    fixture.reserve_as("s", "new", rule(2, AFTER, Retention::Release));
    assert_eq!(ordinals(&fixture), [0, 1]);
}

/// R6.20. The second StatefulSet leaves what it had itself. What it never wanted was left already.
fn the_first_mark_stays<M: Machine>() {
    let mut fixture = former::<M>(AFTER);
    fixture.reserve_as(
        "s",
        "second",
        rule(2, Retention::Retain, Retention::After(50)),
    );
    fixture.reserve_as("s", "third", rule(1, Retention::Retain, Retention::Release));
    assert_eq!(
        (left(&fixture, 1), left(&fixture, 2)),
        (Some(Retention::After(50)), Some(AFTER))
    );
    fixture.reserve_as(
        "s",
        "fourth",
        rule(1, Retention::Retain, Retention::Release),
    );
    assert_eq!(
        (left(&fixture, 1), left(&fixture, 2)),
        (Some(Retention::After(50)), Some(AFTER))
    );
}

/// R6.20
fn the_end_of_the_new_one_changes_nothing<M: Machine>() {
    // Kept longer than the new one would keep it, and counted on.
    let mut fixture = taken_over::<M>(AFTER);
    let end = fixture.time + 1_000;
    fixture.after(200);
    fixture.release_set_as("s", "new");
    assert_eq!(
        (retained(&fixture, 2), left(&fixture, 1)),
        (Some(end), Some(AFTER))
    );
    fixture.unbind("s", 1, "p1");
    assert_eq!(ordinals(&fixture), [1, 2], "the new one's own is released");
    fixture.after(1_000);
    assert_eq!(fixture.row(&Key::Reservation(set("s"))), None);
    // And no longer.
    let mut fixture = former::<M>(Retention::Release);
    fixture.reserve_as("s", "new", rule(1, Retention::Retain, AFTER));
    fixture.bind("s", 0, "p0", &["p"]);
    fixture.release_set_as("s", "new");
    fixture.unbind("s", 0, "p0");
    fixture.unbind("s", 1, "p1");
    assert_eq!(ordinals(&fixture), [0, 2], "the first is the new one's own");
}

/// R6.16, R6.8. Without the annotation on its Pods, the new one wants nothing.
fn one_that_names_no_pools_leaves_no_less<M: Machine>() {
    for (rule, kept) in [(Retention::Release, &[1][..]), (AFTER, &[1, 2][..])] {
        let mut fixture = former::<M>(rule);
        fixture.unbind("s", 2, "p2");
        fixture.reserve_as("s", "new", spec(3, &[]));
        assert_eq!(ordinals(&fixture), kept);
        fixture.after(1_000);
        assert_eq!(ordinals(&fixture), [1]);
    }
}

/// R17.7, R6.16
fn beside_antrea_it_is_freed<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(Action::Adopt(Adopt::Begin { mode: Mode::Antrea }));
    fixture.act(Action::Adopt(Adopt::End));
    let mut fixture = begun(fixture);
    fixture.reserve("s", rule(3, Retention::Retain, AFTER));
    fixture.bind("s", 1, "p1", &["p"]);
    fixture.bind("s", 2, "p2", &["p"]);
    fixture.unbind("s", 2, "p2");
    fixture.reserve_as("s", "new", rule(1, Retention::Retain, AFTER));
    assert_eq!(
        (ordinals(&fixture), left(&fixture, 1)),
        (vec![0, 1], Some(Retention::Release))
    );
    fixture.unbind("s", 1, "p1");
    assert_eq!(ordinals(&fixture), [0]);
}

/// R6.18
fn without_a_uid_nothing_is_left<M: Machine>() {
    let mut fixture = begun(Fixture::<M>::new());
    fixture.bind("s", 2, "p2", &["p"]);
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!(
        (row(&fixture, 2).is_some(), left(&fixture, 2)),
        (true, None)
    );
    let mut fixture = adopted::<M>("");
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!((ordinals(&fixture), left(&fixture, 2)), (vec![0, 2], None));
}

/// R6.16, R16.20
fn what_was_adopted_with_a_uid_is_left<M: Machine>() {
    let mut fixture = adopted::<M>("former");
    fixture.bind("s", 3, "p3", &["p"]);
    fixture.reserve("s", spec(1, &["p"]));
    assert_eq!(
        (ordinals(&fixture), left(&fixture, 3)),
        (vec![0], Some(Retention::Release))
    );
}

/// An adopted address of ordinal 2, without a Pod.
fn adopted<M: Machine>(uid: &str) -> Fixture<M> {
    let mut fixture = begun(Fixture::<M>::new());
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let by = AdoptedBy::Ordinal {
        id: set("s"),
        uid: uid.into(),
        ordinal: 2,
        pod: None,
        pools: vec!["p".into()],
    };
    let item = AdoptItem::Address {
        pool: ip_pool("p"),
        address: ip("10.0.0.12"),
        by,
    };
    fixture.act(Action::Adopt(Adopt::Held(vec![item])));
    fixture.act(Action::Adopt(Adopt::End));
    fixture
}

/// R6.21, R7.8, R14.6. The row keeps its stamp, by which the ledger determines what the Pod started
/// with, and whether a Sweep is older than the binding.
fn a_pod_goes_on_with_what_it_has<M: Machine>() {
    let mut fixture = begun(Fixture::<M>::new());
    fixture.pool(pool(ip_pool("q"), "10.0.0.1/24", &["10.0.0.20-10.0.0.23"]));
    fixture.reserve("s", spec(2, &["p"]));
    fixture.bind("s", 1, "p1", &["p", "q"]);
    let bound = row(&fixture, 1).expect("it is bound").stamp;
    fixture.reserve("s", spec(2, &["q"]));
    let of_its = |fixture: &Fixture<M>| fixture.addresses("s").split_off(2);
    assert_eq!(of_its(&fixture), ["1 10.0.0.21", "1 10.0.0.11!"]);
    fixture.reserve_as("s", "new", spec(1, &["q"]));
    assert_eq!(of_its(&fixture), ["1 10.0.0.21", "1 10.0.0.11!"]);
    assert_eq!(
        row(&fixture, 1).map(|row| (row.stamp, row.left)),
        Some((bound, Some(Retention::Release)))
    );
    let object = ObjectId::Pod("n".into(), pod_of("s", 1, "").name);
    let gone = Gone {
        object,
        uid: "p1".into(),
        unchanged_since: bound.revision,
    };
    fixture.act(Action::Sweep(Sweep { gone: vec![gone] }));
    assert_eq!(ordinals(&fixture), [0]);
}
