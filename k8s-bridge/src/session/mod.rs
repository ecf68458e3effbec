//! The bridge's lifecycle. It runs only on the leader, and each Raft term gets a new session with
//! fresh state.
//!
//! | file | purpose |
//! |---|---|
//! | `options` | the bridge's configuration |
//! | `data_volume` | the replicas' volumes, as the Lease records them |
//! | `group_lease` | the Lease that excludes other Holdfast installations |
//! | `etcd_restore` | detects a restore of etcd by that Lease |
//! | `reverted_ledger` | detects by that Lease that the ledger has gone back |
//! | `prerequisites` | checks the mode's prerequisites |
//! | `await_prerequisites` | waits for them, or fails if adoption has never run |
//! | `claims`, `optional_kinds` | collect existing allocations from Kubernetes objects |
//! | `restored` | compares them with a restored ledger |
//! | `absent_owners` | sets aside the addresses whose owners are missing after a restore of the ledger or of etcd |
//! | `invalid_pools` | finds the pools whose ranges cannot enter a restored ledger |
//! | `waiting_pools` | finds what blocks the claimed ranges of a restored ledger |
//! | `floating` | imports the floating IPs in use |
//! | `adoption` | imports the claims, on the first start and after a restore |
//! | `lane_session` | runs one lane for one term |
//! | `leader_session` | runs the bridge for one term |
//! | `term_client` | blocks writes once leadership is lost |
//! | `ended` | why a session ended |
//! | `run` | runs one session after another |
//!
//! This is the only folder that uses both `reconcile` and `mirror`.

mod absent_owners;
mod adoption;
mod await_prerequisites;
mod claims;
mod data_volume;
mod ended;
mod etcd_restore;
mod floating;
pub mod group_lease;
mod invalid_pools;
mod lane_session;
mod leader_session;
mod optional_kinds;
mod options;
mod prerequisites;
mod restored;
mod reverted_ledger;
mod run;
mod term_client;
mod waiting_pools;

#[cfg(test)]
mod tests;

pub use data_volume::DataVolume;
pub use holdfast_statemachine::adopt::Mode;
pub use options::Options;
pub use prerequisites::Unfit;
pub use run::run;
