//! Scripted command sequences that reach states which independent random commands rarely do.

use holdfast_statemachine::adopt::{Adopt, Mode};
use holdfast_statemachine::command::{
    Kubelet, OwnerRef, PutNode, PutPool, ReleaseGrant, ReleaseReservation, ReservationId, Selector,
    Subnet, Tenants,
};
use holdfast_statemachine::{Action, Millis, Name, PoolId};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{
    IP, Step, after, bind, command, deletion, grant_named, held, kubernetes, name, node_drain,
    put_egress, put_node, put_pool, put_settings, range_spec, release_grant, reserve, reserve_of,
    retention, stateful_set,
};

/// Actions one after another, in entries of up to so many.
pub fn batched(batch: usize, actions: impl IntoIterator<Item = (Millis, Action)>) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for (after, action) in actions {
        match steps.last_mut() {
            Some((_, commands)) if after == 0 && commands.len() < batch => {
                commands.push(kubernetes(action));
            }
            _ => steps.push((after, vec![kubernetes(action)])),
        }
    }
    steps
}

/// Two or three IPv4 pools that come to want each other's ranges, and what is held in them.
pub fn rotation(batch: usize) -> BoxedStrategy<Vec<Step>> {
    const PLACES: &[&str] = &[
        "10.0.0.10-10.0.0.17",
        "10.0.0.20-10.0.0.25",
        "10.0.0.30-10.0.0.33",
    ];
    let put = |name: &str, place: usize| {
        let subnet = Subnet {
            gateway: "10.0.0.1".into(),
            prefix_length: 24,
            vlan: None,
        };
        let pool = PoolId {
            kind: IP,
            name: name.into(),
        };
        let ranges = vec![range_spec(PLACES[place % PLACES.len()])];
        let uid = "u1".into();
        let cool_down = 0;
        let strict = false;
        let node_selector = Selector::default();
        let tenants = Tenants::default();
        (
            0,
            Action::from(PutPool {
                pool,
                uid,
                ranges,
                subnet: Some(subnet),
                node_selector,
                cool_down,
                strict,
                tenants,
            }),
        )
    };
    let between = vec(prop_oneof![grant_named(), release_grant(), reserve()], 0..4);
    let behind = vec(prop_oneof![grant_named(), release_grant()], 0..4);
    (
        2..4_usize,
        between,
        behind,
        Just(["a", "b", "e"]).prop_shuffle(),
    )
        .prop_map(move |(pools, between, behind, names)| {
            let first = (0..pools).map(|i| put(names[i], i));
            let then = (0..pools).map(|i| put(names[i], (i + 1) % pools));
            let between = between.into_iter().map(|a| (0, a));
            let behind = behind.into_iter().map(|a| (0, a));
            batched(batch, first.chain(between).chain(then).chain(behind))
        })
        .boxed()
}

/// Many Nodes that are not live at once, and live again.
pub fn outage(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let put = |i: usize, ready| {
        let labels = std::iter::once(("zone".into(), "a".into())).collect();
        let name = format!("node{}", i + 1).into();
        let kubelet = if ready {
            Kubelet::Ready
        } else {
            Kubelet::Silent
        };
        Action::from(PutNode {
            name,
            uid: "u1".into(),
            labels,
            ready,
            capacity: Some(2),
            kubelet,
        })
    };
    let egresses = vec(put_egress(), 0..4);
    let other = option::of(prop_oneof![node_drain(), put_settings()]);
    (0..3_usize, 0..7_usize, egresses, other)
        .prop_map(move |(up, down, egresses, other)| {
            let all = (0..6).map(|i| put(i, true)).chain(egresses);
            let fallen = (up..up + down).map(|i| put(i % 6, false));
            let back = (0..3).map(|i| put(i, true));
            batched(
                batch,
                all.chain(fallen)
                    .chain(other)
                    .chain(back)
                    .map(|action| (0, action)),
            )
        })
        .boxed()
}

/// What an API says is adopted in the middle of other things.
pub fn adoption() -> BoxedStrategy<Vec<Step>> {
    let other = prop_oneof![
        2 => command(),
        1 => put_pool().prop_map(kubernetes),
        1 => put_node().prop_map(kubernetes),
    ];
    let piece = prop_oneof![3 => held().prop_map(kubernetes), 2 => other];
    (vec((after(), piece), 1..8), prop::bool::weighted(0.9))
        .prop_map(|(pieces, ends)| {
            let begin = kubernetes(Action::Adopt(Adopt::Begin {
                mode: Mode::Standalone,
            }));
            let end = ends.then(|| (0, vec![kubernetes(Action::Adopt(Adopt::End))]));
            let pieces = pieces
                .into_iter()
                .map(|(after, command)| (after, vec![command]));
            std::iter::once((0, vec![begin]))
                .chain(pieces)
                .chain(end)
                .collect()
        })
        .boxed()
}

/// A StatefulSet with Pods, those that come after it under its name, and the ends of its Pods
/// before and behind them: what a history of single commands seldom comes to. `batch`: the most
/// commands an entry has.
pub fn succession(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let of = |id: ReservationId| {
        let pods = || {
            (
                Just(id.clone()),
                0..5_u32,
                prop_oneof![4 => Just(1), 1 => Just(2)],
            )
        };
        let bind = || (pods(), just_pools()).prop_map(|((id, n, g), pools)| bind(id, n, g, pools));
        let unbind = pods().prop_map(|(id, n, g)| {
            let name = format!("{}-{n}", id.encoded_name());
            let uid = format!("{name}.{g}").into();
            let owner = OwnerRef::Pod(id.namespace, name.into());
            Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid,
                revision: None,
            })
        });
        let release = (Just(id.clone()), successor())
            .prop_map(|(id, uid)| Action::ReleaseReservation(ReleaseReservation { id, uid }));
        let reserve = |size| {
            let rules = (retention(), deletion(), Just(true));
            reserve_of(
                Just(id.clone()),
                successor(),
                size,
                just_pools(),
                Just(Vec::new()),
                rules,
            )
        };
        let first = (
            reserve((Just(0), 3..6_u32, Just(0)).boxed()),
            vec(bind(), 1..5),
        );
        let size = (prop_oneof![4 => Just(0), 1 => 1..3_u32], 0..5_u32, Just(0)).boxed();
        let then = prop_oneof![5 => reserve(size), 1 => release, 6 => unbind, 1 => bind()];
        (first, vec((after(), then), 2..12))
    };
    stateful_set()
        .prop_flat_map(of)
        .prop_map(move |((first, pods), then)| {
            let begin = std::iter::once(first).chain(pods).map(|action| (0, action));
            batched(batch, begin.chain(then))
        })
        .boxed()
}

/// The UID of one of the StatefulSets that follow one another.
fn successor() -> impl Strategy<Value = Name> {
    prop_oneof![3 => Just(name("u1")), 2 => Just(name("u2")), 1 => Just(name("u3"))]
}

/// Pools with room, mostly.
pub fn just_pools() -> impl Strategy<Value = Vec<Name>> {
    prop_oneof![6 => Just(vec![name("a")]), 2 => Just(vec![name("a"), name("c")]), 1 => Just(Vec::new())]
}
