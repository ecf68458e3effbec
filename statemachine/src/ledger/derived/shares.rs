//! Quota accounting: each Namespace's usage of each pool, and its remaining quota (R20.2, R20.4).

use std::collections::BTreeMap;

use crate::Name;
use crate::object::PoolId;

/// The Namespaces' usage of pools, and the pools' quotas.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct NamespaceUsage {
    /// No number is 0, and no map is empty.
    held: BTreeMap<PoolId, BTreeMap<Name, u64>>,
    quotas: BTreeMap<PoolId, u32>,
}

impl NamespaceUsage {
    pub(in crate::ledger) fn held(&self, pool: &PoolId, namespace: &Name) -> u64 {
        self.held
            .get(pool)
            .and_then(|held| held.get(namespace))
            .copied()
            .unwrap_or(0)
    }

    pub(in crate::ledger) fn remaining_quota(&self, pool: &PoolId, namespace: &Name) -> u128 {
        let left = |quota: &u32| u64::from(*quota).saturating_sub(self.held(pool, namespace));
        self.quotas
            .get(pool)
            .map_or(u128::MAX, |quota| left(quota).into())
    }

    /// The Namespaces that hold addresses of a pool, and how many each holds.
    pub(in crate::ledger) fn usage_by_namespace(
        &self,
        pool: &PoolId,
    ) -> impl Iterator<Item = (&Name, u64)> {
        self.held
            .get(pool)
            .into_iter()
            .flatten()
            .map(|(namespace, held)| (namespace, *held))
    }

    pub(super) fn add(&mut self, pool: &PoolId, namespace: &Name) {
        let held = match self.held.get_mut(pool) {
            Some(held) => held,
            None => self.held.entry(pool.clone()).or_default(),
        };
        *held.entry(namespace.clone()).or_default() += 1;
    }

    pub(super) fn remove(&mut self, pool: &PoolId, namespace: &Name) {
        let Some(held) = self.held.get_mut(pool) else {
            return;
        };
        if let Some(count) = held.get_mut(namespace) {
            *count -= 1;
            if *count == 0 {
                held.remove(namespace);
            }
        }
        if held.is_empty() {
            self.held.remove(pool);
        }
    }

    pub(super) fn set_quota(&mut self, pool: &PoolId, quota: Option<u32>) {
        match quota {
            Some(quota) => drop(self.quotas.insert(pool.clone(), quota)),
            None => drop(self.quotas.remove(pool)),
        }
    }
}
