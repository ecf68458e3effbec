//! Addresses that a pool withholds: those of its subnet, of Nodes, and its exclusions (R25.1 to R25.7).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Ledger;
use super::rejections::check_at_most;
use crate::change::Event;
use crate::command::{Extended, Grant, Owner, PodOwner, PutNode, PutPool};
use crate::free_space::FreeSpace;
use crate::holder::Holder;
use crate::object::{ObjectId, PoolId, Source};
use crate::outcome::{Outcome, Rejection};
use crate::row::{NodeAddresses, NodeRow, PoolExclusions};
use crate::{Action, Range, Withheld};

/// The most holders that one outcome notes. An exclusion may cover thousands.
const WITHHELD_NOTES_MAX: usize = 16;

impl Ledger {
    /// Why an address is withheld from new holders: R25.1. It may still have a current holder.
    pub fn withheld(&self, address: IpAddr) -> Option<Withheld> {
        self.derived().find_withheld(self.tables(), self.spaces().pool_containing(address)?, address)
    }

    /// The withheld addresses of a pool that nobody holds, ascending. They do not count in its usage.
    pub fn list_idle(&self, pool: &PoolId) -> impl Iterator<Item = Range> + '_ {
        self.spaces().free_space(pool).into_iter().flat_map(FreeSpace::list_idle)
    }

    /// Why an owner cannot have an address that [`Ledger::blocking_holder`] leaves to it: R25.3, R25.4.
    pub(super) fn why_request_is_withheld(&self, address: IpAddr) -> Option<Withheld> {
        let space = self.spaces().free_space_containing(address)?;
        let is_refused = space.is_withheld(address) && !space.is_closed(address) && !self.is_adopting();
        is_refused.then(|| self.withheld(address))?
    }

    /// The lowest addresses that a command concerns and that are both held and withheld: R25.5.
    pub fn list_held_withheld(&self, action: &Action) -> Vec<(IpAddr, Holder, Withheld)> {
        let tables = self.tables();
        let addresses: BTreeSet<IpAddr> = match action {
            Action::PutPool(put) | Action::Extended(Extended::Pool { put, .. }) => {
                let withheld = self.spaces().free_space(&put.pool).into_iter().flat_map(FreeSpace::withheld);
                let held = withheld.flat_map(|range| tables.grants().keys_in(range.first()..=range.last()));
                held.take(WITHHELD_NOTES_MAX).collect()
            }
            Action::PutNode(put) | Action::Extended(Extended::Node { put, .. }) => {
                tables.node_addresses().get(&put.name).into_iter().flat_map(|row| &row.addresses).copied().collect()
            }
            Action::Grant(Grant { owner: Owner::Pod(PodOwner { ordinal: Some(_), .. }), addresses, .. }) => {
                addresses.iter().copied().collect()
            }
            _ => BTreeSet::new(),
        };
        let held = |address| Some((address, tables.grants().get(&address)?.holder, self.withheld(address)?));
        addresses.into_iter().filter_map(held).take(WITHHELD_NOTES_MAX).collect()
    }

    #[doc(hidden)]
    #[deprecated = "use `list_held_withheld`"]
    pub fn held_though_withheld(&self, action: &Action) -> Vec<(IpAddr, Holder, Withheld)> {
        self.list_held_withheld(action)
    }

    /// R25.6, R25.7
    pub(super) fn put_pool_with_exclusions(
        &mut self,
        source: &Source,
        put: &PutPool,
        exclude: &[Range],
    ) -> Result<Outcome, Rejection> {
        check_at_most("exclude", exclude.len(), Extended::EXCLUDE_MAX, "ranges")?;
        let revision = self.now.revision;
        let outcome = self.put_pool(source, put)?;
        if self.tables().pool_exclusions().get(&put.pool).map_or(exclude.is_empty(), |row| row.ranges == exclude) {
            return Ok(outcome);
        }
        if exclude.is_empty() {
            self.remove::<PoolExclusions>(&put.pool);
        } else {
            self.put(put.pool.clone(), PoolExclusions { ranges: exclude.to_vec() });
        }
        if let Some(row) = self.tables().pools().get(&put.pool).filter(|_| self.now.revision == revision).cloned() {
            self.record_pool(source, put, row.ranges, row.waiting);
        }
        Ok(outcome)
    }

    /// R25.6, R25.7
    pub(super) fn put_node_with_addresses(
        &mut self,
        source: &Source,
        put: &PutNode,
        addresses: &[IpAddr],
    ) -> Result<Outcome, Rejection> {
        check_at_most("addresses", addresses.len(), Extended::ADDRESSES_MAX, "addresses")?;
        let (name, revision) = (&put.name, self.now.revision);
        let outcome = self.put_node(source, put)?;
        if self.tables().node_addresses().get(name).map_or(addresses.is_empty(), |row| row.addresses == addresses) {
            return Ok(outcome);
        }
        if addresses.is_empty() {
            self.remove::<NodeAddresses>(name);
        } else {
            self.put(name.clone(), NodeAddresses { addresses: addresses.to_vec() });
        }
        if let Some(row) = self.tables().nodes().get(name).filter(|_| self.now.revision == revision).cloned() {
            let stamp = self.emit(Event::Put(ObjectId::Node(name.clone())));
            self.node_causes.insert(name.clone(), self.now.cause.clone());
            self.put(name.clone(), NodeRow { stamp, ..row });
        }
        Ok(outcome)
    }
}
