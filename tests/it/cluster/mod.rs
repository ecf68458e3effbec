//! Holdfast in a real cluster of three Nodes. Each has a kubelet, containerd and a disk of its own.

mod deployment;
mod driver;
mod egress;
mod load;
pub mod nodes;
mod pods;
mod replicas;
mod wait;
mod workloads;
