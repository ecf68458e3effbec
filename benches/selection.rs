//! What it costs the leader to know the Egress of each Pod: 50,000 Pods in 100 Namespaces, and
//! 1,000 Egresses.
//!
//! `cargo xtask bench selection` prints one line for each shape of labels and selectors. All work
//! is on one thread and never waits, so the times are CPU time. They include making the objects.
//! Memory is the growth of the resident size, and includes the whole update for the gateway.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_k8s_selection::{Rule, RunningPod, Selection};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::{Labels, Operator, Requirement, Selector};
use holdfast_statemachine::row::CreationKey;

const PODS: u32 = 50_000;
const EGRESSES: u32 = 1_000;
const NAMESPACES: u32 = 100;
const NODES: u32 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// The Pods of each Egress have the same labels, like those of a Deployment.
    SharedLabels,
    /// Each Pod has a label of its own, like those of a StatefulSet.
    OwnLabels,
    /// Besides, no Egress has `matchLabels`, so each is tried on each Pod.
    OwnLabelsAndExpressions,
}

fn name(prefix: &str, n: u32) -> Name {
    format!("{prefix}-{n}").into()
}

fn put_pod(selection: &mut Selection, shape: Shape, n: u32, app: u32) {
    let mut labels: Labels = ["app", "component", "pod-template-hash"]
        .map(|key| (key.into(), name(key, app)))
        .into();
    if shape != Shape::SharedLabels {
        labels.insert("statefulset.kubernetes.io/pod-name".into(), name("pod", n));
    }
    let pod = RunningPod {
        uid: format!("{n:036}").into(),
        namespace: name("namespace", n % NAMESPACES),
        name: name("pod", n),
        node: name("node", n % NODES),
        addresses: vec![Ipv4Addr::from(0x0a00_0000 + n).into()],
        needs_sandbox: false,
        sandbox: Name::default(),
        is_terminating: false,
        created: n.into(),
    };
    selection.put_pod(pod, labels);
}

fn put_egress(selection: &mut Selection, shape: Shape, n: u32, app: u32) {
    let selector = |key: &str, value: u32| {
        let value = name(key, value);
        let key = Name::from(key);
        let mut selector = Selector::default();
        if shape == Shape::OwnLabelsAndExpressions {
            selector.match_expressions.push(Requirement {
                key,
                operator: Operator::In,
                values: vec![value],
            });
        } else {
            selector.match_labels.insert(key, value);
        }
        selector
    };
    let created = CreationKey {
        seconds: n.into(),
        revision: 0,
        name: name("egress", n),
    };
    let namespaces = selector("stage", 0);
    let pods = selector("app", app);
    let rule = Rule {
        created,
        is_accepted: true,
        namespaces,
        pods,
        steering: Arc::default(),
    };
    selection.put_egress(&name("egress", n), vec![rule]);
}

fn put_namespace(selection: &mut Selection, n: u32, stage: u32) {
    selection.put_namespace(
        name("namespace", n),
        Labels::from([("stage".into(), name("stage", stage))]),
    );
}

/// The median time of 21 changes, each of which gives some Pods another Egress.
fn median(selection: &mut Selection, change: impl Fn(&mut Selection, u32)) -> Duration {
    let mut times = Vec::new();
    for n in 0..21 {
        let start = Instant::now();
        change(selection, n);
        assert!(!selection.take_changes().is_empty());
        selection.take_overlaps();
        times.push(start.elapsed());
    }
    times.sort_unstable();
    times[times.len() / 2]
}

fn resident_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
    kib.and_then(|kib| kib.trim().parse::<u64>().ok())
        .expect("as proc(5) says")
        / 1024
}

fn main() {
    // Nothing is freed, because a later shape would use that memory unseen.
    let mut kept = Vec::new();
    for shape in [
        Shape::SharedLabels,
        Shape::OwnLabels,
        Shape::OwnLabelsAndExpressions,
    ] {
        let before = resident_mib();
        let start = Instant::now();
        let mut selection = Selection::default();
        (0..EGRESSES).for_each(|n| put_egress(&mut selection, shape, n, n));
        (0..NAMESPACES).for_each(|n| put_namespace(&mut selection, n, 0));
        (0..PODS).for_each(|n| put_pod(&mut selection, shape, n, n % EGRESSES));
        let update = selection.take_changes();
        let whole = start.elapsed();
        let mib = resident_mib().saturating_sub(before);
        assert_eq!(
            update
                .iter()
                .filter_map(|(_, pod)| pod.as_ref()?.egress.as_ref())
                .count(),
            PODS as usize
        );
        let pod = median(&mut selection, |selection, n| {
            put_pod(selection, shape, n, n + 1);
        });
        let egress = median(&mut selection, |selection, n| {
            put_egress(selection, shape, n, n + EGRESSES / 2);
        });
        let namespace = median(&mut selection, |selection, n| {
            put_namespace(selection, n, 1);
        });
        println!(
            "{shape:?}: {mib} MiB; whole {whole:.1?}, one Pod {pod:.1?}, one Egress {egress:.1?}, one Namespace \
             {namespace:.1?}"
        );
        kept.push((selection, update));
    }
}
