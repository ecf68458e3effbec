//! A Kubernetes cluster on a LAN of its own. Each Node has a kubelet, containerd and a disk.

pub mod nodes;
pub mod replicas;
pub mod runtime;
pub mod talkers;
pub mod traffic;
pub mod workloads;
