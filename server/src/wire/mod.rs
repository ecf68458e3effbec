//! The ledger's types and the messages of the gRPC contract.
//!
//! Commands are converted both ways ([`Wire`]): the command line writes them, and the services read them. Reading gives
//! the ledger's type, or an [`Invalid`] with the path of the wrong field; it never panics. The ledger's rules are not
//! checked here.
//!
//! Answers are converted one way, into texts and numbers that are shown as they are ([`answer`], [`change`]).

pub mod answer;
pub mod change;
mod command;
mod fields;
mod invalid;
mod message;
mod subject;
#[cfg(test)]
mod tests;
pub mod words;

pub use fields::{address, host_and_port, name, name_or_empty, required};
pub use invalid::{Invalid, Within};
pub use message::Wire;
pub use subject::Subject;
