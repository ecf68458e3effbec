//! Frees the recorded IPs that no pool had checked when their record was read: those outside every
//! pool once their object is gone, and those in a pool that turns out to be closed to them.

use std::collections::BTreeSet;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::set_aside::ADDRESSES_MAX;
use holdfast_statemachine::{Action, Name};
use tracing::info;

use super::pool_access::{PoolAccess, find_pool};
use super::reconciler::Reconciler;
use crate::watch::SyncState;

impl Reconciler {
    /// The commands for the Namespaces that these keys concern, or with `None` for all.
    pub(super) fn plan_dropping_records(&self, keys: Option<&[Key]>) -> Vec<Action> {
        let mut namespaces: BTreeSet<Name> = self
            .ledger
            .read(|ledger| ledger.list_recording_namespaces().cloned().collect());
        if let Some(keys) = keys
            && !namespaces.is_empty()
            && !keys
                .iter()
                .any(|key| matches!(key.kind, Kind::IpPool | Kind::ExternalIpPool))
        {
            let deleted = keys
                .iter()
                .filter(|key| self.objects.cache.uid(key).is_none());
            namespaces = &namespaces & &deleted.map(|key| key.namespace.clone()).collect();
        }
        if namespaces.is_empty() {
            return Vec::new();
        }

        let pools = self.list_pool_access();
        namespaces
            .iter()
            .flat_map(|namespace| self.plan_for_namespace(namespace, &pools))
            .collect()
    }

    fn plan_for_namespace(&self, namespace: &Name, pools: &[PoolAccess]) -> Vec<Action> {
        let cache = &self.objects.cache;
        let labels = self.read_namespace_labels(namespace);
        let pods = cache.keys_in_namespace(Kind::Pod, namespace);
        let pod_uids: BTreeSet<Name> = pods.iter().filter_map(|key| cache.uid(key)).collect();

        let is_listed = |kind| {
            matches!(
                cache.sync_state(kind),
                Some(SyncState::Synced | SyncState::Missing)
            )
        };
        let is_gone = |key: Key| is_listed(key.kind) && cache.uid(&key).is_none();
        let is_orphaned = |owner: &Holder| match owner {
            Holder::Ordinal { id, ordinal, .. } => {
                is_gone(Key::owner_of(id)) && is_gone(Key::pod(namespace, &id.pod_name(*ordinal)))
            }
            Holder::Pod { pod, .. } => is_listed(Kind::Pod) && !pod_uids.contains(&pod.uid),
            Holder::Egress { name } => is_gone(Key::egress(name)),
            Holder::Named { .. } | Holder::Observed { .. } => false,
        };
        let is_closed = |access: &PoolAccess| {
            labels.as_ref().is_some_and(|labels| {
                !access.is_for_pods || !access.tenants.namespaces.matches(labels)
            })
        };

        let recorded: Vec<_> = self
            .ledger
            .read(|ledger| ledger.list_recorded(namespace).collect());
        let stale: Vec<_> = recorded
            .into_iter()
            .filter(|(address, set_aside)| {
                find_pool(pools, *address).map_or_else(|| is_orphaned(&set_aside.owner), is_closed)
            })
            .map(|(address, _)| address)
            .collect();

        if !stale.is_empty() {
            info!(%namespace, addresses = stale.len(), "freeing recorded IPs whose object is gone, or whose pool is closed to it");
            // The Namespace may yet get its label, and the records must then still be whole.
            self.queues.read_records.remove_namespace(namespace);
        }
        stale
            .chunks(ADDRESSES_MAX)
            .map(|part| Action::ReleaseSetAside(part.to_vec()))
            .collect()
    }
}
