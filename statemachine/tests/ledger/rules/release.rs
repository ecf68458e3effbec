//! Manual release of retained IPs by an operator.

use holdfast_statemachine::command::{PutSettings, ReleaseRetained, ReserveSpec, Retention};
use holdfast_statemachine::outcome::{Need, Note};
use holdfast_statemachine::{Action, Cause, Key, Outcome, Rejection, Source, Waiting};

use crate::fixture::{Fixture, ip_pool, on_both, pool, set, spec};
use crate::machine::Machine;

on_both!(
    what_outlives_its_set_is_freed_by_an_operator,
    what_is_needed_is_not_freed,
    what_is_scaled_away_is_freed_one_by_one_or_all,
    many_ordinals_are_freed_by_several_commands,
);

fn release<M: Machine>(
    fixture: &mut Fixture<M>,
    ordinal: Option<u32>,
) -> Result<Outcome, Rejection> {
    fixture.attempt_from(
        Source::Api,
        Action::ReleaseRetained(ReleaseRetained {
            id: set("s"),
            ordinal,
        }),
    )
}

/// `s` with this many ordinals, which all had a Pod. They are kept for a hundred years once `s` is
/// deleted.
fn used<M: Machine>(replicas: u32) -> (Fixture<M>, ReserveSpec) {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.19"]));
    let spec = ReserveSpec {
        when_deleted: Retention::After(3_153_600_000_000),
        ..spec(replicas, &["p"])
    };
    fixture.reserve("s", spec.clone());
    for ordinal in 0..replicas {
        fixture.bind("s", ordinal, &format!("pod-{ordinal}"), &["p"]);
    }
    (fixture, spec)
}

fn unbind<M: Machine>(fixture: &mut Fixture<M>, ordinals: std::ops::Range<u32>) {
    ordinals.for_each(|ordinal| drop(fixture.unbind("s", ordinal, &format!("pod-{ordinal}"))));
}

/// R6.22, R6.25, R1.13, R15.4
fn what_outlives_its_set_is_freed_by_an_operator<M: Machine>() {
    let (mut fixture, _) = used::<M>(2);
    fixture.release_set("s");
    unbind(&mut fixture, 0..2);
    assert_eq!(fixture.addresses("s").len(), 2);
    assert!(
        release(&mut fixture, None)
            .expect("nobody needs them")
            .changed
    );
    let Cause::Command {
        name,
        object,
        source,
    } = &fixture.changes[0].cause
    else {
        panic!("{:?}", fixture.changes)
    };
    assert_eq!(
        (&**name, &**object, &**source),
        ("ReleaseRetained", "n/s", "api")
    );
    assert!(fixture.addresses("s").is_empty());
    assert!(fixture.row(&Key::Reservation(set("s"))).is_none());
    let again = release(&mut fixture, None).expect("nothing is left");
    assert!(!again.changed && matches!(again.notes[..], [Note::NotHeld { .. }]));
}

/// R6.23, R6.24
fn what_is_needed_is_not_freed<M: Machine>() {
    let (mut fixture, spec) = used::<M>(2);
    unbind(&mut fixture, 1..2);
    let need = |refused: Result<Outcome, Rejection>| match refused {
        Err(Rejection::StillNeeded { ordinal, why, .. }) => (ordinal, why),
        other => panic!("{other:?}"),
    };
    let (0, Need::Pod(pod)) = need(release(&mut fixture, None)) else {
        panic!("ordinal 0 has a Pod")
    };
    assert_eq!(&*pod.name, "s-0");
    assert_eq!(need(release(&mut fixture, Some(1))), (1, Need::Wanted));
    // A Pod keeps its address, whatever became of the StatefulSet.
    fixture.reserve(
        "s",
        ReserveSpec {
            replicas: 0,
            ..spec
        },
    );
    assert!(matches!(
        need(release(&mut fixture, Some(0))),
        (0, Need::Pod(_))
    ));
    fixture.release_set("s");
    assert!(matches!(
        need(release(&mut fixture, Some(0))),
        (0, Need::Pod(_))
    ));
}

/// R6.22, R6.23
fn what_is_scaled_away_is_freed_one_by_one_or_all<M: Machine>() {
    let (mut fixture, spec) = used::<M>(4);
    fixture.reserve(
        "s",
        ReserveSpec {
            replicas: 1,
            ..spec
        },
    );
    unbind(&mut fixture, 1..4);
    assert_eq!(fixture.addresses("s").len(), 4);
    release(&mut fixture, Some(2)).expect("spare");
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "1 10.0.0.11", "3 10.0.0.13"]
    );
    release(&mut fixture, None).expect("two are spare");
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10"]);
}

/// R6.26, R15.13
fn many_ordinals_are_freed_by_several_commands<M: Machine>() {
    let (mut fixture, _) = used::<M>(4);
    fixture.release_set("s");
    unbind(&mut fixture, 0..4);
    fixture.act(Action::PutSettings(PutSettings {
        entry_changes: Some(3),
        ..PutSettings::default()
    }));
    // Each ordinal spends 2: its address, and its row.
    assert_eq!(
        release(&mut fixture, None).expect("begins").waiting,
        [Waiting::Queued]
    );
    assert_eq!(fixture.addresses("s").len(), 2);
    assert!(
        release(&mut fixture, None)
            .expect("ends")
            .waiting
            .is_empty()
    );
    assert!(fixture.addresses("s").is_empty());
}
