//! Measures the time from creating an object until a watch shows what the ledger decided, over a
//! real Kubernetes API server.
//!
//! `cargo xtask bench bridge --runs 3`
//!
//! `--only takeover` and `--only mass` measure how long egress IPs wait beside many Pods. They are
//! in files of their own. `--binary FILE` before the name chooses another build to measure.
//!
//! etcd, kube-apiserver, kube-controller-manager (which makes the Pods), three replicas and this
//! program share the machine. Objects are created one after the other. A time begins with the call
//! that creates an object and ends with the event of this program's own watch. `--steps` also says
//! where the time of a StatefulSet goes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use futures::StreamExt;
use holdfast_api::Client;
use holdfast_api::v1::{StatusRequest, WatchRequest};
use holdfast_e2e::harness::{
    Api, Harness, Kind, egress, external_pool, name_of, node, pool, range, ready, set,
};
use kube::core::DynamicObject;
use kube::runtime::watcher::{self, Event, watcher};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinHandle;

mod mass;
mod stub_pods;
mod takeover;

/// How long to wait for an event. Only a failing run waits this long.
const PATIENCE: Duration = Duration::from_mins(3);
/// The pause between two looks at something that no event announces.
const PAUSE: Duration = Duration::from_millis(200);
/// Replicas of each StatefulSet.
const REPLICAS: u32 = 5;

