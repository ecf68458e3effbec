//! Holdfast's gRPC API: its `.proto` files, the types generated from them, and a thin client.
//!
//! This crate must never depend on the ledger or on Raft, so that a client needs neither.

pub mod client;
pub mod connection;
pub mod escape;
mod failure;
mod floating;
pub mod gateway;
pub mod host;
pub mod pace;
pub mod sandbox;
mod session;
mod timestamp;
pub mod tls;
pub mod topology;

mod generated {
    #![allow(missing_docs, rustdoc::all, clippy::all, clippy::pedantic)]
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
}

pub use client::{Access, Client, ClientError};
pub use failure::{FAILURE_TYPE_URL, failure, refused, status};
#[doc(inline)]
pub use generated::holdfast::*;
pub use timestamp::timestamp;

/// The encoded descriptors of all `.proto` files, for the reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
