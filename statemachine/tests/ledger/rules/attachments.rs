//! Agents and attachments: which IP an interface gets, and when that IP may be reused.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::attachment::{Attach, AttachmentId, DeleteAgent};
use holdfast_statemachine::command::{
    DeleteNode, Fence, Gone, Kubelet, ObjectId, Owner, PutNode, PutPool, Sweep,
};
use holdfast_statemachine::{Action, Event, Key, Ledger, Rejection, Row, Source};

use crate::fixture::{
    Fixture, attach, detach, ip, ip_pool, on_both, on_interface, pod_of, pool, put_agent, put_node,
    raise_rules, set, spec,
};
use crate::machine::Machine;

on_both!(
    the_next_pod_waits_for_the_former_one,
    a_node_has_one_agent,
    a_pod_has_a_limited_number_of_addresses,
    attachments_end_with_their_agent,
    a_new_agent_takes_over_what_has_not_ended,
    the_agent_of_a_deleted_node_stays_until_it_is_deleted,
    only_its_own_attachment_keeps_a_pod_from_being_lost,
    the_next_pod_waits_for_a_lost_one,
    malformed_commands_of_agents,
    adoption_and_mode_antrea_refuse_attach,
    an_attach_again_changes_nothing,
    a_late_attach_leaves_nothing_behind,
    a_sandbox_made_anew_keeps_its_address,
    each_interface_has_its_own_address,
    an_interface_gets_both_families_or_none,
    an_adopted_address_is_attached_by_name,
    a_bound_pod_waits_for_its_reservation,
    a_retired_address_is_not_attached,
    the_next_single_pod_gets_another_address,
    an_address_is_kept_for_attachments_and_lost_pods,
);

fn node(name: &str, kubelet: Kubelet) -> PutNode {
    PutNode {
        kubelet,
        ..put_node(name)
    }
}

fn four() -> PutPool {
    pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.14"])
}

/// `s-0` is bound with 10.0.0.10. The Nodes `a` and `b` are silent, and have agents.
fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.pool(four());
    for name in ["a", "b"] {
        fixture.node(node(name, Kubelet::Silent));
        fixture.act(put_agent(name, "m1", "b1"));
    }
    fixture.reserve("s", spec(1, &["p"]));
    fixture.bind("s", 0, "u1", &["p"]);
    fixture
}

/// The sandbox of the bound Pod.
fn bound() -> Attach {
    attach("a", "c1", "s-0", "u1")
}

/// The sandbox of a Pod without a StatefulSet.
fn single() -> Attach {
    attach("a", "c2", "w-0", "w1")
}

fn asking(sandbox: Attach, address: &str) -> Attach {
    Attach {
        addresses: vec![ip(address)],
        ..sandbox
    }
}

fn fence() -> Action {
    Action::Fence(Fence { node: "a".into() })
}

fn delete_agent(boot: &str) -> Action {
    Action::DeleteAgent(DeleteAgent {
        node: "a".into(),
        boot: boot.into(),
    })
}

impl<M: Machine> Fixture<M> {
    /// The addresses that an Attach gets, each with its prefix length, or the code of its refusal.
    fn attach(&mut self, sandbox: &Attach) -> String {
        if let Err(rejection) = self.attempt(Action::Attach(sandbox.clone())) {
            return rejection.code().to_owned();
        }
        let Some(Row::Attachment(row)) = self.row(&Key::Attachment(sandbox.id.clone())) else {
            panic!("not recorded")
        };
        let all: Vec<String> = row
            .addresses
            .iter()
            .map(|one| format!("{}/{}", one.address, one.prefix_length))
            .collect();
        all.join(" ")
    }

    fn is_attached(&self, sandbox: &Attach) -> bool {
        self.row(&Key::Attachment(sandbox.id.clone())).is_some()
    }

    fn is_kept(&self, address: &str) -> bool {
        matches!(self.row(&Key::Cooling(ip(address))), Some(Row::Cooling(row)) if row.until.is_none())
    }

    pub(super) fn refusal(&mut self, action: Action) -> &'static str {
        self.attempt(action).expect_err("it is refused").code()
    }
}

