//! Raft log entries, their commands, and the actions that a command can request.
//!
//! These types are serialized into the log, so new enum variants go at the end. The golden files in
//! `tests/` catch a change that would make an old log unreadable.

use std::borrow::Cow;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::address_user::Withhold;
use crate::adopt::Adopt;
use crate::attachment::{Attach, AttachClaim, Decline, DeleteAgent, Detach, PutAgent};
use crate::command::{
    DeleteEgress, DeleteNode, DeletePool, Drain, Extended, Fence, Grant, LosePod, Observe, Pin,
    PoolOptions, PutEgress, PutNode, PutPool, PutSettings, RaiseRules, Rebalance, ReleaseGrant,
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Declares a pool.
    PutPool(PutPool),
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
    PutEgress(PutEgress),
    /// Deletes an Egress.
    DeleteEgress(DeleteEgress),
    /// Declares a Node.
    PutNode(PutNode),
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
    /// Declares a pool with exclusions, a Node with addresses or a zonal Egress, since cluster
    /// version 2. The commands that it extends keep their layout, so that older logs stay readable.
    Extended(Extended),
    /// Another host answered a probe for a Pod's address, since cluster version 2.
    Decline(Decline),
    /// Gives an interface of a Pod's sandbox the addresses of an IPAMClaim, since cluster
    /// version 3.
    AttachClaim(AttachClaim),
    /// Sets addresses aside for owners that may return, since cluster version 4.
    SetAside(Vec<SetAside>),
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
    /// A `SetAside` with its reason, since cluster version 5.
    SetAsideFor(SetAsideReason, Vec<SetAside>),
    /// Records that Pods have run with these addresses, each with the revision of its grant. Since
    /// cluster version 5.
    Confirm(Vec<(IpAddr, Revision)>),
    /// Gives a Pod its floating IPs, and records where it runs. Since cluster version 5.
    Float(Float),
    /// Replaces the port certificates of egress IPs, since cluster version 7. Only a leader proposes
    /// it.
    PutPorts(PutPorts),
}

impl Action {
    /// Declares a pool. It needs cluster version 2 only if it excludes anything.
    pub fn pool_excluding(put: PutPool, exclude: Vec<Range>) -> Action {
        if exclude.is_empty() {
            Action::PutPool(put)
        } else {
            Action::Extended(Extended::Pool { put, exclude })
        }
    }

    /// Declares a pool. It needs cluster version 5 only if it has any option.
    pub fn pool_with_options(put: PutPool, exclude: Vec<Range>, options: PoolOptions) -> Action {
        if options == PoolOptions::default() {
            Action::pool_excluding(put, exclude)
        } else {
            Action::Extended(Extended::PoolWithOptions {
                put,
                exclude,
                options,
            })
        }
    }

    /// Declares a Node. It needs cluster version 2 only if it has addresses.
    pub fn node_at(put: PutNode, addresses: Vec<IpAddr>) -> Action {
        if addresses.is_empty() {
            Action::PutNode(put)
        } else {
            Action::Extended(Extended::Node { put, addresses })
        }
    }

    /// The command that an [`Action::Extended`] extends. Any other command is itself.
    pub fn plain(&self) -> Cow<'_, Action> {
        match self {
            Action::Extended(
                Extended::Pool { put, .. } | Extended::PoolWithOptions { put, .. },
            ) => Cow::Owned(Action::PutPool(put.clone())),
            Action::Extended(Extended::Node { put, .. }) => {
                Cow::Owned(Action::PutNode(put.clone()))
            }
            Action::Extended(Extended::ZonalEgress(put)) => {
                Cow::Owned(Action::PutEgress(put.clone()))
            }
            _ => Cow::Borrowed(self),
        }
    }

    /// The name of the command's target, for the cause of its changes: R15.4.
    pub(crate) fn object_name(&self) -> String {
        match self {
            Action::PutPool(put)
            | Action::Extended(
                Extended::Pool { put, .. } | Extended::PoolWithOptions { put, .. },
            ) => put.pool.name.to_string(),
            Action::DeletePool(delete) => delete.pool.name.to_string(),
            Action::Reserve(reserve) => reserve.id.to_string(),
            Action::ReleaseReservation(release) => release.id.to_string(),
            Action::ReleaseRetained(release) => release.id.to_string(),
            Action::Grant(grant) => grant.owner.reference().to_string(),
            Action::ReleaseGrant(release) => release.owner.to_string(),
            Action::PutEgress(put) | Action::Extended(Extended::ZonalEgress(put)) => {
                put.name.to_string()
            }
            Action::DeleteEgress(delete) => delete.name.to_string(),
            Action::PutNode(put) | Action::Extended(Extended::Node { put, .. }) => {
                put.name.to_string()
            }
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
            Action::SetAside(_)
            | Action::SetAsideFor(..)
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
