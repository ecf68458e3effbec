//! Strategies for IP conflicts: exclusions, Node IPs inside pools, Pods that report their IPs, and
//! hosts that answer probes.

use holdfast_statemachine::attachment::Decline;
use holdfast_statemachine::command::{DeleteNode, PoolOptions, PutPool, Reserve, ReserveSpec};
use holdfast_statemachine::{Action, Range, address};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::stories::batched;
use super::{
    Step, V4, V6, action, address_of, after, bind, external_address, generation, grant_named, name,
    node, of_agent, put_egress, put_node, put_pool, release_grant, reserve,
};
use crate::fixture::{attach, ip_pool, pool, raise_rules, set, spec};

fn inside() -> BoxedStrategy<std::net::IpAddr> {
    prop_oneof![4 => address_of(V4), 1 => address_of(V6), 1 => external_address()].boxed()
}

/// Pool `a` with both ends of its subnet.
fn whole_subnet() -> Action {
    let put = pool(
        ip_pool("a"),
        "10.0.0.1/24",
        &[
            "10.0.0.10-10.0.0.15",
            "10.0.0.0-10.0.0.2",
            "10.0.0.254-10.0.0.255",
        ],
    );
    Action::from(PutPool {
        uid: name("u1"),
        ..put
    })
}

pub fn extended() -> BoxedStrategy<Action> {
    let range = (inside(), 0..3_u128).prop_map(|(first, more)| {
        Range::new(first, address::offset(first, more).expect("low")).expect("ascending")
    });
    let put = prop_oneof![Just(whole_subnet()), put_pool(), put_node(), put_node()];
    (put, vec(range, 0..3), vec(inside(), 0..3))
        .prop_map(|(put, exclude, addresses)| match put {
            Action::PutPool { put, .. } => Action::PutPool {
                put,
                exclude,
                options: PoolOptions::default(),
            },
            Action::PutNode { put, .. } => Action::PutNode { put, addresses },
            other => other,
        })
        .boxed()
}

fn running() -> BoxedStrategy<Action> {
    let addresses = prop_oneof![6 => vec(address_of(V4), 1), 1 => vec(inside(), 2)];
    (
        0..3_u32,
        generation(),
        select(vec![vec!["a"], vec!["a", "c"], vec!["b"]]),
        addresses,
    )
        .prop_map(|(ordinal, generation, pools, addresses)| {
            let mut action = bind(
                set("s"),
                ordinal,
                generation,
                pools.iter().copied().map(name).collect(),
            );
            if let Action::Grant(grant) = &mut action {
                grant.addresses = addresses;
            }
            action
        })
        .boxed()
}

fn decline() -> BoxedStrategy<Action> {
    (0..3_u32, generation(), address_of(&V4[..4]))
        .prop_map(|(ordinal, generation, address)| {
            let pod = attach(
                "node3",
                "c",
                &format!("s-{ordinal}"),
                &format!("s-{ordinal}.{generation}"),
            )
            .pod;
            Action::Decline(Decline {
                node: name("node3"),
                pod,
                address,
                mac: name("02:00:00:00:00:01"),
            })
        })
        .boxed()
}

/// A StatefulSet with headroom and Pods, mostly at cluster version 2, while what its pool withholds
/// changes.
pub fn conflicts(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let change = prop_oneof![
        8 => extended(),
        8 => running(),
        5 => decline(),
        4 => reserve(),
        4 => prop_oneof![grant_named(), put_egress(), release_grant(), of_agent()],
        1 => node().prop_map(|name| Action::DeleteNode(DeleteNode { name, uid: "u1".into() })),
        1 => Just(raise_rules(2)),
        2 => action(),
    ];
    (select(&[1, 2, 2, 2][..]), vec((after(), change), 4..20))
        .prop_map(move |(version, changes)| {
            let spec = ReserveSpec {
                headroom: 2,
                ..spec(2, &["a"])
            };
            let reserve = Action::Reserve(Reserve {
                id: set("s"),
                uid: name("u1"),
                spec,
            });
            let begin = [
                raise_rules(version),
                whole_subnet(),
                reserve,
                bind(set("s"), 0, 1, vec![name("a")]),
            ];
            batched(
                batch,
                begin.into_iter().map(|action| (0, action)).chain(changes),
            )
        })
        .boxed()
}