/// R21.1, R21.15, R21.19, R19.13
fn the_next_pod_waits_for_the_former_one<M: Machine>() {
    let mut fixture = fixture::<M>();
    assert_eq!(fixture.attach(&bound()), "10.0.0.10/24");
    assert!(!fixture.lose("s", 0, "u1", Some("a")).changed);
    assert!(!fixture.lose("s", 0, "u1", None).changed);
    fixture.unbind("s", 0, "u1");
    fixture.bind("s", 0, "u2", &["p"]);
    let next = attach("b", "c2", "s-0", "u2");
    let in_use = Rejection::InUse {
        address: ip("10.0.0.10"),
        by: bound().id,
        pod: bound().pod,
    };
    assert_eq!(fixture.attempt(Action::Attach(next.clone())), Err(in_use));
    assert_eq!(
        fixture.attach(&attach("a", "c2", "s-0", "u2")),
        "InUse",
        "on the same Node, too"
    );
    fixture.node(node("a", Kubelet::Ready));
    fixture.after(3_600_000);
    assert_eq!(fixture.attach(&next), "InUse");
    fixture.node(node("a", Kubelet::Silent));
    fixture.act(fence());
    assert_eq!(fixture.attach(&next), "10.0.0.10/24");
}

/// R21.2 to R21.5
fn a_node_has_one_agent<M: Machine>() {
    let mut fixture = fixture::<M>();
    assert!(!fixture.act(put_agent("a", "m1", "b1")).changed);
    assert_eq!(fixture.refusal(put_agent("c", "m1", "b1")), "Unknown");
    fixture.node(node("c", Kubelet::OutOfService));
    assert_eq!(fixture.refusal(put_agent("c", "m1", "b1")), "OutOfService");
    assert!(
        fixture.act(put_agent("b", "m2", "b2")).changed,
        "Node b has no attachments"
    );
    fixture.attach(&bound());
    assert_eq!(fixture.refusal(put_agent("a", "m2", "b2")), "OtherAgent");
    assert!(fixture.act(put_agent("a", "m2", "b1")).changed);
    fixture.act(put_agent("a", "m2", "b2"));
    assert_eq!(
        fixture.events(),
        [Event::AgentAccepted {
            node: "a".into(),
            boot: "b2".into()
        }]
    );
    for stale in [
        Action::Attach(bound()),
        detach(&bound()),
        delete_agent("b1"),
    ] {
        assert_eq!(fixture.refusal(stale), "NoAgent");
    }
    assert!(!fixture.act(delete_agent("b2")).changed && fixture.is_attached(&bound()));
    fixture.act(detach(&Attach {
        boot: "b2".into(),
        ..bound()
    }));
    fixture.act(delete_agent("b2"));
    assert_eq!(fixture.events(), [Event::AgentRemoved { node: "a".into() }]);
}

/// R21.5, R21.18
fn attachments_end_with_their_agent<M: Machine>() {
    let ends = [
        fence(),
        Action::DeleteNode(DeleteNode {
            name: "a".into(),
            uid: "u".into(),
        }),
        Action::from(node("a", Kubelet::OutOfService)),
        Action::from(PutNode {
            uid: "another".into(),
            ..put_node("a")
        }),
    ];
    for end in ends {
        let mut fixture = fixture::<M>();
        let all = [bound(), single(), attach("b", "c3", "x-0", "x1")];
        fixture.entry(all.iter().cloned().map(Action::Attach).collect());
        fixture.budget(1);
        fixture.act(end);
        assert_eq!(
            fixture.events()[1..],
            [Event::AgentRemoved { node: "a".into() }]
        );
        for left in [
            [false, true, true],
            [false, false, true],
            [false, false, true],
        ] {
            fixture = fixture.rebuilt();
            fixture.after(0);
            assert_eq!(
                all.each_ref().map(|sandbox| fixture.is_attached(sandbox)),
                left
            );
        }
    }
}

