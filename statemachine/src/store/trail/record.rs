//! The values of the audit trail, and their keys.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::Kind;
use crate::holder::Holder;
use crate::store::disk::{Disk, decode_value};
use crate::store::error::StoreError;
use crate::store::interval::{Edge, Subject, ended_and_begun_subjects};
use crate::store::key::{TRAIL_INDEX, TRAIL_QUEUES, TRAIL_RECORDS};
use crate::{Change, Millis, Name, Revision};

/// The beginning of the history, and the gaps that restores have left in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The changes from this revision on are kept, except for gaps and cuts.
    pub(crate) revision: Revision,
    /// The time of that revision.
    pub(crate) at: Millis,
    /// Ascending.
    pub(crate) gaps: Vec<Gap>,
}

impl Head {
    pub(crate) fn new(revision: Revision, at: Millis) -> Head {
        Head {
            revision,
            at,
            gaps: Vec::new(),
        }
    }

    /// Notes that a change is dropped for its age.
    pub(super) fn advance_past(&mut self, revision: Revision, at: Millis) {
        self.revision = self.revision.max(revision + 1);
        self.at = self.at.max(at.saturating_add(1));
    }
}

/// The time between the last entry of a backup and its restore. The changes in it are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The ledger's time in the backup.
    pub from: Millis,
    /// The time of the restore.
    pub to: Millis,
    /// The last revision of the backup.
    pub after: Revision,
    /// The revision of the restored ledger.
    pub resumes: Revision,
}

/// A party that gets a fair share of the history's capacity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Tenant {
    /// The StatefulSets and Pods of a Namespace.
    Namespace(Name),
    /// The attachments and egress IPs on a Node. Each of these records also counts for a Namespace
    /// or an Egress.
    Node(Name),
    /// An Egress.
    Egress(Name),
    /// All named and observed owners together.
    Owners,
}

impl Tenant {
    /// The tenant that has all records of an owner, which is named as in
    /// [`owner_text`](crate::store::owner_text).
    pub(super) fn from_owner(text: &str) -> Tenant {
        match text.split_once('/') {
            Some(("statefulset" | "pod", rest)) => {
                Tenant::Namespace(rest.split('/').next().unwrap_or(rest).into())
            }
            Some(("node", name)) => Tenant::Node(name.into()),
            Some(("egress", name)) => Tenant::Egress(name.into()),
            _ => Tenant::Owners,
        }
    }
}

impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tenant::Namespace(name) => write!(f, "Namespace {name}"),
            Tenant::Node(name) => write!(f, "Node {name}"),
            Tenant::Egress(name) => write!(f, "Egress {name}"),
            Tenant::Owners => f.write_str("named and observed owners"),
        }
    }
}

/// The records that share a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    tenant: Tenant,
    node: Option<Name>,
    /// A Node can cause allocations for Pods, which do not name it. So those are apart from the
    /// StatefulSets' records.
    is_held_by_pod: bool,
}

/// A hash of a [`Group`], which keeps the keys short.
pub(super) type QueueId = u64;

impl Group {
    pub(super) fn id(&self) -> QueueId {
        let (kind, name) = match &self.tenant {
            Tenant::Namespace(name) => (0, name.as_str()),
            Tenant::Node(name) => (1, name.as_str()),
            Tenant::Egress(name) => (2, name.as_str()),
            Tenant::Owners => (3, ""),
        };
        let node = self.node.as_deref().unwrap_or_default();
        xxh3_64(
            &[
                &[kind, u8::from(self.is_held_by_pod)],
                name.as_bytes(),
                &[0],
                node.as_bytes(),
            ]
            .concat(),
        )
    }

    /// The tenants that its records count against.
    pub(super) fn tenants(&self) -> impl Iterator<Item = Tenant> + use<> {
        std::iter::once(self.tenant.clone()).chain(self.node.clone().map(Tenant::Node))
    }
}

