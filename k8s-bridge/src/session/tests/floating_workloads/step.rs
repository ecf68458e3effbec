//! The steps of a history, and their random choice. Any step may follow any other, so a history
//! can be shortened by leaving steps out.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::node::NODE_COUNT;
use super::pool::PoolState;
use super::pool::Subnet::{self, Dmz, Lan, Six};
use super::template::Image;
use super::workload::{App, Strategy};

pub const REPLICAS_MAX: u8 = 3;

const POOL_LISTS: [&[Subnet]; 9] = [
    &[],
    &[],
    &[Lan],
    &[Dmz],
    &[Dmz],
    &[Lan, Dmz],
    &[Lan, Six],
    &[Dmz, Six],
    &[Six],
];

/// Time passes only in `Wait` and `Settle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Creates a workload that names the pool `lan`.
    Create(App),
    Change(App, Change),
    EditPool(Subnet, PoolState),
    /// One commit replaces a pool with one of another name, and names that in all templates.
    RenamePool(Subnet),
    KillNode(usize),
    KillAgent(usize),
    /// Starts the Node and its agent, unless they run.
    Revive(usize),
    /// The watch of this resource falls some seconds behind.
    StallWatch(&'static str),
    /// No replica leads for so many seconds.
    ChangeLeader(u32),
    SaveSnapshot,
    /// Restores the saved snapshot, or else a new one.
    Restore,
    LoseLedger,
    /// Only as the first step. It makes the ledger and the Pods that 0.5.0 leaves to an upgrade.
    BeginAtVersion5,
    Upgrade,
    UseReuseLast,
    Wait(u32),
    Settle,
}

/// A number of a Pod counts in the order of ordinals, Nodes or age, and wraps around.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Names these pools in the template, and no fixed IPs.
    NamePools(&'static [Subnet]),
    /// Fixes IPs of the first pool, from this offset in a range that is the workload's own.
    FixIps(u8),
    SetImage(Image),
    SelectNode(Option<usize>),
    ListGate,
    Restart,
    Undo,
    SetStrategy(Strategy),
    Scale(u8),
    Evict(usize),
    ForceDelete(usize),
    /// The kubelet evicts it for lack of memory.
    Fail(usize),
    /// Deletes each Pod that differs from the template.
    EvictOutdated,
    AnnotatePod(usize, &'static [Subnet]),
}

pub fn generate_steps(seed: u64) -> Vec<Step> {
    use App::{Bare, Db, Dns, Kafka, Ldap, Sip, Web};
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut steps = Vec::new();

    let is_upgraded = rng.random_ratio(1, 5);
    steps.extend(is_upgraded.then_some(Step::BeginAtVersion5));
    steps.extend(rng.random_bool(0.5).then_some(Step::UseReuseLast));

    // With few workloads, several changes meet in one rollout.
    let apps: Vec<App> = (0..rng.random_range(1..=3))
        .map(|_| {
            pick(
                rng,
                &[Db, Db, Db, Kafka, Kafka, Web, Ldap, Ldap, Dns, Sip, Bare],
            )
        })
        .collect();
    for app in &apps {
        steps.push(Step::Create(*app));
        for change in [Change::ListGate, Change::FixIps(0), generate_change(rng)] {
            steps.extend(rng.random_bool(0.5).then_some(Step::Change(*app, change)));
        }
    }
    steps.push(Step::Settle);

    for number in 0..16 {
        if rng.random_ratio(1, 8) {
            steps.extend(generate_undone_rollout(pick(rng, &apps), rng));
        }

        steps.push(if is_upgraded && number == 6 {
            Step::Upgrade
        } else if rng.random_ratio(3, 5) {
            Step::Change(pick(rng, &apps), generate_change(rng))
        } else {
            generate_cluster_step(rng)
        });

        let wait = Step::Wait(rng.random_range(1..=12));
        steps.extend(pick(rng, &[None, Some(wait), Some(Step::Settle)]));
    }
    steps
}

/// A rollout that is held up and then undone. Single steps would seldom add up to one.
fn generate_undone_rollout(app: App, rng: &mut StdRng) -> [Step; 4] {
    let brake = pick(
        rng,
        &[
            Change::SetImage(Image::Missing),
            Change::SetStrategy(Strategy::Partition(1)),
            Change::SetStrategy(Strategy::OnDelete),
        ],
    );
    [
        Step::Change(app, brake),
        Step::Change(app, generate_request(rng)),
        Step::Wait(rng.random_range(1..=12)),
        Step::Change(app, Change::Undo),
    ]
}

fn generate_request(rng: &mut StdRng) -> Change {
    if rng.random_ratio(3, 5) {
        Change::NamePools(pick(rng, &POOL_LISTS))
    } else {
        // The first two overlap, so an ordinal asks for its neighbour's IP.
        Change::FixIps(pick(rng, &[0, 1, 5, 5]))
    }
}

fn generate_change(rng: &mut StdRng) -> Change {
    use Strategy::{OnDelete, Partition, Recreate, Rolling, Surge};
    let pod = rng.random_range(0..usize::from(REPLICAS_MAX));

    match rng.random_range(0..24) {
        0..6 => generate_request(rng),
        6..8 => Change::SetImage(pick(
            rng,
            &[
                Image::Works,
                Image::Missing,
                Image::Missing,
                Image::AwaitsIp,
            ],
        )),
        8 => Change::SelectNode(pick(rng, &[None, Some(0), Some(1)])),
        9 => Change::Restart,
        10..13 => Change::Undo,
        13..16 => Change::SetStrategy(pick(
            rng,
            &[
                Rolling,
                Surge,
                Surge,
                Recreate,
                Partition(1),
                Partition(2),
                OnDelete,
            ],
        )),
        16..18 => Change::Scale(rng.random_range(0..=REPLICAS_MAX)),
        18..20 => Change::Evict(pod),
        20 => Change::Fail(pod),
        21 => Change::ForceDelete(pod),
        _ => Change::AnnotatePod(pod, pick(rng, &POOL_LISTS)),
    }
}

fn generate_cluster_step(rng: &mut StdRng) -> Step {
    use PoolState::{Deleted, OnlyOn, Open, OptedOut, Small};
    let subnet = pick(rng, &[Lan, Lan, Lan, Dmz, Dmz, Six]);
    let node = rng.random_range(0..NODE_COUNT);

    match rng.random_range(0..21) {
        0..4 => Step::EditPool(
            subnet,
            pick(
                rng,
                &[
                    Small(1),
                    Small(3),
                    OnlyOn(node),
                    OnlyOn(node),
                    OptedOut,
                    Deleted,
                ],
            ),
        ),
        4..6 => Step::EditPool(subnet, Open),
        6..8 => Step::RenamePool(subnet),
        8..10 => Step::KillNode(node),
        10 => Step::KillAgent(node),
        11..13 => Step::Revive(node),
        13..15 => Step::StallWatch(pick(
            rng,
            &["pods", "statefulsets", "externalippools", "nodes"],
        )),
        15..17 => Step::ChangeLeader(pick(rng, &[1, 20])),
        17 => Step::SaveSnapshot,
        18..20 => Step::Restore,
        _ => Step::LoseLedger,
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).unwrap()
}
