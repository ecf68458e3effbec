//! The interface between the Kubernetes API and the Egress gateway: Pod selection in, Egress status out.
//!
//! | file | purpose |
//! |---|---|
//! | `bandwidth` | reads an Egress's bandwidth limit and steering from the ledger |
//! | `precedence` | decides which of a Pod's Egresses gets each destination |
//! | `rules` | finds the Egresses that select a label set |
//! | `groups` | caches that result for all Pods of a Namespace with the same labels |
//! | `pod_counts` | counts selected Pods per Egress, and those without an IP per Node |
//! | `pod_selection` | explains which Egress selects a Pod, or why none does |
//! | `selection` | maps Pod IPs to Egresses, and computes incremental updates |
//! | `cluster` | holds Node IPs and the cluster's CIDRs |
//! | `count_rate_limit` | rate-limits changes to `status.selectedPods` |
//! | `service_cidrs` | lists the Service CIDRs |
//! | `speaker_config` | the configuration of one Node's BGP speaker |
//! | `view` | the state shared by a replica's bridge and gateway |
//! | `pod_queries` | the gateway's queries about Pods |
//! | `egress_status` | the part of an Egress's status that comes from the gateway |
//! | `tracker` | updates all of these from the watches and the ledger |
//! | `bgp` | turns BGPPolicies into the configuration of each speaker |
//!
//! The first nine are pure.

mod bandwidth;
mod bgp;
mod cluster;
mod count_rate_limit;
mod egress_status;
mod groups;
mod pod_counts;
mod pod_queries;
mod pod_selection;
mod precedence;
mod rules;
mod selection;
mod service_cidrs;
mod speaker_config;
mod tracker;
mod view;

#[cfg(test)]
mod tests;

pub use bandwidth::{bandwidth, steering};
pub(crate) use bgp::BgpController;
pub use cluster::{Cluster, ClusterNode};
pub(crate) use egress_status::Findings;
pub use groups::Overlaps;
pub use pod_queries::NotListed;
pub use pod_selection::PodSelection;
pub use precedence::ByDestination;
pub use rules::Rule;
pub use selection::{PodAddress, RunningPod, Selection};
pub use speaker_config::{BgpPeer, Password, SpeakerConfig};
pub(crate) use tracker::Tracker;
pub(crate) use view::Source;
pub use view::{GatewayView, Notice, Update};

pub use crate::objects::steering::{Balance, Steering};
pub use crate::status::{Realisation, Realised, TrafficFault};
