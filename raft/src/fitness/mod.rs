//! Whether a replica is fit to lead, and whether another one would do better.
//!
//! | file | what it does |
//! |---|---|
//! | `rules` | decides, without I/O or a clock |
//! | `monitor` | collects the inputs, and never waits for what they measure |

mod monitor;
mod rules;
#[cfg(test)]
mod tests;

pub(crate) use monitor::FitnessMonitor;
pub use rules::Fitness;
pub(crate) use rules::{Follower, Handover, LeaderInputs, Problem};
