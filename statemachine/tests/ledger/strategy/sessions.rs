//! Sessions, exclusions and witnesses that change while Nodes host addresses.

use holdfast_statemachine::command::DeletePool;
use holdfast_statemachine::ports::{PortsRow, PutPorts};
use holdfast_statemachine::session::{Liveness, PutExclusions, SessionState};
use holdfast_statemachine::witness::Witnesses;
use holdfast_statemachine::{Action, Name};
use proptest::collection::{btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::stories::batched;
use super::{EX, POOLS, Step, node_drain, put_egress, put_node, put_settings};
use crate::fixture::{
    self, chosen_from, external, pool, raise_rules, restarting, sessions, witness_set,
};

const NODES: &[&str] = &["node1", "node2", "node3", "node4"];

pub fn put_sessions() -> BoxedStrategy<Action> {
    let liveness = select(
        &[
            Liveness::Kubelet,
            Liveness::Session,
            Liveness::Session,
            Liveness::Both,
        ][..],
    );
    let state = select(vec![
        SessionState::Active,
        SessionState::Withdrawn,
        restarting(),
        SessionState::Vanished,
    ]);
    (
        liveness,
        vec((select(NODES), option::weighted(0.8, state)), 0..4),
    )
        .prop_map(|(liveness, states)| sessions(liveness, &states))
        .boxed()
}

pub fn put_exclusions() -> BoxedStrategy<Action> {
    let external = POOLS
        .iter()
        .filter(|(kind, ..)| *kind == EX)
        .map(|(_, name, ..)| *name);
    let pool = prop_oneof![3 => Just("gateway"), 1 => select(external.collect::<Vec<_>>())]
        .prop_map(Name::from);
    vec(
        (select(NODES).prop_map(Name::from), btree_set(pool, 0..3)),
        0..4,
    )
    .prop_map(|nodes| Action::PutExclusions(PutExclusions { nodes }))
    .boxed()
}

pub fn put_witnesses() -> BoxedStrategy<Action> {
    let set = (1..3_u64, subsequence(NODES, 0..4))
        .prop_map(|(generation, nodes)| witness_set(generation, &nodes));
    (1..3_u64, vec(set, 0..3))
        .prop_map(|(cluster, sets)| Action::PutWitnesses(Witnesses { cluster, sets }))
        .boxed()
}

pub fn put_ports() -> BoxedStrategy<Action> {
    let row = (0..3_u16).prop_map(|block| PortsRow {
        clean: vec![(0, block)],
        certified: vec![(7, block)],
    });
    let address = (1..4_u8).prop_map(|last| [192, 0, 2, last].into());
    vec((address, option::of(row)), 0..4)
        .prop_map(|ips| Action::PutPorts(PutPorts { ips }))
        .boxed()
}

/// All Nodes have agents and there are addresses to host, mostly at cluster version 2. Then
/// sessions, exclusions, witnesses, Nodes and settings change, and the pool may be deleted.
pub fn gateway(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let change = prop_oneof![
        10 => put_sessions(),
        8 => put_exclusions(),
        2 => put_witnesses(),
        6 => put_node(),
        4 => put_settings(),
        2 => put_egress(),
        2 => node_drain(),
        1 => Just(Action::DeletePool(DeletePool { pool: external("gateway"), uid: "u".into() })),
    ];
    (select(&[1, 2, 2, 2][..]), vec(change, 1..14))
        .prop_map(move |(version, changes)| {
            let active: Vec<_> = NODES
                .iter()
                .map(|node| (*node, Some(SessionState::Active)))
                .collect();
            let mut actions = vec![raise_rules(version), sessions(Liveness::Session, &active)];
            actions.extend(
                NODES
                    .iter()
                    .map(|node| Action::from(fixture::put_node(node))),
            );
            actions.push(Action::from(pool(
                external("gateway"),
                "",
                &["198.51.100.1-198.51.100.3"],
            )));
            let egress =
                |i| fixture::put_egress(&format!("gateway{i}"), i, vec![chosen_from("gateway")]);
            actions.extend((0..3).map(egress).map(Action::from));
            batched(
                batch,
                actions.into_iter().chain(changes).map(|action| (0, action)),
            )
        })
        .boxed()
}
