//! The trait that converts between ledger types and protobuf messages.

use super::invalid::Invalid;

/// A ledger type that converts to and from a protobuf message.
pub trait Wire: Sized {
    /// The protobuf message.
    type Message;

    /// Converts this to its message.
    fn to_message(&self) -> Self::Message;

    /// Parses and validates a message.
    fn from_message(message: Self::Message) -> Result<Self, Invalid>;
}
