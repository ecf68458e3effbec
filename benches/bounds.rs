//! The slowest log entries to apply: with many waiters, with many held addresses, and with many
//! pools.
//!
//! `cargo xtask bench bounds` prints one line for each case. They are the worst cases, not usual
//! ones.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use holdfast_statemachine::command::{
    Contiguity, DeletePool, EgressItem, Grant, Kubelet, Labels, Observe, Observed, Owner, OwnerRef,
    PodOwner, PutEgress, PutNode, PutPool, RangeSpec, ReleaseGrant, ReleaseReservation,
    ReservationId, Reserve, ReserveSpec, Retention, Selector, Subnet, Tenants,
};
use holdfast_statemachine::{
    Action, Applied, Command, Entry, Ledger, Name, PoolId, PoolKind, Source,
};

/// A ledger, and the position of its log.
struct Bench {
    ledger: Ledger,
    index: u64,
    time: u64,
}

impl Bench {
    fn new() -> Bench {
        Bench {
            ledger: Ledger::new(),
            index: 0,
            time: 1_000_000,
        }
    }

    fn apply(&mut self, actions: Vec<Action>) -> (Duration, Applied) {
        let command = |action| Command {
            source: Source::Api,
            only_in_term: None,
            action,
        };
        self.index += 1;
        let commands = actions.into_iter().map(command).collect();
        let entry = Entry {
            index: self.index,
            term: 1,
            proposed_at: self.time,
            commands,
        };
        let start = Instant::now();
        let applied = self.ledger.apply(&entry);
        (start.elapsed(), applied)
    }

    /// Applies an entry of these actions, and the empty entries that continue it. Prints how long
    /// they take.
    fn behind(&mut self, what: &str, actions: Vec<Action>) {
        let (took, _) = self.apply(actions);
        say(&format!("{what}: that entry"), took);
        let (entries, longest, _) = self.drain();
        say(
            &format!("  and {entries} entries behind it: the longest"),
            longest,
        );
    }

    /// Applies empty entries until nothing is left to do at this time. Returns how many, the
    /// longest time, and their sum.
    fn drain(&mut self) -> (usize, Duration, Duration) {
        let mut entries = 0;
        let mut longest = Duration::ZERO;
        let mut all = Duration::ZERO;
        while self
            .ledger
            .next_deadline()
            .is_some_and(|due| due <= self.time)
        {
            let (took, _) = self.apply(Vec::new());
            entries += 1;
            longest = longest.max(took);
            all += took;
        }
        (entries, longest, all)
    }
}

fn pool(
    name: &str,
    gateway: &str,
    prefix_length: u32,
    ranges: Vec<RangeSpec>,
    cool_down: u64,
) -> Action {
    let subnet = Some(Subnet {
        gateway: gateway.into(),
        prefix_length,
        vlan: None,
    });
    let pool = PoolId {
        kind: PoolKind::IpPool,
        name: name.into(),
    };
    let node_selector = Selector::default();
    let tenants = Tenants::default();
    Action::from(PutPool {
        pool,
        uid: "u".into(),
        ranges,
        subnet,
        node_selector,
        cool_down,
        strict: false,
        tenants,
    })
}

fn span(first: u32, count: u32) -> RangeSpec {
    let text = |n: u32| Name::from(Ipv4Addr::from(n).to_string());
    RangeSpec::StartEnd(text(first), text(first + count - 1))
}

const BASE: u32 = 0x0a00_0000;

fn v4_pool(name: &str, first: u32, count: u32, cool_down: u64) -> Action {
    pool(
        name,
        "10.255.255.254",
        8,
        vec![span(BASE + first, count)],
        cool_down,
    )
}

fn set(name: &str) -> ReservationId {
    ReservationId::for_stateful_set("n", name)
}

fn reserve(
    name: &str,
    replicas: u32,
    pools: &[&str],
    headroom: u32,
    when_scaled: Retention,
) -> Action {
    let spec = ReserveSpec {
        start: 0,
        replicas,
        namespace_labels: Labels::new(),
        pools: pools.iter().map(|pool| (*pool).into()).collect(),
        fixed: Vec::new(),
        headroom,
        contiguity: Contiguity::Preferred,
        when_scaled,
        when_deleted: Retention::Release,
        rolled_out: true,
    };
    Action::Reserve(Reserve {
        id: set(name),
        uid: "u".into(),
        spec,
    })
}

