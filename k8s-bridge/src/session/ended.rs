//! Why a leader session ended.

use super::prerequisites::Unfit;
use crate::ledger::term_ledger::Deposed;

/// Why a leader session ended.
pub enum SessionEnd {
    /// This replica no longer leads.
    Deposed,
    /// A prerequisite of the mode is not met.
    Unfit(Unfit),
    /// The session cannot continue, as after a restore of etcd or a task's failure. Another session
    /// begins in the same term.
    Failed,
}

impl From<Deposed> for SessionEnd {
    fn from(Deposed: Deposed) -> SessionEnd {
        SessionEnd::Deposed
    }
}
