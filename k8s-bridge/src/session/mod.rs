//! The bridge at work. It runs only on the leader, and each term gets a session that shares no state with earlier ones.
//!
//! | file | does |
//! |---|---|
//! | `options` | says what whoever starts the bridge decides |
//! | `group_lease` | keeps separate groups off the same Kubernetes API |
//! | `antrea_controller` | says whether Antrea's controller may write what Holdfast writes |
//! | `prerequisites` | checks that the API server is what the mode needs |
//! | `await_prerequisites` | waits until it is, or refuses a group that has never adopted |
//! | `claims` | reads what the Kubernetes API says about who holds which address |
//! | `restored` | compares that with a restored ledger |
//! | `waiting_pools` | finds what keeps claimed ranges of a restored ledger from coming into force |
//! | `adoption` | makes the claims the ledger's state, on the first start of a group and after a restore |
//! | `lane_session` | runs one lane during one term |
//! | `leader_session` | runs the bridge during one term |
//! | `term_client` | keeps a replica that does not lead from writing |
//! | `ended` | says why a session ended |
//! | `run` | runs one session after another |
//!
//! This is the only folder that knows both `reconcile` and `mirror`.

mod adoption;
pub(crate) mod antrea_controller;
mod await_prerequisites;
mod claims;
mod ended;
pub mod group_lease;
mod lane_session;
mod leader_session;
mod options;
mod prerequisites;
mod restored;
mod run;
mod term_client;
mod waiting_pools;

#[cfg(test)]
mod tests;

pub use holdfast_statemachine::adopt::Mode;
pub use options::Options;
pub use prerequisites::Unfit;
pub use run::run;
