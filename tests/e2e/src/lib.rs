//! The fixtures of the system tiers, which `cargo xtask` runs. The benchmarks use them too.
//!
//! | module | has |
//! |---|---|
//! | [`tools`] | the pinned tools, and the prerequisites that the machine must meet |
//! | [`fault_cluster`], [`network`], [`disk`], [`clock`] | replicas whose processes, links, disks and clocks fail |
//! | [`control_plane`], [`server`] | etcd, the API server and the controller manager |
//! | [`harness`], [`fake_kubelet`] | three replicas on such a control plane |
//! | [`lan`] | runs test cases in network namespaces of their own |
//! | [`lab`] | Nodes with Egress gateways on such a LAN |
//! | [`cluster`] | Nodes with kubelets and containerd on such a LAN |
//! | [`manual`] | runs the code blocks of the manual's pages |

#![allow(missing_docs, reason = "only tests use this crate")]

pub mod busy_loop;
pub mod clock;
pub mod cluster;
pub mod control_plane;
pub mod disk;
pub mod fake_kubelet;
pub mod fault_cluster;
pub mod harness;
pub mod lab;
pub mod lan;
pub mod manual;
pub mod network;
pub mod server;
pub mod tools;
