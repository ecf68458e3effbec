//! Indexes of the addresses that Nodes have and that other objects name, and what each pool
//! withholds (R25.1).

use std::net::IpAddr;

use super::{Derive, Derived};
use crate::address_user::{AddressUser, NamedAddresses};
use crate::row::{Clock, NodeAddresses, PoolExclusions};
use crate::sets::{insert_into, remove_from};
use crate::{Mode, Name, PoolId, Range, Tables, Withheld, pool_spec, rules};

impl Derive for Clock {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        (): &(),
        old: Option<&Clock>,
        new: Option<&Clock>,
    ) {
        if old.map(|clock| clock.rules) != new.map(|clock| clock.rules) {
            derived.update_all_withheld(tables);
            // What a pool or a reservation waits for depends on the cluster version: R3.40, R29.16,
            // R29.20.
            derived.waiters.on_pools_changed();
            derived.waiters.requeue_all();
            derived
                .scheduler
                .set_prefers_zoned_nodes(rules::prefers_zoned_nodes(tables.clock().rules));
        }
    }
}

impl Derive for PoolExclusions {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        pool: &PoolId,
        _: Option<&Self>,
        _: Option<&Self>,
    ) {
        derived.update_withheld(tables, pool);
    }
}

impl Derive for NodeAddresses {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        node: &Name,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        let [before, now] =
            [old, new].map(|row| row.map_or_default(|row| row.addresses.as_slice()));
        for address in before {
            remove_from(&mut derived.nodes_by_address, address, node);
        }
        for address in now {
            insert_into(&mut derived.nodes_by_address, address, node.clone());
        }
        for &address in before.iter().chain(now) {
            derived.update_withheld_address(tables, address);
        }
    }
}

impl Derive for NamedAddresses {
    fn update_indexes(
        derived: &mut Derived,
        tables: &Tables,
        user: &AddressUser,
        old: Option<&Self>,
        new: Option<&Self>,
    ) {
        let [before, now] =
            [old, new].map(|row| row.map_or_default(|row| row.addresses.as_slice()));
        for address in before {
            remove_from(&mut derived.users_by_address, address, user);
        }
        for address in now {
            insert_into(&mut derived.users_by_address, address, user.clone());
        }

        for &address in before.iter().chain(now) {
            derived.update_withheld_address(tables, address);
        }
    }
}

impl Derived {
    /// Whether a waiter can have a named address depends on more than the free space, which is all
    /// that waiters watch.
    pub(super) fn requeue_if_named(&mut self, address: IpAddr) {
        if self.users_by_address.contains_key(&address) {
            self.waiters.requeue_all();
        }
    }

    fn update_withheld_address(&mut self, tables: &Tables, address: IpAddr) {
        let Some(pool) = self.spaces.pool_containing(address).cloned() else {
            return;
        };
        let is_withheld = self.find_withheld(tables, &pool, address).is_some();

        if self
            .spaces
            .set_address_withheld(&pool, address, is_withheld)
        {
            self.waiters.requeue_all();
        } else {
            self.requeue_if_named(address);
        }
    }

    pub(in crate::ledger) fn find_withheld(
        &self,
        tables: &Tables,
        pool: &PoolId,
        address: IpAddr,
    ) -> Option<Withheld> {
        let all = self.list_withheld(tables, pool, &[Range::new(address, address)?]);
        all.into_iter()
            .find(|(range, _)| range.contains(address))
            .map(|(_, why)| why)
    }

    /// The ranges that a pool withholds and why, in the order of R25.1. They may overlap, or be
    /// outside the pool. The addresses of Nodes and other objects are listed only `within` these
    /// ranges.
    fn list_withheld(
        &self,
        tables: &Tables,
        pool: &PoolId,
        within: &[Range],
    ) -> Vec<(Range, Withheld)> {
        let Some(row) = tables.pools().get(pool) else {
            return Vec::new();
        };
        // Below cluster version 2, a replica of an earlier release may allocate these addresses,
        // and all must agree.
        if !rules::avoids_conflicts(tables.clock().rules) {
            return Vec::new();
        }

        // Mode `antrea` withholds neither the addresses of Nodes nor those of the subnet: R25.1.
        let mut all = Vec::new();
        if tables
            .adoption()
            .is_none_or(|adoption| adoption.mode == Mode::Standalone)
        {
            let nodes = within
                .iter()
                .flat_map(|range| self.nodes_by_address.range(range.first()..=range.last()));
            let nodes = nodes.filter_map(|(address, nodes)| {
                Some((*address, Withheld::Node(nodes.first()?.clone())))
            });
            let (network, broadcast) = pool_spec::network_and_broadcast(&row.wanted);
            let single = nodes
                .chain(network.zip(Some(Withheld::Network)))
                .chain(broadcast.zip(Some(Withheld::Broadcast)));
            all.extend(
                single.filter_map(|(address, why)| Some((Range::new(address, address)?, why))),
            );
        }

        let excluded = tables
            .pool_exclusions()
            .get(pool)
            .into_iter()
            .flat_map(|row| &row.ranges);
        all.extend(excluded.map(|range| (*range, Withheld::Excluded)));

        let named = within
            .iter()
            .flat_map(|range| self.users_by_address.range(range.first()..=range.last()));
        all.extend(named.filter_map(|(address, users)| {
            Some((
                Range::new(*address, *address)?,
                Withheld::NamedBy(users.first()?.clone()),
            ))
        }));
        all
    }

    pub(super) fn update_withheld(&mut self, tables: &Tables, pool: &PoolId) {
        let Some(row) = tables.pools().get(pool) else {
            return;
        };
        let withheld = self.list_withheld(tables, pool, &row.ranges);
        let has_named = withheld
            .iter()
            .any(|(_, why)| matches!(why, Withheld::NamedBy(_)));
        let ranges: Vec<Range> = withheld.into_iter().map(|(range, _)| range).collect();

        if self.spaces.set_withheld(pool, &ranges) || has_named {
            self.waiters.requeue_all();
        }
    }

    pub(super) fn update_all_withheld(&mut self, tables: &Tables) {
        for pool in tables.pools().keys() {
            self.update_withheld(tables, pool);
        }
    }
}
