//! Strategies for zonal Egresses: Nodes that change their zones and fail, and rebalancing.

use holdfast_statemachine::Action;
use holdfast_statemachine::command::{PutEgress, PutNode, PutPool, Rebalance};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::stories::batched;
use super::{Step, action, after, egress, name, node, put_egress};
use crate::fixture::{self, chosen_from, external, pool, raise_rules};

fn in_zone(node: &str, zone: &str, ready: bool) -> Action {
    let labels = [(name("topology.kubernetes.io/zone"), name(zone))].into();
    Action::from(PutNode {
        uid: name("u1"),
        labels,
        ready,
        ..fixture::put_node(node)
    })
}

fn with_two_addresses(egress: &str, is_zonal: bool) -> Action {
    let put = PutEgress {
        uid: name("u1"),
        ..fixture::put_egress(egress, 1, vec![chosen_from("x"), chosen_from("y")])
    };
    Action::PutEgress { put, is_zonal }
}

/// Egresses with two addresses of one family on four Nodes, at cluster version 2 or 3.
pub fn zones(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let zone = select(&["a", "a", "b", "b", "c", ""][..]);
    let change = prop_oneof![
        6 => (node(), zone, prop::bool::weighted(0.7)).prop_map(|(node, zone, ready)| in_zone(&node, zone, ready)),
        4 => (egress(), prop::bool::weighted(0.8)).prop_map(|(egress, is_zonal)| with_two_addresses(&egress, is_zonal)),
        3 => (1..4_u32).prop_map(|max_moves| Action::Rebalance(Rebalance { max_moves, at: None })),
        2 => put_egress().prop_map(|action| match action {
            Action::PutEgress { put, .. } => Action::PutEgress { put, is_zonal: true },
            other => other,
        }),
        2 => action(),
    ];
    (vec((after(), change), 4..16), 2..=3_u32)
        .prop_map(move |(changes, version)| {
            let pools = [("x", "10.1.0.0/29"), ("y", "10.1.0.16-10.1.0.19")].map(|(id, range)| {
                Action::from(PutPool {
                    uid: name("u1"),
                    ..pool(external(id), "", &[range])
                })
            });
            let nodes = [
                ("node1", "a"),
                ("node2", "a"),
                ("node3", "a"),
                ("node4", "b"),
            ]
            .map(|(node, zone)| in_zone(node, zone, true));
            let begin = [raise_rules(version)]
                .into_iter()
                .chain(pools)
                .chain(nodes)
                .chain([with_two_addresses("e1", true)]);
            batched(batch, begin.map(|action| (0, action)).chain(changes))
        })
        .boxed()
}
