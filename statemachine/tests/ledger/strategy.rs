//! Proptest strategies for random histories. Few names, small pools and low Node capacities make
//! identities recur, exhaust pools, and cause waits, pins and drains to interact.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::command::{
    Contiguity, DeleteEgress, DeleteNode, DeletePool, Drain, EgressItem, Fence, Gone, Grant,
    Kubelet, ObjectId, Observe, Observed, Owner, OwnerRef, Pin, PodOwner, PutEgress, PutNode,
    PutPool, PutSettings, RaiseRules, RangeSpec, Rebalance, ReleaseGrant, ReleaseReservation,
    ReservationId, Reserve, ReserveSpec, Retention, Selector, Subnet, Sweep, Undrain, Unpin,
};
use holdfast_statemachine::row::{Holder, Policy};
use holdfast_statemachine::{
    Action, Command, Entry, Key, Millis, Name, PoolId, PoolKind, Row, Source,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

mod attachments;
mod conflicts;
mod floating;
mod loss;
mod order;
mod returning;
mod sessions;
mod stories;
mod tenants;
mod zones;

pub use floating::floating_lifecycle;
pub use order::reuse_last;

use attachments::{of_agent, sandboxes};
use conflicts::conflicts;
use loss::{lose_pod, loss};
use sessions::{gateway, put_exclusions, put_ports, put_sessions, put_witnesses};
use stories::{adoption, outage, rotation, succession};
use tenants::{labels, release_retained, tenants};
use zones::zones;

/// Milliseconds after the entry before, and the commands.
pub type Step = (Millis, Vec<Command>);

/// As many milliseconds ahead is the clock of a leader that is wrong, for one entry.
const AHEAD: Millis = 10 * 365 * 24 * 3_600_000;

/// From here on the revision that a release names stands for one that there is: see [`resolved`].
const SOME_REVISION: u64 = u64::MAX - 16;

/// The entries of a history.
pub fn entries(steps: &[Step]) -> Vec<Entry> {
    let mut time = 1_000_000;
    let mut entries = Vec::new();
    for (i, (after, commands)) in (1_u64..).zip(steps) {
        time += if *after == AHEAD { 0 } else { *after };
        let proposed_at = if *after == AHEAD { time + AHEAD } else { time };
        entries.push(Entry {
            index: i * 2,
            term: 1,
            proposed_at,
            commands: commands.clone(),
        });
    }
    entries
}

/// The entry with revisions of grants that there are before it, where a release is to name such a
/// one. A `SetAside` from [`returning::any_holder`] takes the address from whoever has it.
pub fn resolved(entry: &Entry, rows: &BTreeMap<Key, Row>) -> Entry {
    let mut entry = entry.clone();
    for command in &mut entry.commands {
        if let Action::SetAside(_, items) = &mut command.action {
            returning::resolve_holders(items, rows);
        }
        let Action::ReleaseGrant(ReleaseGrant {
            owner,
            revision: Some(revision),
            ..
        }) = &mut command.action
        else {
            continue;
        };
        let Some(which) = revision.checked_sub(SOME_REVISION) else {
            continue;
        };
        let of = |holder: &Holder| match (&*owner, holder) {
            (OwnerRef::Named(name), Holder::Named { name: held, .. }) => name == held,
            (OwnerRef::Pod(namespace, name), Holder::Pod { pod, .. }) => {
                (namespace, name) == (&pod.namespace, &pod.name)
            }
            _ => false,
        };
        let held: Vec<u64> = rows
            .values()
            .filter_map(|row| match row {
                Row::Grant(row) if of(&row.holder) => Some(row.stamp.revision),
                _ => None,
            })
            .collect();
        let which = usize::try_from(which).expect("at most 16");
        *revision = if held.is_empty() {
            1
        } else {
            held[which % held.len()]
        };
    }
    entry
}

/// A history: the world as it usually is, then anything. `batch`: the most commands an entry has.
pub fn history(batch: usize) -> BoxedStrategy<Vec<Step>> {
    let step = (after(), vec(command(), usize::from(batch == 1)..=batch));
    let story = || {
        let story = prop_oneof![
            4 => succession(batch),
            4 => loss(batch),
            3 => rotation(batch),
            2 => outage(batch),
            2 => adoption(),
        ];
        option::weighted(0.4, (story, any::<prop::sample::Index>()))
    };
    // These stories are drawn beside the others, so that they make none of them rarer.
    let attached = option::weighted(0.35, (sandboxes(batch), any::<prop::sample::Index>()));
    let carried = option::weighted(0.2, (gateway(batch), any::<prop::sample::Index>()));
    let withheld = option::weighted(
        0.4,
        (
            prop_oneof![3 => conflicts(batch), 1 => zones(batch)],
            any::<prop::sample::Index>(),
        ),
    );
    let returned = option::weighted(
        0.4,
        (
            prop_oneof![returning::returning_owners(batch), reuse_last(batch)],
            any::<prop::sample::Index>(),
        ),
    );
    (
        prelude(),
        vec(step, 1..40),
        attached,
        carried,
        story(),
        story(),
        withheld,
        returned,
    )
        .prop_map(
            |(mut all, mut steps, attached, carried, one, other, withheld, returned)| {
                for (story, at) in attached
                    .into_iter()
                    .chain(carried)
                    .chain(withheld)
                    .chain(one)
                    .chain(other)
                    .chain(returned)
                {
                    let at = at.index(steps.len());
                    steps.splice(at..at, story);
                }
                all.extend(steps);
                all
            },
        )
        .boxed()
}

fn after() -> impl Strategy<Value = Millis> {
    prop_oneof![
        48 => Just(0),
        18 => Just(500),
        9 => Just(1_000),
        9 => Just(6_000),
        2 => Just(4_000_000),
        1 => Just(AHEAD),
    ]
}

fn kubernetes(action: Action) -> Command {
    Command {
        source: Source::Kubernetes,
        only_in_term: None,
        action,
    }
}

fn prelude() -> BoxedStrategy<Vec<Step>> {
    let settings = option::weighted(0.5, small_budget());
    let pools = vec(put_pool(), 0..7);
    let nodes = vec(put_node(), 0..5);
    let end = Just(Action::Adopt(Adopt::End));
    let adoption = (
        option::weighted(0.4, mode()),
        vec(held(), 0..4),
        option::weighted(0.8, end),
    );
    (settings, pools, nodes, adoption)
        .prop_map(move |(settings, pools, nodes, (mode, held, end))| {
            let begin = mode.map(|mode| Action::Adopt(Adopt::Begin { mode }));
            let (held, end) = if begin.is_some() {
                (held, end)
            } else {
                (Vec::new(), None)
            };
            let begin_and_declare = begin.into_iter().chain(settings).chain(pools).chain(nodes);
            begin_and_declare
                .chain(held)
                .chain(end)
                .map(|action| (0, vec![kubernetes(action)]))
                .collect()
        })
        .boxed()
}

pub fn command() -> BoxedStrategy<Command> {
    let source = |kubernetes: u32| {
        prop_oneof![
            kubernetes => Just(Source::Kubernetes),
            1 => Just(Source::Api),
            1 => Just(Source::Manifests("set".into())),
        ]
    };
    let term = prop_oneof![30 => Just(None), 3 => Just(Some(1)), 1 => Just(Some(2))];
    (source(12), source(2), term, action())
        .prop_map(|(usual, of_grants, only_in_term, action)| {
            let grants = matches!(
                action,
                Action::Grant(_) | Action::ReleaseGrant(_) | Action::Adopt(Adopt::Held(_))
            );
            Command {
                source: if grants { of_grants } else { usual },
                only_in_term,
                action,
            }
        })
        .boxed()
}

fn action() -> BoxedStrategy<Action> {
    prop_oneof![
        4 => put_pool(),
        2 => (pool_id(), uid()).prop_map(|(pool, uid)| Action::DeletePool(DeletePool { pool, uid })),
        8 => reserve(),
        2 => (stateful_set(), uid()).prop_map(|(id, uid)| Action::ReleaseReservation(ReleaseReservation { id, uid })),
        6 => grant_pod(),
        3 => grant_named(),
        4 => release_grant(),
        2 => release_retained(),
        8 => put_egress(),
        2 => (egress(), uid()).prop_map(|(name, uid)| Action::DeleteEgress(DeleteEgress { name, uid })),
        6 => put_node(),
        1 => (node(), uid()).prop_map(|(name, uid)| Action::DeleteNode(DeleteNode { name, uid })),
        2 => node_drain(),
        1 => node().prop_map(|node| Action::Undrain(Undrain { node })),
        2 => (egress(), option::of(external_address()), node())
            .prop_map(|(egress, address, node)| Action::Pin(Pin { egress, address, node })),
        1 => (egress(), option::of(external_address()))
            .prop_map(|(egress, address)| Action::Unpin(Unpin { egress, address })),
        1 => (0..4_u32, option::weighted(0.2, 0..60_u64))
            .prop_map(|(max_moves, at)| Action::Rebalance(Rebalance { max_moves, at })),
        2 => put_settings(),
        2 => sweep(),
        2 => observe(),
        1 => mode().prop_map(|mode| Action::Adopt(Adopt::Begin { mode })),
        4 => held(),
        2 => Just(Action::Adopt(Adopt::End)),
        1 => (0..8_u32).prop_map(|to| Action::RaiseRules(RaiseRules { to })),
        4 => lose_pod(),
        4 => of_agent(),
        1 => put_sessions(),
        1 => prop_oneof![put_exclusions(), put_witnesses(), put_ports()],
        1 => node().prop_map(|node| Action::Fence(Fence { node })),
    ]
    .boxed()
}

fn node_drain() -> BoxedStrategy<Action> {
    (node(), any::<bool>())
        .prop_map(|(node, force)| Action::Drain(Drain { node, force }))
        .boxed()
}

fn name(text: &str) -> Name {
    text.into()
}

fn one_of(names: &'static [&'static str]) -> impl Strategy<Value = Name> {
    select(names).prop_map(name)
}