/// The records of a group, which are numbered from `first` up to but not including `next`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Queue {
    pub(super) group: Group,
    pub(super) first: u64,
    pub(super) next: u64,
    /// No record is older than this, and the cut is not newer.
    pub(super) oldest: Millis,
    /// The time of the last record that was dropped because the trail was full, and the tenant that
    /// had the most then.
    pub(super) cut: Option<(Millis, Tenant)>,
}

impl Queue {
    pub(super) fn len(&self) -> u64 {
        self.next - self.first
    }
}

pub(super) fn queue_key(id: QueueId) -> Vec<u8> {
    [&[TRAIL_QUEUES][..], &id.to_be_bytes()].concat()
}

/// The beginning or the end of an interval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) subject: Subject,
    pub(crate) edge: Edge,
    pub(crate) begins: bool,
}

impl Record {
    /// The record of the interval that a change ended, then that of the one it began.
    pub(crate) fn from_change(change: &Change) -> impl DoubleEndedIterator<Item = Record> {
        let (ended, begun) = ended_and_begun_subjects(change.event.clone());
        let record = move |subject, begins| Record {
            subject,
            edge: Edge::from_change(change),
            begins,
        };
        ended
            .map(|it| record(it, false))
            .into_iter()
            .chain(begun.map(|it| record(it, true)))
    }

    pub(super) fn sort_key(&self) -> (Revision, bool) {
        (self.edge.revision, self.begins)
    }

    pub(super) fn group(&self) -> Group {
        let (tenant, node) = match &self.subject {
            Subject::Held {
                holder: Holder::Egress { name },
                ..
            } => (Tenant::Egress(name.clone()), None),
            Subject::Held { holder, .. } => (
                holder
                    .namespace()
                    .cloned()
                    .map_or(Tenant::Owners, Tenant::Namespace),
                None,
            ),
            Subject::Carried { egress, node, .. } => {
                (Tenant::Egress(egress.clone()), Some(node.clone()))
            }
            Subject::Bound { id, .. } => (Tenant::Namespace(id.namespace.clone()), None),
            Subject::Attached { id, pod, .. } => (
                Tenant::Namespace(pod.namespace.clone()),
                Some(id.node.clone()),
            ),
            Subject::Floating(it) => (Tenant::Namespace(it.pod.namespace.clone()), None),
        };
        Group {
            tenant,
            node,
            is_held_by_pod: matches!(
                self.subject,
                Subject::Held {
                    holder: Holder::Pod { .. },
                    ..
                }
            ),
        }
    }
}

/// Where a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) queue: QueueId,
    pub(super) number: u64,
}

impl Place {
    pub(super) const FIRST: Place = Place {
        queue: 0,
        number: 0,
    };
    pub(super) const LAST: Place = Place {
        queue: u64::MAX,
        number: u64::MAX,
    };

    pub(super) fn key(self) -> Vec<u8> {
        [
            &[TRAIL_RECORDS][..],
            &self.queue.to_be_bytes(),
            &self.number.to_be_bytes(),
        ]
        .concat()
    }

    /// The key under which the index has [`Record::sort_key`].
    pub(super) fn index_key(self, address: IpAddr) -> Vec<u8> {
        let address = match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped(),
            IpAddr::V6(v6) => v6,
        };
        [&[TRAIL_INDEX][..], &address.octets(), &self.key()[1..]].concat()
    }

    /// The place at the end of either kind of key.
    pub(super) fn from_key(key: &[u8]) -> Result<Place, StoreError> {
        let place = key.split_last_chunk().and_then(|(rest, number)| {
            Some(Place {
                queue: u64::from_be_bytes(*rest.last_chunk()?),
                number: u64::from_be_bytes(*number),
            })
        });
        place.ok_or_else(|| {
            StoreError::Damaged(format!(
                "{} is not a key of the audit trail",
                key.escape_ascii()
            ))
        })
    }

    /// The record, unless it was dropped.
    pub(super) fn read(self, disk: &Disk) -> Result<Option<Record>, StoreError> {
        let key = self.key();
        disk.read_value(&key)?
            .map(|value| decode_value(Kind::Trail, &key, &value))
            .transpose()
    }
}
