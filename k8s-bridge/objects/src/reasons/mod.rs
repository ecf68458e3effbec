//! Event reasons, and condition types and reasons.
//!
//! `list.yaml` has the meaning and remedy of each, and generates
//! `docs/reference/conditions-and-events.md`. A test compares it with this module, and with the
//! ledger's reason codes, which conditions also use.

mod condition;
mod event_reason;
#[cfg(test)]
mod tests;

pub use condition::{ConditionReason, ConditionType};
pub use event_reason::{EventPriority, EventReason};
