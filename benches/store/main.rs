//! What a grant costs a replica after it is committed: the ledger applies it, and sled stores it
//! with its history and the digest. Other measurements are the cost of a question about a long
//! history, and how long the ledger is locked.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use holdfast_statemachine::command::{
    Contiguity, DeleteEgress, DeleteNode, DeletePool, Drain, EgressItem, Grant, Kubelet, Labels,
    Observe, Observed, Owner, OwnerRef, Pin, PodOwner, PutEgress, PutNode, PutPool, PutSettings,
    RangeSpec, Rebalance, ReleaseGrant, ReleaseReservation, ReservationId, Reserve, ReserveSpec,
    Retention, Selector, Subnet, Sweep, Tenants, Undrain, Unpin,
};
use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Action, Command, Entry, PoolId, PoolKind, Source, Store};

/// That of the replicas.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn entry(index: u64, actions: impl IntoIterator<Item = Action>) -> Entry {
    let commands = actions.into_iter().map(|action| Command {
        source: Source::Api,
        only_in_term: None,
        action,
    });
    Entry {
        index,
        term: 1,
        proposed_at: 1_700_000_000_000 + index,
        commands: commands.collect(),
    }
}

fn pool_id(kind: PoolKind, name: &str) -> PoolId {
    PoolId {
        kind,
        name: name.into(),
    }
}

/// A pool of one range and this cool-down.
fn put_pool(name: &str, cidr: &str, cool_down: u64) -> Action {
    let (base, length) = cidr.split_once('/').expect("it has a length");
    let gateway = format!("{}.1", base.rsplit_once('.').expect("it is of IPv4").0);
    let prefix_length = length.parse().expect("it is a number");
    Action::from(PutPool {
        pool: pool_id(PoolKind::IpPool, name),
        uid: "u".into(),
        tenants: Tenants::default(),
        ranges: vec![RangeSpec::Cidr(cidr.into())],
        subnet: Some(Subnet {
            gateway: gateway.into(),
            prefix_length,
            vlan: None,
        }),
        node_selector: Selector::default(),
        cool_down,
        strict: false,
    })
}

