//! Decides which IPs a record may set aside. A tenant writes it, so every other claim on an IP
//! takes precedence (R27.18, R27.19, R28.10).

use std::net::IpAddr;

use super::Ledger;
use super::derived::previous_owners::{locate_owner, namespace_of};
use super::ip_state::SetAsideIp;
use crate::remembered::PER_NAMESPACE_MAX;
use crate::row::{DisplacedRow, Holder};
use crate::set_aside::SetAside;
use crate::{Name, PoolId};

/// The outcome for one item of a `SetAside` with the reason `Record`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordVerdict {
    /// It sets the address aside.
    Followed,
    /// The address is another owner's, so it marks the item's owner as displaced.
    Displaced,
    /// Nothing, because the Namespace has as many records as it may.
    OverLimit,
    /// Nothing, for any other reason.
    Ignored,
}

impl Ledger {
    /// Returns the outcome for an address of a record, without changing the ledger.
    pub fn classify_record(&self, item: &SetAside) -> RecordVerdict {
        let index = &self.derived().previous_owners;
        let namespace = namespace_of(&item.owner);
        let pool = self.find_recorded_pool(item);
        let has_room = index.records_per_namespace.get(&namespace) < PER_NAMESPACE_MAX;

        if self.is_promised_to_other(item, pool) {
            let is_new = !self
                .tables()
                .displaced()
                .contains_key(&locate_owner(&item.owner).0);
            return if is_new && has_room && self.reuses_last(pool) {
                RecordVerdict::Displaced
            } else {
                RecordVerdict::Ignored
            };
        }
        if !self.can_set_aside(item) {
            return RecordVerdict::Ignored;
        }

        let quota = self
            .tables()
            .pools()
            .get(pool)
            .and_then(|row| row.wanted.tenants.quota);
        let recorded = index.records_per_pool.get(&(pool.clone(), namespace));
        if has_room && quota.is_none_or(|quota| recorded < quota as usize) {
            RecordVerdict::Followed
        } else {
            RecordVerdict::OverLimit
        }
    }

    /// The record's own name for the pool could dodge the quota.
    fn find_recorded_pool<'a>(&'a self, item: &'a SetAside) -> &'a PoolId {
        self.pool_with(item.address).unwrap_or(&item.pool)
    }

    /// Whether a recorded address is another owner's, so that the record must be skipped: R27.18.
    fn is_promised_to_other(&self, item: &SetAside, pool: &PoolId) -> bool {
        let SetAside { address, owner, .. } = item;
        let tables = self.tables();

        // An Egress's spec is no preference, but a request.
        if !self.remembers_owners() || owner.namespace().is_none() {
            return false;
        }
        if let Some(grant) = tables.grants().get(address) {
            let identity = tables
                .identities()
                .get(address)
                .map(|row| &row.identity.name);
            return !owner.is_succeeded_by(&grant.holder, identity);
        }
        if let Some(row) = tables.cooling().get(address) {
            return !owner.is_succeeded_by(&row.former, None);
        }

        // Headroom slides over whatever is freed behind a block, which promises nothing new.
        if let Some(row) = tables
            .remembered()
            .get(address)
            .filter(|row| row.has_owner() && self.reuses_last(pool))
        {
            return !owner.is_succeeded_by(&row.owner, None);
        }
        let space = self.spaces().free_space(pool);
        space
            .and_then(|space| space.headroom_owner(*address))
            .is_some_and(|other| !matches!(owner, Holder::Ordinal { id, .. } if id == other))
    }

    /// Returns the item to set aside, if the record is followed.
    pub(super) fn admit_record(&mut self, item: &SetAside) -> Option<SetAside> {
        match self.classify_record(item) {
            RecordVerdict::Followed => Some(SetAside {
                pool: self.find_recorded_pool(item).clone(),
                ..item.clone()
            }),
            RecordVerdict::Displaced => {
                self.put(
                    locate_owner(&item.owner).0,
                    DisplacedRow::new(self.now.time),
                );
                None
            }
            RecordVerdict::OverLimit | RecordVerdict::Ignored => None,
        }
    }

    /// The Namespaces that may have recorded addresses. That of Egresses is empty.
    pub fn list_recording_namespaces(&self) -> impl Iterator<Item = &Name> {
        self.derived().previous_owners.records_per_namespace.keys()
    }

    /// The addresses that are set aside because objects of a Namespace record them, ascending.
    pub fn list_recorded(&self, namespace: &Name) -> impl Iterator<Item = (IpAddr, SetAsideIp)> {
        let addresses = self.derived().previous_owners.list_recorded(namespace);
        addresses.filter_map(|address| Some((address, self.ip_state(address).into_set_aside()?)))
    }
}
