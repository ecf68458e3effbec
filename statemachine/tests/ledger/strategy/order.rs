//! Strategies for cluster version 5: allocation orders, records, confirmed and reported addresses.

use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
use holdfast_statemachine::attachment::Decline;
use holdfast_statemachine::command::{
    Contiguity, OwnerRef, ReleaseGrant, ReleaseReservation, Reserve, ReserveSpec,
};
use holdfast_statemachine::row::{AllocationOrder, Holder, PoolOptions, SetAsideReason};
use holdfast_statemachine::set_aside::{RETURN_PERIOD, SetAside};
use holdfast_statemachine::{Action, Adopt};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::attachments::{attach_of, node_with_agent};
use super::returning::{episode, set_aside};
use super::stories::batched;
use super::{Step, V4, address_of, after, external_address, name, put_pool};
use crate::fixture::{detach, external, ip_pool, pool, raise_rules, set, spec};
use crate::rules::floating::{float, put_floating_pool};

/// A StatefulSet may bring a record, is declared, and may be deleted again.
fn come_and_go() -> BoxedStrategy<Vec<Action>> {
    let contiguity = select(&[Contiguity::Preferred, Contiguity::Required][..]);
    let shape = (1..5_u32, select(&[0, 0, 2][..]), contiguity, 1..3_usize);
    let record = (10..24_u8, select(&[0, 0, 0, 1, 2, 3_u8][..]), 1..3_u8);

    (
        select(&["s", "t", "u", "s@x"][..]),
        shape,
        record,
        any::<bool>(),
    )
        .prop_map(
            |(id, (replicas, headroom, contiguity, families), (first, count, step), goes)| {
                let items = (0..count).map(|n| {
                    let owner = Holder::Ordinal {
                        id: set(id),
                        ordinal: n.into(),
                        former: false,
                    };
                    SetAside::new([10, 0, 0, first + n * step].into(), ip_pool("a"), owner)
                });
                let spec = ReserveSpec {
                    headroom,
                    contiguity,
                    ..spec(replicas, &["a", "c"][..families])
                };

                let mut actions = vec![
                    Action::SetAside(SetAsideReason::Record, items.collect()),
                    Action::Reserve(Reserve {
                        id: set(id),
                        uid: name("u1"),
                        spec,
                    }),
                ];
                actions.extend(goes.then(|| {
                    Action::ReleaseReservation(ReleaseReservation {
                        id: set(id),
                        uid: name("u1"),
                    })
                }));
                actions
            },
        )
        .boxed()
}

/// A sandbox is reported with an address, or meets another host at it.
fn contested_address() -> BoxedStrategy<Vec<Action>> {
    let sandbox = (0..4_u32, 1..3_u32).prop_flat_map(|(n, generation)| attach_of(n, generation));
    (sandbox, address_of(&V4[..4]))
        .prop_flat_map(|(sandbox, address)| {
            let node = sandbox.id.node.clone();
            let user =
                AddressUser::for_sandbox(node.clone(), sandbox.id.fingerprint(), &sandbox.pod);
            let turns = vec![
                Action::Withhold(Withhold::new(user, vec![address])),
                Action::Confirm((0..256).map(|revision| (address, revision)).collect()),
                Action::Decline(Decline {
                    node,
                    pod: sandbox.pod.clone(),
                    address,
                    mac: name("printer"),
                }),
                detach(&sandbox),
                Action::Attach(sandbox),
            ];
            vec(select(turns), 1..5)
        })
        .boxed()
}

