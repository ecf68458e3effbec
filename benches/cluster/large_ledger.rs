//! A ledger of StatefulSets with 100 Pods each: the longest grant, and a replica's memory and
//! restart time.
//!
//! **The longest grant.** In a round, one client asks the leader for addresses, with a pause of 1
//! ms after each answer. Meanwhile each replica takes one snapshot. They do so one after another,
//! because they share this machine's cores and disk. The same round is then run on a new, empty
//! cluster, for just as long. The figure is the median of the rounds' longest grants, so one hiccup
//! of the machine decides nothing. The longest of all rounds is printed beside it.
//!
//! **Memory** is the leader's `VmRSS` and `VmHWM` after all rounds.
//!
//! **A restart** lasts from the start of a follower's process, after a SIGTERM, until it answers a
//! linearizable read.

use std::time::{Duration, Instant};

use holdfast_api::v1::command::Action;
use holdfast_api::v1::{
    GetSettingsRequest, Grant, Owner, Reference, Reserve, ReserveSpec, SnapshotRequest,
};
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::requests::{named, propose};
use holdfast_test_support::{binary, eventually_within};
use rustix::process::Signal;

use crate::load::{Asking, POOL, percentile};
use crate::replicas::Replicas;
use crate::rows::Rows;

/// The Pods of one StatefulSet.
const REPLICAS: u32 = 100;
const PATIENCE: Duration = Duration::from_mins(1);
/// The pause between two looks at a replica.
const LOOK: Duration = Duration::from_millis(20);
/// The client's pause after each answer.
const PAUSE: Duration = Duration::from_millis(1);
/// How long a round lasts, unless its snapshots take longer.
const ROUND: Duration = Duration::from_secs(3);
/// The load before a round, which is not measured.
const WARM_UP: Duration = Duration::from_millis(500);

/// Measures a ledger with this many thousands of Pods.
pub async fn measure(rows: &Rows, thousands: u32, rounds: u32) {
    let pods = format!("{thousands},000 Pods");
    let mut large = Replicas::start(&binary(), &[], false).await;
    let group = &mut large.group;
    fill(group, thousands * 1_000 / REPLICAS).await;

    let mut of_large = Vec::new();
    let mut of_empty = Vec::new();
    for round in 0..rounds {
        let (longest, lasted) = longest_grant(group, round, ROUND).await;
        of_large.push(longest.as_secs_f64() * 1e3);
        let empty = Replicas::start(&binary(), &[], false).await;
        of_empty.push(
            longest_grant(&empty.group, round, lasted)
                .await
                .0
                .as_secs_f64()
                * 1e3,
        );
    }
    let [[median, most], [empty_median, empty_most]] = [of_large, of_empty]
        .map(|longest| [50, 100].map(|percent| percentile(longest.clone(), percent)));
    rows.add(
        &format!("The longest grant at {pods} ÷ that in an empty ledger, snapshots included"),
        &format!(
            "{:.2} ({median:.1} ms ÷ {empty_median:.1} ms; the worst of {rounds} rounds: {most:.1} ms, {empty_most:.1} ms)",
            median / empty_median
        ),
    );

    let leader = group.leader().await;
    let [resident, peak] = ["VmRSS:", "VmHWM:"].map(|field| mebibytes(group.pid(leader), field));
    rows.add(
        &format!("Resident memory of a replica with {pods}"),
        &format!("{resident} MiB; {peak} MiB at its peak"),
    );

    let mut restarts = Vec::new();
    for _ in 0..rounds {
        restarts.push(restart_follower(group).await.as_secs_f64());
    }
    rows.add(
        &format!("Restart of a replica with {pods}, until it serves a linearizable read"),
        &format!("{:.1} s", percentile(restarts, 50)),
    );
}

async fn fill(group: &FaultCluster, sets: u32) {
    let client = group.client_of(group.leader().await).with_timeout(PATIENCE);
    for number in 0..sets {
        let answer = client
            .propose_repeatedly(propose(stateful_set(number)))
            .await
            .expect("a healthy cluster");
        assert_eq!(
            answer.results.into_iter().find_map(|result| result.refusal),
            None
        );
    }
    group.quiescent().await;
}

/// The commands that reserve the addresses of one StatefulSet and bind its Pods.
fn stateful_set(number: u32) -> impl Iterator<Item = Action> {
    let id = Reference {
        namespace: format!("tenant-{}", number % 100),
        ..named("StatefulSet", &format!("db-{number}"))
    };
    let spec = ReserveSpec {
        replicas: REPLICAS,
        pools: vec![POOL.to_owned()],
        contiguity: "preferred".to_owned(),
        when_scaled: "retain".to_owned(),
        when_deleted: "release".to_owned(),
        ..ReserveSpec::default()
    };
    let reserve = Action::Reserve(Reserve {
        id: Some(id.clone()),
        uid: uid(),
        spec: Some(spec),
    });
    let pods = (0..REPLICAS).map(move |ordinal| {
        let owner = Owner {
            namespace: id.namespace.clone(),
            name: format!("{}-{ordinal}", id.name),
            uid: uid(),
            stateful_set: Some(Reference {
                ordinal: Some(ordinal),
                ..id.clone()
            }),
            ..Owner::default()
        };
        Action::Grant(Grant {
            owner: Some(owner),
            pools: vec![POOL.to_owned()],
            ..Grant::default()
        })
    });
    std::iter::once(reserve).chain(pods)
}

/// As long as a UID of Kubernetes.
fn uid() -> String {
    format!("{:036x}", rand::random::<u128>())
}

/// Runs a round of at least this length. Returns its longest grant, and how long it lasted.
async fn longest_grant(group: &FaultCluster, round: u32, length: Duration) -> (Duration, Duration) {
    let client = group.client_of(group.leader().await);
    let warming = Asking::start(vec![client.clone()], 2 * round, PAUSE);
    tokio::time::sleep(WARM_UP).await;
    warming.stop().await;

    let asking = Asking::start(vec![client], 2 * round + 1, PAUSE);
    let began = Instant::now();
    for replica in 0..group.replicas.len() {
        let client = group.client_of(replica).with_timeout(PATIENCE);
        client
            .snapshot(SnapshotRequest {})
            .await
            .expect("the disk has room");
    }
    tokio::time::sleep_until((began + length).into()).await;
    let lasted = began.elapsed();
    (asking.stop().await, lasted)
}

/// Returns how long after its start the follower answers a linearizable read.
async fn restart_follower(group: &mut FaultCluster) -> Duration {
    let follower = (group.leader().await + 1) % 3;
    group.signal(follower, Signal::TERM);
    group.ended(follower).await;
    let began = Instant::now();
    group.start(follower);
    let client = group.client_of(follower).with_timeout(PATIENCE);
    let answers = async || {
        client
            .get_settings(GetSettingsRequest::default())
            .await
            .ok()
    };
    eventually_within(PATIENCE, LOOK, "it serves", answers).await;
    began.elapsed()
}

/// A field of `/proc/PID/status`.
fn mebibytes(process: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let kib = status.lines().find_map(|line| {
        line.strip_prefix(field)?
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    });
    kib.expect("Linux reports it") / 1_024
}