/// R21.24
fn the_agent_of_a_deleted_node_stays_until_it_is_deleted<M: Machine>() {
    for end in [delete_agent("b1"), Action::from(put_node("a"))] {
        let mut fixture = fixture::<M>();
        fixture.act(raise_rules(3));
        fixture.attach(&bound());
        for name in ["a", "b"] {
            fixture.act(Action::DeleteNode(DeleteNode {
                name: name.into(),
                uid: "u".into(),
            }));
        }
        fixture = fixture.rebuilt();
        fixture.after(3_600_000);
        assert!(fixture.is_attached(&bound()) && fixture.row(&Key::Agent("b".into())).is_none());
        fixture.act(end);
        fixture.after(0);
        assert!(!fixture.is_attached(&bound()));
    }
}

/// R19.13, R19.14
fn only_its_own_attachment_keeps_a_pod_from_being_lost<M: Machine>() {
    for (version, attached, node, is_recorded) in [
        (2, None, Some("a"), false),
        (3, None, Some("a"), true),
        (3, None, None, true),
        (3, Some(single()), Some("a"), true),
        (3, Some(single()), None, false),
        (3, Some(bound()), Some("a"), false),
    ] {
        let mut fixture = fixture::<M>();
        fixture.act(raise_rules(version));
        fixture.entry(attached.iter().cloned().map(Action::Attach).collect());
        assert_eq!(
            fixture.lose("s", 0, "u1", node).changed,
            is_recorded,
            "{version}, {attached:?}, {node:?}"
        );
    }
}

/// R19.4
fn the_next_pod_waits_for_a_lost_one<M: Machine>() {
    let next = || Action::Attach(attach("b", "c2", "s-0", "u2"));
    let lose_first = |version| {
        let mut fixture = fixture::<M>();
        fixture.act(raise_rules(version));
        fixture.lose("s", 0, "u1", Some("a"));
        fixture.unbind("s", 0, "u1");
        fixture.bind("s", 0, "u2", &["p"]);
        fixture
    };
    assert!(lose_first(6).attempt(next()).is_ok());

    let mut fixture = lose_first(7);
    assert_eq!(fixture.attempt(next()).unwrap_err().code(), "MayBeInUse");
    fixture.act(fence());
    fixture.after(0);
    fixture.act(next());
}

/// R21.5, R21.18
fn a_new_agent_takes_over_what_has_not_ended<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.attach(&bound());
    fixture.entry(vec![fence(), put_agent("a", "m2", "b2")]);
    fixture.after(0);
    assert!(fixture.is_attached(&bound()));
    fixture.act(fence());
    fixture.after(0);
    assert!(!fixture.is_attached(&bound()));
}

/// R21.6, R21.11
fn malformed_commands_of_agents<M: Machine>() {
    let mut fixture = fixture::<M>();
    let long = "x".repeat(513);
    for text in ["", long.as_str()] {
        let actions = [
            put_agent("a", text, "b1"),
            put_agent("a", "m1", text),
            delete_agent(text),
            detach(&on_interface(&single(), text)),
            Action::Attach(Attach {
                sandbox: "".into(),
                ..attach("a", text, "w-0", "w1")
            }),
            Action::Attach(attach("a", "c2", text, "w1")),
            Action::Attach(attach("a", "c2", "w-0", text)),
            Action::Attach(Attach {
                network: text.into(),
                ..single()
            }),
        ];
        assert_eq!(
            actions.map(|action| fixture.refusal(action)),
            ["Malformed"; 8]
        );
    }
    let sandboxes = [
        Attach {
            sandbox: long.into(),
            ..single()
        },
        Attach {
            pools: Vec::new(),
            ..single()
        },
        Attach {
            pools: (0..17).map(|n| format!("p{n}").into()).collect(),
            ..single()
        },
        Attach {
            addresses: vec![ip("10.0.0.11"), ip("10.0.0.12")],
            ..single()
        },
    ];
    assert_eq!(
        sandboxes.map(|sandbox| fixture.attach(&sandbox)),
        ["Malformed"; 4]
    );
    assert_eq!(
        fixture.attach(&Attach {
            pools: vec!["none".into()],
            ..single()
        }),
        "Unknown"
    );
    let longest = Attach {
        network: "x".repeat(512).into(),
        ..single()
    };
    fixture
        .attempt_from(Source::Api, Action::Attach(longest))
        .expect("every source may attach");
}

