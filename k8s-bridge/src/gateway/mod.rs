//! The interface between the Kubernetes API and the Egress gateway: Pod selection in, Egress status
//! out.
//!
//! | file | purpose |
//! |---|---|
//! | `cilium` | decides the Egress and the gateway of each Cilium policy |
//! | `cluster` | collects Node IPs and the cluster's CIDRs |
//! | `count_rate_limit` | rate-limits changes to `status.selectedPods` |
//! | `service_cidrs` | lists the Service CIDRs |
//! | `pod_ranges` | lists the CNI's own Pod ranges |
//! | `cni_bypass` | decides whether the CNI bypasses the gateway |
//! | `view` | the state shared by a replica's bridge and gateway, behind the gateway's `KubernetesView` |
//! | `pod_queries` | the gateway's queries about Pods |
//! | `egress_status` | the part of an Egress's status that comes from the gateway |
//! | `tracker` | updates all of these from the watches and the ledger |
//! | `bgp` | turns BGPPolicies into the configuration of each speaker |
//!
//! The first three are pure.

mod bgp;
#[doc(hidden)]
pub mod cilium;
mod cluster;
mod cni_bypass;
mod count_rate_limit;
mod egress_status;
mod pod_queries;
mod pod_ranges;
mod service_cidrs;
mod tracker;
mod view;

#[cfg(test)]
mod tests;

pub(crate) use bgp::BgpController;
pub(crate) use egress_status::GatewayStatus;
pub(crate) use tracker::Tracker;
pub use view::GatewayView;
pub(crate) use view::Source;
