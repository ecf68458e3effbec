//! Filters changes by the object or address that they concern.

use std::net::IpAddr;

use holdfast_statemachine::adopt::Conflict;
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::{Event, Name, PoolId};

use crate::wire::Subject;

/// Whether an event is about a subject: its declaration, its state, or an address of it.
pub fn matches_subject(event: &Event, subject: &Subject) -> bool {
    is_declaration_of(event, subject)
        || holders_of(event).any(|holder| subject.is_holder(holder))
        || match subject {
            Subject::Address(address) => match event {
                Event::Withheld { addresses, .. } => addresses.contains(address),
                _ => address_of(event) == Some(*address),
            },
            Subject::Pool(..) => pool_of(event).is_some_and(|pool| subject.is_pool(pool)),
            Subject::Reservation(id, _) => reservation_of(event).is_some_and(|of| id.includes(of)),
            Subject::Pod(namespace, name) => {
                pod_of(event).is_some_and(|pod| pod.namespace == *namespace && pod.name == *name)
            }
            Subject::Egress(name) => egress_of(event) == Some(name),
            Subject::Node(name) => nodes_of(event).contains(&Some(name)),
            Subject::Owner(_) | Subject::Observed(_) => false,
        }
}

fn is_declaration_of(event: &Event, subject: &Subject) -> bool {
    let (Event::Put(object)
    | Event::Deleted(object)
    | Event::Waits { object, .. }
    | Event::Met { object, .. }) = event
    else {
        return false;
    };
    match (object, subject) {
        (ObjectId::Pool(id), _) => subject.is_pool(id),
        (ObjectId::Reservation(id), Subject::Reservation(of, _)) => of.includes(id),
        (ObjectId::Egress(name), Subject::Egress(of))
        | (ObjectId::Node(name), Subject::Node(of)) => name == of,
        (ObjectId::Pod(namespace, name), Subject::Pod(of, pod)) => namespace == of && name == pod,
        _ => false,
    }
}

fn address_of(event: &Event) -> Option<IpAddr> {
    match event {
        Event::Granted { address, .. }
        | Event::Transferred { address, .. }
        | Event::Released { address, .. }
        | Event::Cooled { address }
        | Event::SetAside { address, .. }
        | Event::PodLost { address, .. }
        | Event::PodsEnded { address, .. }
        | Event::Placed { address, .. }
        | Event::Unplaced { address, .. }
        | Event::Pinned { address, .. }
        | Event::Attached { address, .. }
        | Event::Declined { address, .. }
        | Event::Detached {
            had: Some((address, _)),
            ..
        }
        | Event::Conflict(Conflict { address, .. }) => Some(*address),
        Event::FloatingPlaced(it) | Event::FloatingUnplaced(it) => Some(it.address),
        _ => None,
    }
}

/// The current, previous and claimed holders of an event's address.
fn holders_of(event: &Event) -> impl Iterator<Item = &Holder> {
    let (one, other) = match event {
        Event::Granted { holder, .. }
        | Event::Released { holder, .. }
        | Event::SetAside { owner: holder, .. } => (Some(holder), None),
        Event::Conflict(conflict) => (Some(&conflict.claimed_by), None),
        Event::Transferred { from, to, .. } => (Some(from), Some(to)),
        _ => (None, None),
    };
    one.into_iter().chain(other)
}

fn pool_of(event: &Event) -> Option<&PoolId> {
    match event {
        Event::Granted { pool, .. }
        | Event::Transferred { pool, .. }
        | Event::Released { pool, .. }
        | Event::Retired { pool, .. }
        | Event::SetAside { pool, .. }
        | Event::Conflict(Conflict { pool, .. }) => Some(pool),
        _ => None,
    }
}

fn reservation_of(event: &Event) -> Option<&ReservationId> {
    match event {
        Event::Bound { id, .. }
        | Event::Unbound { id, .. }
        | Event::Running { id, .. }
        | Event::Retained { id, .. } => Some(id),
        _ => None,
    }
}

fn pod_of(event: &Event) -> Option<&PodRef> {
    match event {
        Event::Bound { pod, .. }
        | Event::Unbound { pod, .. }
        | Event::Running { pod, .. }
        | Event::Declined { pod, .. }
        | Event::Attached { pod, .. }
        | Event::Detached {
            had: Some((_, pod)),
            ..
        } => Some(pod),
        Event::FloatingPlaced(it) | Event::FloatingUnplaced(it) => Some(&it.pod),
        _ => None,
    }
}

fn egress_of(event: &Event) -> Option<&Name> {
    match event {
        Event::Placed { egress, .. }
        | Event::Unplaced { egress, .. }
        | Event::Pinned { egress, .. } => Some(egress),
        _ => None,
    }
}

fn nodes_of(event: &Event) -> [Option<&Name>; 2] {
    match event {
        Event::Placed { from, to, .. } => [from.as_ref(), Some(to)],
        Event::Unplaced { from, .. } => [Some(from), None],
        Event::Drained { node, .. }
        | Event::Fenced { node }
        | Event::SessionBegun { node, .. }
        | Event::SessionChanged { node, .. }
        | Event::SessionEnded { node }
        | Event::Excluded { node, .. }
        | Event::AgentAccepted { node, .. }
        | Event::AgentRemoved { node } => [Some(node), None],
        Event::Attached { id, .. } | Event::Detached { id, .. } => [Some(&id.node), None],
        Event::FloatingPlaced(it) | Event::FloatingUnplaced(it) => [Some(&it.node), None],
        Event::PodLost { node, .. } => [node.as_ref(), None],
        _ => [None, None],
    }
}