fn uid() -> impl Strategy<Value = Name> {
    prop_oneof![8 => Just(name("u1")), 1 => Just(name("u2"))]
}

fn node() -> impl Strategy<Value = Name> {
    one_of(&["node1", "node2", "node3", "node4"])
}

fn egress() -> impl Strategy<Value = Name> {
    one_of(&["e1", "e2", "e3", "e4", "e5"])
}

fn stateful_set() -> impl Strategy<Value = ReservationId> {
    one_of(&["s", "t", "u"]).prop_map(|name| ReservationId::for_stateful_set("n", name))
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address of this world")
}

fn address_of(texts: &'static [&'static str]) -> impl Strategy<Value = IpAddr> {
    select(texts).prop_map(address)
}

const V4: &[&str] = &[
    "10.0.0.10",
    "10.0.0.11",
    "10.0.0.12",
    "10.0.0.13",
    "10.0.0.15",
    "10.0.0.20",
    "10.0.0.99",
];
const V6: &[&str] = &["fd00::10", "fd00::11", "fd00::12", "fd00::2"];

fn external_address() -> impl Strategy<Value = IpAddr> {
    address_of(&[
        "10.1.0.1",
        "10.1.0.2",
        "10.1.0.9",
        "10.1.0.16",
        "10.1.0.17",
        "fd01::1",
    ])
}

