//! Multi-tenancy: which pools a Namespace may allocate from (`spec/20-tenants.md`). Read-only.

use super::Ledger;
use crate::Name;
use crate::command::{Labels, Owner, Tenants};
use crate::object::PoolId;
use crate::tenant_denial::Barred;

/// The Namespace that requests addresses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tenant<'a> {
    pub(super) namespace: &'a Name,
    pub(super) labels: &'a Labels,
}

impl<'a> Tenant<'a> {
    /// Named owners have no Namespace: R20.5.
    pub(super) fn from_owner(owner: &'a Owner) -> Option<Tenant<'a>> {
        match owner {
            Owner::Named { .. } => None,
            Owner::Pod(pod) => Some(Tenant {
                namespace: &pod.namespace,
                labels: &pod.namespace_labels,
            }),
        }
    }
}

impl Ledger {
    pub(super) fn pool_selects_namespace(&self, pool: &PoolId, labels: &Labels) -> bool {
        self.tenant_policy(pool)
            .is_some_and(|tenants| tenants.namespaces.matches(labels))
    }

    fn tenant_policy(&self, pool: &PoolId) -> Option<&Tenants> {
        self.tables()
            .pools()
            .get(pool)
            .map(|row| &row.wanted.tenants)
    }

    /// Why a pool denies a Namespace `needed` addresses, if it does: R20.2, R20.8.
    pub(super) fn find_tenant_denial(
        &self,
        pool: &PoolId,
        tenant: Tenant<'_>,
        needed: u32,
    ) -> Option<Barred> {
        let tenants = self.tenant_policy(pool)?;
        let pool = pool.clone();
        let namespace = tenant.namespace.clone();
        if !tenants.namespaces.matches(tenant.labels) {
            return Some(Barred::NotForNamespace {
                pool,
                namespace,
                selector: tenants.namespaces.to_string().into(),
            });
        }

        let quota = tenants.quota?;
        if self.derived().shares.remaining_quota(&pool, &namespace) >= needed.into() {
            return None;
        }
        let held = self.derived().shares.held(&pool, &namespace);
        Some(Barred::OverQuota {
            pool,
            namespace,
            quota,
            held,
            needed,
        })
    }

    /// The pools that allow a Namespace `needed` addresses, and why the others do not.
    pub(super) fn partition_pools_by_access(
        &self,
        pools: &[PoolId],
        tenant: Tenant<'_>,
        needed: u32,
    ) -> (Vec<PoolId>, Vec<Barred>) {
        let mut open = Vec::new();
        let mut barred = Vec::new();
        for pool in pools {
            match self.find_tenant_denial(pool, tenant, needed) {
                Some(why) => barred.push(why),
                None => open.push(pool.clone()),
            }
        }
        (open, barred)
    }

    /// The Namespaces that hold addresses of a pool, and how many each holds: R20.4.
    pub fn held_by_namespaces(&self, pool: &PoolId) -> impl Iterator<Item = (&Name, u64)> {
        self.derived().shares.usage_by_namespace(pool)
    }
}
