//! An IP serves only its own Pod, whatever starts, ends or fails. An outside host is the judge.

mod site;

use std::time::Duration;

use holdfast_e2e::case;
use holdfast_e2e::cluster::talkers::{Role, Talker, build_hook};
use holdfast_e2e::lan::Case;
use holdfast_test_support::{seed, soak};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::json;

use self::site::{KINDS, NODES, Site};

pub const CASES: &[Case<Site>] = &[
    case!(random_outages_give_no_pod_another_source),
    case!(the_controller_and_the_dns_start_anew_together),
];

/// These need a controller that keeps its leader, because new Pods wait during an election. Beside a
/// second cluster, the replicas may lack the CPU time for that.
pub const TIMED: &[Case<Site>] = &[case!(new_pods_have_the_outside_at_once)];

/// How long the new Pods send before an outage ends.
const DWELL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outage {
    Controller,
    ApiServer,
    Agent(u8),
    Node(u8),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Replace,
    ReplaceByForce,
    NewSandbox,
}

/// Each seed has each kind of outage once. `HOLDFAST_HISTORIES` sets the number of seeds.
fn random_outages_give_no_pod_another_source(site: &mut Site) {
    let count = match std::env::var("HOLDFAST_HISTORIES") {
        Ok(count) => count.parse().expect("HOLDFAST_HISTORIES is a number"),
        Err(_) if soak() => 10,
        Err(_) => 2,
    };

    let first = seed();
    for seed in (0..count).map(|offset| first.wrapping_add(offset)) {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut choose_node = || *NODES.choose(random).expect("there are some");
        let mut outages = [
            Outage::Controller,
            Outage::ApiServer,
            Outage::Agent(choose_node()),
            Outage::Node(choose_node()),
        ];
        outages.shuffle(random);

        for outage in outages {
            println!("seed {seed}: {outage:?}");
            run_outage(site, outage, random);
            site.settle();
        }
    }
    println!(
        "{} datagrams left before a boot's first agent",
        site.judge.count_excused()
    );
}

fn run_outage(site: &mut Site, outage: Outage, random: &mut StdRng) {
    match outage {
        Outage::Controller => site.signal(&NODES, "STOP", "holdfast serve"),
        // The kubelets learn of the new Pods, but can start them only when the API server is gone.
        Outage::ApiServer => site.signal(&NODES, "STOP", "containerd "),
        Outage::Agent(node) => site.signal(&[node], "STOP", "holdfast agent"),
        Outage::Node(node) => site.cluster.cut_power(node.into()),
    }

    let mut slots: Vec<usize> = (0..site.talkers.len()).collect();
    slots.shuffle(random);
    let starts: Vec<_> = slots[..6]
        .iter()
        .filter_map(|slot| change_pod(site, *slot, outage, random))
        .collect();

    if outage == Outage::ApiServer {
        site.cluster.stop_api_server();
        site.signal(&NODES, "CONT", "containerd ");
    }
    for (talker, _) in starts.iter().filter(|(_, count)| *count > 1) {
        site.kill_sandbox(talker);
    }
    for (talker, count) in &starts {
        site.judge.await_start(talker, *count);
    }

    if outage == Outage::Controller {
        let is_unselectable =
            |talker: &Talker| talker.role == Role::Stranger && talker.namespace == "other";
        let strangers: Vec<_> = site
            .talkers
            .iter()
            .filter(|it| is_unselectable(it))
            .cloned()
            .collect();
        site.judge.await_traffic(&strangers);
    }
    std::thread::sleep(DWELL);

    match outage {
        Outage::Controller => site.signal(&NODES, "CONT", "holdfast serve"),
        Outage::ApiServer => site.cluster.start_api_server(),
        Outage::Agent(node) => site.signal(&[node], "KILL", "holdfast agent"),
        Outage::Node(node) => drop(site.judge.boot(&mut site.cluster, node)),
    }
}

