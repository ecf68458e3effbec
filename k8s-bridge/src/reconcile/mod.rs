//! Reconciles objects into the ledger: reads the latest state of both, and proposes the difference.
//!
//! - Desired state: `desired` translates objects into actions, and `readiness` decides whether a
//!   Node is ready. `import` adds the addresses that Pods have from another IPAM. `ipam_claims`
//!   decides which IPs a claim requests, and `retained_pods` whether a Pod's IPs outlive it.
//!   `floating` requests a Pod's floating IPs, and `floating_rivals` takes them away early.
//!   `floating_waits` remembers the Pods that wait for one.
//! - Before any allocation: `recorded` sets aside the IPs that returning objects record, and
//!   `named_addresses` and `service_withholding` withhold those that other objects name, and
//!   `service_addresses` reads those of a Service.
//!   `stale_records` frees recorded IPs again, and `pool_access` says who may mark a pool's IPs.
//! - After allocation: `confirmed` records the IPs that Pods have run with.
//! - Lost Pods: `lost_pods` records deleted Pods whose containers may still be running.
//! - Proposals: `proposals` previews the actions, and proposes those that cannot release an address
//!   in use.
//! - Safety checks: `addresses_at_risk` finds addresses that a Pod may use before any watch reports
//!   it. `pod_checks` queues lookups of such Pods, and `unobserved_pods` runs them and binds the
//!   Pods. `absence` confirms deletions with the API server.
//! - Reporting: `outcomes` reports what the ledger rejects, and `span` names the object in the log.
//!
//! `pass` runs one loop per lane. The loop never blocks on the API server; safety checks run
//! concurrently with it. `reconciler` holds the shared state. `services` has its own watch, and
//! `cilium` its own loop, because Cilium's policies share IPs.

mod absence;
mod addresses_at_risk;
mod cilium;
mod confirmed;
mod desired;
mod floating;
mod floating_rivals;
mod floating_waits;
mod import;
mod ipam_claims;
mod lost_pods;
mod named_addresses;
mod outcomes;
mod pass;
mod pod_checks;
mod pool_access;
mod proposals;
mod readiness;
mod reconciler;
mod recorded;
mod retained_pods;
mod service_addresses;
mod service_withholding;
mod span;
mod stale_records;

mod services;
#[cfg(test)]
mod tests;
mod unobserved_pods;

pub use readiness::Readiness;
pub use reconciler::Reconciler;
pub use recorded::{filter_preferences, limit_to_tenant};
pub use services::Services;
