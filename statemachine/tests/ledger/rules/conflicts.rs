//! IP conflicts with Nodes and other hosts: `spec/25-conflicts.md`.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, Mode};
use holdfast_statemachine::attachment::{Attach, Decline};
use holdfast_statemachine::command::{Grant, Owner, PoolOptions, PutPool, ReserveSpec};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::{Action, Event, Key, PoolKind, Range, Rejection, Waiting, Withheld};

use crate::fixture::{
    Fixture, asked_of, attach, chosen_from, detach, external, ip, ip_pool, on_both, pod_of, pool,
    put_agent, put_egress, put_node, raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    a_pool_gives_only_what_nothing_else_has,
    only_subnets_with_hosts_have_ends,
    holders_keep_what_is_withheld_later,
    an_egress_waits_until_the_node_has_another_address,
    an_adopted_egress_keeps_a_withheld_address,
    beside_antrea_only_exclusions_count,
    what_a_pod_runs_with_wins,
    a_pod_keeps_an_address_that_was_not_reserved,
    a_declined_address_is_the_last_resort,
    a_fixed_or_attached_address_is_not_given_up,
);

fn upgraded<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(2));
    fixture
}

fn eight() -> PutPool {
    pool(ip_pool("p"), "10.0.0.1/29", &["10.0.0.0-10.0.0.7"])
}

fn excluding(put: PutPool, address: &str) -> Action {
    Action::PutPool {
        put,
        exclude: Range::new(ip(address), ip(address)).into_iter().collect(),
        options: PoolOptions::default(),
    }
}

fn node_at(address: &str) -> Action {
    Action::PutNode {
        put: put_node("a"),
        addresses: vec![ip(address)],
    }
}

fn runs(ordinal: u32, uid: &str, addresses: &[&str]) -> Action {
    let owner = Owner::Pod(pod_of("s", ordinal, uid));
    let addresses = addresses.iter().map(|it| ip(it)).collect();
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec!["p".into()],
        addresses,
    })
}

fn decline(attach: &Attach, address: &str) -> Action {
    let mac = "02:00:00:00:00:01".into();
    Action::Decline(Decline {
        node: "a".into(),
        pod: attach.pod.clone(),
        address: ip(address),
        mac,
    })
}

fn fixed(address: &str) -> ReserveSpec {
    ReserveSpec {
        fixed: vec![ip(address)],
        ..spec(1, &["p"])
    }
}

/// R25.1, R25.2, R25.3, R25.12, R25.14
fn a_pool_gives_only_what_nothing_else_has<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.act(excluding(eight(), "10.0.0.3"));
    fixture.act(node_at("10.0.0.2"));
    for (address, why) in [
        ("10.0.0.0", Withheld::Network),
        ("10.0.0.2", Withheld::Node("a".into())),
        ("10.0.0.3", Withheld::Excluded),
        ("10.0.0.7", Withheld::Broadcast),
    ] {
        let refused = Rejection::AddressWithheld {
            address: ip(address),
            why,
        };
        assert_eq!(
            fixture.attempt_grant("vm", &["p"], &[address]),
            Err(refused)
        );
    }
    let waiting = fixture.reserve("s", spec(4, &["p"])).waiting;
    assert!(
        matches!(&waiting[..], [Waiting::Exhausted { tried, .. }] if tried[0].free == 3),
        "{waiting:?}"
    );
    fixture.reserve("s", spec(2, &["p"]));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.4", "1 10.0.0.5"]);
    fixture.bind("s", 1, "u1", &["p"]);
    fixture.act(decline(&attach("a", "c", "s-1", "u1"), "10.0.0.5"));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.4", "1 10.0.0.6"]);
}

/// R25.1
fn only_subnets_with_hosts_have_ends<M: Machine>() {
    for (subnet, range, given) in [
        ("10.0.0.1/31", "10.0.0.0-10.0.0.1", &["10.0.0.0"][..]),
        ("fd00::1/126", "fd00::-fd00::3", &["fd00::2", "fd00::3"]),
        (
            "10.0.0.1/23",
            "10.0.0.255-10.0.1.0",
            &["10.0.0.255", "10.0.1.0"],
        ),
        (
            "10.0.0.1/24",
            "10.0.0.252/30",
            &["10.0.0.253", "10.0.0.254"],
        ),
    ] {
        let mut fixture = upgraded::<M>();
        fixture.pool(pool(ip_pool("p"), subnet, &[range]));
        for owner in ["a", "b", "c", "d"] {
            drop(fixture.attempt_grant(owner, &["p"], &[]));
        }
        assert_eq!(fixture.held(&ip_pool("p")), given, "{subnet}");
    }
}

