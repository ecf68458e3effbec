//! Strategies for agents and the sandboxes that they report.
//!
//! Agents run on `node3` and `node4` alone. Pods are mostly lost on the other Nodes, where R19.13
//! does not apply.

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy};
use holdfast_statemachine::attachment::{Attach, AttachClaim, DeleteAgent, PutAgent};
use holdfast_statemachine::command::{
    DeleteNode, Fence, Grant, Kubelet, Owner, OwnerRef, PodOwner, PutNode, PutPool, ReleaseGrant,
    ReleaseReservation, Reserve, ReserveSpec, Retention,
};
use holdfast_statemachine::{Action, Name, PoolKind};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::loss::lost;
use super::stories::batched;
use super::tenants::labels;
use super::{
    Step, V4, V6, action, address_of, after, bind, grant_pod, ip_pools, kubelet, name, one_of, pod,
    put_pool, uid,
};
use crate::fixture::{
    attach, detach, ip_pool, on_interface, pool, put_agent, put_node, raise_rules, set, spec,
};

const NODES: &[&str] = &["node3", "node4"];

fn mostly(usual: &str, rare: &str) -> BoxedStrategy<Name> {
    prop_oneof![14 => Just(name(usual)), 1 => Just(name(rare))].boxed()
}

fn pools() -> BoxedStrategy<Vec<Name>> {
    prop_oneof![6 => Just(vec![name("a")]), 2 => Just(vec![name("a"), name("c")]), 1 => ip_pools()]
        .boxed()
}

/// An Attach for the Pod `s-N` of this generation.
pub fn attach_of(n: u32, generation: u32) -> BoxedStrategy<Attach> {
    let node = if generation == 1 {
        mostly("node3", "node4")
    } else {
        mostly("node4", "node3")
    };
    let names = (
        node,
        mostly("eth0", "net1"),
        mostly("net", "other"),
        mostly("b1", "b2"),
    );
    let asked = (
        option::weighted(0.1, address_of(V4)),
        option::weighted(0.04, address_of(V6)),
    );
    (names, 0..3_u32, pools(), asked, labels())
        .prop_map(
            move |((node, interface, network, boot), nth, pools, (v4, v6), namespace_labels)| {
                let usual = attach(
                    &node,
                    &format!("c{n}.{nth}"),
                    &format!("s-{n}"),
                    &format!("s-{n}.{generation}"),
                );
                let addresses = v4.into_iter().chain(v6).collect();
                Attach {
                    boot,
                    network,
                    pools,
                    addresses,
                    namespace_labels,
                    ..on_interface(&usual, &interface)
                }
            },
        )
        .boxed()
}

/// Any command of an agent.
pub fn of_agent() -> BoxedStrategy<Action> {
    let any_attach =
        || (0..4_u32, 1..3_u32).prop_flat_map(|(n, generation)| attach_of(n, generation));
    let put = (
        one_of(NODES),
        one_of(&["m1", "m2"]),
        one_of(&["b1", "b1", "b2"]),
    );
    prop_oneof![
        3 => put.prop_map(|(node, machine, boot)| Action::PutAgent(PutAgent { node, machine, boot })),
        1 => one_of(NODES).prop_map(|node| Action::DeleteAgent(DeleteAgent { node, boot: name("b1") })),
        4 => any_attach().prop_map(Action::Attach),
        3 => any_attach().prop_map(|sandbox| detach(&sandbox)),
    ]
    .boxed()
}

/// A Node with an agent. It is silent, so that it can be fenced.
pub fn node_with_agent(node: &str) -> [Action; 2] {
    let put = PutNode {
        uid: name("u1"),
        kubelet: Kubelet::Silent,
        ..put_node(node)
    };
    [Action::from(put), put_agent(node, "m1", "b1")]
}

/// A Node is fenced, deleted or changed, and mostly comes back.
fn node_trouble() -> BoxedStrategy<Vec<Action>> {
    (
        select(NODES),
        0..3_u32,
        uid(),
        kubelet(),
        prop::bool::weighted(0.7),
    )
        .prop_map(|(node, way, uid, kubelet, comes_back)| {
            let mut all = vec![match way {
                0 => Action::Fence(Fence { node: name(node) }),
                1 => Action::DeleteNode(DeleteNode {
                    name: name(node),
                    uid,
                }),
                _ => Action::from(PutNode {
                    uid,
                    kubelet,
                    ..put_node(node)
                }),
            }];
            if comes_back {
                all.extend(node_with_agent(node));
            }
            all
        })
        .boxed()
}

