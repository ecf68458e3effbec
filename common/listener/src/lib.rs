//! The listening sockets of replicas and agents. No client can exhaust the process's files or lock
//! another one out.
//!
//! A connection is *anonymous* until its server calls [`Ticket::authenticate`]. Anonymous
//! connections time out, and have a limit of their own. At that limit an old one is closed and not
//! the new one, because every client begins as anonymous.
//!
//! This crate must never know how a client authenticates.
//!
//! | file | has |
//! |---|---|
//! | `limits` | the shares of the open file limit |
//! | `socket` | a stream that can be closed from outside |
//! | `pool` | connections by client, and the choice of the one to close |
//! | `admission` | a listener's anonymous and authenticated connections |
//! | `listener` | the accept loop |
//! | `bind` | dual-stack listening sockets |
//! | `http` | the server of metrics and health |

mod admission;
mod bind;
mod http;
mod limits;
mod listener;
mod pool;
mod socket;

pub use admission::Ticket;
pub use bind::bind_tcp;
pub use http::serve_http;
pub use limits::{Limits, raise_open_files};
pub use listener::{Accept, Listener};
pub use socket::Socket;
