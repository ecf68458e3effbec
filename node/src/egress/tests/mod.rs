//! The data plane without a kernel: what it plans, and the rule sets that it would program.

mod checks;
mod cold_start;
mod connections;
mod fixture;
mod plan;
mod ruleset;
mod standing;
