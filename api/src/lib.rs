//! Holdfast's gRPC API: its `.proto` files, the types generated from them, and a thin client.
//!
//! This crate must never depend on the ledger or on Raft, so that a client needs neither.
//!
//! | module | has |
//! |---|---|
//! | `generated` | the types of the `.proto` files, which the crate's root re-exports |
//! | [`client`] | the client, with failover between endpoints and a retry policy for each call |
//! | [`connection`], [`tls`], [`host`] | the TCP transport, mTLS, and the syntax of endpoints |
//! | `failure`, `timestamp` | the encoding of a refusal's details, and of times |
//! | [`escape`] | escapes text from users for a terminal, a log or a metric label |
//! | `session`, `floating`, [`topology`] | the messages of an agent's session |
//! | [`gateway`], [`pace`], [`sandbox`] | what the leader and the agents must compute alike |

pub mod client;
pub mod connection;
pub mod escape;
mod failure;
mod floating;
pub mod gateway;
pub mod host;
pub mod pace;
pub mod ports;
pub mod sandbox;
mod session;
mod timestamp;
pub mod tls;
pub mod topology;

mod generated {
    #![allow(missing_docs, rustdoc::all, clippy::all, clippy::pedantic)]
    include!("../generated/packages.rs");
}

pub use client::{Access, Client, ClientError};
pub use failure::{FAILURE_TYPE_URL, failure, refused, status};
#[doc(inline)]
pub use generated::holdfast::*;
pub use timestamp::timestamp;

/// The encoded descriptors of all `.proto` files, for the reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("../generated/descriptors.bin");
