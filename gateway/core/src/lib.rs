//! The types that the Egress gateway and the Kubernetes bridge exchange, so that neither depends on
//! the other.
//!
//! This crate must never know about Raft, the agents' messages or the API server.
//!
//! Each module depends only on those above it:
//!
//! | module | contents |
//! |---|---|
//! | `bandwidth` | an Egress's bandwidth limit and steering, as the ledger has them |
//! | `cluster`, `speaker_config` | Node IPs and the cluster's CIDRs, and one Node's BGP speaker |
//! | `ip_owner` | the Egress, Cilium policy or Pod for which an IP is hosted |
//! | `ip_cause`, `traffic_fault` | why an IP does not work, and why its connections fail |
//! | `ip_status` | the gateway's verdict on an IP |
//! | `kubernetes_view` | what the gateway asks of the bridge, and reports to it |

mod bandwidth;
mod cluster;
mod ip_cause;
mod ip_owner;
mod ip_status;
mod kubernetes_view;
mod speaker_config;
mod traffic_fault;

pub use bandwidth::{bandwidth, steering};
pub use cluster::{Cluster, ClusterNode};
pub use ip_cause::IpCause;
pub use ip_owner::IpOwner;
pub use ip_status::{HostingState, IpStatus, IpStatuses, OwnerStatuses, TargetPod};
pub use kubernetes_view::{BgpConflicts, KubernetesView, NotListed, Notice, Update};
pub use speaker_config::{BgpPeer, Password, SpeakerConfig};
pub use traffic_fault::TrafficFault;
