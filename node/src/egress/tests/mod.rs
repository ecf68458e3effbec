//! Tests of the data plane's plans and rule sets, without a kernel.

mod checks;
mod cold_start;
mod connections;
mod fixture;
mod floating;
mod gateways;
mod plan;
mod ruleset;
mod scopes;
mod status;
