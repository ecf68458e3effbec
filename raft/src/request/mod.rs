//! Client requests: proposals and linearizable reads.
//!
//! | file | what it does |
//! |---|---|
//! | `read_index` | makes reads linearizable |
//! | `group_commit` | batches the commands of many callers into one entry |
//! | `gated` | gates commands that need a newer cluster version |
//! | `proposer` | proposes commands locally on the leader, or forwards them to it |
//! | `timers` | proposes an entry when a deadline in the ledger expires |

mod gated;
mod group_commit;
mod proposer;
pub(crate) mod read_index;
mod timers;

pub use group_commit::Proposed;
pub(crate) use group_commit::{ConfirmClock, GroupCommit, ReadClocks};
pub(crate) use proposer::Proposer;
pub(crate) use timers::Timers;
