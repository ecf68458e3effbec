//! Turns BGPPolicies, their passwords and the Nodes into the configuration of each agent's BGP
//! speaker.
//!
//! None of this is in the ledger. An agent keeps its configuration until a leader sends another, so
//! a leader that cannot work out a Node's configuration sends none.
//!
//! | file | purpose |
//! |---|---|
//! | `policy` | reads and validates a BGPPolicy |
//! | `passwords` | reads the Secret with the TCP MD5 keys |
//! | `index` | matches policies to Nodes, and computes incremental updates |
//! | `report` | the conditions of a policy |
//! | `listing` | watches a resource whose CRD or RBAC permissions may be missing |
//! | `writer` | writes status and Events |
//! | `controller` | connects these for one leader session |
//!
//! The first four are pure.

mod controller;
mod index;
mod listing;
mod passwords;
mod policy;
mod report;
#[cfg(test)]
mod tests;
mod writer;

pub use controller::BgpController;
