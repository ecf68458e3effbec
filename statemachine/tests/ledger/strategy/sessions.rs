//! Sessions that begin, change and end while their Nodes carry addresses.

use holdfast_statemachine::Action;
use holdfast_statemachine::session::{Liveness, SessionState};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::stories::batched;
use super::{Step, node_drain, put_egress, put_node, put_settings};
use crate::fixture::{self, chosen_from, external, pool, restarting, sessions};

const NODES: &[&str] = &["node1", "node2", "node3", "node4"];

pub fn put_sessions() -> BoxedStrategy<Action> {
    let liveness = select(&[Liveness::Kubelet, Liveness::Session, Liveness::Session, Liveness::Both][..]);
    let state = select(vec![SessionState::Active, SessionState::Withdrawn, restarting(), SessionState::Vanished]);
    (liveness, vec((select(NODES), option::weighted(0.8, state)), 0..4))
        .prop_map(|(liveness, states)| sessions(liveness, &states))
        .boxed()
}

/// All Nodes have agents and there are addresses to carry. Then sessions, Nodes and settings change.
pub fn gateway(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let change =
        prop_oneof![5 => put_sessions(), 3 => put_node(), 2 => put_settings(), 1 => put_egress(), 1 => node_drain()];
    vec(change, 1..10)
        .prop_map(move |changes| {
            let active: Vec<_> = NODES.iter().map(|node| (*node, Some(SessionState::Active))).collect();
            let mut actions = vec![sessions(Liveness::Session, &active)];
            actions.extend(NODES.iter().map(|node| Action::PutNode(fixture::put_node(node))));
            actions.push(Action::PutPool(pool(external("gateway"), "", &["198.51.100.1-198.51.100.3"])));
            let egress = |i| fixture::put_egress(&format!("gateway{i}"), i, vec![chosen_from("gateway")]);
            actions.extend((0..3).map(egress).map(Action::PutEgress));
            batched(batch, actions.into_iter().chain(changes).map(|action| (0, action)))
        })
        .boxed()
}
