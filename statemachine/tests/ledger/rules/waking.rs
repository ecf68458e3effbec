//! Waiters that resume when IPs are freed, and how the outcome reports that. A ledger rebuilt from
//! its rows behaves the same.

use holdfast_statemachine::Ledger;
use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::command::{Grant, Owner, PodOwner, ReserveSpec};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Key, PoolKind, Row};

use crate::fixture::{Fixture, external, ip, ip_pool, on_both, pod_of, pool, set, spec};
use crate::machine::Machine;

on_both!(
    a_pool_that_must_keep_its_ranges_lets_others_have_theirs,
    a_freed_address_is_headroom_again_and_after_a_restart,
    an_adopted_address_makes_the_need_smaller,
    what_its_own_frees_grant_is_told_ascending,
    a_bind_reports_what_it_woke_its_own_reservation_to,
    what_waited_for_the_end_of_an_adoption_goes_on_by_budget,
);

/// R4.10, R4.11
fn a_freed_address_is_headroom_again_and_after_a_restart<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.17"]));
    fixture.reserve(
        "s",
        ReserveSpec {
            headroom: 3,
            ..spec(2, &["p"])
        },
    );
    let fixed = vec![ip("10.0.0.12")];
    fixture.reserve(
        "t",
        ReserveSpec {
            headroom: 1,
            fixed,
            ..spec(1, &["p"])
        },
    );
    fixture.release_set("t");
    let mut rebuilt = fixture.rebuilt();
    for fixture in [&mut fixture, &mut rebuilt] {
        let vm = fixture.attempt_grant("vm", &["p"], &[]).expect("free");
        assert_eq!((vm.granted[0].first, vm.notes), (ip("10.0.0.15"), vec![]));
    }
    assert_eq!(fixture.machine.rows(), rebuilt.machine.rows());
}

/// R8.3, R16.19
fn an_adopted_address_makes_the_need_smaller<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.15"]));
    fixture.hold("p", &["10.0.0.10", "10.0.0.11", "10.0.0.12"]);
    assert_eq!(
        fixture.reserve("s", spec(5, &["p"])).waiting[0].code(),
        "Exhausted"
    );
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let by = AdoptedBy::Ordinal {
        id: set("s"),
        uid: "u".into(),
        ordinal: 0,
        pod: None,
        pools: vec!["p".into()],
    };
    let item = AdoptItem::Address {
        pool: ip_pool("p"),
        address: ip("10.0.0.13"),
        by,
    };
    fixture.act(Action::Adopt(Adopt::Held(vec![item])));
    fixture.act(Action::Adopt(Adopt::End));
    fixture.release("10.0.0.10");
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.13"], "three of four");
    fixture.release("10.0.0.11");
    assert_eq!(fixture.addresses("s").len(), 5);
    assert!(fixture.waiting("s").is_empty());
}

/// R4.18, R8.7. The first plan fails. Then an address is freed that the reservation needs, and the
/// second plan succeeds with addresses that cool for others.
fn what_its_own_frees_grant_is_told_ascending<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let mut put = pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.13"]);
    put.cool_down = 1_000;
    fixture.pool(put);
    fixture.reserve(
        "s",
        ReserveSpec {
            fixed: vec![ip("10.0.0.10")],
            ..spec(1, &["p"])
        },
    );
    fixture.hold("p", &["10.0.0.12", "10.0.0.13"]);
    fixture.release("10.0.0.12");
    fixture.release("10.0.0.13");
    let fixed = ["10.0.0.13", "10.0.0.12", "10.0.0.10"].map(ip).to_vec();
    let outcome = fixture.reserve(
        "s",
        ReserveSpec {
            start: 1,
            fixed,
            ..spec(3, &["p"])
        },
    );
    assert_eq!(
        fixture.addresses("s"),
        ["1 10.0.0.13", "2 10.0.0.12", "3 10.0.0.10"]
    );
    let former = |note: &Note| match note {
        Note::WasCooling {
            former: Holder::Named { name, .. },
        } => name.to_string(),
        other => panic!("{other:?}"),
    };
    let told: Vec<String> = outcome.notes.iter().map(former).collect();
    assert_eq!(told, ["10.0.0.12", "10.0.0.13"], "its own does not count");
    assert!(outcome.waiting.is_empty());
}

