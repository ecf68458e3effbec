//! Generated power cuts and shutdowns, with the README's Helm values and with the default timers of
//! Kubernetes and of Holdfast.
//!
//! A seed chooses the order in which the control plane, DNS and the Nodes stop and return, whether
//! each Node's stop is orderly, and a Node that may stay off. Each IP whose Node has returned must
//! answer soon after its Pod runs, its agent runs and a leader has listed the Pods.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::lab::wait::until_within;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_e2e::manual::Page;
use holdfast_test_support::{ROOT, run, seed, soak};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::kind::KindReader;

pub const CASES: &[Case<Site>] = &[case!(the_ips_return_with_their_pods)];

const PROMISE: SignedDuration = SignedDuration::from_secs(10);
/// Enough for the backoff of Kubernetes' own watches, and less than the time after which it evicts.
const PATIENCE: Duration = Duration::from_mins(3);
const EGRESS_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 200, 39);

pub struct Site(KindReader);

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        std::fs::write(directory.join("default-timers"), "").expect("writes");
        let kind = KindReader::start(directory);
        let cluster = &kind.0.cluster;

        let steps = Page::read("README.md").section("Try it in kind").steps;
        let install = steps
            .iter()
            .find(|step| step.command.starts_with("helm install"));
        let install = &install.expect("the README has one").command;
        let script = format!(
            "{install}; kubectl apply -f deploy/example-floating.yaml
             kubectl rollout status statefulset/db --timeout=3m"
        );
        cluster.shell(Path::new(ROOT), &script).expect(0);

        cluster.apply(&[json!({
            "apiVersion": "crd.antrea.io/v1beta1",
            "kind": "Egress",
            "metadata": {"name": "billing"},
            "spec": {
                "appliedTo": {"podSelector": {"matchLabels": {"app": "billing"}}},
                "externalIPPool": "lan",
                "egressIP": EGRESS_IP,
            },
        })]);
        Site(kind)
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Part {
    ControlPlane,
    Dns,
    Node(usize),
}

/// An outage. Each stop says whether it is orderly, and each return how many seconds follow it.
#[derive(Debug)]
struct Outage {
    stops: Vec<(Part, bool)>,
    returns: Vec<(Part, u64)>,
    stays_off: Vec<Part>,
}

impl Outage {
    fn choose_reset(random: &mut StdRng) -> Outage {
        let node = Part::Node(*NODES.choose(random).expect("there are some"));
        Outage {
            stops: vec![(node, random.random())],
            returns: vec![(node, 0)],
            stays_off: Vec::new(),
        }
    }

    fn choose_blackout(random: &mut StdRng) -> Outage {
        let mut parts = vec![Part::ControlPlane, Part::Dns];
        parts.extend(NODES.map(Part::Node));
        parts.shuffle(random);
        let stops = parts
            .iter()
            .map(|part| (*part, random.random_ratio(2, 3)))
            .collect();

        // That Node may be the one with the DNS Pod.
        let mut stays_off = Vec::new();
        if random.random() {
            stays_off.extend(NODES.choose(random).copied().map(Part::Node));
            stays_off.extend(random.random_ratio(2, 3).then_some(Part::Dns));
        }

        parts.retain(|part| !stays_off.contains(part));
        parts.shuffle(random);
        let returns = parts
            .into_iter()
            .map(|part| (part, random.random_range(0..8)));
        Outage {
            stops,
            returns: returns.collect(),
            stays_off,
        }
    }
}

/// `HOLDFAST_OUTAGES` sets the number of seeds.
///
/// Failure mode: "A Node reboots, or all Nodes lose power".
fn the_ips_return_with_their_pods(Site(KindReader(reader)): &mut Site) {
    let count = match std::env::var("HOLDFAST_OUTAGES") {
        Ok(count) => count.parse().expect("HOLDFAST_OUTAGES is a number"),
        Err(_) if soak() => 12,
        Err(_) => 2,
    };

    let first = seed();
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        let random = &mut StdRng::seed_from_u64(seed);
        for outage in [
            Outage::choose_blackout(random),
            Outage::choose_reset(random),
        ] {
            println!("seed {seed}: {outage:?}");
            run_outage(&mut reader.cluster, &outage);
        }
    }
}

