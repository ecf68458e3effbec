//! The handle by which a leader repairs its cluster's membership.

use std::time::Duration;

use futures::future::BoxFuture;

use super::handle::Node;
use crate::membership::{RepairPlanner, RepairRound, repair_members};

/// Replaces members that have come back empty, one at a time, while its replica leads.
pub struct MemberRepair {
    node: Node,
    planner: RepairPlanner,
}

impl MemberRepair {
    /// A member counts as empty or unreachable once it has been so for `grace`.
    pub fn new(node: Node, grace: Duration) -> MemberRepair {
        MemberRepair {
            node,
            planner: RepairPlanner::new(grace),
        }
    }

    /// Observes the members, and replaces one if that is due. Call it several times in each grace
    /// period.
    #[inline(never)]
    pub fn run_round(&mut self) -> BoxFuture<'_, RepairRound> {
        Box::pin(repair_members(
            &mut self.planner,
            self.node.changer_if_leader(),
        ))
    }
}
