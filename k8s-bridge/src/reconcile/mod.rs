//! From objects to the ledger: a reconcile reads the newest state of both sides and proposes what the ledger lacks.
//!
//! - What is asked: `desired` translates objects into actions, and `readiness` says whether a Node counts as there.
//! - What may still run: `lost_pods` says which Pods are gone whose containers nobody has seen end.
//! - What is proposed: `proposals` previews the actions, and proposes those that cannot free an address in use.
//! - What is proven: `addresses_at_risk` finds addresses that a Pod may use though no watch has shown it. `pod_checks`
//!   has the questions about such Pods, and `unobserved_pods` answers them and binds the Pods. `absence` asks the API
//!   server for objects that no watch shows.
//! - What is told: `outcomes` tells people what the ledger refuses.
//!
//! `pass` runs a loop for each lane, which never waits for the API server: whatever is proven is proven beside it.
//! `reconciler` holds what all of them share. `services` releases the addresses of load-balancer Services, which the
//! ledger only adopts.

mod absence;
mod addresses_at_risk;
mod desired;
mod lost_pods;
mod outcomes;
mod pass;
mod pod_checks;
mod proposals;
mod readiness;
mod reconciler;
mod seen_set;
mod services;
#[cfg(test)]
mod tests;
mod unobserved_pods;

pub use readiness::Readiness;
pub use reconciler::Reconciler;
pub use services::Services;
