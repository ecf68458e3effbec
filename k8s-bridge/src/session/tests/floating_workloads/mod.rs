//! Generated lives of workloads with floating IPs: rollouts, evictions, dead Nodes, pool edits and
//! restores, with a real bridge and ledger in paused time.
//!
//! | file | purpose |
//! |---|---|
//! | `node`, `pool`, `template`, `pod`, `workload` | the objects, and the kubelets |
//! | `controllers`, `gateway` | stand-ins for the workload controllers, and for the gateway |
//! | `step` | what can happen, and its random choice |
//! | `world` | connects all that to the bridge |
//! | `oracle` | what a user may expect |
//! | `history` | runs steps, and describes a failure |
//! | `scenarios` | chosen histories |
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_HISTORIES` their number.

mod controllers;
mod gateway;
mod history;
mod node;
mod oracle;
mod pod;
mod pool;
mod scenarios;
mod step;
mod template;
mod workload;
mod world;

use std::collections::BTreeMap;

use holdfast_test_size::choose_size;

use super::returning_owners::list_seeds;
use history::History;
use step::{Step, generate_steps};

struct Failure {
    promise: &'static str,
    description: String,
}

async fn find_failure(steps: &[Step]) -> Option<Failure> {
    let mut history = History::new();
    let fault = history.run_to_end(steps).await.err()?;
    Some(Failure {
        promise: fault.promise,
        description: history.describe(&fault),
    })
}

/// Leaves out each step without which the same promise is still broken.
async fn shrink_failure(mut steps: Vec<Step>, mut failure: Failure) -> Failure {
    for length in [8, 2, 1, 1] {
        for start in (0..steps.len()).step_by(length).rev() {
            let mut fewer = steps.clone();
            fewer.drain(start..steps.len().min(start + length));

            if let Some(shorter) = find_failure(&fewer).await
                && shorter.promise == failure.promise
            {
                steps = fewer;
                failure = shorter;
            }
        }
    }
    failure
}

#[tokio::test(start_paused = true)]
async fn random_histories_keep_every_promise() {
    let mut broken = BTreeMap::<&str, Vec<u64>>::new();
    for seed in list_seeds(choose_size(3, 60)) {
        let steps = generate_steps(seed);
        let Some(failure) = find_failure(&steps).await else {
            continue;
        };

        let seeds = broken.entry(failure.promise).or_default();
        seeds.push(seed);
        if seeds.len() == 1 {
            let shortest = shrink_failure(steps, failure).await;
            println!("HOLDFAST_SEED={seed}: {}\n", shortest.description);
        }
    }
    assert!(
        broken.is_empty(),
        "the seeds that break each promise: {broken:?}"
    );
}