fn grant(owner: &str, pool: &str) -> Action {
    let owner = Owner::Named {
        name: owner.into(),
        uid: "".into(),
    };
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec![pool.into()],
        addresses: Vec::new(),
    })
}

fn release(owner: &str) -> Action {
    Action::ReleaseGrant(ReleaseGrant {
        owner: OwnerRef::Named(owner.into()),
        uid: "".into(),
        revision: None,
    })
}

fn pod(name: &str, ordinal: u32, pool: &str) -> Action {
    let name_of_pod = format!("{name}-{ordinal}");
    let owner = Owner::Pod(PodOwner {
        namespace: "n".into(),
        name: name_of_pod.as_str().into(),
        uid: name_of_pod.as_str().into(),
        ordinal: Some((set(name), ordinal)),
        ..PodOwner::default()
    });
    Action::Grant(Grant {
        owner,
        kind: PoolKind::IpPool,
        pools: vec![pool.into()],
        addresses: Vec::new(),
    })
}

fn say(what: &str, took: Duration) {
    println!("{what:<86} {:>10.3} ms", took.as_secs_f64() * 1e3);
}

/// A pool waits because it is to give up ranges in which 60,000 addresses are held.
fn releases_beside_a_shrink() {
    let mut bench = Bench::new();
    bench.apply(vec![v4_pool("a", 0, 65_000, 0)]);
    for part in 0..60 {
        bench.apply(
            (0..1_000)
                .map(|n| grant(&format!("vm-{}", part * 1_000 + n), "a"))
                .collect(),
        );
    }
    bench.apply(vec![v4_pool("a", 60_000, 5_000, 0)]);
    let (took, _) = bench.apply(
        (0..100)
            .map(|n| release(&format!("vm-{}", n * 500)))
            .collect(),
    );
    say(
        "100 releases while a pool waits to give up ranges with 60,000 held",
        took,
    );
}

/// Waiters that need both families are not tried when an address of one is freed.
fn dual_stack_waiters() {
    let mut bench = Bench::new();
    let v6 = pool(
        "b",
        "fd00::1",
        64,
        vec![RangeSpec::StartEnd("fd00::10".into(), "fd00::10".into())],
        0,
    );
    bench.apply(vec![v4_pool("a", 0, 2, 0), v6]);
    bench.apply(vec![
        grant("vm-1", "a"),
        grant("vm-2", "a"),
        grant("vm-3", "b"),
    ]);
    for part in 0..4 {
        let sets = (0..1_000).map(|n| {
            reserve(
                &format!("s-{}", part * 1_000 + n),
                1,
                &["a", "b"],
                0,
                Retention::Retain,
            )
        });
        bench.apply(sets.collect());
    }
    let (first, _) = bench.apply(vec![release("vm-1")]);
    say(
        "one IPv4 release beside 4,000 that wait for IPv4 and IPv6, the first time",
        first,
    );
    bench.apply(vec![grant("vm-1", "a")]);
    let (took, _) = bench.apply(vec![release("vm-2")]);
    say("the same, again", took);
}

/// Every list, scrape and status write asks for `usage`.
fn usages() {
    let mut bench = Bench::new();
    bench.apply(
        (0..200)
            .map(|n| v4_pool(&format!("p-{n}"), n * 1_024, 1_024, 100_000_000))
            .collect(),
    );
    for n in 0..200 {
        let pool = format!("p-{n}");
        bench.apply(
            (0..500)
                .map(|vm| grant(&format!("vm-{n}-{vm}"), &pool))
                .collect(),
        );
        bench.apply(
            (0..500)
                .map(|vm| release(&format!("vm-{n}-{vm}")))
                .collect(),
        );
    }
    let ids = (0..200)
        .map(|n| PoolId {
            kind: PoolKind::IpPool,
            name: format!("p-{n}").into(),
        })
        .collect::<Vec<_>>();
    let start = Instant::now();
    let cooling: u128 = ids
        .iter()
        .map(|id| bench.ledger.usage(id).map_or(0, |usage| usage.cooling))
        .sum();
    let took = start.elapsed();
    assert_eq!(cooling, 100_000);
    say("usage of 200 pools with 100,000 cooling addresses", took);
}