fn scale(replicas: u32, pools: Vec<Name>) -> Action {
    let spec = ReserveSpec {
        pools,
        when_scaled: Retention::Release,
        ..spec(replicas, &[])
    };
    Action::Reserve(Reserve {
        id: set("s"),
        uid: name("u1"),
        spec,
    })
}

/// The Pod `s-N` starts and goes through some of what can happen to it. `s-0` and `s-1` are bound,
/// and others are not.
pub fn life(n: u32, generation: u32) -> BoxedStrategy<Vec<Action>> {
    let start = move |generation: u32, sandbox: &Attach| -> Vec<Action> {
        let bound = (n < 2).then(|| bind(set("s"), n, generation, sandbox.pools.clone()));
        bound
            .into_iter()
            .chain([Action::Attach(sandbox.clone())])
            .collect()
    };
    (attach_of(n, generation), attach_of(n, 3 - generation))
        .prop_flat_map(move |(first, successor)| {
            let mut anew = first.clone();
            anew.id.container = format!("{}.anew", first.id.container).into();
            let owner = OwnerRef::Pod(name("n"), first.pod.name.clone());
            let gone = Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid: first.pod.uid.clone(),
                revision: None,
            });
            let turns = vec![
                vec![Action::Attach(anew)],
                vec![Action::Attach(on_interface(&first, "net1"))],
                vec![detach(&first), Action::Attach(first.clone())],
                vec![
                    lost("s", n, generation, Some(first.id.node.clone()), 1_000),
                    gone.clone(),
                ],
                vec![lost("s", n, generation, None, 1_000), gone],
                start(3 - generation, &successor),
            ];
            let begin = start(generation, &first);
            vec(select(turns), 0..4).prop_map(move |then| [begin.clone(), then.concat()].concat())
        })
        .boxed()
}

/// The Pod `s-N` joins a network, perhaps with an address that it has already, and in any order
/// with the rest.
fn joins(n: u32, generation: u32) -> BoxedStrategy<Vec<Action>> {
    let network = (
        select(&["s", "s@x", "s@y"][..]),
        select(&["eth0", "net1", "net1", "net2"][..]),
    );
    (network, attach_of(n, generation), address_of(V4), 0..4_u32)
        .prop_flat_map(
            move |((reservation, interface), sandbox, address, replicas)| {
                let id = set(reservation);
                let pools = sandbox.pools.clone();
                let owner = PodOwner {
                    interface: Some(name(interface)),
                    ..pod(None, format!("s-{n}"), generation)
                };
                let by = AdoptedBy::Owner(Owner::Pod(owner.clone()));
                let owner = Owner::Pod(PodOwner {
                    ordinal: Some((id.clone(), n)),
                    ..owner
                });
                let spec = ReserveSpec {
                    pools: pools.clone(),
                    ..spec(replicas, &[])
                };
                let turns = vec![
                    Action::Adopt(Adopt::Held(vec![AdoptItem::Address {
                        pool: ip_pool("a"),
                        address,
                        by,
                    }])),
                    Action::Reserve(Reserve {
                        id,
                        uid: name("u1"),
                        spec,
                    }),
                    Action::Attach(on_interface(&sandbox, interface)),
                    Action::Grant(Grant {
                        owner,
                        kind: PoolKind::IpPool,
                        pools,
                        addresses: Vec::new(),
                    }),
                ];
                Just(turns)
                    .prop_shuffle()
                    .prop_map(|turns| [vec![raise_rules(2)], turns].concat())
            },
        )
        .boxed()
}

