//! Raft log entries, their commands, and the actions that a command can request.
//!
//! These types are serialized into the log, an [`Action`] through `stored_action`. The golden files
//! in `tests/` catch a change that would make an old log unreadable.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::address_user::Withhold;
use crate::adopt::Adopt;
use crate::attachment::{Attach, AttachClaim, Decline, DeleteAgent, Detach, PutAgent};
use crate::command::{
    DeleteEgress, DeleteNode, DeletePool, Drain, Fence, Grant, LosePod, Observe, Pin, PoolOptions,
    PutEgress, PutNode, PutPool, PutSettings, RaiseRules, Rebalance, ReleaseGrant,
    ReleaseReservation, ReleaseRetained, Reserve, Sweep, Undrain, Unpin,
};
use crate::floating::Float;
use crate::object::Source;
use crate::ports::PutPorts;
use crate::session::{PutExclusions, PutSessions};
use crate::set_aside::{AttachRetained, RetainPod, SetAside, SetAsideReason};
use crate::settings::AllocationOrder;
use crate::witness::Witnesses;
use crate::{Millis, Range, Revision};

/// One entry of the log. A replica applies it whole: R1.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its index in the log. Indexes ascend, with gaps where the log holds something else.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// The time of the leader that proposed it: R1.7.
    pub proposed_at: Millis,
    /// The commands, applied in order and independently.
    pub commands: Vec<Command>,
}

/// An action and its source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The sender. An object that another source manages is not overwritten: R1.12.
    pub source: Source,
    /// If set, the command is refused in an entry of any other term (`StaleTerm`). The bridge's
    /// commands carry the term in which their replica won, so that the late command of a deposed
    /// leader changes nothing.
    pub only_in_term: Option<u64>,
    /// The operation that a command requests.
    pub action: Action,
}

/// The operation that a command requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Declares a pool.
    PutPool {
        /// The pool.
        put: PutPool,
        /// The addresses never to allocate: at most [`PutPool::EXCLUDE_MAX`] ranges, which may
        /// overlap. Since cluster version 2.
        exclude: Vec<Range>,
        /// Its options, since cluster version 5.
        options: PoolOptions,
    },
    /// Deletes a pool. One that has addresses held is retired.
    DeletePool(DeletePool),
    /// Declares a StatefulSet's reservation.
    Reserve(Reserve),
    /// Releases the reservation of a deleted StatefulSet.
    ReleaseReservation(ReleaseReservation),
    /// Gives an owner an address, or binds a StatefulSet's Pod to its ordinal.
    Grant(Grant),
    /// Ends a grant or a binding.
    ReleaseGrant(ReleaseGrant),
    /// Declares an Egress.
    PutEgress {
        /// The Egress.
        put: PutEgress,
        /// Whether its addresses go to different zones, since cluster version 2: R11.44.
        is_zonal: bool,
    },
    /// Deletes an Egress.
    DeleteEgress(DeleteEgress),
    /// Declares a Node.
    PutNode {
        /// The Node.
        put: PutNode,
        /// At most [`PutNode::ADDRESSES_MAX`] addresses, which no pool allocates. Since cluster
        /// version 2.
        addresses: Vec<IpAddr>,
    },
    /// Deletes a Node.
    DeleteNode(DeleteNode),
    /// Empties a Node of egress IPs and keeps it empty.
    Drain(Drain),
    /// Ends a drain.
    Undrain(Undrain),
    /// Moves one egress IP to a Node, once, and keeps it from `Rebalance`.
    Pin(Pin),
    /// Ends a pin; moves nothing.
    Unpin(Unpin),
    /// Moves the IPs of zonal Egresses apart and evens out the Nodes' load, by a bounded number of
    /// moves.
    Rebalance(Rebalance),
    /// Changes settings; those not named stay.
    PutSettings(PutSettings),
    /// Deletes rows of one source that a complete list of that source no longer has.
    Sweep(Sweep),
    /// Records another allocator's allocations in a shared pool.
    Observe(Observe),
    /// Imports the existing allocations from the Kubernetes API on a first start.
    Adopt(Adopt),
    /// Raises the cluster version. Only a leader proposes it, once all members support the new
    /// version.
    RaiseRules(RaiseRules),
    /// Records an operator's confirmation that nothing runs on a Node.
    Fence(Fence),
    /// Records a deleted Pod whose containers may still be running. It releases nothing.
    LosePod(LosePod),
    /// Releases the spare retained addresses of a StatefulSet, or of a previous one of that name.
    ReleaseRetained(ReleaseRetained),
    /// Accepts the agent of a Node.
    PutAgent(PutAgent),
    /// Unregisters the agent of a Node without attachments.
    DeleteAgent(DeleteAgent),
    /// Gives an interface of a Pod's sandbox its addresses.
    Attach(Attach),
    /// Records that an interface of a Pod's sandbox was removed.
    Detach(Detach),
    /// Begins, changes or ends sessions of agents. Only a leader proposes it, because fencing rests
    /// on it.
    PutSessions(PutSessions),
    /// Replaces the witness sets, since cluster version 2. Only a leader proposes it, because
    /// fencing rests on it.
    PutWitnesses(Witnesses),
    /// Sets the pools for which Nodes are not eligible, since cluster version 2. Only a leader
    /// proposes it.
    PutExclusions(PutExclusions),
    /// Another host answered a probe for a Pod's address, since cluster version 2.
    Decline(Decline),
    /// Gives an interface of a Pod's sandbox the addresses of an IPAMClaim, since cluster
    /// version 3.
    AttachClaim(AttachClaim),
    /// Sets addresses aside for owners that may return, since cluster version 4. A reason other
    /// than `Unknown` needs version 5.
    SetAside(SetAsideReason, Vec<SetAside>),
    /// Ends the time for which addresses are set aside, since cluster version 4.
    ReleaseSetAside(Vec<IpAddr>),
    /// An `Attach` for a Pod whose addresses outlive it, since cluster version 4.
    AttachRetained(AttachRetained),
    /// Sets whether the addresses of a running Pod outlive it, since cluster version 4.
    RetainPod(RetainPod),
    /// Withholds the addresses that another object names, since cluster version 4.
    Withhold(Withhold),
    /// Sets the allocation order of pools that have none of their own, since cluster version 5.
    PutAllocationOrder(AllocationOrder),
    /// Records that Pods have run with these addresses, each with the revision of its grant. Since
    /// cluster version 5.
    Confirm(Vec<(IpAddr, Revision)>),
    /// Gives a Pod its floating IPs, and records where it runs. Since cluster version 5.
    Float(Float),
    /// Replaces the port certificates of egress IPs, since cluster version 7. Only a leader proposes
    /// it.
    PutPorts(PutPorts),
}

