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
    /// Only as the first step.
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

fn generate_change(rng: &mut StdRng) -> Change {
    use Strategy::{OnDelete, Partition, Recreate, Rolling, Surge};
    let lists: [&[Subnet]; 9] = [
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
    let pod = rng.random_range(0..usize::from(REPLICAS_MAX));

    match rng.random_range(0..24) {
        0..4 => Change::NamePools(pick(rng, &lists)),
        // The first two overlap, so an ordinal asks for its neighbour's IP.
        4..6 => Change::FixIps(pick(rng, &[0, 1, 5, 5])),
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
        18..21 => Change::Evict(pod),
        21 => Change::ForceDelete(pod),
        _ => Change::AnnotatePod(pod, pick(rng, &lists)),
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