/// R21.6, R16.6, R17.9
fn adoption_and_mode_antrea_refuse_attach<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(Action::Adopt(Adopt::Begin {
        mode: Mode::Standalone,
    }));
    assert_eq!(fixture.attach(&bound()), "NotAdopted");
    assert!(fixture.act(detach(&bound())).changed);
    let mut fixture = Fixture::<M>::new();
    fixture.entry(vec![
        Action::Adopt(Adopt::Begin { mode: Mode::Antrea }),
        Action::Adopt(Adopt::End),
    ]);
    for action in [
        put_agent("a", "m1", "b1"),
        delete_agent("b1"),
        Action::Attach(bound()),
        detach(&bound()),
    ] {
        assert_eq!(fixture.refusal(action), "Mode");
    }
}

/// R21.7
fn an_attach_again_changes_nothing<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.attach(&single());
    assert!(!fixture.act(Action::Attach(single())).changed);
    assert_eq!(
        fixture.attach(&Attach {
            network: "other".into(),
            ..single()
        }),
        "InUse"
    );
    assert_eq!(
        fixture.attach(&Attach {
            pod: bound().pod,
            ..single()
        }),
        "InUse"
    );
}

/// R21.8, R21.17
fn a_late_attach_leaves_nothing_behind<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.act(detach(&single()));
    assert_eq!(
        fixture.events(),
        [Event::Detached {
            id: single().id,
            had: None
        }]
    );
    assert!(!fixture.act(detach(&single())).changed);
    fixture.entry(
        (0..255)
            .map(|n| detach(&on_interface(&single(), &format!("net{n}"))))
            .collect(),
    );
    assert_eq!(fixture.attach(&single()), "Detached");
    fixture.act(detach(&bound()));
    assert_eq!(
        fixture.attach(&single()),
        "10.0.0.11/24",
        "only the last 256 are remembered"
    );
}

/// R21.10, R21.20
fn a_sandbox_made_anew_keeps_its_address<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.attach(&single());
    assert_eq!(
        fixture.attach(&attach("b", "c3", "w-0", "w1")),
        "InUse",
        "that is another Node"
    );
    fixture.unbind("w", 0, "w1");
    fixture.delete_pool(ip_pool("p"));
    let anew = attach("a", "c3", "w-0", "w1");
    assert_eq!(fixture.attach(&anew), "10.0.0.11/24");
    fixture.act(detach(&single()));
    assert!(fixture.is_attached(&anew) && fixture.is_kept("10.0.0.11"));
    fixture.act(detach(&anew));
    assert!(!fixture.is_kept("10.0.0.11"));
}

/// R21.12, R7.10, R9.11
fn each_interface_has_its_own_address<M: Machine>() {
    let mut fixture = fixture::<M>();
    let second = on_interface(&bound(), "net1");
    assert_eq!(fixture.attach(&bound()), "10.0.0.10/24");
    assert_eq!(fixture.attach(&second), "10.0.0.11/24");
    fixture.entry(vec![detach(&bound()), detach(&second)]);
    // The next sandbox asks in the other order.
    let anew = attach("a", "c3", "s-0", "u1");
    assert_eq!(fixture.attach(&on_interface(&anew, "net1")), "10.0.0.11/24");
    assert_eq!(fixture.attach(&anew), "10.0.0.10/24");
    let gone = Gone {
        object: ObjectId::Pod("n".into(), "s-0".into()),
        uid: "u1".into(),
        unchanged_since: u64::MAX,
    };
    fixture.act(Action::Sweep(Sweep { gone: vec![gone] }));
    assert_eq!(fixture.held(&ip_pool("p")), ["10.0.0.10"]);
    assert!(fixture.is_kept("10.0.0.11"));
}

