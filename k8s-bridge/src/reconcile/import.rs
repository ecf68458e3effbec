//! Records the addresses that running Pods have from another IPAM, in pools that ask for it (R24.6).

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{self as translate, annotations};
use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{Owner, PodOwner};
use holdfast_statemachine::{Action, Mode, Name, PoolKind, rules};

use super::reconciler::Reconciler;

/// The most addresses of one Pod. Its author can write any number into its annotation.
const PER_POD_MAX: usize = 32;

fn is_import_enabled(pool: &Live) -> bool {
    let Ok(Object::IpPool(pool)) = &pool.object else { return false };
    pool.metadata.annotations.get(annotations::IMPORT).is_some_and(|value| value == "true")
}

impl Reconciler {
    /// The action that grants a Pod the free addresses that it reports.
    pub(super) fn build_import_action(&self, live: &Live) -> Option<Action> {
        let Ok(Object::Pod(pod)) = &live.object else { return None };
        let mut items = Vec::new();
        for shown in pod.reported_addresses().into_iter().take(PER_POD_MAX).filter(|_| !translate::pod_is_gone(pod)) {
            let pool = self.ledger.read(|ledger| {
                let tables = ledger.tables();
                let is_standalone = tables.adoption().is_some_and(|row| row.mode == Mode::Standalone);
                let is_free = !tables.grants().contains_key(&shown.address);
                let may = is_standalone && is_free && rules::reserves_by_network(tables.clock().rules);
                ledger.pool_with(shown.address).filter(|pool| may && pool.kind == PoolKind::IpPool).cloned()
            });
            let Some(pool) = pool else { continue };
            if self.objects.cache.get(&Key::pool(&pool)).is_some_and(|pool| is_import_enabled(&pool)) {
                let owner = PodOwner {
                    namespace: pod.metadata.namespace(),
                    name: pod.metadata.name.clone(),
                    uid: live.uid.clone(),
                    interface: shown.interface.filter(|name| annotations::is_object_name(name) && name.len() < 16),
                    ..PodOwner::default()
                };
                items.push(AdoptItem::Address {
                    pool,
                    address: shown.address,
                    by: AdoptedBy::Owner(Owner::Pod(owner)),
                });
            }
        }
        if !items.is_empty() {
            let (namespace, name) = (pod.metadata.namespace(), &pod.metadata.name);
            let held = self.ledger.read(|ledger| ledger.granted_to_pod(&namespace, name, &live.uid).len());
            items.truncate(PER_POD_MAX.saturating_sub(held));
        }
        // Such a Pod still reports the addresses that the fence has freed.
        (!items.is_empty() && !self.is_terminating_on_fenced_node(live)).then_some(Action::Adopt(Adopt::Held(items)))
    }

    /// Queues all Pods once the ledger has an importing pool, and again when its ranges or the cluster version change.
    pub(super) fn queue_pods_for_import(&self, key: &Key, pool: &Live) {
        if !is_import_enabled(pool) {
            return self.importing.remove(key);
        }
        let version = self.ledger.read(|ledger| ledger.tables().clock().rules);
        let state = Name::from(format!("{} {:?} {version}", pool.uid, pool.generation));
        if !self.importing.contains(key, &state) {
            self.importing.insert(key, &state);
            self.queues.reconcile.add_all(self.objects.cache.keys(Kind::Pod));
        }
    }
}
