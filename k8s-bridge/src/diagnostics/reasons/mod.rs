//! Event reasons, and condition types and reasons.
//!
//! `docs/conditions-and-events.md` says what each means and what to do. A test compares that page with this folder, and
//! with the codes of the ledger that conditions pass on.
//!
//! - `event_reason`: why an Event is recorded.
//! - `condition`: the types of conditions, and their reasons.

mod condition;
mod event_reason;
#[cfg(test)]
mod tests;

pub use condition::{ConditionReason, ConditionType};
pub use event_reason::{EventReason, Urgency};