/// Owners whose names are in no order.
fn owner(n: u64) -> String {
    format!("client-{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn grant(n: u64) -> Action {
    grant_of(&owner(n), "pool")
}

fn grant_of(owner: &str, pool: &str) -> Action {
    Action::Grant(Grant {
        owner: Owner::Named {
            name: owner.into(),
            uid: "".into(),
        },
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

/// A store that grants addresses, and counts them.
struct Granting {
    store: Arc<Store>,
    index: u64,
    granted: u64,
}

impl Granting {
    fn new(dir: &Path) -> Granting {
        let store = Arc::new(Store::open(dir, Options::default()).unwrap().store);
        let mut granting = Granting {
            store,
            index: 0,
            granted: 0,
        };
        granting.apply([put_pool("pool", "10.0.0.0/8", 0)]);
        granting
    }

    fn next(&mut self, actions: impl IntoIterator<Item = Action>) -> Entry {
        self.index += 1;
        entry(self.index, actions)
    }

    fn apply(&mut self, actions: impl IntoIterator<Item = Action>) {
        let entry = self.next(actions);
        let applied = self.store.apply(&entry, &[0; 100]).unwrap();
        for (outcome, command) in applied.outcomes.iter().zip(&entry.commands) {
            assert!(outcome.is_ok(), "{outcome:?} of {command:?}");
        }
    }

    fn entries(&mut self, entries: u64, grants: u64) -> Duration {
        let made: Vec<_> = (0..entries)
            .map(|_| {
                self.granted += grants;
                self.next((self.granted - grants..self.granted).map(grant))
            })
            .collect();
        let begin = Instant::now();
        for entry in &made {
            self.store.apply(entry, &[0; 100]).unwrap();
        }
        begin.elapsed()
    }
}

fn apply(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("store/apply");
    for grants in [1, 16, 64] {
        let dir = tempfile::tempdir().unwrap();
        let mut granting = Granting::new(dir.path());
        group.throughput(Throughput::Elements(grants));
        group.bench_function(BenchmarkId::new("grants an entry", grants), |bencher| {
            bencher.iter_custom(|entries| granting.entries(entries, grants));
        });
    }
    group.finish();
}

/// Owners all over a large ledger release their addresses and get them back, so that no two changed
/// rows are neighbours.
fn scattered(criterion: &mut Criterion) {
    const OWNERS: u64 = 200_000;
    let dir = tempfile::tempdir().unwrap();
    let mut made = None;
    let mut next = 0;
    criterion.bench_function(
        "store/apply/32 scattered releases and grants an entry",
        |bencher| {
            let granting = made.get_or_insert_with(|| {
                let mut granting = Granting::new(dir.path());
                granting.entries(OWNERS / 64, 64);
                granting
            });
            bencher.iter(|| {
                next += 32;
                let owners = (next - 32..next).map(|nth| nth * 7_919 % OWNERS);
                granting.apply(owners.flat_map(|n| [release(&owner(n)), grant(n)]));
            });
        },
    );
}

fn whole(criterion: &mut Criterion) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("snapshot");
    let state = dir.path().join("state");
    let mut granting = Granting::new(&state);
    granting.entries(100_000 / 64, 64);
    let mut group = criterion.benchmark_group("store/100,000 grants");
    group.sample_size(10);
    group.bench_function("snapshot", |bencher| {
        bencher.iter(|| granting.store.begin_snapshot().write_to(&file).unwrap());
    });
    group.bench_function("install", |bencher| {
        bencher.iter(|| granting.store.install(&file).unwrap());
    });
    group.bench_function("check", |bencher| {
        bencher.iter(|| granting.store.check().unwrap());
    });
    granting.store.flush().unwrap();
    drop(granting);
    group.bench_function("open", |bencher| {
        bencher.iter(|| Store::open(&state, Options::default()).unwrap());
    });
    group.finish();
}

/// Whether the command line asks for a measurement that criterion does not make.
fn is_asked_for(name: &str) -> bool {
    std::env::args()
        .skip(1)
        .filter(|argument| !argument.starts_with('-'))
        .all(|filter| name.contains(&filter))
}

/// How long this thread was on a CPU so far, and how many bytes the process handed to the system,
/// as Linux counts them.
fn spent() -> (Duration, u64) {
    let stat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = stat
        .split_whitespace()
        .next()
        .and_then(|text| text.parse().ok())
        .unwrap_or_default();
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    let written = io
        .lines()
        .find_map(|line| line.strip_prefix("wchar: ")?.parse().ok());
    (
        Duration::from_nanos(nanoseconds),
        written.unwrap_or_default(),
    )
}

/// Prints how long questions took, by their times in ascending order.
fn say(what: &str, mut took: Vec<Duration>) {
    took.sort_unstable();
    let at = |permille: usize| took[(took.len() - 1) * permille / 1_000];
    println!(
        "{what}: p50 {:?}, p99 {:?}, p99.9 {:?}, longest {:?} of {}",
        at(500),
        at(990),
        at(999),
        at(1_000),
        took.len()
    );
}

/// How many addresses are held at a time while a history is made. Each of them has many holders,
/// one after the other.
const HELD: u64 = 20_000;

/// Makes a history of this many changes, and measures that and questions about it.
fn history_of(changes: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut granting = Granting::new(dir.path());
    let rows = PutSettings {
        history_rows: Some(changes),
        ..PutSettings::default()
    };
    granting.apply([Action::PutSettings(rows)]);
    granting.entries(HELD / 40, 40);

    let (cpu, written) = spent();
    let mut slowest = Duration::ZERO;
    let mut commands = 0;
    // One twentieth more than the history keeps, so that the oldest changes are dropped, too.
    while granting.store.history_extent().last() < changes + changes / 20 {
        let made = granting.granted;
        granting.granted += 32;
        let pairs = (made..made + 32).flat_map(|n| [release(&owner(n - HELD)), grant(n)]);
        let entry = granting.next(pairs);

        let begin = Instant::now();
        granting.store.apply(&entry, &[0; 100]).unwrap();
        slowest = slowest.max(begin.elapsed());
        commands += 64;
    }

    let (cpu_now, written_now) = spent();
    println!(
        "history of {changes} changes: made with {:?} of CPU and {} bytes written a command; slowest entry {slowest:?}; {} bytes on disk",
        cpu_now.saturating_sub(cpu) / commands,
        (written_now - written) / u64::from(commands),
        bytes_below(dir.path())
    );

    // The seed is fixed, so that every run makes the same queries.
    let mut next = 1u64;
    let mut random = |below: u64| {
        next = next
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (next >> 33) % below
    };

    let store = &granting.store;
    let mut took = Vec::new();
    for _ in 0..2_000 {
        let address =
            IpAddr::from((0x0a00_0002 + u32::try_from(random(HELD)).unwrap()).to_be_bytes());
        let begin = Instant::now();
        let found = store.history_of_address(address, None, 100).unwrap();
        took.push(begin.elapsed());
        assert!(!found.is_empty());
    }
    say(
        &format!("history of {changes} changes: of an address"),
        took,
    );

    let mut took = Vec::new();
    for _ in 0..200 {
        let owner = format!(
            "named/{}",
            owner(granting.granted - 1 - random(changes / 4))
        );
        let begin = Instant::now();
        let found = store.history_of_owner(&owner, None, 100).unwrap();
        took.push(begin.elapsed());
        assert!(!found.is_empty());
    }
    say(&format!("history of {changes} changes: of an owner"), took);
}

fn bytes_below(dir: &Path) -> u64 {
    let items = fs::read_dir(dir).unwrap().map(|item| item.unwrap().path());
    items
        .map(|path| {
            if path.is_dir() {
                bytes_below(&path)
            } else {
                path.metadata().unwrap().len()
            }
        })
        .sum()
}

fn history(_: &mut Criterion) {
    for changes in [100_000, 1_000_000, 10_000_000] {
        if is_asked_for(&format!("history of {changes} changes")) {
            history_of(changes);
        }
    }
}

const POOLS: u64 = 200;
const COOLING: u64 = 100_000;
const RESERVATIONS: u64 = 10_000;

fn pool_name(n: u64) -> String {
    format!("pool-{n}")
}

fn set(n: u64) -> ReservationId {
    ReservationId::for_stateful_set("default", format!("set-{n}"))
}

fn reserve(n: u64, replicas: u32) -> Action {
    Action::Reserve(Reserve {
        id: set(n),
        uid: "u".into(),
        spec: ReserveSpec {
            start: 0,
            replicas,
            namespace_labels: Labels::new(),
            pools: vec![pool_name(n % POOLS).into()],
            fixed: Vec::new(),
            headroom: 1,
            contiguity: Contiguity::Preferred,
            when_scaled: Retention::After(1_000),
            when_deleted: Retention::Release,
            rolled_out: true,
        },
    })
}

fn bind(n: u64) -> Action {
    Action::Grant(Grant {
        owner: Owner::Pod(PodOwner {
            namespace: "default".into(),
            name: format!("set-{n}-0").into(),
            uid: "pod".into(),
            ordinal: Some((set(n), 0)),
            ..PodOwner::default()
        }),
        kind: PoolKind::IpPool,
        pools: vec![pool_name(n % POOLS).into()],
        addresses: Vec::new(),
    })
}

fn put_node(n: u64, ready: bool) -> Action {
    Action::from(PutNode {
        name: format!("node-{n}").into(),
        uid: "u".into(),
        labels: [("kubernetes.io/os".into(), "linux".into())].into(),
        ready,
        capacity: None,
        kubelet: Kubelet::Ready,
    })
}

fn put_egress(n: u64) -> Action {
    Action::from(PutEgress {
        name: format!("egress-{n}").into(),
        uid: "u".into(),
        created: None,
        plural: false,
        items: vec![EgressItem {
            pool: Some("external".into()),
            address: None,
        }],
        rest: "".into(),
    })
}

/// A ledger of 200 pools, 100,000 cooling addresses, 10,000 reservations, and some Nodes and
/// Egresses.
fn large(dir: &Path) -> Granting {
    let mut granting = Granting::new(dir);
    let put = |n: u64| {
        put_pool(
            &pool_name(n),
            &format!("172.{}.{}.0/20", 16 + n / 16, n % 16 * 16),
            3_600_000,
        )
    };
    granting.apply((0..POOLS).map(put));
    let external = PutPool {
        pool: pool_id(PoolKind::ExternalIpPool, "external"),
        uid: "u".into(),
        tenants: Tenants::default(),
        ranges: vec![RangeSpec::Cidr("192.168.0.0/16".into())],
        subnet: None,
        node_selector: Selector::default(),
        cool_down: 0,
        strict: false,
    };
    granting.apply([Action::from(external)]);
    let all: Vec<u64> = (0..COOLING).collect();
    for some in all.chunks(500) {
        granting.apply(
            some.iter()
                .map(|n| grant_of(&owner(*n), &pool_name(n % POOLS))),
        );
        granting.apply(some.iter().map(|n| release(&owner(*n))));
    }
    for some in all[..usize::try_from(RESERVATIONS).unwrap()].chunks(100) {
        granting.apply(some.iter().map(|n| reserve(*n, 3)));
    }
    granting.apply((0..50).map(|n| put_node(n, true)));
    for some in all[..1_000].chunks(100) {
        granting.apply(some.iter().map(|n| put_egress(*n)));
    }
    // Finish the work that the entries left.
    while granting
        .store
        .read(|ledger| ledger.next_deadline() == Some(0))
    {
        granting.apply([]);
    }
    assert_eq!(
        granting
            .store
            .read(|ledger| ledger.list_set_aside(..).count() as u64),
        COOLING
    );
    granting
}

/// One entry for each kind of command, in this order, again and again.
#[expect(clippy::too_many_lines, reason = "a table of commands")]
fn kinds(round: u64) -> Vec<(&'static str, Vec<Action>)> {
    let egress = |n: u64| format!("egress-{n}").into();
    let node = |n: u64| format!("node-{n}").into();
    let kind = PoolKind::IpPool;
    let seen = |n: u8| Observed {
        address: IpAddr::from([10, 200, 0, n]),
        owner: "other".into(),
        ordinal: None,
    };
    let observe = |entries, gone| {
        Action::Observe(Observe {
            pool: "fresh".into(),
            entries,
            gone,
        })
    };
    let set_ready = |ready| put_node(7 + round, ready);
    vec![
        ("PutPool", vec![put_pool("fresh", "10.200.0.0/16", 0)]),
        (
            "Observe",
            vec![observe((1..200).map(seen).collect(), Vec::new())],
        ),
        (
            "Observe, gone",
            vec![observe(
                Vec::new(),
                (1..200).map(|n| seen(n).address).collect(),
            )],
        ),
        (
            "DeletePool",
            vec![Action::DeletePool(DeletePool {
                pool: pool_id(kind, "fresh"),
                uid: "u".into(),
            })],
        ),
        (
            "Grant",
            (0..64)
                .map(|n| grant_of(&format!("some-{n}"), &pool_name(n)))
                .collect(),
        ),
        (
            "ReleaseGrant",
            (0..64).map(|n| release(&format!("some-{n}"))).collect(),
        ),
        ("Reserve", vec![reserve(RESERVATIONS, 1_000)]),
        ("Reserve, smaller", vec![reserve(RESERVATIONS, 1)]),
        ("Grant to a Pod", vec![bind(RESERVATIONS)]),
        (
            "ReleaseReservation",
            vec![Action::ReleaseReservation(ReleaseReservation {
                id: set(RESERVATIONS),
                uid: "u".into(),
            })],
        ),
        ("PutEgress", vec![put_egress(1_000)]),
        (
            "Pin",
            vec![Action::Pin(Pin {
                egress: egress(1_000),
                address: None,
                node: node(3),
            })],
        ),
        (
            "Unpin",
            vec![Action::Unpin(Unpin {
                egress: egress(1_000),
                address: None,
            })],
        ),
        (
            "DeleteEgress",
            vec![Action::DeleteEgress(DeleteEgress {
                name: egress(1_000),
                uid: "u".into(),
            })],
        ),
        (
            "Drain",
            vec![Action::Drain(Drain {
                node: node(5),
                force: true,
            })],
        ),
        ("Undrain", vec![Action::Undrain(Undrain { node: node(5) })]),
        ("PutNode, not ready", vec![set_ready(false)]),
        ("PutNode, ready", vec![set_ready(true)]),
        (
            "DeleteNode",
            vec![Action::DeleteNode(DeleteNode {
                name: node(7 + round),
                uid: "u".into(),
            })],
        ),
        ("PutNode, new", vec![set_ready(true)]),
        (
            "Rebalance",
            vec![Action::Rebalance(Rebalance {
                max_moves: 100,
                at: None,
            })],
        ),
        (
            "PutSettings",
            vec![Action::PutSettings(PutSettings {
                default_capacity: Some(200 + u32::try_from(round).unwrap()),
                ..PutSettings::default()
            })],
        ),
        ("Sweep", vec![Action::Sweep(Sweep { gone: Vec::new() })]),
        ("none", Vec::new()),
    ]
}

/// Asks for the usage of all pools, some at a time, until `end` is set. Returns the longest time
/// that it had the ledger locked.
fn read_usages(store: &Store, end: &AtomicBool) -> Duration {
    let pools: Vec<PoolId> = (0..POOLS)
        .map(|n| pool_id(PoolKind::IpPool, &pool_name(n)))
        .collect();
    let mut longest = Duration::ZERO;
    while !end.load(Ordering::Relaxed) {
        for some in pools.chunks(8) {
            let held = store.read(|ledger| {
                let begin = Instant::now();
                assert!(some.iter().all(|pool| ledger.usage(pool).is_some()));
                begin.elapsed()
            });
            longest = longest.max(held);
        }
        std::thread::yield_now();
    }
    longest
}

/// How long an entry of each kind has the ledger locked while others read, and how long the readers
/// have it locked.
fn longest_hold(_: &mut Criterion) {
    if !is_asked_for("longest hold of the lock") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut granting = large(dir.path());
    let end = AtomicBool::new(false);
    let store = Arc::clone(&granting.store);
    let mut holds: Vec<(&str, Vec<Duration>)> = Vec::new();
    let by_readers = std::thread::scope(|threads| {
        // Only one reader: it and the writer never sleep, and the smallest machine has two cores.
        let reader = threads.spawn(|| read_usages(&store, &end));
        for round in 0..20 {
            for (nth, (kind, actions)) in kinds(round).into_iter().enumerate() {
                granting.store.reset_longest_hold();
                granting.apply(actions);
                let held = granting.store.longest_hold();
                match holds.get_mut(nth) {
                    Some((_, all)) => all.push(held),
                    None => holds.push((kind, vec![held])),
                }
            }
        }
        end.store(true, Ordering::Relaxed);
        reader.join().unwrap()
    });
    println!(
        "longest hold of the lock: {POOLS} pools, {COOLING} cooling addresses, {RESERVATIONS} reservations"
    );
    let mut longest = Duration::ZERO;
    for (kind, held) in &mut holds {
        held.sort_unstable();
        longest = longest.max(held[held.len() - 1]);
        println!(
            "  {kind}: half of them at most {:?}, longest {:?}",
            held[held.len() / 2],
            held[held.len() - 1]
        );
    }
    println!("longest hold of the lock: by writers {longest:?}, by readers {by_readers:?}");
}

criterion_group!(benches, apply, scattered, whole, history, longest_hold);
criterion_main!(benches);
