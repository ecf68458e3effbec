//! A BGP speaker that announces egress IPs as host routes. It learns no routes, and accepts no
//! connections.
//!
//! | module | does |
//! |---|---|
//! | `error` | lists the session errors |
//! | `peering` | validates the configuration of one session |
//! | `other_daemon` | finds the sessions of the Node's own daemon |
//! | `socket` | connects, with TCP MD5 |
//! | `messages` | builds and reads messages |
//! | `session` | runs one TCP connection |
//! | `status` | keeps the state of each peer |
//! | `peer` | reconnects with backoff, and handles shutdown |
//! | `speaker` | runs all peers on one thread |
//!
//! # Stale routes
//!
//! With graceful restart (RFC 4724), a router keeps the routes of a closed connection for the
//! restart time of its OPEN. It cannot tell an upgrade from a crash, because the kernel closes the
//! connection either way. So the usual restart time is as short as the default hold time, and only
//! a planned restart opens one last session with a longer one.
//!
//! | the agent | the router drops its routes |
//! |---|---|
//! | hangs, or loses power or its link | after the hold time, because RFC 8538 is not offered |
//! | crashes | after the usual restart time |
//! | stops permanently | at once, on its NOTIFICATION |
//! | stops for a restart | after the longer restart time, unless its successor announces them again |

mod error;
mod extended_open;
mod messages;
mod other_daemon;
mod peer;
mod peering;
mod session;
mod socket;
mod speaker;
mod status;
#[cfg(test)]
mod tests;

pub use other_daemon::{PORT, has_listener};
pub use socket::SOCKET_PRIORITY;
pub use speaker::Speaker;
