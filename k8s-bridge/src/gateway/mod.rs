//! What the Egress gateway learns from the Kubernetes API, and what the status of Egresses learns from the gateway.
//!
//! | file | does |
//! |---|---|
//! | `bandwidth` | reads the limit of an Egress |
//! | `rules` | finds the Egresses that select a set of labels |
//! | `groups` | keeps that answer once for all Pods of a Namespace that have the same labels |
//! | `pod_counts` | counts the selected Pods of each Egress, and those without an address on each Node |
//! | `pod_selection` | explains which Egress selects a Pod, or why none does |
//! | `selection` | says which Pod has an address, which Egress selects it, and what has changed |
//! | `cluster` | holds the Nodes' addresses and the cluster's networks |
//! | `count_rate_limit` | rate-limits the changes of `status.selectedPods` |
//! | `service_cidrs` | lists the networks of Services |
//! | `view` | is where the bridge and the gateway of a replica meet |
//! | `pod_queries` | holds what the gateway can ask a leader session about Pods |
//! | `egress_status` | holds what the status of an Egress shows beyond the ledger |
//! | `tracker` | feeds all of these from the watches and the ledger |
//!
//! The first eight are pure.

mod bandwidth;
mod cluster;
mod count_rate_limit;
mod egress_status;
mod groups;
mod pod_counts;
mod pod_queries;
mod pod_selection;
mod rules;
mod selection;
mod service_cidrs;
mod tracker;
mod view;

#[cfg(test)]
mod tests;

pub use bandwidth::bandwidth;
pub use cluster::{Cluster, ClusterNode};
pub(crate) use egress_status::Findings;
pub use groups::Overlaps;
pub use pod_queries::NotListed;
pub use pod_selection::PodSelection;
pub use rules::Rule;
pub use selection::{PodAddress, RunningPod, Selection};
pub(crate) use tracker::Tracker;
pub(crate) use view::Source;
pub use view::{GatewayView, Update};

pub use crate::status::{Realisation, Realised};
