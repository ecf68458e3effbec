//! Conversion between the ledger's types and the gRPC API's messages.
//!
//! Commands are converted both ways ([`Wire`]): the CLI encodes them, and the services decode them.
//! Decoding returns the ledger's type, or an [`Invalid`] with the path of the bad field; it never
//! panics. The ledger's rules are not checked here.
//!
//! Responses are converted one way, into text and numbers ready for display ([`answer`],
//! [`change`]).

pub mod answer;
pub mod change;
mod command;
mod extended_command;
mod fields;
mod invalid;
mod message;
mod subject;
#[cfg(test)]
mod tests;
pub mod words;

#[doc(hidden)]
pub use extended_command::{encode_command, parse_command};
pub(crate) use fields::parse_each;
pub use fields::{address, host_and_port, name, name_or_empty, required};
pub use invalid::{Invalid, Within};
pub use message::Wire;
pub use subject::Subject;