/// The Pods of a VM start, migrate and stop in any order, while its IPAMClaim comes and goes.
pub fn virtual_machine() -> BoxedStrategy<Vec<Action>> {
    let id = set("ipamclaim:vm");
    let declare = (pools(), mostly("u1", "u2")).prop_map(|(pools, uid)| {
        Action::Reserve(Reserve {
            id: set("ipamclaim:vm"),
            uid,
            spec: ReserveSpec {
                pools,
                ..spec(1, &[])
            },
        })
    });
    let launcher = || {
        (0..3_u32, 1..3_u32).prop_flat_map(|(n, generation)| {
            attach_of(n, generation).prop_map(move |mut it| {
                it.pod.name = format!("launcher-{n}").into();
                it.pod.uid = format!("l{n}").into();
                it.id.container = format!("l{}", it.id.container).into();
                it
            })
        })
    };
    let peer = option::weighted(0.8, one_of(&["l0", "l1", "l2"]));
    let start = (launcher(), mostly("vm", "other"), mostly("u1", "u2"), peer).prop_map(
        |(attach, claim, uid, migration_peer)| {
            Action::AttachClaim(AttachClaim {
                attach,
                claim,
                uid,
                migration_peer,
            })
        },
    );
    let turn = prop_oneof![
        12 => start,
        3 => launcher().prop_map(|sandbox| detach(&sandbox)),
        1 => launcher().prop_map(Action::Attach),
        1 => Just(Action::ReleaseReservation(ReleaseReservation { id, uid: name("u1") })),
    ];
    // Random turns rarely make a valid migration.
    let migration = [("l0", "node3", None), ("l1", "node4", Some(name("l0")))].map(
        |(uid, node, migration_peer)| {
            let attach = attach(
                node,
                &format!("{uid}-first"),
                &uid.replace('l', "launcher-"),
                uid,
            );
            let attach = Attach {
                pools: vec![name("a")],
                network: name("net"),
                ..attach
            };
            Action::AttachClaim(AttachClaim {
                attach,
                claim: name("vm"),
                uid: name("u1"),
                migration_peer,
            })
        },
    );
    (
        prop_oneof![6 => Just(3), 1 => Just(2)],
        declare,
        0..=migration.len(),
        vec(turn, 2..8),
    )
        .prop_map(move |(version, declare, steps, turns)| {
            [
                &[raise_rules(version), declare],
                &migration[..steps],
                &turns,
            ]
            .concat()
        })
        .boxed()
}

/// Pods come and go on two Nodes with agents, while their StatefulSet, their pools and the Nodes
/// change.
pub fn sandboxes(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let episode = prop_oneof![
        9 => (0..4_u32, 1..3_u32).prop_flat_map(|(n, generation)| life(n, generation)),
        5 => (0..3_u32, 1..3_u32).prop_flat_map(|(n, generation)| joins(n, generation)),
        4 => virtual_machine(),
        3 => node_trouble(),
        2 => (0..4_u32, pools()).prop_map(|(replicas, pools)| vec![scale(replicas, pools)]),
        4 => vec(prop_oneof![of_agent(), put_pool(), grant_pod(), action()], 1..3),
    ];
    (
        prop_oneof![3 => 1..=3_u32, 1 => Just(7)],
        pools(),
        any::<bool>(),
        any::<bool>(),
        vec((after(), episode), 3..10),
    )
        .prop_map(move |(version, pools, has_cool_down, strict, episodes)| {
            let four = pool(ip_pool("a"), "10.0.0.1/24", &["10.0.0.10-10.0.0.17"]);
            let six = pool(ip_pool("c"), "fd00::1/64", &["fd00::10-fd00::17"]);
            let (cool_down, strict) = if has_cool_down {
                (1_000, strict)
            } else {
                (0, false)
            };
            let declared = [four, six].map(|put| {
                Action::from(PutPool {
                    uid: name("u1"),
                    cool_down,
                    strict,
                    ..put
                })
            });
            let nodes = NODES.iter().copied().flat_map(node_with_agent);
            let begin = [raise_rules(version)]
                .into_iter()
                .chain(declared)
                .chain(nodes)
                .chain([scale(2, pools)]);
            let begin = begin.map(|action| (0, action));
            let then = episodes.into_iter().flat_map(|(after, actions)| {
                std::iter::once(after)
                    .chain(std::iter::repeat(0))
                    .zip(actions)
            });
            batched(batch, begin.chain(then))
        })
        .boxed()
}
