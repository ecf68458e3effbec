//! The node agent: CNI IPAM for the Node's Pods, and the data plane of the Egress gateway.
//!
//! This crate must never know the ledger, Raft or the Kubernetes API. It sees the controller
//! through gRPC, and the container runtime through the plugin (`holdfast_cni`).
//!
//! | module | does |
//! |---|---|
//! | `files` | writes files atomically |
//! | `controller` | calls the leader |
//! | `netlink` | programs links, routes, nftables and conntrack |
//! | `bgp` | announces egress IPs and floating IPs to routers |
//! | `egress` | hosts egress IPs and floating IPs, and steers and translates their traffic |
//! | `ipam` | serves ADD and DEL |
//! | `journal` | stores the Node's attachments, and decides which ADDs succeed without the controller |
//! | `health` | serves metrics and readiness |
//! | `agent` | runs all of it |

mod agent;
mod bgp;
mod controller;
mod egress;
mod files;
mod health;
mod heartbeat_filter;
mod ipam;
mod journal;
mod netlink;

pub use agent::{Options, cleanup, remove_networks, run};
pub use controller::Replicas;
pub use egress::GatewayOptions;
#[doc(hidden)]
pub use egress::simulated;
pub use ipam::install::{Check, Installation, Task};
#[doc(hidden)]
pub use netlink::parse_reply as parse_netlink_reply;
