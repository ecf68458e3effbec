//! Test doubles: a ledger, and cached objects.

mod ledger;
mod objects;

pub use ledger::InMemory;
pub use objects::to_cached;