#[derive(Parser)]
#[command(
    about = "How long until a watch shows what the ledger decided, over a real Kubernetes API server"
)]
struct Options {
    /// Runs of each measure; medians are printed.
    #[arg(long, default_value_t = 1)]
    runs: usize,
    /// StatefulSets of five in a run.
    #[arg(long, value_delimiter = ',', default_value = "1,100,300")]
    sets: Vec<usize>,
    /// Egresses in a run.
    #[arg(long, value_delimiter = ',', default_value = "200,1000")]
    egresses: Vec<usize>,
    /// Also watch the ledger, and print the steps between the creation of a StatefulSet and its
    /// status.
    #[arg(long)]
    steps: bool,
    /// Measure only this, once.
    #[arg(long)]
    only: Option<Only>,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

/// What is measured only if it is asked for.
#[derive(Clone, Copy, ValueEnum)]
enum Only {
    /// From the election of a leader to its first Egress, beside 100,000 Pods.
    Takeover,
    /// Decisions about Egresses while StatefulSets of 10,000 shrink to 0 and 1,000 others are
    /// deleted.
    Mass,
}

/// The times of one run, in milliseconds.
#[derive(Clone, Copy)]
struct Run {
    /// From the first create to the last event.
    whole: f64,
    /// From the last create to the last event; 0 if the event came first.
    after: f64,
    /// The median wait of an object.
    p50: f64,
}

#[tokio::main]
async fn main() {
    let options = Options::parse();
    match options.only {
        Some(Only::Takeover) => return takeover::measure().await,
        Some(Only::Mass) => return mass::measure().await,
        None => {}
    }
    println!(
        "{:<52} {:>10} {:>16} {:>10}",
        "", "whole, ms", "after last, ms", "p50, ms"
    );
    for &count in &options.sets {
        let mut runs = Vec::new();
        for _ in 0..options.runs {
            runs.push(reservations(count, options.steps).await);
        }
        print(
            &format!("{count} StatefulSets of {REPLICAS}, to IPPool.status"),
            &runs,
        );
    }
    for &count in &options.egresses {
        let mut runs = Vec::new();
        for _ in 0..options.runs {
            runs.push(addresses(count).await);
        }
        print(&format!("{count} Egresses, to spec.egressIP"), &runs);
    }
    let mut lost = Vec::new();
    for _ in 0..options.runs {
        lost.push(failover().await);
    }
    print("a Node lost: 1,000 Egresses on 10 Nodes of 120", &lost);
}

fn print(what: &str, runs: &[Run]) {
    let median = |of: fn(&Run) -> f64| {
        let mut values: Vec<f64> = runs.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    println!(
        "{what:<52} {:>10.0} {:>16.0} {:>10.0}",
        median(|it| it.whole),
        median(|it| it.after),
        median(|it| it.p50)
    );
}

async fn harness() -> Harness {
    let harness = Harness::start().await;
    // The adoption at the first start is not measured.
    assert!(
        within(PATIENCE, async || is_working(&harness).await).await,
        "the bridge does not begin to work"
    );
    harness
}

/// Whether a condition comes to hold within this time.
async fn within(limit: Duration, holds: impl AsyncFn() -> bool) -> bool {
    let waiting = async {
        while !holds().await {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::time::timeout(limit, waiting).await.is_ok()
}

/// Whether the bridge of a running replica has compared all objects with the ledger.
async fn is_working(harness: &Harness) -> bool {
    for (endpoint, _) in harness
        .group
        .endpoints
        .iter()
        .zip(&harness.group.replicas)
        .filter(|(_, it)| it.is_some())
    {
        let status = Client::new([endpoint])
            .expect("an endpoint")
            .status(StatusRequest {})
            .await;
        if status.is_ok_and(|status| {
            status
                .kubernetes
                .is_some_and(|bridge| bridge.phase == "working")
        }) {
            return true;
        }
    }
    false
}

/// Waits until the bridge has bound a new Pod, and so has seen all earlier ones. A slow bridge does
/// not end the run.
async fn catch_up(harness: &Harness) {
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "last",
                &[range("10.65.0.10", "10.65.0.10")],
                "10.65.0.1",
                24,
            ),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set("default", "last", 1, "last"))
        .await;
    let pools = harness.api.of(Kind::IpPool, "");
    let is_bound = async || {
        pools
            .get("last")
            .await
            .is_ok_and(|it| it.data["status"]["ipAddresses"][0]["phase"] == "Allocated")
    };
    if !within(PATIENCE, is_bound).await {
        println!(
            "(The bridge had not seen all Pods after {PATIENCE:?}. The measurement begins anyway.)"
        );
    }
}

/// Waits until so many Egresses show a Node. Returns the Node of each by its name.
async fn placements(harness: &Harness, count: usize) -> BTreeMap<String, String> {
    let placement = |egress: &Value| {
        let node = egress["status"]["egressNode"]
            .as_str()
            .filter(|node| !node.is_empty())?;
        Some((name_of(egress).to_owned(), node.to_owned()))
    };
    let shown = async || {
        harness
            .api
            .list(Kind::Egress)
            .await
            .iter()
            .filter_map(placement)
            .collect::<BTreeMap<_, _>>()
    };
    assert!(
        within(PATIENCE, async || shown().await.len() == count).await,
        "not all Egresses are placed"
    );
    shown().await
}

/// Objects of a kind as a watch shows them, each with the time of its event.
fn seen(api: &Api, kind: Kind) -> (UnboundedReceiver<(Instant, Value)>, JoinHandle<()>) {
    let objects = api.of(kind, "");
    let (tell, told) = unbounded_channel();
    let task = tokio::spawn(async move {
        let mut events = pin!(watcher(objects, watcher::Config::default()));
        while let Some(event) = events.next().await {
            if let Ok(Event::Apply(object) | Event::InitApply(object)) = event {
                let object: DynamicObject = object;
                let mut value = object.data;
                value["name"] = object.metadata.name.unwrap_or_default().into();
                if tell.send((Instant::now(), value)).is_err() {
                    return;
                }
            }
        }
    });
    (told, task)
}

/// When a watch first showed each of `count` objects as `done`.
async fn all(
    told: &mut UnboundedReceiver<(Instant, Value)>,
    count: usize,
    done: impl Fn(&Value) -> Vec<String>,
) -> BTreeMap<String, Instant> {
    let mut first = BTreeMap::new();
    while first.len() < count {
        let next = tokio::time::timeout(PATIENCE, told.recv()).await;
        let (at, object) = next
            .unwrap_or_else(|_| panic!("{} of {count} were seen", first.len()))
            .expect("the watch goes on");
        for name in done(&object) {
            first.entry(name).or_insert(at);
        }
    }
    first
}

fn run(
    created: &BTreeMap<String, Instant>,
    last_created: Instant,
    seen: &BTreeMap<String, Instant>,
) -> Run {
    let millis = |duration: Duration| duration.as_secs_f64() * 1e3;
    let first = *created.values().min().expect("something was created");
    let last = *seen.values().max().expect("something was seen");
    let mut waits: Vec<f64> = created
        .iter()
        .map(|(name, at)| millis(seen[name].saturating_duration_since(*at)))
        .collect();
    waits.sort_by(f64::total_cmp);
    Run {
        whole: millis(last - first),
        after: millis(last.saturating_duration_since(last_created)),
        p50: waits[waits.len() / 2],
    }
}

/// When a watch of the ledger first showed an address of each of `count` StatefulSets.
async fn reserved(client: Client, count: usize) -> BTreeMap<String, Instant> {
    let mut watch = client.watch(WatchRequest {
        after_revision: Some(0),
        ..WatchRequest::default()
    });
    let mut first = BTreeMap::new();
    while first.len() < count {
        let changes = watch.next().await.expect("the group is whole").changes;
        for holder in changes.into_iter().filter_map(|change| change.holder) {
            first.entry(holder.name).or_insert_with(Instant::now);
        }
    }
    first
}

/// Prints the times of the StatefulSet whose wait is the median.
fn print_steps(
    created: &BTreeMap<String, Instant>,
    steps: [(&str, &BTreeMap<String, Instant>); 3],
) {
    let mut names: Vec<&String> = created.keys().collect();
    names.sort_by_key(|name| steps[2].1[*name] - created[*name]);
    let name = names[names.len() / 2];
    let steps = steps.map(|(what, times)| {
        format!(
            "{what} after {} ms",
            (times[name] - created[name]).as_millis()
        )
    });
    println!("  {name}: {}", steps.join(", "));
}

/// Prints how long the API server took over the writes of a pool's status, by its own record of
/// requests.
fn print_writes(requests: &[Value]) {
    let time =
        |request: &Value, field: &str| request[field].as_str()?.parse::<jiff::Timestamp>().ok();
    let took = |it: &Value| {
        Some(time(it, "stageTimestamp")?.duration_since(time(it, "requestReceivedTimestamp")?))
    };
    let writes = requests
        .iter()
        .filter(|it| it["verb"] == "update" && it["objectRef"]["resource"] == "ippools");
    let millis: Vec<i128> = writes
        .filter_map(took)
        .map(|took| took.as_millis())
        .collect();
    println!(
        "  the API server took {} ms over the writes of the status: {millis:?}",
        millis.iter().sum::<i128>()
    );
}

async fn reservations(count: usize, steps: bool) -> Run {
    let harness = harness().await;
    let namespace = harness.namespace("bench").await;
    let (mut told, watching) = seen(&harness.api, Kind::IpPool);

    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "bench",
                &[range("10.64.0.10", "10.64.31.250")],
                "10.64.0.1",
                19,
            ),
        )
        .await;