/// R25.4, R25.5, R25.7
fn holders_keep_what_is_withheld_later<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.pool(eight());
    fixture.hold("p", &["10.0.0.2", "10.0.0.7"]);
    assert!(matches!(
        fixture.attempt(excluding(eight(), "10.0.0.3")),
        Err(Rejection::NotYet { needs: 2, .. })
    ));
    fixture.act(raise_rules(2));
    let notes = fixture.pool(eight()).notes;
    assert!(
        matches!(
            &notes[..],
            [Note::Withheld {
                why: Withheld::Broadcast,
                ..
            }]
        ),
        "{notes:?}"
    );
    let notes = fixture.act(node_at("10.0.0.2")).notes;
    assert!(
        matches!(
            &notes[..],
            [Note::Withheld {
                why: Withheld::Node(_),
                ..
            }]
        ),
        "{notes:?}"
    );
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.2", "10.0.0.7"]);
    fixture.release("10.0.0.7");
    assert!(matches!(
        fixture.attempt_grant("vm", &["p"], &["10.0.0.7"]),
        Err(Rejection::AddressWithheld { .. })
    ));
    let many = Action::PutNode {
        put: put_node("a"),
        addresses: vec![ip("10.0.0.2"); 257],
    };
    assert!(matches!(
        fixture.attempt(many),
        Err(Rejection::Malformed { .. })
    ));
}

/// R25.3, R25.6
fn an_egress_waits_until_the_node_has_another_address<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.act(node_at("1.1.1.1"));
    fixture.act(excluding(
        pool(external("x"), "", &["1.1.1.1-1.1.1.3"]),
        "1.1.1.2",
    ));
    fixture.egress(put_egress("chosen", 1, vec![chosen_from("x")]));
    fixture.egress(put_egress("asked", 2, vec![asked_of("x", "1.1.1.1")]));
    fixture.egress(put_egress("late", 3, vec![chosen_from("x")]));
    let all = |fixture: &Fixture<M>| {
        ["chosen", "asked", "late"].map(|name| fixture.egress_addresses(name).concat())
    };
    assert_eq!(all(&fixture), ["1.1.1.3", "AddressWithheld", "Exhausted"]);
    fixture = fixture.rebuilt();
    assert!(fixture.act(node_at("1.1.1.9")).changed);
    assert!(
        fixture
            .pool(pool(external("x"), "", &["1.1.1.1-1.1.1.3"]))
            .changed
    );
    assert_eq!(all(&fixture), ["1.1.1.3", "1.1.1.1", "1.1.1.2"]);
    fixture.delete_node("a");
    assert_eq!(fixture.row(&Key::NodeAddresses("a".into())), None);
}

/// R25.4
fn an_adopted_egress_keeps_a_withheld_address<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    fixture.act(excluding(
        pool(external("x"), "", &["1.1.1.1-1.1.1.3"]),
        "1.1.1.2",
    ));
    let put = put_egress("e", 1, vec![asked_of("x", "1.1.1.2")]);
    fixture.act(Action::Adopt(Adopt::Held(vec![AdoptItem::Egress {
        put,
        chosen: Vec::new(),
        placed: Vec::new(),
    }])));
    fixture.act(Action::Adopt(Adopt::End));
    assert_eq!(fixture.egress_addresses("e"), ["1.1.1.2"]);
}

/// R25.1, R25.15
fn beside_antrea_only_exclusions_count<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.act(Action::Adopt(Adopt::Begin { mode: Mode::Antrea }));
    fixture.act(Action::Adopt(Adopt::End));
    fixture.act(excluding(eight(), "10.0.0.1"));
    fixture.reserve("s", spec(7, &["p"]));
    assert_eq!(fixture.holder("10.0.0.1"), None);
    assert_eq!(fixture.addresses("s").len(), 7);
    let refused = fixture.attempt(decline(&attach("a", "c", "s-0", "u1"), "10.0.0.0"));
    assert!(matches!(refused, Err(Rejection::Mode { .. })));
}