/// Returns the Pod that will start during the outage, and which of its starts that is. For a further
/// one, the caller kills its sandbox.
fn change_pod(
    site: &mut Site,
    slot: usize,
    outage: Outage,
    random: &mut StdRng,
) -> Option<(Talker, usize)> {
    let old = site.talkers[slot].clone();
    let has_power = outage != Outage::Node(old.node);
    let changes = [Change::Replace, Change::ReplaceByForce, Change::NewSandbox];
    let change = if has_power {
        *changes.choose(random).expect("there are some")
    } else {
        Change::ReplaceByForce
    };

    if change == Change::NewSandbox {
        println!("  a new sandbox for {} on node{}", old.name, old.node);
        let count = site.judge.count(&old, "started");
        return Some((old, count + 1));
    }

    let (new, pod) = site.plan(old.node, *KINDS.choose(random).expect("there are some"));
    println!(
        "  {change:?} {} with {} on node{}",
        old.name, new.name, old.node
    );
    site.delete(
        &old,
        match change {
            Change::ReplaceByForce => "--force",
            _ if outage == Outage::ApiServer => "--wait=false",
            _ => "--wait=true",
        },
    );
    site.cluster.apply(&[pod]);

    site.talkers[slot] = new.clone();
    has_power.then_some((new, 1))
}

fn new_pods_have_the_outside_at_once(site: &mut Site) {
    let mut delays = Vec::new();
    let mut waited = Vec::new();

    // One Pod of each Node is replaced at a time.
    for round in 0..34 {
        let slots = [0, 3, 6].map(|first| first + round % 3);
        for slot in slots {
            site.delete(&site.talkers[slot], "--wait=false");
        }

        let mut pods = Vec::new();
        for slot in slots {
            let old = site.talkers[slot].clone();
            site.delete(&old, "--ignore-not-found");
            let (new, mut pod) = site.plan(old.node, KINDS[(round + slot) % KINDS.len()]);
            if round % 2 == 1 {
                pod["spec"]["containers"][0]["lifecycle"] = build_hook();
            }
            site.talkers[slot] = new;
            pods.push(pod);
        }
        site.cluster.apply(&pods);

        let new = slots.map(|slot| site.talkers[slot].clone());
        site.judge.await_traffic(&new);
        for talker in new {
            site.cluster.kube(&format!(
                "wait pod/{} --namespace={} --for=condition=Ready",
                talker.name, talker.namespace
            ));
            assert_eq!(
                site.judge.count(&talker, "started"),
                1,
                "the hook of {talker:?} has failed"
            );

            let delay = site.judge.find_delay(&talker);
            delays.extend(delay);
            if site.judge.count(&talker, "connected") == 0 {
                waited.push((talker.name, delay));
            }
        }
    }

    site.settle();
    let longest = delays.iter().max().expect("there are some");
    println!(
        "of {} Pods, {waited:?} lost their first SYN, and the last was heard after {longest:?}",
        delays.len()
    );
    assert!(*longest < Duration::from_secs(10));
    assert!(waited.len() * 100 <= delays.len());
}

/// This Egress could select any Pod, so that no Node can tell from a Namespace that it does not.
fn the_controller_and_the_dns_start_anew_together(site: &mut Site) {
    let spec = json!({"appliedTo": {"podSelector": {"matchLabels": {"app": "nobody"}}}, "externalIPPool": "four", "egressIP": "10.88.200.254"});
    site.cluster.apply(&[json!({"apiVersion": "crd.antrea.io/v1beta1", "kind": "Egress", "metadata": {"name": "any"}, "spec": spec})]);
    site.cluster
        .kube("wait egress/any --for=condition=IPAssigned --timeout=1m");

    site.shell(
        "kubectl -n holdfast scale statefulset/holdfast --replicas=0
        kubectl -n holdfast wait --for=delete pod/holdfast-{0,1,2} --timeout=3m
        kubectl -n kube-system delete pods --selector=k8s-app=kube-dns
        kubectl -n holdfast delete pods --selector=app.kubernetes.io/name=holdfast-agent
        kubectl -n holdfast scale statefulset/holdfast --replicas=3",
    );
    site.settle();
    site.cluster.kube("delete egress/any");
}
