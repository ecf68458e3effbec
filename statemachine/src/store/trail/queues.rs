//! The trail's queues, ordered by their age and by how many records their tenants have.

use std::collections::{BTreeMap, BTreeSet};

use super::record::{Queue, QueueId, Tenant};
use crate::Millis;

#[derive(Debug, Default)]
pub(super) struct Queues {
    all: BTreeMap<QueueId, Queue>,
    records: u64,
    by_age: BTreeSet<(Millis, QueueId)>,
    shares: BTreeMap<Tenant, Share>,
    by_share: BTreeSet<(u64, Tenant)>,
}

/// The records and queues of one tenant.
#[derive(Debug, Default)]
struct Share {
    records: u64,
    by_length: BTreeSet<(u64, QueueId)>,
}

impl Queues {
    pub(super) fn get(&self, id: QueueId) -> Option<&Queue> {
        self.all.get(&id)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Queue> {
        self.all.values()
    }

    pub(super) fn for_tenant(&self, tenant: &Tenant) -> impl Iterator<Item = &Queue> {
        self.shares
            .get(tenant)
            .into_iter()
            .flat_map(|share| &share.by_length)
            .filter_map(|(_, id)| self.get(*id))
    }

    /// A queue that may have a record from before this time.
    pub(super) fn find_older_than(&self, since: Millis) -> Option<QueueId> {
        self.by_age
            .first()
            .filter(|(oldest, _)| *oldest < since)
            .map(|(_, id)| *id)
    }

    /// If there are more than `most` records: the tenant that has the most, and its longest queue.
    pub(super) fn find_fullest(&self, most: u64) -> Option<(QueueId, Tenant)> {
        let (_, tenant) = self.by_share.last().filter(|_| self.records > most)?;
        Some((self.shares.get(tenant)?.by_length.last()?.1, tenant.clone()))
    }

    /// Adds a queue that is not there.
    pub(super) fn put(&mut self, id: QueueId, queue: Queue) {
        self.records += queue.len();
        self.by_age.insert((queue.oldest, id));
        for tenant in queue.group.tenants() {
            self.update_share(tenant, |share| {
                share.records += queue.len();
                share.by_length.insert((queue.len(), id));
            });
        }
        self.all.insert(id, queue);
    }

    pub(super) fn remove(&mut self, id: QueueId) -> Option<Queue> {
        let queue = self.all.remove(&id)?;
        self.records -= queue.len();
        self.by_age.remove(&(queue.oldest, id));
        for tenant in queue.group.tenants() {
            self.update_share(tenant, |share| {
                share.records -= queue.len();
                share.by_length.remove(&(queue.len(), id));
            });
        }
        Some(queue)
    }

    fn update_share(&mut self, tenant: Tenant, change: impl FnOnce(&mut Share)) {
        let mut share = self.shares.remove(&tenant).unwrap_or_default();
        self.by_share.remove(&(share.records, tenant.clone()));
        change(&mut share);
        if !share.by_length.is_empty() {
            self.by_share.insert((share.records, tenant.clone()));
            self.shares.insert(tenant, share);
        }
    }
}