fn pool_id() -> impl Strategy<Value = PoolId> {
    select(POOLS).prop_map(|(kind, name, ..)| PoolId {
        kind,
        name: name.into(),
    })
}

const IP: PoolKind = PoolKind::IpPool;
const EX: PoolKind = PoolKind::ExternalIpPool;

type Described = (
    PoolKind,
    &'static str,
    &'static str,
    &'static [&'static [&'static str]],
);

/// Kind, name, gateway, and the ranges that it may have.
const POOLS: &[Described] = &[
    (
        IP,
        "a",
        "10.0.0.1",
        &[
            &["10.0.0.10-10.0.0.17"],
            &["10.0.0.10-10.0.0.13"],
            &["10.0.0.14-10.0.0.16", "10.0.0.10-10.0.0.12"],
            &["10.0.0.0/29"],
            &["10.0.0.12-10.0.0.21"],
            &["10.0.0.20-10.0.0.25"],
        ],
    ),
    (
        IP,
        "b",
        "10.0.0.1",
        &[
            &["10.0.0.20-10.0.0.25"],
            &["10.0.0.24/30", "10.0.0.20-10.0.0.21"],
            &["10.0.0.17-10.0.0.20"],
            &["10.0.0.10-10.0.0.17"],
        ],
    ),
    (
        IP,
        "e",
        "10.0.0.1",
        &[
            &["10.0.0.30-10.0.0.33"],
            &["10.0.0.31-10.0.0.32"],
            &["10.0.0.20-10.0.0.25"],
        ],
    ),
    (
        IP,
        "c",
        "fd00::1",
        &[
            &["fd00::10-fd00::17"],
            &["fd00::/125"],
            &["fd00::10-fd00::12"],
        ],
    ),
    (
        IP,
        "d",
        "fd00::1",
        &[&["fd00::20-fd00::23"], &["fd00::16-fd00::21"]],
    ),
    (
        EX,
        "x",
        "",
        &[
            &["10.1.0.0/29"],
            &["10.1.0.8-10.1.0.9", "10.1.0.0/30"],
            &["10.1.0.2-10.1.0.4"],
        ],
    ),
    (
        EX,
        "y",
        "10.1.0.17",
        &[
            &["10.1.0.16-10.1.0.19"],
            &["10.1.0.18-10.1.0.18"],
            &["10.1.0.4-10.1.0.5"],
        ],
    ),
    (EX, "z", "", &[&["fd01::/126"], &["fd00::22-fd00::23"]]),
];

fn range_spec(text: &str) -> RangeSpec {
    match text.split_once('-') {
        Some((start, end)) => RangeSpec::StartEnd(start.into(), end.into()),
        None => RangeSpec::Cidr(text.into()),
    }
}

fn put_pool() -> BoxedStrategy<Action> {
    let cool_down =
        prop_oneof![4 => Just((0, false)), 2 => Just((1_000, false)), 1 => Just((1_000, true))];
    let zone = prop_oneof![3 => Just(None), 1 => Just(Some("a"))];
    let rules = (cool_down, tenants());
    (
        select(POOLS),
        any::<prop::sample::Index>(),
        uid(),
        rules,
        zone,
        prop::bool::weighted(0.03),
    )
        .prop_map(
            |(
                (kind, name, gateway, variants),
                variant,
                uid,
                ((cool_down, strict), tenants),
                zone,
                broken,
            )| {
                let ranges = variants[variant.index(variants.len())]
                    .iter()
                    .map(|text| range_spec(text))
                    .collect();
                let prefix_length = if gateway.contains(':') { 64 } else { 24 };
                let subnet = (!gateway.is_empty()).then(|| Subnet {
                    gateway: (*gateway).into(),
                    prefix_length: if broken { 23 } else { prefix_length },
                    vlan: None,
                });
                let mut node_selector = Selector::default();
                if kind == EX {
                    node_selector
                        .match_labels
                        .extend(zone.map(|zone| ("zone".into(), zone.into())));
                }
                let pool = PoolId {
                    kind,
                    name: name.into(),
                };
                Action::from(PutPool {
                    pool,
                    uid,
                    ranges,
                    subnet,
                    node_selector,
                    cool_down,
                    strict,
                    tenants,
                })
            },
        )
        .boxed()
}

fn ip_pools() -> impl Strategy<Value = Vec<Name>> {
    const LISTS: &[&[&str]] = &[
        &["a"],
        &["b"],
        &["a", "b"],
        &["b", "a"],
        &["a", "c"],
        &["c"],
        &["e", "c"],
        &["c", "d", "b"],
        &["a", "none"],
        &[],
    ];
    select(LISTS).prop_map(|list| list.iter().copied().map(name).collect())
}

fn fixed() -> BoxedStrategy<Vec<IpAddr>> {
    let list =
        |texts: &'static [&'static str]| proptest::sample::subsequence(texts, 0..3).prop_shuffle();
    prop_oneof![
        5 => Just(Vec::new()),
        1 => list(V4).prop_map(|texts| texts.into_iter().map(address).collect()),
        1 => (list(V4), list(V6)).prop_map(|(a, b)| a.into_iter().chain(b).map(address).collect()),
    ]
    .boxed()
}

