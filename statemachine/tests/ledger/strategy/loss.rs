//! Strategies for lost Pods, and for the Node changes that end them.

use holdfast_statemachine::command::{
    DeleteNode, Fence, LosePod, OwnerRef, ReleaseGrant, ReservationId, Retention,
};
use holdfast_statemachine::{Action, Millis, Name};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::stories::{batched, just_pools};
use super::{
    Step, after, bind, generation, grant_named, name, one_of, put_node, put_pool, release_grant,
    reserve, reserve_of, stateful_set,
};

/// A Pod is lost on a Node that there may be, or on one that is not known.
pub fn lose_pod() -> BoxedStrategy<Action> {
    let node = option::weighted(0.8, one_of(&["node1", "node2", "node3", "node4", "gone"]));
    (
        one_of(&["s", "t", "u"]),
        0..5_u32,
        generation(),
        node,
        select(&[0, 1_000, 5_000][..]),
    )
        .prop_map(|(set, n, generation, node, grace)| lost(&set, n, generation, node, grace))
        .boxed()
}

pub fn lost(set: &str, ordinal: u32, generation: u32, node: Option<Name>, grace: Millis) -> Action {
    let name = format!("{set}-{ordinal}");
    let uid = format!("{name}.{generation}").into();
    Action::LosePod(LosePod {
        namespace: "n".into(),
        name: name.into(),
        uid,
        node,
        grace,
    })
}

/// Pods of a StatefulSet are lost on Nodes that fall silent, what they had is freed, and others
/// want it.
pub fn loss(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let of = |id: ReservationId| {
        let rules = (
            Just(Retention::Release),
            Just(Retention::Release),
            Just(true),
        );
        let size = (Just(0), 2..6_u32, Just(0)).boxed();
        let first = reserve_of(
            Just(id.clone()),
            Just(name("u1")),
            size,
            just_pools(),
            Just(Vec::new()),
            rules,
        );
        let node = || prop_oneof![4 => Just(Some(name("node1"))), 1 => Just(Some(name("node2"))), 1 => Just(None)];
        let end = (
            0..4_u32,
            prop_oneof![4 => Just(1), 1 => Just(2)],
            node(),
            select(&[0, 1_000][..]),
        );
        let ends = vec(end, 1..5).prop_map({
            let id = id.clone();
            move |ends| (id.clone(), ends)
        });
        let rules = (
            Just(Retention::Release),
            Just(Retention::Release),
            Just(true),
        );
        let size = (Just(0), 0..6_u32, Just(0)).boxed();
        let again = reserve_of(
            Just(id.clone()),
            Just(name("u1")),
            size,
            just_pools(),
            Just(Vec::new()),
            rules,
        );
        let other = prop_oneof![3 => reserve(), 2 => grant_named(), 2 => release_grant(), 2 => put_pool(), 4 => again];
        let then = prop_oneof![5 => other, 3 => put_node(), 1 => node_end()];
        (Just(id), first, ends, vec((after(), then), 2..14))
    };
    stateful_set()
        .prop_flat_map(of)
        .prop_map(move |(id, first, (_, ends), then)| {
            let binds = (0..4).map(|n| bind(id.clone(), n, 1, vec![name("a")]));
            let begin = std::iter::once(first)
                .chain(binds)
                .map(|action| (0, action));
            let gone = ends.into_iter().flat_map(|(n, generation, node, grace)| {
                let pod = format!("{}-{n}", id.encoded_name());
                let uid = format!("{pod}.{generation}").into();
                let owner = OwnerRef::Pod(id.namespace.clone(), pod.into());
                let release = Action::ReleaseGrant(ReleaseGrant {
                    owner,
                    uid,
                    revision: None,
                });
                [
                    (0, lost(id.encoded_name(), n, generation, node, grace)),
                    (0, release),
                ]
            });
            batched(batch, begin.chain(gone).chain(then))
        })
        .boxed()
}

/// A Node is deleted or fenced.
fn node_end() -> BoxedStrategy<Action> {
    let node = || prop_oneof![3 => Just(name("node1")), 1 => Just(name("node2"))];
    prop_oneof![
        node().prop_map(|node| Action::Fence(Fence { node })),
        node().prop_map(|name| Action::DeleteNode(DeleteNode {
            name,
            uid: "u1".into()
        })),
    ]
    .boxed()
}