/// R21.11, R21.12, R21.16, R21.17
fn an_interface_gets_both_families_or_none<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool(ip_pool("six"), "fd00::1/64", &["fd00::10-fd00::10"]));
    let outside = Rejection::AddressOutside {
        address: ip("fd00::10"),
        pools: vec![ip_pool("p")],
    };
    assert_eq!(
        fixture.attempt(Action::Attach(asking(bound(), "fd00::10"))),
        Err(outside)
    );
    let dual = |sandbox: Attach| Attach {
        pools: vec!["six".into(), "p".into()],
        ..sandbox
    };
    assert_eq!(fixture.attach(&dual(bound())), "10.0.0.10/24 fd00::10/64");
    let both = ["10.0.0.10", "fd00::10"].map(ip);
    let begun = both.map(|address| Event::Attached {
        address,
        id: bound().id,
        pod: bound().pod,
    });
    assert_eq!(fixture.events()[1..], begun);
    assert_eq!(fixture.attach(&dual(single())), "PoolExhausted");
    assert_eq!(fixture.holder("10.0.0.11"), None);
    fixture.act(detach(&bound()));
    let ended = both.map(|address| Event::Detached {
        id: bound().id,
        had: Some((address, bound().pod)),
    });
    assert_eq!(fixture.events(), ended);
}

/// R21.12, R21.14
fn an_adopted_address_is_attached_by_name<M: Machine>() {
    let mut fixture = fixture::<M>();
    let by = AdoptedBy::Owner(Owner::Pod(pod_of("s", 0, "u1")));
    let held = Adopt::Held(vec![AdoptItem::Address {
        pool: ip_pool("p"),
        address: ip("10.0.0.13"),
        by,
    }]);
    fixture.entry(
        [
            Adopt::Begin {
                mode: Mode::Standalone,
            },
            held,
            Adopt::End,
        ]
        .map(Action::Adopt)
        .to_vec(),
    );
    assert_eq!(fixture.attach(&asking(bound(), "10.0.0.12")), "OwnerHolds");
    assert_eq!(
        fixture.attach(&asking(on_interface(&bound(), "net1"), "10.0.0.13")),
        "10.0.0.13/24"
    );
    assert_eq!(fixture.attach(&bound()), "10.0.0.10/24");
}

/// R21.13
fn a_bound_pod_waits_for_its_reservation<M: Machine>() {
    let mut fixture = fixture::<M>();
    let waiting = fixture.reserve("t", spec(5, &["p"])).waiting;
    fixture.bind("t", 1, "t1", &["p"]);
    let sandbox = attach("a", "c3", "t-1", "t1");
    let unreserved = Rejection::Unreserved {
        id: set("t"),
        ordinal: 1,
        waiting,
    };
    assert_eq!(
        fixture.attempt(Action::Attach(sandbox.clone())),
        Err(unreserved)
    );
    fixture.reserve("t", spec(2, &["p"]));
    assert_eq!(fixture.attach(&sandbox), "10.0.0.12/24");
}

/// R21.12, R21.21
fn a_retired_address_is_not_attached<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.attach(&single());
    fixture.act(detach(&single()));
    fixture.pool(PutPool {
        uid: "another".into(),
        ..pool(ip_pool("p"), "10.9.0.1/16", &["10.9.0.10-10.9.0.14"])
    });
    assert_eq!(fixture.attach(&bound()), "10.9.0.10/16");
    assert_eq!(
        fixture.attach(&attach("a", "c3", "w-0", "w1")),
        "10.9.0.11/16"
    );
}

/// R21.11, R21.15, R21.22
fn the_next_single_pod_gets_another_address<M: Machine>() {
    let mut fixture = fixture::<M>();
    assert_eq!(fixture.attach(&attach("b", "c3", "s-0", "u2")), "OtherPod");
    fixture.attach(&single());
    let next = attach("b", "c3", "w-0", "w2");
    assert_eq!(fixture.attach(&next), "OtherPod");
    fixture.unbind("w", 0, "w1");
    assert_eq!(fixture.attach(&asking(next.clone(), "10.0.0.11")), "InUse");
    assert!(
        fixture.is_kept("10.0.0.11"),
        "the refusal takes the grant back"
    );
    assert_eq!(fixture.attach(&next), "10.0.0.12/24");
}