/// R15.12, R7.6
fn a_bind_reports_what_it_woke_its_own_reservation_to<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.10"]));
    let owner = Owner::Pod(PodOwner {
        ordinal: None,
        ..pod_of("s", 0, "old")
    });
    let pools = vec!["p".into()];
    fixture.act(Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools,
        addresses: Vec::new(),
    }));
    assert_eq!(
        fixture.reserve("s", spec(1, &["p"])).waiting[0].code(),
        "Exhausted"
    );
    let outcome = fixture.bind("s", 0, "new", &["p"]);
    assert_eq!(
        outcome
            .granted
            .iter()
            .map(|granted| granted.first)
            .collect::<Vec<_>>(),
        [ip("10.0.0.10")]
    );
    assert!(outcome.waiting.is_empty());
}

/// R8.6, R18.10
fn what_waited_for_the_end_of_an_adoption_goes_on_by_budget<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(pool(external("x"), "", &["10.1.0.1-10.1.0.2"]));
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    let item = |name: &str| AdoptItem::Egress {
        put: crate::fixture::put_egress(name, 1, vec![crate::fixture::chosen_from("x")]),
        chosen: Vec::new(),
        placed: Vec::new(),
    };
    fixture.act(Action::Adopt(Adopt::Held(
        ["a", "b", "c"].map(item).to_vec(),
    )));
    fixture.budget(3);
    fixture.act(Action::Adopt(Adopt::End));
    let addresses =
        |fixture: &Fixture<M>| ["a", "b", "c"].map(|name| fixture.egress_addresses(name).remove(0));
    assert_eq!(
        addresses(&fixture),
        ["10.1.0.1", "NotAdopted", "NotAdopted"]
    );
    assert_eq!(fixture.until_at_rest(), [3]);
    assert_eq!(addresses(&fixture), ["10.1.0.1", "10.1.0.2", "Exhausted"]);
}

/// R3.37, R3.38. This pool is too large for the model, so this is the ledger alone.
#[test]
fn a_pool_of_all_addresses_is_counted() {
    let mut fixture = Fixture::<Ledger>::new();
    fixture.pool(pool(
        external("all"),
        "",
        &["::-ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"],
    ));
    let usage = |fixture: &Fixture<Ledger>| {
        fixture
            .machine
            .usage(&external("all"))
            .expect("it is there")
    };
    assert_eq!(
        (
            usage(&fixture).total,
            usage(&fixture).used,
            usage(&fixture).free
        ),
        (u128::MAX, 0, u128::MAX)
    );
    let owner = Owner::Named {
        name: "vm".into(),
        uid: "".into(),
    };
    let pools = vec!["all".into()];
    fixture.act(Action::Grant(Grant {
        owner,
        kind: PoolKind::ExternalIpPool,
        pools,
        addresses: Vec::new(),
    }));
    assert_eq!(
        (
            usage(&fixture).total,
            usage(&fixture).used,
            usage(&fixture).free
        ),
        (u128::MAX, 1, u128::MAX - 1)
    );
    assert!(fixture.machine.check().is_empty());
}

/// R3.11. Three pools want ranges of each other. The first cannot give up its own any more, so the
/// others need not wait for it.
fn a_pool_that_must_keep_its_ranges_lets_others_have_theirs<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    let put = |name: &str, texts: &[&str]| pool(ip_pool(name), "10.0.0.1/24", texts);
    fixture.pool(put("a", &["10.0.0.2-10.0.0.7"]));
    fixture.pool(put("b", &["10.0.0.20-10.0.0.25"]));
    fixture.pool(put("a", &["10.0.0.12-10.0.0.21"]));
    fixture.pool(put("e", &["10.0.0.10-10.0.0.17"]));
    fixture.pool(put("e", &["10.0.0.20-10.0.0.25"]));
    fixture.pool(put("b", &["10.0.0.10-10.0.0.17"]));
    let in_force = |fixture: &Fixture<M>, name: &str| match fixture.row(&Key::Pool(ip_pool(name))) {
        Some(Row::Pool(row)) => row
            .ranges
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .concat(),
        other => panic!("{other:?}"),
    };
    let all = |fixture: &Fixture<M>| ["a", "b", "e"].map(|name| in_force(fixture, name));
    assert_eq!(
        all(&fixture),
        [
            "10.0.0.2-10.0.0.7",
            "10.0.0.20-10.0.0.25",
            "10.0.0.10-10.0.0.17"
        ],
        "all wait"
    );
    fixture.reserve("s", spec(1, &["a"]));
    assert_eq!(
        all(&fixture),
        [
            "10.0.0.2-10.0.0.7",
            "10.0.0.10-10.0.0.17",
            "10.0.0.20-10.0.0.25"
        ]
    );
}
