//! The witness sets, and what `PutWitnesses` and `PutExclusions` have in common.

use holdfast_statemachine::witness::{Witness, WitnessSet, Witnesses};
use holdfast_statemachine::{Action, Adopt, Event, Key, Ledger, Mode, Rejection, Row};

use crate::fixture::{Fixture, exclusions, on_both, put_node, raise_rules, witness_set};
use crate::machine::Machine;

on_both!(
    witness_sets_are_replaced_as_a_whole,
    witness_sets_are_bounded,
    both_commands_need_cluster_version_2,
    an_adoption_accepts_both_commands_except_in_mode_antrea,
);

fn fixture<M: Machine>() -> Fixture<M> {
    let mut fixture = Fixture::new();
    fixture.act(raise_rules(2));
    fixture
}

fn put(sets: Vec<WitnessSet>) -> Action {
    Action::PutWitnesses(Witnesses { cluster: 7, sets })
}

fn both_commands() -> [Action; 2] {
    [
        put(vec![witness_set(1, &["a"])]),
        exclusions(&[("a", &["x"]), ("b", &["x"])]),
    ]
}

/// R23.1, R23.2
fn witness_sets_are_replaced_as_a_whole<M: Machine>() {
    let mut fixture = fixture::<M>();
    let sets = vec![witness_set(1, &["a"]), witness_set(2, &["c", "b"])];
    fixture.act(put(sets.clone()));
    assert_eq!(
        fixture.events(),
        [Event::Witnesses {
            nodes: vec!["c".into(), "b".into()]
        }]
    );
    fixture.node(put_node("b"));
    fixture.delete_node("b");
    fixture = fixture.rebuilt();
    assert!(!fixture.act(put(sets.clone())).changed);
    assert!(
        fixture
            .act(put(vec![
                sets[0].clone(),
                WitnessSet {
                    key: [0; 32],
                    ..sets[1].clone()
                }
            ]))
            .changed
    );
    fixture.act(put(Vec::new()));
    assert_eq!(fixture.events(), [Event::Witnesses { nodes: Vec::new() }]);
    assert_eq!(
        fixture.row(&Key::Witnesses(())),
        Some(Row::Witnesses(Witnesses {
            cluster: 7,
            sets: Vec::new()
        }))
    );
}

/// R23.3
fn witness_sets_are_bounded<M: Machine>() {
    let put_of = |[sets, members, texts @ ..]: [usize; 6]| {
        let [node, node_uid, machine, boot] = texts.map(|bytes| "n".repeat(bytes).into());
        let members = vec![
            Witness {
                node,
                node_uid,
                machine,
                boot
            };
            members
        ];
        put(vec![
            WitnessSet {
                members,
                ..witness_set(1, &[])
            };
            sets
        ])
    };
    let mut fixture = fixture::<M>();
    let largest = [16, 5, 253, 512, 512, 512];
    for field in 0..largest.len() {
        let mut sizes = largest;
        sizes[field] += 1;
        assert_eq!(fixture.refusal(put_of(sizes)), "Malformed", "{sizes:?}");
    }
    assert_eq!(fixture.refusal(put_of([1, 1, 0, 1, 1, 1])), "Malformed");
    assert!(fixture.act(put_of(largest)).changed);
}

/// R23.11
fn both_commands_need_cluster_version_2<M: Machine>() {
    for action in both_commands() {
        let mut fixture = Fixture::<M>::new();
        let refused = Rejection::NotYet {
            what: action.name().into(),
            needs: 2,
            in_force: 1,
        };
        assert_eq!(fixture.attempt(action.clone()), Err(refused));
        assert!(
            fixture
                .machine
                .rows()
                .into_keys()
                .all(|key| key == Key::Clock(()))
        );
        fixture.act(raise_rules(2));
        assert!(fixture.act(action).changed);
    }
}

/// R23.12
fn an_adoption_accepts_both_commands_except_in_mode_antrea<M: Machine>() {
    for (action, changes) in both_commands().into_iter().zip([1, 2]) {
        let mut standalone = fixture::<M>();
        let mut antrea = fixture::<M>();
        standalone.budget(1);
        standalone.act(Action::Adopt(Adopt::Begin {
            mode: Mode::Standalone,
        }));
        standalone.act(action.clone());
        assert_eq!(standalone.events().len(), changes);
        antrea.act(Action::Adopt(Adopt::Begin { mode: Mode::Antrea }));
        assert!(matches!(
            antrea.attempt(action),
            Err(Rejection::Mode { .. })
        ));
    }
}

/// R23.4
#[test]
fn the_key_is_in_no_change_export_or_debug_output() {
    let mut fixture = fixture::<Ledger>();
    let action = put(vec![witness_set(1, &["witness-a"])]);
    fixture.act(action.clone());
    let recorded = fixture.machine.witnesses().expect("they are recorded");
    assert_eq!(recorded.sets[0].key, [171; 32]);
    for text in [
        format!("{action:?}"),
        format!("{recorded:?}"),
        format!("{:?}", fixture.changes),
    ] {
        assert!(
            text.contains("witness-a") && !text.contains("171, 171"),
            "{text}"
        );
    }
    let exported = serde_json::to_string(&Row::Witnesses(recorded.clone())).expect("a row is JSON");
    let Ok(Row::Witnesses(read)) = serde_json::from_str(&exported) else {
        panic!("{exported}")
    };
    assert_eq!(
        read.sets,
        [WitnessSet {
            key: [0; 32],
            ..recorded.sets[0].clone()
        }]
    );
}
