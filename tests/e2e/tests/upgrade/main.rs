//! Replicas of two builds in one Raft cluster: this build with the last release, and with the next one.
//!
//! The next build is this source with the feature `next-rules`, which adds a cluster version.
//! `statemachine/src/next_rules.rs` has what only it knows, and `statemachine/src/rules/mod.rs` has the
//! rule that it changes.

mod downgrade;
mod next;
mod released;
mod rolling;