    let in_force =
        |it: Option<&Value>| it.is_some_and(|it| it["status"]["usage"]["total"].as_u64() > Some(0));
    harness
        .api
        .until(Kind::IpPool, "", "bench", "its addresses", in_force)
        .await;

    // The API server takes longer for its first StatefulSet, so this one is not measured.
    harness
        .api
        .create(Kind::StatefulSet, &set(&namespace, "warm-up", 1, ""))
        .await;

    // The bridge leaves time between two writes of a pool's status. After this pause, the next
    // write goes at once.
    tokio::time::sleep(Duration::from_millis(500)).await;

    // A StatefulSet counts once the status has the addresses of all its replicas.
    let whole = |pool: &Value| {
        let mut held = BTreeMap::<String, u32>::new();
        for entry in pool["status"]["ipAddresses"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let name = entry["owner"]["statefulSet"]["name"]
                .as_str()
                .unwrap_or_default();
            *held.entry(name.to_owned()).or_default() += 1;
        }
        held.into_iter()
            .filter(|(_, held)| *held == REPLICAS)
            .map(|(name, _)| name)
            .collect()
    };
    let watching_all = tokio::spawn(async move { all(&mut told, count, whole).await });

    let ledger = Client::new(&harness.group.endpoints).expect("there are endpoints");
    let reserving = steps.then(|| tokio::spawn(reserved(ledger, count)));

