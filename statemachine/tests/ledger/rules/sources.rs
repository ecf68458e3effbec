//! Source isolation: a Grant ends only what its own source reported. Also covers releases by
//! revision.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::command::{Grant, Owner, OwnerRef, PodOwner, ReleaseGrant};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Key, PoolKind, Rejection, Row, Source};

use crate::fixture::{Fixture, ip, ip_pool, on_both, pod_of, pool, set, spec};
use crate::machine::Machine;

on_both!(
    a_bind_ends_no_binding_of_another_source,
    a_bind_ends_no_grant_of_another_source,
    a_bind_ends_no_binding_elsewhere_of_another_source,
    a_grant_replaces_none_of_another_source,
    a_pod_replaces_none_of_another_source,
    adoption_ends_nothing_of_another_source,
    a_release_by_revision_frees_one_of_two,
);

fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(pool(
        ip_pool("four"),
        "10.0.0.1/24",
        &["10.0.0.10-10.0.0.19"],
    ));
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::19"]));
    fixture
}

fn manifests() -> Source {
    Source::Manifests("set".into())
}

fn grant(owner: Owner, pools: &[&str]) -> Action {
    let pools = pools.iter().map(|name| (*name).into()).collect();
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools,
        addresses: Vec::new(),
    })
}

fn bind(name: &str, ordinal: u32, pod: PodOwner) -> Action {
    grant(
        Owner::Pod(PodOwner {
            ordinal: Some((set(name), ordinal)),
            ..pod
        }),
        &["four"],
    )
}

fn alone(pod: PodOwner) -> Action {
    grant(
        Owner::Pod(PodOwner {
            ordinal: None,
            ..pod
        }),
        &["four"],
    )
}

/// Checks that a command is refused to manifests, changes nothing, and is accepted through the API:
/// R1.14.
fn refused<M: Machine>(fixture: &mut Fixture<M>, action: &Action, kind: &str, name: &str) {
    let rejection = fixture
        .attempt_from(manifests(), action.clone())
        .expect_err("another source's");
    let source_of = Source::Kubernetes;
    assert_eq!(
        rejection,
        Rejection::OtherSource {
            kind: kind.into(),
            name: name.into(),
            source_of
        }
    );
    assert!(fixture.changes.is_empty());
    fixture
        .attempt_from(Source::Api, action.clone())
        .expect("through the API");
    assert!(!fixture.changes.is_empty());
}

/// R7.7, R7.2
fn a_bind_ends_no_binding_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.reserve("s", spec(2, &["four"]));
    fixture.act(bind("s", 0, pod_of("s", 0, "old")));
    // The same Pod recreated, and another one: both end it.
    refused(
        &mut fixture,
        &bind("s", 0, pod_of("s", 0, "new")),
        "Pod",
        "n/s-0",
    );
    let mut fixture = self::fixture::<M>();
    fixture.act(bind("s", 0, pod_of("s", 0, "old")));
    refused(
        &mut fixture,
        &bind("s", 0, pod_of("s", 7, "other")),
        "Pod",
        "n/s-0",
    );
    // To its own source it is open, and who is bound already ends nothing.
    let mut fixture = self::fixture::<M>();
    fixture.act(bind("s", 0, pod_of("s", 0, "old")));
    fixture
        .attempt_from(manifests(), bind("s", 0, pod_of("s", 0, "old")))
        .expect("it is bound");
    fixture.act(bind("s", 0, pod_of("s", 0, "new")));
    fixture
        .attempt_from(manifests(), bind("s", 1, pod_of("s", 1, "p1")))
        .expect("nothing ends");
}

/// R7.7
fn a_bind_ends_no_grant_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(alone(pod_of("s", 0, "old")));
    refused(
        &mut fixture,
        &bind("s", 0, pod_of("s", 0, "new")),
        "owner",
        "n/s-0",
    );
    assert!(fixture.held(&ip_pool("four")).is_empty());
}

/// R7.7
fn a_bind_ends_no_binding_elsewhere_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(bind("s", 3, pod_of("s", 0, "old")));
    refused(
        &mut fixture,
        &bind("t", 0, pod_of("s", 0, "new")),
        "Pod",
        "n/s-0",
    );
}