/// R21.20, R19.2, R19.10, R19.13
fn an_address_is_kept_for_attachments_and_lost_pods<M: Machine>() {
    let second = on_interface(&bound(), "net1");
    for detach_first in [true, false] {
        let mut fixture = fixture::<M>();
        fixture.pool(PutPool {
            cool_down: 5_000,
            ..four()
        });
        for name in ["a", "b", "without-agent"] {
            fixture.node(put_node(name));
        }
        fixture.attach(&bound());
        fixture.attach(&second);
        fixture.lose("s", 0, "u1", None);
        fixture.unbind("s", 0, "u1");
        for detaches in [detach_first, !detach_first] {
            assert!(fixture.is_kept("10.0.0.11"));
            if detaches {
                fixture.act(detach(&second));
            } else {
                fixture.after(1_000);
            }
        }
        let ended = Event::PodsEnded {
            address: ip("10.0.0.11"),
            cooling_until: Some(fixture.time + 5_000),
        };
        assert_eq!(fixture.events().pop(), Some(ended));
    }
}

/// R21.9. The rows are put directly, because so many commands would take long.
#[test]
fn a_node_has_a_limited_number_of_attachments() {
    let mut fixture = fixture::<Ledger>();
    fixture.attach(&bound());
    let mut rows = fixture.machine.rows();
    let row = rows[&Key::Attachment(bound().id)].clone();
    for n in 0..4_094 {
        rows.insert(
            Key::Attachment(AttachmentId {
                container: format!("old{n}").into(),
                ..bound().id
            }),
            row.clone(),
        );
    }
    fixture.machine = Ledger::from_rows(rows).expect("sound rows");
    assert_eq!(fixture.attach(&single()), "10.0.0.11/24");
    assert_eq!(fixture.attach(&attach("a", "c3", "x-0", "x1")), "Malformed");
    assert_eq!(
        fixture.attach(&attach("b", "c3", "x-0", "x1")),
        "10.0.0.12/24"
    );
}

/// R21.23
fn a_pod_has_a_limited_number_of_addresses<M: Machine>() {
    let mut fixture = fixture::<M>();
    fixture.pool(pool(ip_pool("p"), "10.0.0.1/24", &["10.0.0.10-10.0.0.99"]));
    for n in 0..32 {
        assert_eq!(
            fixture.attach(&on_interface(&single(), &format!("net{n}"))),
            format!("10.0.0.{}/24", 11 + n)
        );
    }
    assert_eq!(fixture.attach(&single()), "Malformed");
}

/// R21.1, R21.5, R21.20
#[test]
fn the_check_finds_damaged_agents_and_attachments() {
    let mut fixture = fixture::<Ledger>();
    fixture.attach(&single());
    let mut rows = fixture.machine.rows();
    let Some(Row::Attachment(mut row)) = fixture.row(&Key::Attachment(single().id)) else {
        panic!("not recorded")
    };
    rows.remove(&Key::Node("b".into()));
    rows.remove(&Key::Grant(ip("10.0.0.11")));
    rows.insert(
        Key::Attachment(on_interface(&single(), "net1").id),
        Row::Attachment(row.clone()),
    );
    row.addresses.clear();
    rows.insert(
        Key::Attachment(on_interface(&single(), "net2").id),
        Row::Attachment(row),
    );
    let ledger = Ledger::from_rows(rows).expect("the rows are of their kinds");
    let mut found = Vec::<&str>::new();
    let mut after = None::<Key>;
    while let (violations, Some(last)) = ledger.check_part(after.as_ref(), 1) {
        found.extend(violations.iter().map(|violation| violation.invariant));
        after = Some(last);
    }
    let expected = [
        "only a declared Node in service has an agent",
        "an attached address is allocated or retained",
        "an address is on one interface of one Pod",
        "an attachment has an address, and at most one of a family",
    ];
    assert_eq!(found, expected);
}
