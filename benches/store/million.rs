//! The memory of a store with a million rows of one kind, and how long it takes to open. Each store is opened by a
//! process of its own.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use holdfast_statemachine::attachment::{Attach, AttachmentId, PutAgent};
use holdfast_statemachine::command::{Grant, Labels, Owner, PodOwner, StatefulSetId};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Action, Name, PoolKind, Store};

use crate::{Granting, bytes_below, grant, owner, put_node, put_pool, release, reserve};

/// The variable that has this program open the store in a directory, and do nothing else.
pub const OPEN: &str = "HOLDFAST_BENCH_OPEN";
/// The kinds that are measured.
pub const KINDS: [&str; 4] = ["ordinals with Pods", "named owners", "cooling addresses", "attachments"];

/// Makes a million of a kind, a hundred in each entry.
pub fn measure(kind: &str) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("state");
    let mut granting = Granting::new(&path);
    granting.apply([put_pool("pool", "10.0.0.0/8", 3_600_000)]);
    for hundred in 0..10_000 {
        let numbers = hundred * 100..(hundred + 1) * 100;
        match kind {
            "ordinals with Pods" => granting.apply(stateful_set(hundred)),
            "named owners" => granting.apply(numbers.map(grant)),
            "cooling addresses" => granting.apply(numbers.flat_map(|n| [grant(n), release(&owner(n))])),
            _ => granting.apply(node_with_pods(hundred)),
        }
    }
    granting.store.flush().unwrap();
    drop(granting);
    print!("a million {kind}: {} MiB on disk; ", bytes_below(&path) >> 20);
    let opened = Command::new(std::env::current_exe().unwrap()).env(OPEN, &path).output().unwrap();
    assert!(opened.status.success(), "{opened:?}");
    print!("{}", String::from_utf8_lossy(&opened.stdout));
}

/// Opens a store, and prints how long that took and how large this process is then.
pub fn open(path: &Path) {
    let began = Instant::now();
    let opened = Store::open(path, Options::default()).unwrap();
    assert!(opened.set_aside.is_none());
    let took = began.elapsed();
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
    println!("opened in {took:.1?}; {} MiB resident", kib.unwrap() >> 10);
}

/// As long as a UID of Kubernetes.
fn uid(n: u64) -> Name {
    format!("{:036x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into()
}

fn stateful_set(n: u64) -> Vec<Action> {
    let Action::Reserve(mut reserve) = reserve(n, 100) else { unreachable!("it makes this command") };
    reserve.spec.pools = vec!["pool".into()];
    let StatefulSetId { namespace, name } = reserve.id.clone();
    let pods = (0..100).map(|ordinal| {
        let id = StatefulSetId { namespace: namespace.clone(), name: name.clone() };
        let owner = Owner::Pod(PodOwner {
            namespace: namespace.clone(),
            name: format!("{name}-{ordinal}").into(),
            uid: uid(n * 100 + u64::from(ordinal)),
            ordinal: Some((id, ordinal)),
            ..PodOwner::default()
        });
        Action::Grant(Grant { owner, kind: PoolKind::IpPool, pools: vec!["pool".into()], addresses: Vec::new() })
    });
    std::iter::once(Action::Reserve(reserve)).chain(pods).collect()
}

fn node_with_pods(n: u64) -> Vec<Action> {
    let node = Name::from(format!("node-{n}"));
    let agent = Action::PutAgent(PutAgent { node: node.clone(), machine: uid(n), boot: uid(n) });
    let pods = (n * 100..(n + 1) * 100).map(|pod| {
        let (namespace, name) = ("default".into(), format!("web-{pod}").into());
        Action::Attach(Attach {
            id: AttachmentId { node: node.clone(), container: format!("{pod:064x}").into(), interface: "eth0".into() },
            boot: uid(n),
            pod: PodRef { namespace, name, uid: uid(pod), container_id: None, interface: None },
            network: "pods".into(),
            sandbox: format!("/var/run/netns/cni-{}", uid(pod)).into(),
            pools: vec!["pool".into()],
            addresses: Vec::new(),
            namespace_labels: Labels::new(),
        })
    });
    [put_node(n, true), agent].into_iter().chain(pods).collect()
}
