//! How a replica starts, beyond its configuration.

use holdfast_statemachine::row::AllocationOrder;

/// See [`Node::start_with`](crate::Node::start_with).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct StartOptions {
    /// Whether data that belongs to a removed member is moved away, so that the replica starts empty.
    pub has_self_repair: bool,
    /// The order of a new ledger. An upgraded or restored one keeps its own.
    pub allocation_order: Option<AllocationOrder>,
    /// No cluster is bootstrapped with this replica, for this reason, until
    /// [`Node::set_bootstrap_objection`](crate::Node::set_bootstrap_objection) withdraws it.
    pub bootstrap_objection: Option<String>,
}
