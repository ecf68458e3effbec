//! Both sides of the bridge in memory, for tests: a ledger, and an API server of a few objects.

mod api;
mod ledger;
mod objects;

pub use api::{Api, Made, has_event, sign};
pub use ledger::InMemory;
pub use objects::keep;
