//! Helpers shared by all test tiers and the benchmarks. They need only the `holdfast` binary.
//!
//! Tests wait for lines of output or for responses, and processes are killed when they are dropped.

#![allow(missing_docs, reason = "only tests use this crate")]

mod answers;
mod binary;
mod dev;
mod files;
mod local_cluster;
pub mod metrics;
mod process;
pub mod requests;
mod secured;
mod wait;

pub use answers::{assert_has, assert_same_answer};
pub use binary::{PATIENCE, Ran, SLOW_ELECTIONS, binary, command, command_of, holdfast, run};
pub use dev::Dev;
pub use files::{ROOT, assert_generated, copied_examples, credentials, examples, manifests};
pub use local_cluster::{LocalCluster, free_addresses};
pub use process::Process;
pub use secured::Secured;
pub use wait::{eventually, eventually_within, http_get, http_until};

/// The seed of a test's random choices. It is printed, so that they can be repeated.
pub fn seed() -> u64 {
    let seed = match std::env::var("HOLDFAST_SEED") {
        Ok(seed) => seed.parse().expect("HOLDFAST_SEED is a number"),
        Err(_) => rand::random(),
    };
    println!("HOLDFAST_SEED={seed}");
    seed
}

/// Whether this is a run of `cargo xtask soak`, in which tests repeat their faults many times.
pub fn soak() -> bool {
    std::env::var_os("HOLDFAST_SOAK").is_some()
}
