//! Messages to the other replicas: gRPC, one message a call. `docs/formats.md` lists the calls and their bounds.
//!
//! Every message names the group and the replica that it is meant for, and any other replica refuses it. That is
//! necessary because an address may have been given to another replica since.
//!
//! | file | what it does |
//! |---|---|
//! | `members` | the members and the leader, from openraft's metrics |
//! | `peers` | the connections, and the group that messages name |
//! | `wire` | converts openraft's types and ours to messages and back |
//! | `refusal` | the same for the reasons why a forwarded request was not done |
//! | `inviter` | asks replicas outside of the group who they are, and makes them members |
//! | `transport` | sends openraft's appends, votes and snapshots |

mod inviter;
pub(crate) mod members;
mod peers;
pub(crate) mod refusal;
mod transport;
pub(crate) mod wire;

pub(crate) use inviter::Inviter;
pub(crate) use peers::{CallError, Peers};
pub(crate) use transport::Network;
