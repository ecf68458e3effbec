//! Tests of the data plane's plans and rule sets, without a kernel.

mod checkpoint;
mod checks;
mod connections;
mod fixture;
mod floating;
mod gateways;
mod identity;
mod plan;
mod ruleset;
mod scopes;
mod status;
