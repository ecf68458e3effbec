//! The interface between the Kubernetes API and the Egress gateway: Pod selection in, Egress status
//! out.
//!
//! | file | purpose |
//! |---|---|
//! | `bandwidth` | reads an Egress's bandwidth limit and steering from the ledger |
//! | `cilium` | decides the Egress and the gateway of each Cilium policy |
//! | `cluster` | holds Node IPs and the cluster's CIDRs |
//! | `count_rate_limit` | rate-limits changes to `status.selectedPods` |
//! | `service_cidrs` | lists the Service CIDRs |
//! | `pod_ranges` | lists the CNI's own Pod ranges |
//! | `cni_bypass` | decides whether the CNI bypasses the gateway |
//! | `speaker_config` | the configuration of one Node's BGP speaker |
//! | `floating_report` | the Pod to which a floating IP's state applies |
//! | `view` | the state shared by a replica's bridge and gateway |
//! | `pod_queries` | the gateway's queries about Pods |
//! | `egress_status` | the part of an Egress's status that comes from the gateway |
//! | `tracker` | updates all of these from the watches and the ledger |
//! | `bgp` | turns BGPPolicies into the configuration of each speaker |
//!
//! The first four are pure.

mod bandwidth;
mod bgp;
#[doc(hidden)]
pub mod cilium;
mod cluster;
mod cni_bypass;
mod count_rate_limit;
mod egress_status;
mod floating_report;
mod pod_queries;
mod pod_ranges;
mod service_cidrs;
mod speaker_config;
mod tracker;
mod view;

#[cfg(test)]
mod tests;

pub use bandwidth::{bandwidth, steering};
pub(crate) use bgp::BgpController;
pub use cluster::{Cluster, ClusterNode};
pub(crate) use egress_status::GatewayStatus;
pub use floating_report::{FloatingReport, FloatingReports, ReportedCause};
pub use pod_queries::NotListed;
pub use speaker_config::{BgpPeer, Password, SpeakerConfig};
pub(crate) use tracker::Tracker;
pub use view::{GatewayView, Notice, Update};
pub(crate) use view::{OwnerState, Source};

pub use holdfast_k8s_objects::steering::{Balance, Steering};
pub use holdfast_k8s_selection::{
    ByDestination, Overlaps, PodAddress, PodSelection, Rule, RunningPod, Selection,
};
pub use holdfast_k8s_status::{Realisation, Realised, TrafficFault};