/// Declares a pool without exclusions and options.
impl From<PutPool> for Action {
    fn from(put: PutPool) -> Action {
        Action::PutPool {
            put,
            exclude: Vec::new(),
            options: PoolOptions::default(),
        }
    }
}

/// Declares a Node without addresses.
impl From<PutNode> for Action {
    fn from(put: PutNode) -> Action {
        Action::PutNode {
            put,
            addresses: Vec::new(),
        }
    }
}

/// Declares an Egress that is not zonal.
impl From<PutEgress> for Action {
    fn from(put: PutEgress) -> Action {
        Action::PutEgress {
            put,
            is_zonal: false,
        }
    }
}

impl Action {
    /// The name of the command's target, for the cause of its changes: R15.4.
    pub(crate) fn object_name(&self) -> String {
        match self {
            Action::PutPool { put, .. } => put.pool.name.to_string(),
            Action::DeletePool(delete) => delete.pool.name.to_string(),
            Action::Reserve(reserve) => reserve.id.to_string(),
            Action::ReleaseReservation(release) => release.id.to_string(),
            Action::ReleaseRetained(release) => release.id.to_string(),
            Action::Grant(grant) => grant.owner.reference().to_string(),
            Action::ReleaseGrant(release) => release.owner.to_string(),
            Action::PutEgress { put, .. } => put.name.to_string(),
            Action::DeleteEgress(delete) => delete.name.to_string(),
            Action::PutNode { put, .. } => put.name.to_string(),
            Action::DeleteNode(delete) => delete.name.to_string(),
            Action::Drain(drain) => drain.node.to_string(),
            Action::Undrain(undrain) => undrain.node.to_string(),
            Action::Fence(fence) => fence.node.to_string(),
            Action::LosePod(lose) => format!("{}/{}", lose.namespace, lose.name),
            Action::PutAgent(PutAgent { node, .. })
            | Action::DeleteAgent(DeleteAgent { node, .. }) => node.to_string(),
            Action::Attach(Attach { pod, .. })
            | Action::AttachClaim(AttachClaim {
                attach: Attach { pod, .. },
                ..
            })
            | Action::AttachRetained(AttachRetained {
                attach: Attach { pod, .. },
                ..
            })
            | Action::RetainPod(RetainPod { pod, .. })
            | Action::Decline(Decline { pod, .. }) => {
                format!("{}/{}", pod.namespace, pod.name)
            }
            Action::Float(Float { pod, .. }) => format!("{}/{}", pod.namespace, pod.name),
            Action::Detach(detach) => detach.id.node.to_string(),
            Action::Pin(pin) => pin.egress.to_string(),
            Action::Unpin(unpin) => unpin.egress.to_string(),
            Action::Observe(observe) => observe.pool.to_string(),
            Action::Withhold(withhold) => withhold.user.qualified_name(),
            Action::SetAside(..)
            | Action::Confirm(_)
            | Action::PutAllocationOrder(_)
            | Action::ReleaseSetAside(_)
            | Action::Rebalance(_)
            | Action::PutSettings(_)
            | Action::PutSessions(_)
            | Action::PutWitnesses(_)
            | Action::PutExclusions(_)
            | Action::PutPorts(_)
            | Action::Sweep(_)
            | Action::Adopt(_)
            | Action::RaiseRules(_) => String::new(),
        }
    }
}