fn run_outage(cluster: &mut Cluster, outage: &Outage) {
    await_health(cluster);
    let nodes = [0, 1, 2].map(|ordinal| find_node(cluster, ordinal));
    for &(part, is_orderly) in &outage.stops {
        match part {
            Part::ControlPlane => cluster.stop_api_server(),
            Part::Dns => cluster.set_dns_power(false),
            Part::Node(number) if is_orderly => cluster.shut_down(number),
            Part::Node(number) => cluster.cut_power(number),
        }
    }

    // The egress IP may have to wait for the lease of a Node that stays off.
    let has_returned = |node: usize| {
        outage
            .returns
            .iter()
            .any(|(part, _)| *part == Part::Node(node))
    };
    let ordinals: Vec<u8> = (0..3)
        .filter(|ordinal| has_returned(nodes[usize::from(*ordinal)]))
        .collect();
    let mut awaited: Vec<Ipv4Addr> = ordinals.iter().copied().map(floating_ip).collect();
    let has_egress_ip = NODES.into_iter().all(has_returned);
    awaited.extend(has_egress_ip.then_some(EGRESS_IP));

    let began = Timestamp::now();
    let answered = record_first_answers(&awaited, || {
        for &(part, pause) in &outage.returns {
            start_part(cluster, part);
            std::thread::sleep(Duration::from_secs(pause));
        }
    });

    let listed = find_first_listing(cluster, began).unwrap_or(began);
    let agent_start = |node| {
        let selector = format!(
            "-n holdfast --field-selector spec.nodeName=node{node} -l app.kubernetes.io/name=holdfast-agent"
        );
        await_start(cluster, &selector, began)
    };
    let mut due: Vec<(Ipv4Addr, Timestamp)> = Vec::new();
    for ordinal in ordinals {
        let pod = await_start(
            cluster,
            &format!("--field-selector metadata.name=db-{ordinal}"),
            began,
        );
        due.push((
            floating_ip(ordinal),
            pod.max(agent_start(nodes[usize::from(ordinal)])),
        ));
    }
    if has_egress_ip {
        due.extend(
            NODES
                .map(agent_start)
                .into_iter()
                .max()
                .map(|last| (EGRESS_IP, last)),
        );
    }

    for (ip, running) in due {
        let late = answered[&ip].duration_since(running.max(listed));
        println!(
            "  {ip} answers {:.1} s after the power, and {:.1} s after its Pod, its agent and the leader's list",
            answered[&ip].duration_since(began).as_secs_f64(),
            late.as_secs_f64()
        );
        assert!(late <= PROMISE, "{ip} is late");
    }
    for part in &outage.stays_off {
        start_part(cluster, *part);
    }
}

fn start_part(cluster: &mut Cluster, part: Part) {
    match part {
        Part::ControlPlane => {
            cluster.start_api_server();
            cluster.restart_manager();
        }
        Part::Dns => cluster.set_dns_power(true),
        Part::Node(number) => cluster.power_on(number),
    }
}

fn floating_ip(ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::new(172, 18, 200, 10 + ordinal)
}

fn does_answer(ip: Ipv4Addr) -> bool {
    if ip == EGRESS_IP {
        let args = ["-c", "1", "-w", "1", "-I", "lan", &ip.to_string()];
        return run(Command::new("arping").args(args)).code == 0;
    }
    TcpStream::connect_timeout(&(ip, 80).into(), Duration::from_millis(300)).is_ok()
}

/// Asks the IPs from the start of `restore` until each has answered.
fn record_first_answers(ips: &[Ipv4Addr], restore: impl FnOnce()) -> BTreeMap<Ipv4Addr, Timestamp> {
    let answered = Mutex::new(BTreeMap::new());
    let has_given_up = AtomicBool::new(false);
    let ask = |ip| {
        while !has_given_up.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(100));
            if does_answer(ip) {
                answered.lock().insert(ip, Timestamp::now());
                return;
            }
        }
    };

    let wait = std::panic::AssertUnwindSafe(|| {
        restore();
        until_within(
            PATIENCE,
            "every IP answers",
            || answered.lock().clone(),
            |all| all.len() == ips.len(),
        )
    });
    let outcome = std::thread::scope(|scope| {
        for ip in ips {
            scope.spawn(|| ask(*ip));
        }
        let outcome = std::panic::catch_unwind(wait);
        has_given_up.store(true, Ordering::Relaxed);
        outcome
    });
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn await_health(cluster: &Cluster) {
    let script = "kubectl wait --for=condition=Ready --timeout=5s nodes --all
        kubectl wait --for=condition=Ready --timeout=5s pods -l app=db
        kubectl -n holdfast rollout status statefulset/holdfast --timeout=5s
        kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout=5s
        kubectl wait --for=condition=Ready --timeout=5s egress/billing";
    let look = || {
        let silent = (0..3)
            .map(floating_ip)
            .chain([EGRESS_IP])
            .find(|ip| !does_answer(*ip));
        (silent, cluster.shell(Path::new(ROOT), script).code)
    };
    until_within(PATIENCE, "all is healthy", look, |state| {
        *state == (None, 0)
    });
}

fn find_node(cluster: &Cluster, ordinal: u8) -> usize {
    let name = cluster.kube(&format!(
        "get pod db-{ordinal} --output=jsonpath={{.spec.nodeName}}"
    ));
    name.trim_start_matches("node")
        .parse()
        .expect("a Node's number")
}

/// When the container of the one selected Pod has started, rounded down to a second.
fn await_start(cluster: &Cluster, selector: &str, after: Timestamp) -> Timestamp {
    let path = "{.items[0].status.containerStatuses[0].state.running.startedAt}";
    let look = || {
        let started = cluster.kube(&format!("get pods {selector} --output=jsonpath={path}"));
        started.parse::<Timestamp>().ok().filter(|at| *at >= after)
    };
    until_within(
        PATIENCE,
        "the kubelet reports the start",
        look,
        Option::is_some,
    )
    .expect("it has")
}

/// When a leader has first listed the Pods after this time, by the replicas' logs. It keeps those and
/// the agents' logs, because the disks are removed.
fn find_first_listing(cluster: &Cluster, after: Timestamp) -> Option<Timestamp> {
    let script = r#"grep '' node*/disk/log/pods/holdfast_*/*/*.log | sed 's|/[^:]*:| |' | sort -k 2 > holdfast.log
        grep '"message":"listed","kind":"Pod"' holdfast.log"#;
    let lines = cluster.shell(&cluster.directory, script).expect(0).out;

    let times = lines.lines().map(|line| {
        let record: Value =
            serde_json::from_str(&line[line.find('{').expect("JSON")..]).expect("JSON");
        record["timestamp"]
            .as_str()
            .expect("text")
            .parse()
            .expect("a time")
    });
    times.filter(|at| *at >= after).min()
}
