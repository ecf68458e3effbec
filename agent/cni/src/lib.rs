//! Types shared by Holdfast's CNI plugins and the node agent.
//!
//! A plugin process starts for every call, so this crate must never depend on an async runtime, TLS
//! or the ledger.
//!
//! | file | is |
//! |---|---|
//! | `error` | the errors of the [CNI specification](https://www.cni.dev/docs/spec/) |
//! | `attachment` | a Pod interface, and the protocol between plugin and agent |
//! | `call` | a CNI invocation by the container runtime |
//! | `directory` | the agent's state directory, which the plugin also reads and writes |
//! | `ipam` | the `ipam` section of a network configuration |
//! | `netns` | whether a network namespace exists |

mod attachment;
mod call;
mod directory;
mod error;
mod ipam;
mod netns;

pub use attachment::{Add, Address, AttachmentId, Conflict, MESSAGE_MAX, Pod, Record};
pub use call::{Call, Command, VERSIONS, run, variable};
pub use directory::Directory;
pub use error::{Code, Error};
pub use ipam::{Dns, Ipam, Route, needs_gateway};
pub use netns::has_namespace;