    let mut created = BTreeMap::new();
    let mut answered = BTreeMap::new();
    for at in 0..count {
        let name = format!("set-{at:04}");
        created.insert(name.clone(), Instant::now());
        harness
            .api
            .create(
                Kind::StatefulSet,
                &set(&namespace, &name, REPLICAS, "bench"),
            )
            .await;
        answered.insert(name, Instant::now());
    }
    let last_created = Instant::now();

    let seen = watching_all.await.expect("all are seen");
    if let Some(reserving) = reserving {
        let reserved = tokio::time::timeout(PATIENCE, reserving)
            .await
            .expect("all are reserved")
            .expect("it ends");
        print_steps(
            &created,
            [
                ("created", &answered),
                ("in the ledger", &reserved),
                ("in the status", &seen),
            ],
        );
        print_writes(&harness.asked());
    }

    watching.abort();
    run(&created, last_created, &seen)
}

async fn create_egresses(harness: &Harness, count: usize) -> (BTreeMap<String, Instant>, Instant) {
    let mut created = BTreeMap::new();
    for at in 0..count {
        let name = format!("egress-{at:04}");
        created.insert(name.clone(), Instant::now());
        harness
            .api
            .create(
                Kind::Egress,
                &egress(&name, &json!({"externalIPPool": "bench"})),
            )
            .await;
    }
    (created, Instant::now())
}

async fn addresses(count: usize) -> Run {
    let harness = harness().await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("bench", &[range("10.96.0.1", "10.96.15.250")]),
        )
        .await;
    let (mut told, watching) = seen(&harness.api, Kind::Egress);
    let has_address = |egress: &Value| {
        let name = egress["name"].as_str().unwrap_or_default().to_owned();
        egress["spec"]["egressIP"]
            .as_str()
            .map(|_| name)
            .into_iter()
            .collect()
    };
    let watching_all = tokio::spawn(async move { all(&mut told, count, has_address).await });
    let (created, last_created) = create_egresses(&harness, count).await;
    let seen = watching_all.await.expect("all are seen");
    watching.abort();
    run(&created, last_created, &seen)
}

async fn failover() -> Run {
    const EGRESSES: usize = 1_000;

    let harness = harness().await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("bench", &[range("10.96.0.1", "10.96.15.250")]),
        )
        .await;

    // At 120 each, nine Nodes still have room for all Egresses.
    for at in 0..10 {
        let mut node = node(&format!("node-{at}"));
        node["metadata"]["annotations"] = json!({"node.antrea.io/max-egress-ips": "120"});
        harness.api.create(Kind::Node, &node).await;
    }

    let (mut told, watching) = seen(&harness.api, Kind::Egress);
    create_egresses(&harness, EGRESSES).await;
    let node_of = |egress: &Value| {
        egress["status"]["egressNode"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let placed = |egress: &Value| {
        let name = egress["name"].as_str().unwrap_or_default().to_owned();
        if node_of(egress).is_empty() {
            vec![]
        } else {
            vec![name]
        }
    };
    all(&mut told, EGRESSES, placed).await;

    let carried: Vec<String> = harness
        .api
        .list(Kind::Egress)
        .await
        .iter()
        .filter(|egress| egress["status"]["egressNode"] == "node-3")
        .map(|egress| {
            egress["metadata"]["name"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        })
        .collect();

    // Watch events from before the failure must not count as moves.
    while told.try_recv().is_ok() {}

    let lost = Instant::now();
    let status = json!({"status": {"conditions": [ready("False")]}});
    harness
        .api
        .patch_status(Kind::Node, "", "node-3", "bench", &status)
        .await;

    let elsewhere = |egress: &Value| {
        let name = egress["name"].as_str().unwrap_or_default().to_owned();
        let node = node_of(egress);
        if node.is_empty() || node == "node-3" || !carried.contains(&name) {
            vec![]
        } else {
            vec![name]
        }
    };
    let seen = all(&mut told, carried.len(), elsewhere).await;
    watching.abort();

    // Every move is timed from the failure of the Node.
    let created = carried.iter().map(|name| (name.clone(), lost)).collect();
    run(&created, lost, &seen)
}