fn floating_pods() -> BoxedStrategy<Vec<Action>> {
    let id = || set("s@floating_ip");
    let pod = (
        select(&["s-0", "s-1", "pg1", "pg2"][..]),
        1..3_u8,
        select(&["node3", "node4"][..]),
        0..4_u8,
    )
        .prop_map(|(pod, generation, node, step)| {
            let mut float = float(pod, &format!("{pod}.{generation}"), node);
            float
                .pod_ips
                .extend((step % 2 == 1).then_some(std::net::IpAddr::from([10, 9, 0, 1])));
            float.sandbox = (step == 3).then(|| name("next"));
            let release = ReleaseGrant {
                owner: OwnerRef::Pod(name("n"), name(pod)),
                uid: float.pod.uid.clone(),
                revision: None,
            };
            if step == 2 {
                Action::ReleaseGrant(release)
            } else {
                Action::Float(float)
            }
        });
    let action = prop_oneof![
        8 => pod,
        3 => prop::bool::weighted(0.8).prop_map(|is_open| put_floating_pool("1.1.1.1-1.1.1.3", is_open)),
        3 => (0..4_u32, 0..2_u32).prop_map(move |(replicas, headroom)| {
            let spec = ReserveSpec { headroom, ..spec(replicas, &["x"]) };
            Action::Reserve(Reserve { id: id(), uid: name("u1"), spec })
        }),
        1 => Just(Action::ReleaseReservation(ReleaseReservation { id: id(), uid: name("u1") })),
    ];
    vec(action, 1..8).boxed()
}

fn single_action() -> BoxedStrategy<Action> {
    let order = || select(AllocationOrder::ALL);
    let with_order = (put_pool(), order()).prop_map(|(action, order)| {
        let Action::PutPool { put, .. } = action else {
            return action;
        };
        let options = PoolOptions {
            allocation_order: Some(order),
            ..PoolOptions::default()
        };
        Action::PutPool {
            put,
            exclude: Vec::new(),
            options,
        }
    });
    let with_reason =
        (set_aside(), select(SetAsideReason::ALL)).prop_map(|(action, reason)| match action {
            Action::SetAside(_, items) => Action::SetAside(reason, items),
            action => action,
        });
    let service =
        vec(prop_oneof![address_of(&V4[..4]), external_address()], 0..3).prop_map(|addresses| {
            Action::Withhold(Withhold::new(
                AddressUser::new(UserKind::ServiceSpec, name("n"), name("web")),
                addresses,
            ))
        });

    prop_oneof![
        1 => order().prop_map(Action::PutAllocationOrder),
        1 => with_order,
        4 => with_reason,
        3 => service,
        1 => Just(Action::Adopt(Adopt::Reopen)),
        1 => Just(Action::Adopt(Adopt::AgentsReported)),
    ]
    .boxed()
}

pub fn reuse_last(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let episode = prop_oneof![
        5 => episode(),
        5 => come_and_go(),
        2 => contested_address(),
        3 => floating_pods(),
        3 => single_action().prop_map(|action| vec![action]),
    ];
    let pause = prop_oneof![20 => after(), 1 => Just(RETURN_PERIOD)];

    (
        select(&["10.0.0.1/24", "10.0.0.1/27"][..]),
        select(&[0, 0, 0, 1_000][..]),
        vec((pause, episode), 6..24),
        select(&[5, 7][..]),
    )
        .prop_map(move |(subnet, cool_down, episodes, version)| {
            let pools = [
                pool(
                    ip_pool("a"),
                    subnet,
                    &["10.0.0.10-10.0.0.17", "10.0.0.21-10.0.0.26"],
                ),
                pool(ip_pool("c"), "fd00::1/64", &["fd00::10-fd00::17"]),
                pool(external("x"), "", &["1.1.1.1-1.1.1.3"]),
            ];
            let pools = pools.map(|mut put| {
                put.uid = name("u1");
                put.cool_down = cool_down;
                Action::from(put)
            });
            let nodes = ["node3", "node4"].into_iter().flat_map(node_with_agent);
            let begin = [
                raise_rules(version),
                Action::PutAllocationOrder(AllocationOrder::ReuseLast),
            ]
            .into_iter()
            .chain(pools)
            .chain(nodes)
            .map(|action| (0, action));

            let then = episodes.into_iter().flat_map(|(after, actions)| {
                std::iter::once(after)
                    .chain(std::iter::repeat(0))
                    .zip(actions)
            });
            batched(batch, begin.chain(then))
        })
        .boxed()
}
