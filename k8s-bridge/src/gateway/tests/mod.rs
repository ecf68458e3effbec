//! The selection beside a naive model, and the tracker between a ledger and an API server in memory.

mod model;
mod tracking;
