//! Pods and templates: binding by UID, adoption, and pools changed under a running StatefulSet.

use holdfast_statemachine::command::{Reserve, ReserveSpec};
use holdfast_statemachine::{Action, Event, Key};

use crate::fixture::{Fixture, ip_pool, on_both, pool, set, spec};
use crate::machine::Machine;

on_both!(
    a_pod_is_known_by_its_uid,
    another_uid_means_the_former_is_gone,
    pods_seen_before_their_set,
    an_orphan_is_adopted,
    a_late_release_frees_nothing,
    the_old_block_stays_until_rolled_out,
    the_old_block_stays_while_a_pod_uses_it,
    rolling_back,
    growth_while_pools_change,
);

fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(
        ip_pool("old"),
        "10.0.0.1/24",
        &["10.0.0.10-10.0.0.19"],
    ));
    fixture.pool(pool(
        ip_pool("new"),
        "10.0.0.1/24",
        &["10.0.0.20-10.0.0.29"],
    ));
    fixture
}

fn moving(replicas: u32, pool: &str) -> ReserveSpec {
    ReserveSpec {
        rolled_out: false,
        ..spec(replicas, &[pool])
    }
}

/// R7.2
fn a_pod_is_known_by_its_uid<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    let first = fixture.bind("s", 1, "uid", &["old"]);
    assert!(first.changed);
    // The same Pod, now said to be another ordinal's, or nobody's: nothing changes.
    let again = fixture.bind("s", 0, "uid", &["old"]);
    assert!(!again.changed);
    assert_eq!(again.granted, first.granted);
}

/// R7.3, R7.12
fn another_uid_means_the_former_is_gone<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.bind("s", 1, "first", &["old"]);
    fixture.bind("s", 1, "second", &["old"]);
    let events: Vec<_> = fixture.changes.iter().map(|change| &change.event).collect();
    assert!(
        matches!(&events[..], [Event::Unbound { pod: a, .. }, Event::Bound { pod: b, .. }]
        if &*a.uid == "first" && &*b.uid == "second")
    );
    assert!(
        !fixture.unbind("s", 1, "first").changed,
        "a late delete of the former one"
    );
}

/// R7.1, R5.2, R15.8
fn pods_seen_before_their_set<M: Machine>() {
    let mut fixture = fixture::<M>();
    let outcome = fixture.bind("s", 3, "p3", &["old"]);
    assert!(outcome.changed && outcome.granted.is_empty());
    fixture.reserve("s", spec(2, &["old"]));
    assert_eq!(fixture.addresses("s").len(), 2);
    fixture.unbind("s", 3, "p3");
    assert!(
        fixture.row(&Key::Ordinal((set("s"), 3))).is_some(),
        "retained, as the spec says"
    );
    fixture.release_set("s");
    assert!(fixture.row(&Key::Reservation(set("s"))).is_none());
}

/// R6.15, R1.16
fn an_orphan_is_adopted<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.bind("s", 0, "p0", &["old"]);
    fixture.release_set("s");
    fixture.act(Action::Reserve(Reserve {
        id: set("s"),
        uid: "adopter".into(),
        spec: spec(2, &["old"]),
    }));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
    // The previous one's delete comes again: another's UID.
    assert!(!fixture.release_set("s").changed);
}

/// R7.9, R9.17
fn a_late_release_frees_nothing<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(1, &["old"]));
    fixture.bind("s", 0, "p0", &["old"]);
    fixture.unbind("s", 0, "p0");
    let late = fixture.unbind("s", 0, "p0");
    assert!(!late.changed && late.notes.len() == 1);
    assert_eq!(fixture.addresses("s").len(), 1);
}

/// R6.1, R6.2, R7.8, R5.25
fn the_old_block_stays_until_rolled_out<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.reserve("s", moving(2, "new"));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.20", "0 10.0.0.10!", "1 10.0.0.21", "1 10.0.0.11!"]
    );
    let old = fixture.bind("s", 0, "p0", &["old"]);
    assert_eq!(
        old.granted[0].first.to_string(),
        "10.0.0.10",
        "its own annotation says the block"
    );
    let new = fixture.bind("s", 1, "p1", &["new"]);
    assert_eq!(new.granted[0].first.to_string(), "10.0.0.21");
    fixture.bind("s", 0, "p0-new", &["new"]);
    assert_eq!(
        fixture.addresses("s").len(),
        4,
        "the rollout is not complete yet"
    );
    fixture.reserve("s", spec(2, &["new"]));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.20", "1 10.0.0.21"]);
}

/// R6.1
fn the_old_block_stays_while_a_pod_uses_it<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.bind("s", 0, "p0", &["old"]);
    fixture.reserve("s", spec(2, &["new"]));
    assert_eq!(
        fixture.addresses("s").len(),
        4,
        "one Pod of the old template runs"
    );
    fixture.unbind("s", 0, "p0");
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.20", "1 10.0.0.21"]);
}

/// R5.11, R5.12
fn rolling_back<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.bind("s", 0, "p0", &["old"]);
    fixture.reserve("s", moving(2, "new"));
    fixture.reserve("s", moving(2, "old"));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.10", "0 10.0.0.20!", "1 10.0.0.11", "1 10.0.0.21!"]
    );
    assert!(
        fixture
            .changes
            .iter()
            .all(|change| !matches!(change.event, Event::Granted { .. } | Event::Released { .. }))
    );
    fixture.reserve("s", spec(2, &["old"]));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.10", "1 10.0.0.11"]);
}

/// R5.22
fn growth_while_pools_change<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["old"]));
    fixture.hold(
        "new",
        &[
            "10.0.0.20",
            "10.0.0.22",
            "10.0.0.24",
            "10.0.0.26",
            "10.0.0.28",
        ],
    );
    fixture.reserve("s", moving(3, "new"));
    // Three that have none of the new pool, all of them together.
    assert_eq!(
        fixture.addresses("s"),
        [
            "0 10.0.0.21",
            "0 10.0.0.10!",
            "1 10.0.0.23",
            "1 10.0.0.11!",
            "2 10.0.0.25"
        ]
    );
}
