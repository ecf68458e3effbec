//! History intervals: the period during which an address was allocated, hosted or attached, or a
//! Pod was bound.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::search_keys::{address_hash, owner_hash, owner_text};
use crate::attachment::AttachmentId;
use crate::change::{Cause, Change, Event};
use crate::floating::FloatingPlacement;
use crate::holder::{Holder, PodRef};
use crate::object::{PoolId, ReservationId};
use crate::stamp::Stamp;
use crate::{Millis, Name, Revision};

/// A period during which an address was held, hosted or attached, or a Pod was bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interval {
    /// The fact that was true during the interval.
    pub subject: Subject,
    /// The change that began it. `None` if that is older than the history.
    pub from: Option<Edge>,
    /// The change that ended it. `None` if it still lasts.
    pub to: Option<Edge>,
}

/// The fact that an interval records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// An address was allocated.
    Held {
        /// The address.
        address: IpAddr,
        /// The pool of the address.
        pool: PoolId,
        /// The holder.
        holder: Holder,
    },
    /// A Node hosted an egress IP.
    Carried {
        /// The address.
        address: IpAddr,
        /// The Egress.
        egress: Name,
        /// The Node.
        node: Name,
    },
    /// A Pod was bound to an ordinal.
    Bound {
        /// The reservation.
        id: ReservationId,
        /// The ordinal.
        ordinal: u32,
        /// The Pod.
        pod: PodRef,
    },
    /// An interface of a Pod's sandbox had an address. A sandbox that is recreated may overlap with
    /// the previous one.
    Attached {
        /// The address.
        address: IpAddr,
        /// The attachment.
        id: AttachmentId,
        /// The Pod.
        pod: PodRef,
    },
    /// A Pod on a Node had a floating IP.
    Floating(FloatingPlacement),
}

/// The change that began or ended an [`Interval`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edge {
    /// The change's revision.
    pub revision: Revision,
    /// The log index of its entry.
    pub index: u64,
    /// That entry's time.
    pub at: Millis,
    /// The cause. `None` if the change is older than the history and only known from a row's stamp.
    pub cause: Option<Cause>,
}

impl Edge {
    pub(super) fn from_change(change: &Change) -> Edge {
        let cause = Some(change.cause.clone());
        Edge {
            revision: change.revision,
            index: change.index,
            at: change.at,
            cause,
        }
    }

    pub(super) fn from_stamp(stamp: Stamp) -> Edge {
        Edge {
            revision: stamp.revision,
            index: stamp.index,
            at: stamp.at,
            cause: None,
        }
    }
}

/// A subject without its holder, Node or Pod. Intervals of one slot never overlap.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Held(IpAddr),
    Carried(IpAddr),
    Bound(ReservationId, u32),
    Attached(IpAddr, AttachmentId),
    Floating(IpAddr),
}

impl Subject {
    /// The address, unless it is about a Pod's binding.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Subject::Held { address, .. }
            | Subject::Carried { address, .. }
            | Subject::Attached { address, .. } => Some(*address),
            Subject::Floating(it) => Some(it.address),
            Subject::Bound { .. } => None,
        }
    }

    pub(super) fn slot(&self) -> Slot {
        match self {
            Subject::Held { address, .. } => Slot::Held(*address),
            Subject::Carried { address, .. } => Slot::Carried(*address),
            Subject::Bound { id, ordinal, .. } => Slot::Bound(id.clone(), *ordinal),
            Subject::Attached { address, id, .. } => Slot::Attached(*address, id.clone()),
            Subject::Floating(it) => Slot::Floating(it.address),
        }
    }
}

/// The address or owner to search the history for.
#[derive(Clone, Copy, Debug)]
pub enum SearchKey<'a> {
    /// An address.
    Address(IpAddr),
    /// An owner, by the text that [`owner_text`] gives, or a Node by `node/NAME`.
    Owner(&'a str),
}

impl SearchKey<'_> {
    pub(super) fn hash(&self) -> u32 {
        match self {
            SearchKey::Address(address) => address_hash(*address),
            SearchKey::Owner(text) => owner_hash(text),
        }
    }

    pub(super) fn matches_subject(&self, subject: &Subject) -> bool {
        match (self, subject) {
            (SearchKey::Address(of), _) => subject.address() == Some(*of),
            (SearchKey::Owner(of), Subject::Held { holder, .. }) => *of == owner_text(holder),
            (SearchKey::Owner(of), Subject::Carried { egress, node, .. }) => {
                of.strip_prefix("egress/")
                    .is_some_and(|name| name == &**egress)
                    || of.strip_prefix("node/").is_some_and(|name| name == &**node)
            }
            (SearchKey::Owner(of), Subject::Bound { id, ordinal, pod }) => {
                let former = false;
                *of == owner_text(&Holder::Ordinal {
                    id: id.clone(),
                    ordinal: *ordinal,
                    former,
                }) || *of == pod_text(pod)
            }
            (_, Subject::Attached { id, pod, .. }) => {
                self.names_pod_or_node(&pod.namespace, &pod.name, &id.node)
            }
            (_, Subject::Floating(FloatingPlacement { pod, node, .. })) => {
                self.names_pod_or_node(&pod.namespace, &pod.name, node)
            }
        }
    }

    pub(super) fn names_pod_or_node(&self, namespace: &str, pod: &str, node: &str) -> bool {
        let SearchKey::Owner(of) = self else {
            return false;
        };
        let of_pod = of.strip_prefix("pod/").and_then(|it| it.split_once('/'));
        of.strip_prefix("node/") == Some(node) || of_pod == Some((namespace, pod))
    }
}

fn pod_text(pod: &PodRef) -> String {
    format!("pod/{}/{}", pod.namespace, pod.name)
}

/// The subject of the interval that an event ended, and of the one that it began.
pub(super) fn ended_and_begun_subjects(event: Event) -> (Option<Subject>, Option<Subject>) {
    match event {
        Event::Granted {
            address,
            pool,
            holder,
        } => (
            None,
            Some(Subject::Held {
                address,
                pool,
                holder,
            }),
        ),
        Event::Transferred {
            address,
            pool,
            from,
            to,
        } => (
            Some(Subject::Held {
                address,
                pool: pool.clone(),
                holder: from,
            }),
            Some(Subject::Held {
                address,
                pool,
                holder: to,
            }),
        ),
        Event::Released {
            address,
            pool,
            holder,
            ..
        } => (
            Some(Subject::Held {
                address,
                pool,
                holder,
            }),
            None,
        ),
        Event::Bound { id, ordinal, pod } => (None, Some(Subject::Bound { id, ordinal, pod })),
        Event::Unbound { id, ordinal, pod } => (Some(Subject::Bound { id, ordinal, pod }), None),
        Event::Placed {
            address,
            egress,
            from,
            to,
            ..
        } => (
            from.map(|node| Subject::Carried {
                address,
                egress: egress.clone(),
                node,
            }),
            Some(Subject::Carried {
                address,
                egress,
                node: to,
            }),
        ),
        Event::Unplaced {
            address,
            egress,
            from,
            ..
        } => (
            Some(Subject::Carried {
                address,
                egress,
                node: from,
            }),
            None,
        ),
        Event::Attached { address, id, pod } => {
            (None, Some(Subject::Attached { address, id, pod }))
        }
        Event::Detached {
            id,
            had: Some((address, pod)),
        } => (Some(Subject::Attached { address, id, pod }), None),
        Event::FloatingPlaced(it) => (None, Some(Subject::Floating(it))),
        Event::FloatingUnplaced(it) => (Some(Subject::Floating(it)), None),
        _ => (None, None),
    }
}