/// R9.14, R1.10
fn a_grant_replaces_none_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    let vm = |uid: &str| {
        grant(
            Owner::Named {
                name: "vm".into(),
                uid: uid.into(),
            },
            &["four"],
        )
    };
    fixture.act(vm("old"));
    fixture
        .attempt_from(manifests(), vm("old"))
        .expect("it ends nothing");
    let unknown = grant(
        Owner::Named {
            name: "vm".into(),
            uid: "new".into(),
        },
        &["none"],
    );
    assert_eq!(
        fixture
            .attempt_from(manifests(), unknown)
            .expect_err("no such pool")
            .code(),
        "Unknown"
    );
    let other = grant(
        Owner::Named {
            name: "vm".into(),
            uid: "new".into(),
        },
        &["six"],
    );
    assert_eq!(
        fixture
            .attempt_from(manifests(), other.clone())
            .expect_err("another's")
            .code(),
        "OtherSource"
    );
    assert_eq!(
        fixture.attempt(other).expect_err("its own").code(),
        "OwnerHolds"
    );
    refused(&mut fixture, &vm("new"), "owner", "vm");
}

/// R9.14
fn a_pod_replaces_none_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(alone(pod_of("s", 0, "old")));
    refused(
        &mut fixture,
        &alone(pod_of("s", 0, "new")),
        "owner",
        "n/s-0",
    );
    assert!(
        matches!(fixture.holder("10.0.0.10"), Some(Holder::Pod { pod, .. }) if &*pod.uid == "new")
    );
}

/// R16.32 to R16.34
fn adoption_ends_nothing_of_another_source<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture
        .attempt_from(manifests(), bind("s", 0, pod_of("s", 0, "bound")))
        .expect("nothing ends");
    fixture
        .attempt_from(manifests(), alone(pod_of("s", 1, "alone")))
        .expect("nothing ends");
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let of_ordinal = |ordinal: u32, address: &str, uid: &str| {
        let pod = Some(pod_of("s", ordinal, uid));
        let pools = vec!["four".into()];
        let by = AdoptedBy::Ordinal {
            id: set("s"),
            uid: "u".into(),
            ordinal,
            pod,
            pools,
        };
        AdoptItem::Address {
            pool: ip_pool("four"),
            address: ip(address),
            by,
        }
    };
    let by = AdoptedBy::Owner(Owner::Pod(PodOwner {
        ordinal: None,
        ..pod_of("s", 1, "anew")
    }));
    let of_pod = AdoptItem::Address {
        pool: ip_pool("four"),
        address: ip("10.0.0.19"),
        by,
    };
    let items = vec![
        of_ordinal(0, "10.0.0.15", "anew"),
        of_ordinal(1, "10.0.0.16", "anew"),
        of_pod,
    ];
    let outcome = fixture.act(Action::Adopt(Adopt::Held(items)));
    let code = |note: &Note| match note {
        Note::Conflict(conflict) => format!("{} {:?}", conflict.address, conflict.why),
        other => panic!("{other:?}"),
    };
    let told: Vec<String> = outcome.notes.iter().map(code).collect();
    let expected = |address: &str| format!("{address} Refused {{ code: \"OtherSource\" }}");
    assert_eq!(told, ["10.0.0.15", "10.0.0.16", "10.0.0.19"].map(expected));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.15", "1 10.0.0.16"],
        "what is free is the ordinal's all the same"
    );
    assert_eq!(fixture.holder("10.0.0.19"), None);
    assert!(
        matches!(fixture.holder("10.0.0.10"), Some(Holder::Pod { pod, .. }) if &*pod.uid == "alone")
    );
    let Some(Row::Ordinal(row)) = fixture.row(&Key::Ordinal((set("s"), 0))) else {
        panic!("ordinal 0")
    };
    assert_eq!(row.pod.map(|bound| bound.pod.uid), Some("bound".into()));
}

/// R9.16, R9.17
fn a_release_by_revision_frees_one_of_two<M: Machine>() {
    let mut fixture = fixture::<M>();
    let vm = Owner::Named {
        name: "vm".into(),
        uid: "u".into(),
    };
    let granted = fixture.act(grant(vm, &["four", "six"])).granted;
    let first = granted[0].revision;
    let second = granted[1].revision;
    let release = |revision| {
        let owner = OwnerRef::Named("vm".into());
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: "u".into(),
            revision: Some(revision),
        })
    };
    fixture.act(release(second));
    assert_eq!(
        (
            fixture.held(&ip_pool("four")).len(),
            fixture.held(&ip_pool("six")).len()
        ),
        (1, 0)
    );
    let again = fixture.act(release(second));
    assert_eq!(
        again.notes,
        [Note::NotHeld {
            held_by_uid: Some("u".into()),
            revision: Some(first)
        }]
    );
    fixture.act(release(first));
    assert_eq!(
        fixture.act(release(first)).notes,
        [Note::NotHeld {
            held_by_uid: None,
            revision: None
        }]
    );
}
