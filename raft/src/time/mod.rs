//! Deadlines, the leader lease, and the timestamps of log entries.

pub(crate) mod deadline;
pub(crate) mod leader_clock;
pub(crate) mod leader_lease;
pub(crate) mod peer_clocks;
pub(crate) mod wall_clock;
