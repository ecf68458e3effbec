//! Floating IPs while their templates and pools change, across the raise to cluster version 6.

use std::net::IpAddr;

use holdfast_statemachine::command::{
    DeletePool, Labels, OwnerRef, ReleaseGrant, ReleaseReservation, Reserve, ReserveSpec,
};
use holdfast_statemachine::row::{AllocationOrder, PoolOptions};
use holdfast_statemachine::{Action, Adopt, Mode, Name};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::stories::batched;
use super::{Step, after, name};
use crate::fixture::{chosen_from, external, pool, put_egress, put_node, raise_rules, set, spec};
use crate::rules::floating::{SET, float};

fn label(value: &str) -> Labels {
    Labels::from([(name("side"), name(value))])
}

fn labels() -> impl Strategy<Value = Labels> {
    prop_oneof![4 => Just(Labels::new()), 2 => Just(label("a")), 1 => Just(label("b"))]
}

fn pools() -> impl Strategy<Value = Vec<Name>> {
    select(&["x", "x", "x", "y", "y", "x,y", "x,six", "six,y"][..])
        .prop_map(|list| list.split(',').map(name).collect())
}

/// Two consecutive addresses, or none.
fn fixed() -> impl Strategy<Value = Vec<IpAddr>> {
    let pair =
        select(&[1, 3, 11_u8][..]).prop_map(|n| vec![[1, 1, 1, n].into(), [1, 1, 1, n + 1].into()]);
    prop_oneof![2 => Just(Vec::new()), 1 => pair]
}

fn put_pool(id: &'static str) -> impl Strategy<Value = Action> {
    let ranges: &[&str] = match id {
        "x" => &["1.1.1.1-1.1.1.6"],
        "y" => &["1.1.1.11-1.1.1.14", "1.1.1.1-1.1.1.14", "1.1.1.2-1.1.1.4"],
        _ => &["fd01::1-fd01::3"],
    };
    (
        select(ranges),
        prop::bool::weighted(0.9),
        labels(),
        labels(),
    )
        .prop_map(move |(range, is_floating, nodes, namespaces)| {
            let mut put = pool(external(id), "", &[range]);
            put.uid = name("u1");
            put.node_selector.match_labels = nodes;
            put.tenants.namespaces.match_labels = namespaces;

            let options = PoolOptions {
                is_floating,
                ..PoolOptions::default()
            };
            Action::PutPool {
                put,
                exclude: Vec::new(),
                options,
            }
        })
}

fn pod() -> impl Strategy<Value = Action> {
    let who = (select(&["s-0", "s-0", "s-1", "pg1", "pg2"][..]), 1..3_u8);
    let node = select(&["a", "a", "a", "b", "unknown"][..]);

    (who, node, pools(), fixed(), labels(), 0..12_u8).prop_map(
        |((pod, generation), node, pools, fixed, labels, step)| {
            let mut float = float(pod, &format!("{pod}.{generation}"), node);
            float.pools = pools;
            float.addresses.extend(fixed.get(usize::from(pod == "s-1")));
            float.pod.namespace_labels = labels;
            match step {
                0 | 1 => {
                    return Action::ReleaseGrant(ReleaseGrant {
                        owner: OwnerRef::Pod(float.pod.namespace, float.pod.name),
                        uid: float.pod.uid,
                        revision: None,
                    });
                }
                2 => float.node = None,
                3 => float.pod.ordinal = None,
                4 => float.sandbox = Some(name("next")),
                _ => {}
            }
            Action::Float(float)
        },
    )
}

fn action() -> impl Strategy<Value = Action> {
    let pool = || select(&["x", "x", "y", "y", "six"][..]);
    let reserve = (0..4_u32, pools(), fixed(), labels(), any::<bool>()).prop_map(
        |(replicas, pools, fixed, namespace_labels, rolled_out)| {
            let spec = ReserveSpec {
                pools,
                fixed,
                namespace_labels,
                rolled_out,
                ..spec(replicas, &[])
            };
            Action::Reserve(Reserve {
                id: set(SET),
                uid: name("u1"),
                spec,
            })
        },
    );
    let rare = vec![
        Action::ReleaseReservation(ReleaseReservation {
            id: set(SET),
            uid: name("u1"),
        }),
        Action::from(put_egress("e", 1, vec![chosen_from("x")])),
        Action::PutAllocationOrder(AllocationOrder::ReuseLast),
        Action::Adopt(Adopt::Reopen),
    ];

    prop_oneof![
        14 => pod(),
        6 => reserve,
        5 => pool().prop_flat_map(put_pool),
        2 => pool().prop_map(|id| Action::DeletePool(DeletePool { pool: external(id), uid: name("u1") })),
        2 => select(rare),
        2 => Just(Action::Adopt(Adopt::End)),
    ]
}

pub fn floating_lifecycle() -> BoxedStrategy<Vec<Step>> {
    let pools = ["x", "y", "six"].map(put_pool);
    (
        pools,
        vec((after(), action()), 20..70),
        0..20_usize,
        6..=7_u32,
    )
        .prop_map(|(pools, mut steps, raised_at, version)| {
            let nodes = ["a", "b"].map(|node| {
                let mut put = put_node(node);
                put.labels = label(node);
                Action::from(put)
            });
            let mode = Mode::Standalone;
            let begin = [
                raise_rules(5),
                Action::Adopt(Adopt::Begin { mode }),
                Action::Adopt(Adopt::End),
            ];
            let begin = begin.into_iter().chain(nodes).chain(pools);

            steps.insert(raised_at, (0, raise_rules(version)));
            batched(1, begin.map(|action| (0, action)).chain(steps))
        })
        .boxed()
}
