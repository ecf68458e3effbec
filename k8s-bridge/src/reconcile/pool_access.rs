//! Which Namespaces may mark the IPs of a pool, by a record or by a Service.

use std::net::IpAddr;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_translate::annotations::FLOATING;
use holdfast_statemachine::command::{Labels, Tenants};
use holdfast_statemachine::{Name, PoolId, PoolKind, Range, pool_spec};

use super::reconciler::Reconciler;

pub(super) struct PoolAccess {
    pub(super) pool: PoolId,
    pub(super) tenants: Tenants,
    pub(super) is_for_pods: bool,
    ranges: Vec<Range>,
}

pub(super) fn find_pool(pools: &[PoolAccess], address: IpAddr) -> Option<&PoolAccess> {
    pools
        .iter()
        .find(|pool| pool.ranges.iter().any(|range| range.contains(address)))
}

impl Reconciler {
    /// The ledger's pools, and then those of the objects, because the entry that declares a pool
    /// already allocates from it.
    pub(super) fn list_pool_access(&self) -> Vec<PoolAccess> {
        let mut all: Vec<PoolAccess> = self.ledger.read(|ledger| {
            let pools = ledger.tables().pools().iter();
            pools
                .map(|(pool, row)| PoolAccess {
                    pool: pool.clone(),
                    is_for_pods: pool.kind == PoolKind::IpPool || ledger.is_floating_pool(pool),
                    tenants: row.wanted.tenants.clone(),
                    ranges: row.ranges.clone(),
                })
                .collect()
        });

        let objects = [Kind::IpPool, Kind::ExternalIpPool]
            .into_iter()
            .flat_map(|kind| self.objects.cache.list(kind));
        all.extend(objects.filter_map(|(_, live)| {
            let put = live.desired_pool()?;
            let floating = live
                .object
                .as_ref()
                .ok()?
                .metadata()
                .annotations
                .get(FLOATING);
            Some(PoolAccess {
                ranges: pool_spec::usable(&put).ok()?,
                is_for_pods: put.pool.kind == PoolKind::IpPool
                    || floating.is_some_and(|value| value == "true"),
                pool: put.pool,
                tenants: put.tenants,
            })
        }));
        all
    }

    /// `None` until the Namespace is observed.
    pub(super) fn read_namespace_labels(&self, name: &Name) -> Option<Labels> {
        let mut labels = self.objects.cache.namespace(name)?.metadata.labels;
        labels.insert("kubernetes.io/metadata.name".into(), name.clone());
        Some(labels)
    }
}
