//! Tests across crates, with real processes of the built binary on loopback. One binary: it links once.

mod cli;
mod cluster;
mod egress;
mod faults;
mod fixtures;
mod kubernetes;
mod observe;
mod operations;
mod security;
mod stub;
mod upgrades;
