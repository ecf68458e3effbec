//! What Holdfast's CNI plugins share with each other and with the agent.
//!
//! A plugin starts for every call, so this crate must never need an async runtime, TLS or the ledger.
//!
//! | file | is |
//! |---|---|
//! | `error` | the errors of the [CNI specification](https://www.cni.dev/docs/spec/) |
//! | `attachment` | an interface of a Pod, as the plugin and the agent speak of it |
//! | `call` | what a container runtime passes to a plugin |
//! | `directory` | the agent's files, which the plugin reads and writes too |
//! | `ipam` | the section `ipam` of a network's configuration |

mod attachment;
mod call;
mod directory;
mod error;
mod ipam;

pub use attachment::{Add, Address, AttachmentId, MESSAGE_MAX, Pod, Record};
pub use call::{Call, Command, run, variable};
pub use directory::Directory;
pub use error::{Code, Error};
pub use ipam::{Dns, Ipam, Route};