fn retention() -> impl Strategy<Value = Retention> {
    select(
        &[
            Retention::Release,
            Retention::Retain,
            Retention::After(1_000),
            Retention::After(5_000),
            Retention::After(0),
        ][..],
    )
}

/// What a `when_deleted` may be.
fn deletion() -> impl Strategy<Value = Retention> {
    select(
        &[
            Retention::Release,
            Retention::After(1_000),
            Retention::After(5_000),
            Retention::After(0),
        ][..],
    )
}

fn reserve() -> BoxedStrategy<Action> {
    let size = (
        prop_oneof![4 => Just(0), 1 => 1..3_u32],
        0..6_u32,
        prop_oneof![2 => Just(0), 1 => 1..7_u32],
    );
    let rules = (retention(), retention(), prop::bool::weighted(0.7));
    reserve_of(stateful_set(), uid(), size, ip_pools(), fixed(), rules).boxed()
}

/// `size`: first ordinal, replicas, headroom. `rules`: when scaled, when deleted, whether its
/// rollout is complete.
fn reserve_of(
    id: impl Strategy<Value = ReservationId> + 'static,
    uid: impl Strategy<Value = Name> + 'static,
    size: impl Strategy<Value = (u32, u32, u32)> + 'static,
    pools: impl Strategy<Value = Vec<Name>> + 'static,
    fixed: impl Strategy<Value = Vec<IpAddr>> + 'static,
    rules: impl Strategy<Value = (Retention, Retention, bool)> + 'static,
) -> BoxedStrategy<Action> {
    let contiguity = prop_oneof![3 => Just(Contiguity::Preferred), 1 => Just(Contiguity::Required)];
    (id, uid, size, (pools, labels()), fixed, contiguity, rules)
        .prop_map(
            |(
                id,
                uid,
                (start, replicas, headroom),
                (pools, namespace_labels),
                fixed,
                contiguity,
                (when_scaled, when_deleted, rolled_out),
            )| {
                let spec = ReserveSpec {
                    start,
                    replicas,
                    pools,
                    fixed,
                    headroom,
                    contiguity,
                    when_scaled,
                    when_deleted,
                    rolled_out,
                    namespace_labels,
                };
                Action::Reserve(Reserve { id, uid, spec })
            },
        )
        .boxed()
}

