//! Tests the ledger against `spec/`: differential tests with a naive model written from the rules,
//! and scenarios that both must pass.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod citations;
mod conformance;
mod dry_run;
mod fixture;
mod invariants;
mod ip_state;
mod machine;
mod model;
mod observation;
mod properties;
mod rules;
mod scheduler;
mod strategy;