/// R25.8, R25.9, R25.11
fn what_a_pod_runs_with_wins<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.pool(eight());
    fixture.reserve("s", fixed("10.0.0.2"));
    fixture.act(runs(0, "u1", &["10.0.0.2"]));
    // The next Pod is seen before its template.
    fixture.act(runs(0, "u2", &["10.0.0.5"]));
    fixture.reserve("s", fixed("10.0.0.5"));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.5"]);
    // A template is changed and changed back while the Pod runs.
    fixture.reserve("s", fixed("10.0.0.3"));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.3", "0 10.0.0.5!"]);
    fixture.reserve("s", fixed("10.0.0.5"));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.5"]);
    // A Pod reports its address only later.
    fixture.act(runs(0, "u3", &[]));
    assert_eq!(fixture.row(&Key::Running((set("s"), 0))), None);
    fixture.reserve("s", fixed("10.0.0.6"));
    fixture.act(runs(0, "u3", &["10.0.0.6"]));
    assert!(matches!(
        fixture.events()[..],
        [Event::Running { .. }, Event::Released { .. }]
    ));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.6"]);
    assert!(!fixture.act(runs(0, "u3", &["10.0.0.6"])).changed);
    assert!(matches!(
        fixture.attempt(runs(0, "u3", &["10.0.0.5", "10.0.0.6"])),
        Err(Rejection::Malformed { .. })
    ));
}

/// R25.10, R25.11
fn a_pod_keeps_an_address_that_was_not_reserved<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.pool(eight());
    fixture.act(runs(0, "u0", &["10.0.0.4"]));
    fixture.reserve("s", spec(2, &["p"]));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.4", "1 10.0.0.5"]);
    fixture.act(runs(1, "u1", &["10.0.0.2"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.4", "1 10.0.0.5", "1 10.0.0.2!"]
    );
    fixture.unbind("s", 1, "u1");
    fixture.hold("p", &["10.0.0.3"]);
    fixture.act(runs(1, "u2", &["10.0.0.3"]));
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.4", "1 10.0.0.5"],
        "nobody loses an address for it"
    );
}

/// R25.12, R25.13
fn a_declined_address_is_the_last_resort<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.pool(PutPool {
        cool_down: 1_000,
        strict: true,
        ..pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.2-10.0.0.3"])
    });
    fixture.node(put_node("a"));
    fixture.act(put_agent("a", "m", "b1"));
    let first = attach("a", "c1", "web", "u1");
    fixture.act(Action::Attach(first.clone()));
    fixture.entry(vec![detach(&first), decline(&first, "10.0.0.2")]);
    fixture.after(3_000_000);
    fixture.act(Action::Attach(attach("a", "c2", "web", "u1")));
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.3"]);
    let notes = fixture
        .attempt_grant("vm", &["p"], &[])
        .expect("nothing else is left")
        .notes;
    assert!(
        matches!(&notes[..], [Note::WasCooling { former }] if former.to_string().contains("02:00:00:00:00:01"))
    );
}

/// R25.10, R25.12, R25.14
fn a_fixed_or_attached_address_is_not_given_up<M: Machine>() {
    let mut fixture = upgraded::<M>();
    fixture.pool(eight());
    fixture.node(put_node("a"));
    fixture.act(put_agent("a", "m", "b1"));
    fixture.reserve("s", fixed("10.0.0.2"));
    fixture.bind("s", 0, "u1", &["p"]);
    let sandbox = attach("a", "c1", "s-0", "u1");
    fixture.act(decline(&sandbox, "10.0.0.2"));
    assert!(matches!(
        fixture.events()[..],
        [Event::Declined {
            cooling_until: None,
            ..
        }]
    ));
    fixture.reserve("s", spec(1, &["p"]));
    fixture.act(Action::Attach(sandbox.clone()));
    fixture.act(decline(&sandbox, "10.0.0.2"));
    assert_eq!(fixture.addresses("s"), ["0 10.0.0.2"]);
    fixture.entry(vec![
        detach(&sandbox),
        decline(&sandbox, "10.0.0.2"),
        runs(0, "u1", &["10.0.0.2"]),
    ]);
    assert_eq!(
        fixture.addresses("s"),
        ["0 10.0.0.3"],
        "a stale status does not bring it back"
    );
}
