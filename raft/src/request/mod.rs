//! Client requests: proposals and linearizable reads.
//!
//! | file | what it does |
//! |---|---|
//! | `read_index` | makes reads linearizable |
//! | `group_commit` | the leader puts the commands of many callers into one entry |
//! | `gated` | commands that the rules in force do not have yet |
//! | `proposer` | proposes commands here if this replica leads, else forwards them to the leader |
//! | `timers` | proposes an entry when something in the ledger falls due |

mod gated;
mod group_commit;
mod proposer;
pub(crate) mod read_index;
mod timers;

pub(crate) use group_commit::GroupCommit;
pub use group_commit::Proposed;
pub(crate) use proposer::Proposer;
pub(crate) use timers::Timers;
