//! The seed of the randomized tests.

use std::hash::{BuildHasher, RandomState};

use anyhow::{Context, Result};
use xshell::Shell;

/// Reads `HOLDFAST_SEED`.
pub fn read_requested(sh: &Shell) -> Result<Option<u64>> {
    let Ok(text) = sh.var("HOLDFAST_SEED") else {
        return Ok(None);
    };
    text.parse()
        .map(Some)
        .with_context(|| format!("HOLDFAST_SEED: {text:?} is invalid: expected a whole number"))
}

/// Returns a random seed. The simulations count up from it, so it is far from overflow.
pub fn generate() -> u64 {
    RandomState::new().hash_one(()) >> 32
}

/// Prints the seed, and passes it to our own tests and to proptest.
pub fn export(sh: &Shell, seed: u64) {
    println!("HOLDFAST_SEED={seed}");
    sh.set_var("HOLDFAST_SEED", seed.to_string());
    if sh.var_os("PROPTEST_RNG_SEED").is_none() {
        sh.set_var("PROPTEST_RNG_SEED", seed.to_string());
    }
}