fn pod(ordinal: Option<(ReservationId, u32)>, name: String, generation: u32) -> PodOwner {
    let uid = format!("{name}.{generation}").into();
    PodOwner {
        namespace: "n".into(),
        name: name.into(),
        uid,
        ordinal,
        ..PodOwner::default()
    }
}

fn generation() -> impl Strategy<Value = u32> {
    prop_oneof![4 => Just(1), 1 => 2..4_u32]
}

/// Binds a Pod of a StatefulSet.
fn bind(id: ReservationId, ordinal: u32, generation: u32, pools: Vec<Name>) -> Action {
    let name = format!("{}-{ordinal}", id.encoded_name());
    let owner = Owner::Pod(pod(Some((id, ordinal)), name, generation));
    Action::Grant(Grant {
        owner,
        kind: IP,
        pools,
        addresses: Vec::new(),
    })
}

fn grant_pod() -> BoxedStrategy<Action> {
    let of_set = (
        stateful_set(),
        0..5_u32,
        generation(),
        prop::bool::weighted(0.05),
    )
        .prop_map(|(id, n, g, moved)| {
            let name = format!("{}-{n}", id.encoded_name());
            pod(Some((id, if moved { n + 1 } else { n })), name, g)
        });
    let alone = (0..3_u32, generation()).prop_map(|(n, g)| pod(None, format!("s-{n}"), g));
    (
        prop_oneof![4 => of_set, 1 => alone],
        ip_pools(),
        vec(address_of(V4), 0..2),
    )
        .prop_map(|(pod, pools, addresses)| {
            let addresses = if pod.ordinal.is_some() {
                Vec::new()
            } else {
                addresses
            };
            Action::Grant(Grant {
                owner: Owner::Pod(pod),
                kind: IP,
                pools,
                addresses,
            })
        })
        .boxed()
}

