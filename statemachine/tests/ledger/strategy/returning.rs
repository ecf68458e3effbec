//! Strategies for owners that leave and return at cluster version 4, and for objects that name
//! their addresses.

use std::collections::BTreeMap;

use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
use holdfast_statemachine::command::{
    DeletePool, EgressItem, OwnerRef, PutPool, ReleaseGrant, Reserve, ReserveSpec,
};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::set_aside::{
    AttachRetained, PodIdentity, RetainPod, SetAside, SetAsideReason,
};
use holdfast_statemachine::{Action, Key, Row, Source};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::attachments::{attach_of, life, node_with_agent, virtual_machine};
use super::conflicts::extended;
use super::stories::batched;
use super::{
    Step, V4, V6, action, address_of, after, egress, external_address, grant_named, grant_pod,
    name, one_of, put_egress, put_pool, release_grant, reserve, small_budget,
};
use crate::fixture::{
    self, attach, detach, external, ip_pool, on_interface, pool, raise_rules, set, spec,
};

/// Stands for the holder or previous holder that an address has when the entry is applied.
pub fn any_holder() -> Holder {
    Holder::Observed {
        owner: name("whoever"),
    }
}

/// Replaces [`any_holder`] by the actual one.
pub fn resolve_holders(items: &mut [SetAside], rows: &BTreeMap<Key, Row>) {
    for item in items {
        let actual = match rows
            .get(&Key::Grant(item.address))
            .or(rows.get(&Key::Cooling(item.address)))
        {
            Some(Row::Grant(row)) => row.holder.clone(),
            Some(Row::Cooling(row)) => row.former.clone(),
            _ => continue,
        };
        for holder in item
            .from
            .iter_mut()
            .chain([&mut item.owner])
            .filter(|holder| **holder == any_holder())
        {
            *holder = actual.clone();
        }
    }
}

pub fn set_aside() -> BoxedStrategy<Action> {
    let pod =
        (one_of(&["s-2", "s-3", "db"]), one_of(&["eth0", "net1"])).prop_map(|(pod, interface)| {
            let mut pod = attach("node3", "c", &pod, "previous").pod;
            pod.interface = Some(interface);
            Holder::Pod {
                pod,
                source: Source::Kubernetes,
            }
        });
    let ordinal = (
        select(&["s", "s", "s@x", "t", "ipamclaim:vm"][..]),
        0..4_u32,
    )
        .prop_map(|(id, ordinal)| Holder::Ordinal {
            id: set(id),
            ordinal,
            former: false,
        });
    let owner = prop_oneof![4 => ordinal, 2 => pod, 3 => Just(any_holder())].boxed();
    let of_egress = prop_oneof![
        egress().prop_map(|name| Holder::Egress { name }),
        Just(any_holder())
    ];
    let item = prop_oneof![
        6 => (address_of(V4), owner.clone()).prop_map(|(address, owner)| SetAside::new(address, ip_pool("a"), owner)),
        1 => (address_of(V6), owner).prop_map(|(address, owner)| SetAside::new(address, ip_pool("c"), owner)),
        2 => (external_address(), of_egress).prop_map(|(address, owner)| SetAside::new(address, external("x"), owner)),
    ];

    let item = (
        item,
        option::of(select(&[1_000, 6_000, 9_000_000][..])),
        any::<bool>(),
    )
        .prop_map(|(item, strict, is_taken)| {
            let item = if is_taken {
                item.taken_from(any_holder())
            } else {
                item
            };
            match strict {
                Some(duration) => item.strictly_for(duration),
                None => item,
            }
        });
    vec(item, 1..5)
        .prop_map(|items| Action::SetAside(SetAsideReason::Unknown, items))
        .boxed()
}

