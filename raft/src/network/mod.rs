//! Peer RPCs: gRPC. `raft/FORMATS.md` lists the calls and their limits.
//!
//! Every message has the IDs of its target cluster and replica, and any other replica rejects it,
//! because an address may have been reassigned.
//!
//! | file | what it does |
//! |---|---|
//! | `members` | the members and the leader, from openraft's metrics |
//! | `peers` | peer connections, and the cluster ID for messages |
//! | `wire` | converts openraft's types and ours to and from protobuf |
//! | `refusal` | converts the errors of forwarded requests to and from protobuf |
//! | `join_client` | identifies replicas that are not members yet, and asks them to join |
//! | `append_stream` | one call for a member's appends |
//! | `transport` | sends openraft's appends, votes and snapshots |

mod append_stream;
mod join_client;
pub(crate) mod members;
mod outages;
mod peers;
pub(crate) mod refusal;
mod transport;
pub(crate) mod wire;

pub(crate) use join_client::JoinClient;
pub(crate) use peers::{CallError, Peers};
pub(crate) use transport::Network;