/// The ranges of the pool lie between those of another pool that has as many.
fn pool_of_many_ranges() {
    let mut bench = Bench::new();
    let ranges = |first: u32| {
        (0..10_000)
            .map(|n| span(BASE + first + n * 4, 2))
            .collect::<Vec<_>>()
    };
    let (first, _) = bench.apply(vec![pool("a", "10.255.255.254", 8, ranges(0), 0)]);
    let (second, _) = bench.apply(vec![pool("b", "10.255.255.254", 8, ranges(2), 0)]);
    say("a pool of 10,000 ranges", first);
    say("a second one among them", second);
}

fn growth_beside_headroom() {
    let mut bench = Bench::new();
    bench.apply(vec![
        v4_pool("a", 0, 1_000_000, 0),
        v4_pool("big", 2_000_000, 100_000, 0),
    ]);
    for part in 0..5 {
        let sets = (0..1_000).map(|n| {
            reserve(
                &format!("s-{}", part * 1_000 + n),
                2,
                &["a"],
                4,
                Retention::Retain,
            )
        });
        bench.apply(sets.collect());
        bench.drain();
    }
    bench.apply(vec![reserve(
        "large",
        1_000,
        &["big"],
        2_000,
        Retention::Retain,
    )]);
    bench.drain();
    let (took, _) = bench.apply(vec![reserve(
        "large",
        2_000,
        &["big"],
        2_000,
        Retention::Retain,
    )]);
    let (entries, longest, all) = bench.drain();
    assert_eq!(bench.ledger.holdings(&set("large")).len(), 2_000);
    say(
        "growth by 1,000 beside 5,000 reservations with headroom: that entry",
        took,
    );
    say(
        &format!("  and {entries} entries behind it: the longest"),
        longest,
    );
    say("  all of them", took + all);
}

/// Ten StatefulSets of 10,000 replicas are declared in one entry, and deleted in another.
fn large_sets() {
    let mut bench = Bench::new();
    bench.apply(vec![v4_pool("a", 0, 1_000_000, 0)]);
    let (took, _) = bench.apply(
        (0..10)
            .map(|n| reserve(&format!("s-{n}"), 10_000, &["a"], 0, Retention::Retain))
            .collect(),
    );
    let (entries, longest, all) = bench.drain();
    say("10 StatefulSets of 10,000 in one entry: that entry", took);
    say(
        &format!("  and {entries} entries behind it: the longest"),
        longest,
    );
    say("  all of them", took + all);
    let gone = |n: u32| {
        Action::ReleaseReservation(ReleaseReservation {
            id: set(&format!("s-{n}")),
            uid: "u".into(),
        })
    };
    let (took, _) = bench.apply((0..10).map(gone).collect());
    let (entries, longest, all) = bench.drain();
    say("all of them gone in one entry: that entry", took);
    say(
        &format!("  and {entries} entries behind it: the longest"),
        longest,
    );
    say("  all of them", took + all);
}

/// The retentions of 100,000 ordinals end at the same time.
fn many_deadlines() {
    let mut bench = Bench::new();
    bench.apply(vec![v4_pool("a", 0, 1_000_000, 0)]);
    for n in 0..10 {
        let name = format!("s-{n}");
        bench.apply(vec![reserve(
            &name,
            10_000,
            &["a"],
            0,
            Retention::After(60_000),
        )]);
        bench.drain();
        for part in 0..10 {
            bench.apply(
                (0..1_000)
                    .map(|at| pod(&name, part * 1_000 + at, "a"))
                    .collect(),
            );
        }
    }
    let gone = |n: u32, at: u32| {
        let name: Name = format!("s-{n}-{at}").into();
        let owner = OwnerRef::Pod("n".into(), name.clone());
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: name,
            revision: None,
        })
    };
    for n in 0..10 {
        for part in 0..10 {
            bench.apply((0..1_000).map(|at| gone(n, part * 1_000 + at)).collect());
        }
        bench.apply(vec![reserve(
            &format!("s-{n}"),
            0,
            &["a"],
            0,
            Retention::After(60_000),
        )]);
        bench.drain();
    }
    bench.time += 120_000;
    let (took, _) = bench.apply(vec![grant("vm", "a")]);
    let (entries, longest, all) = bench.drain();
    say(
        "100,000 retentions end at one time, and a grant: the entry of the grant",
        took,
    );
    say(
        &format!("  and {entries} entries behind it: the longest"),
        longest,
    );
    say("  all of them", took + all);
}