fn grant_named() -> BoxedStrategy<Action> {
    let asked = prop_oneof![
        3 => Just(Vec::new()),
        2 => address_of(V4).prop_map(|a| vec![a]),
        1 => (address_of(V4), address_of(V6)).prop_map(|(a, b)| vec![a, b]),
        1 => external_address().prop_map(|a| vec![a]),
    ];
    let pools = prop_oneof![
        4 => ip_pools().prop_map(|pools| (IP, pools)),
        1 => one_of(&["x", "y", "z"]).prop_map(|pool| (EX, vec![pool])),
    ];
    (
        one_of(&["vm1", "vm2", "vm3"]),
        one_of(&["", "1"]),
        pools,
        asked,
    )
        .prop_map(|(name, uid, (kind, pools), addresses)| {
            Action::Grant(Grant {
                owner: Owner::Named { name, uid },
                kind,
                pools,
                addresses,
            })
        })
        .boxed()
}

fn release_grant() -> BoxedStrategy<Action> {
    let revision = prop_oneof![
        6 => Just(None),
        1 => (1..60_u64).prop_map(Some),
        4 => (SOME_REVISION..SOME_REVISION + 4).prop_map(Some),
    ];
    let owner = prop_oneof![
        2 => (one_of(&["vm1", "vm2", "vm3"]), one_of(&["", "1"])).prop_map(|(name, uid)| (OwnerRef::Named(name), uid)),
        3 => (one_of(&["s", "t", "u"]), 0..5_u32, generation()).prop_map(|(set, n, g)| {
            let name = format!("{set}-{n}");
            let uid = format!("{name}.{g}").into();
            (OwnerRef::Pod("n".into(), name.into()), uid)
        }),
    ];
    (owner, revision)
        .prop_map(|((owner, uid), revision)| {
            Action::ReleaseGrant(ReleaseGrant {
                owner,
                uid,
                revision,
            })
        })
        .boxed()
}

fn put_egress() -> BoxedStrategy<Action> {
    let asked = || option::weighted(0.3, external_address());
    let one = (one_of(&["x", "x", "x", "y", "z", "none"]), asked()).prop_map(|(pool, address)| {
        vec![EgressItem {
            pool: Some(pool),
            address,
        }]
    });
    let pair = (one_of(&["x", "z"]), one_of(&["y", "x"]), asked(), asked()).prop_map(
        |(a, b, of_a, of_b)| {
            vec![
                EgressItem {
                    pool: Some(a),
                    address: of_a,
                },
                EgressItem {
                    pool: Some(b),
                    address: of_b,
                },
            ]
        },
    );
    let fixed = external_address().prop_map(|address| {
        vec![EgressItem {
            pool: None,
            address: Some(address),
        }]
    });
    let items = prop_oneof![5 => one, 3 => pair, 1 => fixed];
    let created = prop_oneof![Just(None), (1..4_i64).prop_map(Some)];
    let rest = one_of(&["", "", "", "{}"]);
    (egress(), uid(), created, any::<bool>(), items, rest)
        .prop_map(|(name, uid, created, plural, items, rest)| {
            Action::from(PutEgress {
                name,
                uid,
                created,
                plural: plural || items.len() > 1,
                items,
                rest,
            })
        })
        .boxed()
}