/// An object names addresses, and its own owner may request one.
fn withhold() -> BoxedStrategy<Vec<Action>> {
    let users = [
        (UserKind::Service, "n", "web"),
        (UserKind::CiliumPolicy, "", "out"),
        (UserKind::IpamClaim, "n", "vm"),
        (UserKind::IpamClaim, "n", "other"),
        (UserKind::VmPod, "n", "s-3"),
    ];
    let address = prop_oneof![3 => address_of(&V4[..4]), 1 => external_address()];

    (select(users.to_vec()), vec(address, 0..3), any::<bool>())
        .prop_flat_map(|((kind, namespace, user), addresses, is_requested)| {
            let request = addresses.first().filter(|_| is_requested).map(|address| {
                if kind == UserKind::CiliumPolicy {
                    let items = vec![EgressItem {
                        pool: Some(name("x")),
                        address: Some(*address),
                    }];
                    Action::from(fixture::put_egress("cilium:out", 1, items))
                } else {
                    let spec = ReserveSpec {
                        fixed: vec![*address],
                        ..spec(1, &["a"])
                    };
                    Action::Reserve(Reserve {
                        id: set("ipamclaim:vm"),
                        uid: name("u1"),
                        spec,
                    })
                }
            });
            let withhold = Action::Withhold(Withhold::new(
                AddressUser::new(kind, name(namespace), name(user)),
                addresses,
            ));
            Just(request.into_iter().chain([withhold]).collect::<Vec<_>>()).prop_shuffle()
        })
        .boxed()
}

/// A Pod with an identity starts, and goes through some of what can happen to it.
fn retained_pod() -> BoxedStrategy<Vec<Action>> {
    let sandbox = (2..4_u32, 1..3_u32).prop_flat_map(|(n, generation)| attach_of(n, generation));
    (
        sandbox,
        one_of(&["db", "db", "s-2"]),
        select(&[500, 6_000][..]),
    )
        .prop_flat_map(|(sandbox, identity, retention)| {
            let identity = PodIdentity::new(identity, retention);
            let start =
                |sandbox| Action::AttachRetained(AttachRetained::new(sandbox, identity.clone()));
            let owner = OwnerRef::Pod(name("n"), sandbox.pod.name.clone());
            let gone = Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid: sandbox.pod.uid.clone(),
                revision: None,
            });
            let turns = vec![
                start(on_interface(&sandbox, "net1")),
                Action::RetainPod(RetainPod::new(sandbox.pod.clone(), None)),
                Action::RetainPod(RetainPod::new(
                    sandbox.pod.clone(),
                    Some(PodIdentity::new(name("s-3"), 1_000)),
                )),
                detach(&sandbox),
                detach(&sandbox),
                gone.clone(),
                gone,
            ];
            let begin = start(sandbox);
            vec(select(turns), 1..4).prop_map(move |then| [vec![begin.clone()], then].concat())
        })
        .boxed()
}

pub fn episode() -> BoxedStrategy<Vec<Action>> {
    let delete_pool = select(vec![ip_pool("a"), external("x")]).prop_map(|pool| {
        Action::DeletePool(DeletePool {
            pool,
            uid: name("u1"),
        })
    });
    let single = prop_oneof![
        10 => set_aside(),
        2 => vec(address_of(V4), 1..4).prop_map(Action::ReleaseSetAside),
        6 => reserve(),
        6 => prop_oneof![put_egress(), grant_named(), grant_pod(), release_grant()],
        3 => prop_oneof![put_pool(), extended(), delete_pool, small_budget()],
        2 => action(),
    ];
    prop_oneof![
        10 => single.prop_map(|action| vec![action]),
        4 => retained_pod(),
        3 => withhold(),
        2 => (0..4_u32, 1..3_u32).prop_flat_map(|(n, generation)| life(n, generation)),
        1 => virtual_machine(),
    ]
    .boxed()
}

/// Addresses are set aside, released and named, while owners of every kind and their pools come and
/// go.
pub fn returning_owners(batch: usize) -> BoxedStrategy<Vec<Step>> {
    (select(&[0, 0, 1_000][..]), vec((after(), episode()), 6..24))
        .prop_map(move |(cool_down, episodes)| {
            let four = pool(ip_pool("a"), "10.0.0.1/24", &["10.0.0.10-10.0.0.17"]);
            let six = pool(ip_pool("c"), "fd00::1/64", &["fd00::10-fd00::17"]);
            let pools = [four, six].map(|put| {
                Action::from(PutPool {
                    uid: name("u1"),
                    cool_down,
                    ..put
                })
            });
            let nodes = ["node3", "node4"].into_iter().flat_map(node_with_agent);
            let begin = [raise_rules(4)]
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