/// Single commands that concern many objects: a pool is deleted, a pool gets another selector, or
/// much is observed.
#[expect(clippy::too_many_lines, reason = "one scenario with its setup")]
fn many_of_one_pool() {
    let mut bench = Bench::new();
    let external = PutPool {
        pool: PoolId {
            kind: PoolKind::ExternalIpPool,
            name: "x".into(),
        },
        uid: "u".into(),
        tenants: Tenants::default(),
        ranges: vec![span(BASE, 65_536)],
        subnet: None,
        node_selector: Selector {
            match_labels: [("zone".into(), "a".into())].into(),
            ..Selector::default()
        },
        cool_down: 0,
        strict: false,
    };
    bench.apply(vec![Action::from(external.clone())]);

    // Half of the Nodes are in each zone, so a selector for the other zone moves every address.
    let node = |n: u32| PutNode {
        name: format!("node-{n}").into(),
        uid: "u".into(),
        labels: [("zone".into(), if n < 10 { "a" } else { "b" }.into())].into(),
        ready: true,
        capacity: None,
        kubelet: Kubelet::Ready,
    };
    bench.apply((0..20).map(|n| Action::from(node(n))).collect());

    let egress = |n: u32| PutEgress {
        name: format!("egress-{n}").into(),
        uid: "u".into(),
        created: None,
        plural: false,
        items: vec![EgressItem {
            pool: Some("x".into()),
            address: None,
        }],
        rest: "".into(),
    };
    bench.apply((0..1_000).map(|n| Action::from(egress(n))).collect());
    bench.drain();

    let gone = |kind, name: &str| {
        Action::DeletePool(DeletePool {
            pool: PoolId {
                kind,
                name: name.into(),
            },
            uid: "u".into(),
        })
    };

    let mut other = external.clone();
    other
        .node_selector
        .match_labels
        .insert("zone".into(), "b".into());
    bench.behind(
        "the selector of an ExternalIPPool moves 1,000 addresses",
        vec![Action::from(other)],
    );

    bench.behind(
        "an ExternalIPPool goes that 1,000 Egresses have addresses of",
        vec![gone(PoolKind::ExternalIpPool, "x")],
    );

    bench.apply(vec![v4_pool("a", 1_000_000, 1_000_000, 0)]);
    for part in 0..5 {
        let sets = (0..1_000).map(|n| {
            reserve(
                &format!("s-{}", part * 1_000 + n),
                2,
                &["a"],
                0,
                Retention::Retain,
            )
        });
        bench.apply(sets.collect());
        bench.drain();
    }

    bench.behind(
        "an IPPool goes that 5,000 reservations name",
        vec![gone(PoolKind::IpPool, "a")],
    );

    bench.apply(vec![v4_pool("b", 3_000_000, 60_000, 0)]);
    let seen = |n: u32| Observed {
        address: Ipv4Addr::from(BASE + 3_000_000 + n).into(),
        owner: "x".into(),
        ordinal: None,
    };
    let observe = Action::Observe(Observe {
        pool: "b".into(),
        entries: (0..10_000).map(seen).collect(),
        gone: vec![],
    });

    // One entry may record only a part, so the command is repeated until it changes nothing.
    let mut entries = 0;
    let mut longest = Duration::ZERO;
    loop {
        let (took, applied) = bench.apply(vec![observe.clone()]);
        entries += 1;
        longest = longest.max(took);
        if applied.changes.is_empty() {
            break;
        }
    }

    say(
        &format!("10,000 addresses of others are observed, {entries} entries: the longest"),
        longest,
    );
}

fn main() {
    releases_beside_a_shrink();
    dual_stack_waiters();
    usages();
    pool_of_many_ranges();
    growth_beside_headroom();
    large_sets();
    many_deadlines();
    many_of_one_pool();
}