fn put_node() -> BoxedStrategy<Action> {
    let capacity = select(
        &[
            None,
            Some(2),
            Some(1),
            Some(3),
            Some(0),
            Some(-1),
            Some(300),
        ][..],
    );
    let zone = prop_oneof![2 => Just("a"), 1 => Just("b")];
    let os = prop_oneof![6 => Just(None), 2 => Just(Some("linux")), 1 => Just(Some("windows"))];
    (
        node(),
        uid(),
        zone,
        os,
        prop::bool::weighted(0.8),
        capacity,
        kubelet(),
    )
        .prop_map(|(name, uid, zone, os, ready, capacity, kubelet)| {
            let mut labels: std::collections::BTreeMap<Name, Name> =
                std::collections::BTreeMap::new();
            labels.insert("zone".into(), zone.into());
            labels.insert("topology.kubernetes.io/zone".into(), zone.into());
            labels.extend(os.map(|os| ("kubernetes.io/os".into(), os.into())));
            Action::from(PutNode {
                name,
                uid,
                labels,
                ready,
                capacity,
                kubelet,
            })
        })
        .boxed()
}

fn kubelet() -> impl Strategy<Value = Kubelet> {
    prop_oneof![5 => Just(Kubelet::Ready), 4 => Just(Kubelet::Silent), 1 => Just(Kubelet::OutOfService)]
}

fn put_settings() -> BoxedStrategy<Action> {
    let policy = option::of(prop_oneof![
        3 => Just(Policy::Sticky),
        1 => Just(Policy::Spread),
        1 => Just(Policy::ConsistentHash),
    ]);
    let default_capacity = option::of(prop_oneof![6 => 1..4_u32, 1 => Just(0), 1 => Just(256)]);
    let max_replicas = option::weighted(0.2, select(&[0, 2, 4, 10_000][..]));
    let unready_share = option::weighted(0.3, select(&[1, 50, 55, 75, 100, 101][..]));
    let entry_changes = option::weighted(0.5, select(&[1, 2, 3, 5, 8, 20, 200, 200, 0][..]));
    let rules_hold = option::weighted(0.2, 0..5_u32);
    let lost_pod_age = option::weighted(0.1, select(&[0, 3_000, 60_000_000, u64::MAX][..]));
    let bounds = (
        max_replicas,
        unready_share,
        entry_changes,
        rules_hold,
        lost_pod_age,
    );
    (policy, default_capacity, bounds, any::<bool>())
        .prop_map(|(policy, default_capacity, bounds, force)| {
            let (max_replicas, unready_share, entry_changes, rules_hold, lost_pod_age) = bounds;
            Action::PutSettings(PutSettings {
                policy,
                default_capacity,
                history_rows: None,
                history_age: None,
                max_replicas,
                unready_share,
                entry_changes,
                rules_hold,
                lost_pod_age,
                force,
            })
        })
        .boxed()
}

fn small_budget() -> BoxedStrategy<Action> {
    select(&[1, 2, 3, 5, 8, 20][..])
        .prop_map(|entry_changes| {
            Action::PutSettings(PutSettings {
                entry_changes: Some(entry_changes),
                ..PutSettings::default()
            })
        })
        .boxed()
}

fn sweep() -> BoxedStrategy<Action> {
    let object = prop_oneof![
        pool_id().prop_map(ObjectId::Pool),
        stateful_set().prop_map(ObjectId::Reservation),
        egress().prop_map(ObjectId::Egress),
        node().prop_map(ObjectId::Node),
    ];
    let named = (object, uid());
    let pod = (one_of(&["s-0", "s-1", "t-0"]), generation()).prop_map(|(name, g)| {
        let uid: Name = format!("{name}.{g}").into();
        (ObjectId::Pod("n".into(), name), uid)
    });
    let since = prop_oneof![1 => 0..60_u64, 2 => Just(u64::MAX)];
    let gone =
        (prop_oneof![3 => named, 1 => pod], since).prop_map(|((object, uid), unchanged_since)| {
            Gone {
                object,
                uid,
                unchanged_since,
            }
        });
    vec(gone, 0..4)
        .prop_map(|gone| Action::Sweep(Sweep { gone }))
        .boxed()
}

