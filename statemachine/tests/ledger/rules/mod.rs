//! Scenarios of `spec/`, each run on the ledger and on the model. Each scenario cites the rules
//! that it tests.

mod adoption;
mod antrea;
mod attachments;
mod budget;
mod closed;
mod conflicts;
mod exchange;
mod exclusions;
pub mod floating;
mod grants;
mod ipam_claims;
mod lost;
mod names;
mod networks;
mod operators;
mod order;
mod placement;
mod pools;
mod ports;
mod readiness;
mod release;
mod reservations;
mod retention;
pub mod returning;
mod sessions;
mod settings;
mod slices;
mod sources;
mod takeover;
mod templates;
mod tenants;
mod time_in_doubt;
mod waking;
mod witnesses;
