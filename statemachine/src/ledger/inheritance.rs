//! A floating pool inherits the addresses of a deleted pool, so that a rename ends by itself
//! (R29.16 to R29.18).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Ledger;
use super::pools::intersect_ranges;
use crate::command::Labels;
use crate::row::{GrantRow, Holder};
use crate::{Event, Name, PoolId, PoolKind, Range, pool_spec, rules};

/// The label that every Namespace has, with its name as the value.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The part of a deleted pool that a waiting pool takes over.
pub(super) struct Inheritance {
    pub(super) heir: PoolId,
    deleted: PoolId,
    ranges: Vec<Range>,
}

impl Ledger {
    /// The first inheritance that is due: R29.16.
    pub(super) fn find_inheritance(&self) -> Option<Inheritance> {
        if !rules::inherits_deleted_pools(self.now.rules) {
            return None;
        }

        let waiting = self.waiters().pools().map(|(_, pool)| pool);
        waiting
            .filter(|pool| pool.kind == PoolKind::ExternalIpPool && self.is_floating_pool(pool))
            .find_map(|heir| self.find_inheritance_of(heir))
    }

    fn find_inheritance_of(&self, heir: &PoolId) -> Option<Inheritance> {
        let tables = self.tables();
        let wanted = pool_spec::usable_in(self.mode(), &tables.pools().get(heir)?.wanted).ok()?;

        let retired = tables.retired().iter();
        retired
            .filter(|(pool, _)| pool.kind == heir.kind && !tables.pools().contains_key(*pool))
            .map(|(deleted, row)| Inheritance {
                heir: heir.clone(),
                deleted: deleted.clone(),
                ranges: intersect_ranges(&row.ranges, &wanted),
            })
            .find(|it| !it.ranges.is_empty() && self.admits_holders(heir, &it.ranges))
    }

    fn list_grants_in(&self, ranges: &[Range]) -> Vec<(IpAddr, GrantRow)> {
        let grants = self.tables().grants();
        ranges
            .iter()
            .flat_map(|range| grants.range(range.first()..=range.last()))
            .collect()
    }

    /// Whether a pool is open to everybody who holds an address in these ranges: R29.17.
    fn admits_holders(&self, pool: &PoolId, ranges: &[Range]) -> bool {
        let mut namespaces = BTreeSet::new();
        for (_, grant) in self.list_grants_in(ranges) {
            // An Egress is about to release the address, and gets it back by R27.14.
            if matches!(grant.holder, Holder::Egress { .. }) {
                return false;
            }
            namespaces.extend(grant.holder.namespace().cloned());
        }

        let selector = &self.tables().pools()[pool].wanted.tenants.namespaces;
        let tested = selector.match_expressions.iter().map(|it| &it.key);
        let needs_labels = tested
            .chain(selector.match_labels.keys())
            .any(|key| key != NAME_LABEL);
        if !needs_labels {
            let to_labels = |name| Labels::from([(NAME_LABEL.into(), name)]);
            return namespaces
                .into_iter()
                .all(|name| selector.matches(&to_labels(name)));
        }

        let mut verdicts = BTreeMap::new();
        for (namespace, labels) in self.list_namespace_labels() {
            *verdicts.entry(namespace).or_insert(true) &= selector.matches(labels);
        }
        namespaces
            .iter()
            .all(|name| verdicts.get(name) == Some(&true))
    }

    /// The labels of Namespaces, as each floating reservation and Pod has last reported them.
    fn list_namespace_labels(&self) -> impl Iterator<Item = (&Name, &Labels)> {
        let reservations = self.tables().reservations().iter();
        let of_reservations = reservations
            .filter(|(id, _)| id.is_floating())
            .filter_map(|(id, row)| Some((&id.namespace, &row.spec.as_ref()?.namespace_labels)));

        let pods = self.tables().floating().values();
        let of_pods = pods.map(|pod| (&pod.namespace, &pod.namespace_labels));

        of_reservations
            .chain(of_pods)
            .filter(|(_, labels)| !labels.is_empty())
    }

    /// Moves the ranges and their grants to the heir's retired row, from which they return to it
    /// when its own ranges take effect: R29.18, R3.16.
    pub(super) fn inherit_addresses(&mut self, inheritance: &Inheritance) {
        let Inheritance {
            heir,
            deleted,
            ranges,
        } = inheritance;
        let cool_down = self.tables().retired()[deleted].cool_down;

        for (address, grant) in self.list_grants_in(ranges) {
            self.emit(Event::Transferred {
                address,
                pool: heir.clone(),
                from: grant.holder.clone(),
                to: grant.holder.clone(),
            });
            let pool = heir.clone();
            self.put(address, GrantRow { pool, ..grant });
        }

        self.update_retired_ranges(deleted, &[], ranges, cool_down);
        self.update_retired_ranges(heir, ranges, &[], cool_down);
    }
}