fn mode() -> impl Strategy<Value = Mode> {
    prop_oneof![2 => Just(Mode::Standalone), 1 => Just(Mode::Antrea)]
}

fn owner_pod() -> BoxedStrategy<PodOwner> {
    (one_of(&["s", "t", "u"]), 0..4_u32, generation())
        .prop_map(|(set, n, g)| pod(None, format!("{set}-{n}"), g))
        .boxed()
}

fn adopted_address() -> BoxedStrategy<AdoptItem> {
    let at = prop_oneof![
        6 => (one_of(&["a", "b"]), address_of(V4)).prop_map(|(name, address)| (PoolId { kind: IP, name }, address)),
        2 => (one_of(&["c", "none"]), address_of(V6)).prop_map(|(name, address)| (PoolId { kind: IP, name }, address)),
        1 => (one_of(&["x", "y"]), external_address()).prop_map(|(name, address)| (PoolId { kind: EX, name }, address)),
    ];
    let running = (
        option::weighted(0.5, generation()),
        prop::bool::weighted(0.1),
    );
    let ordinal = (stateful_set(), uid(), 0..4_u32, running, ip_pools()).prop_map(
        |(id, uid, ordinal, (g, moved), pools)| {
            let pod = g.map(|g| {
                pod(
                    None,
                    format!("{}-{}", id.encoded_name(), ordinal + u32::from(moved)),
                    g,
                )
            });
            AdoptedBy::Ordinal {
                id,
                uid,
                ordinal,
                pod,
                pools,
            }
        },
    );
    let named = (one_of(&["vm1", "vm2"]), one_of(&["", "1"]))
        .prop_map(|(name, uid)| AdoptedBy::Owner(Owner::Named { name, uid }));
    let by = prop_oneof![5 => ordinal, 1 => named, 2 => owner_pod().prop_map(|pod| AdoptedBy::Owner(Owner::Pod(pod)))];
    (at, by)
        .prop_map(|((pool, address), by)| AdoptItem::Address { pool, address, by })
        .boxed()
}

fn adopted_egress() -> BoxedStrategy<AdoptItem> {
    let placed = vec((external_address(), node()), 0..3);
    (put_egress(), vec(external_address(), 0..3), placed)
        .prop_map(|(put, chosen, placed)| {
            let Action::PutEgress { put, .. } = put else {
                unreachable!("it declares an Egress")
            };
            AdoptItem::Egress {
                put,
                chosen,
                placed,
            }
        })
        .boxed()
}

fn held() -> BoxedStrategy<Action> {
    let item = prop_oneof![3 => adopted_address(), 1 => adopted_egress()];
    vec(item, 0..8)
        .prop_map(|items| Action::Adopt(Adopt::Held(items)))
        .boxed()
}

fn observe() -> BoxedStrategy<Action> {
    let owner = || {
        (
            one_of(&["o1", "o2"]),
            option::weighted(0.5, (stateful_set(), 0..5_u32)),
        )
    };
    let v4 = (
        one_of(&["a", "b"]),
        vec((address_of(V4), owner()), 0..5),
        vec(address_of(V4), 0..5),
    );
    let v6 = (
        one_of(&["c", "none"]),
        vec((address_of(V6), owner()), 0..3),
        vec(address_of(V6), 0..3),
    );
    prop_oneof![3 => v4, 1 => v6]
        .prop_map(|(pool, entries, gone)| {
            let observed = |(address, (owner, ordinal))| Observed {
                address,
                owner,
                ordinal,
            };
            Action::Observe(Observe {
                pool,
                entries: entries.into_iter().map(observed).collect(),
                gone,
            })
        })
        .boxed()
}
