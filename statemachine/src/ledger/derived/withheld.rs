//! Index of the Nodes' addresses, and what each pool withholds (R25.1).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::sets::{insert_into, remove_from};
use super::{Derive, Derived};
use crate::row::{Clock, NodeAddresses, PoolExclusions};
use crate::{Mode, Name, PoolId, Range, Tables, Withheld, pool_spec, rules};

/// The Nodes that have each address.
pub(in crate::ledger) type NodesByAddress = BTreeMap<IpAddr, BTreeSet<Name>>;

impl Derive for Clock {
    fn update_indexes(derived: &mut Derived, tables: &Tables, (): &(), old: Option<&Clock>, new: Option<&Clock>) {
        if old.map(|clock| clock.rules) != new.map(|clock| clock.rules) {
            derived.update_all_withheld(tables);
            derived.scheduler.set_prefers_zoned_nodes(rules::prefers_zoned_nodes(tables.clock().rules));
        }
    }
}

impl Derive for PoolExclusions {
    fn update_indexes(derived: &mut Derived, tables: &Tables, pool: &PoolId, _: Option<&Self>, _: Option<&Self>) {
        derived.update_withheld(tables, pool);
    }
}

impl Derive for NodeAddresses {
    fn update_indexes(derived: &mut Derived, tables: &Tables, node: &Name, old: Option<&Self>, new: Option<&Self>) {
        let [before, now] = [old, new].map(|row| row.map(|row| row.addresses.as_slice()).unwrap_or_default());
        for address in before {
            remove_from(&mut derived.nodes_by_address, address, node);
        }
        for address in now {
            insert_into(&mut derived.nodes_by_address, address, node.clone());
        }
        for &address in before.iter().chain(now) {
            let Some(pool) = derived.spaces.pool_containing(address).cloned() else { continue };
            let is_withheld = derived.find_withheld(tables, &pool, address).is_some();
            if derived.spaces.set_address_withheld(&pool, address, is_withheld) {
                derived.waiters.requeue_all();
            }
        }
    }
}

impl Derived {
    pub(in crate::ledger) fn find_withheld(&self, tables: &Tables, pool: &PoolId, address: IpAddr) -> Option<Withheld> {
        let all = self.list_withheld(tables, pool, &[Range::new(address, address)?]);
        all.into_iter().find(|(range, _)| range.contains(address)).map(|(_, why)| why)
    }

    /// The ranges that a pool withholds and why, in the order of R25.1. They may overlap, or be outside the pool. Node
    /// addresses are listed only `within` these ranges.
    fn list_withheld(&self, tables: &Tables, pool: &PoolId, within: &[Range]) -> Vec<(Range, Withheld)> {
        let Some(row) = tables.pools().get(pool).filter(|_| rules::avoids_conflicts(tables.clock().rules)) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        if tables.adoption().is_none_or(|adoption| adoption.mode == Mode::Standalone) {
            let nodes = within.iter().flat_map(|range| self.nodes_by_address.range(range.first()..=range.last()));
            let nodes = nodes.filter_map(|(address, nodes)| Some((*address, Withheld::Node(nodes.first()?.clone()))));
            let (network, broadcast) = pool_spec::network_and_broadcast(&row.wanted);
            let single =
                nodes.chain(network.zip(Some(Withheld::Network))).chain(broadcast.zip(Some(Withheld::Broadcast)));
            all.extend(single.filter_map(|(address, why)| Some((Range::new(address, address)?, why))));
        }
        let excluded = tables.pool_exclusions().get(pool).into_iter().flat_map(|row| &row.ranges);
        all.extend(excluded.map(|range| (*range, Withheld::Excluded)));
        all
    }

    pub(super) fn update_withheld(&mut self, tables: &Tables, pool: &PoolId) {
        let Some(row) = tables.pools().get(pool) else { return };
        let ranges: Vec<Range> =
            self.list_withheld(tables, pool, &row.ranges).into_iter().map(|(range, _)| range).collect();
        if self.spaces.set_withheld(pool, &ranges) {
            self.waiters.requeue_all();
        }
    }

    pub(super) fn update_all_withheld(&mut self, tables: &Tables) {
        for pool in tables.pools().keys() {
            self.update_withheld(tables, pool);
        }
    }
}
