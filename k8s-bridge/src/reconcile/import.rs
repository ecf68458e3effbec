//! Records the addresses that running Pods have from another IPAM, in pools that ask for it
//! (R24.6).

use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{self as translate, Accepted, annotations};
use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{Grant, Owner, PodOwner};
use holdfast_statemachine::ledger::{IpState, SetAsideIp, Strength};
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::set_aside::SetAside;
use holdfast_statemachine::{
    Action, Family, Ledger, Millis, Mode, Name, PoolId, PoolKind, Source, pool_spec,
};

use super::reconciler::Reconciler;

/// The most addresses of one Pod. Its author can write any number into its annotation.
const PER_POD_MAX: usize = 32;

/// How long an IP that a Pod reports is set aside. Its import follows within seconds.
const IMPORT_PERIOD: Millis = 60 * 60 * 1000;

fn is_import_enabled(pool: &Live) -> bool {
    let Ok(Object::IpPool(pool)) = &pool.object else {
        return false;
    };
    pool.metadata
        .annotations
        .get(annotations::IMPORT)
        .is_some_and(|value| value == "true")
}

fn is_interface_name(name: &str) -> bool {
    annotations::is_object_name(name) && name.len() < 16
}

/// The ordinal in which a Pod with these bindings is to keep an address, unless it has another. It
/// would otherwise be allocated one together with the pool.
fn find_waiting_ordinal(
    ledger: &Ledger,
    bindings: &[Action],
    address: IpAddr,
    pool: &PoolId,
) -> Option<Holder> {
    let candidates = bindings.iter().filter_map(|action| {
        let Action::Grant(Grant {
            owner: Owner::Pod(owner),
            pools,
            addresses,
            ..
        }) = action
        else {
            return None;
        };
        let (id, ordinal) = owner
            .ordinal
            .as_ref()
            .filter(|_| pools.contains(&pool.name))?;
        // The StatefulSet's own reservation may serve a secondary network.
        let is_shown = addresses.contains(&address);
        (is_shown || !id.is_secondary()).then_some((is_shown, id, *ordinal))
    });
    let (_, id, ordinal) = candidates.max()?;

    let is_waiting = ledger
        .addresses_of_ordinal(id, ordinal)
        .iter()
        .all(|held| Family::of(*held) != Family::of(address));
    is_waiting.then(|| Holder::Ordinal {
        id: id.clone(),
        ordinal,
        former: false,
    })
}

/// Whether an address is set aside for a Pod's ordinal, which gets it once its other pools exist.
/// An ordinal takes over a Pod's own addresses only when that Pod is bound, and not afterwards.
fn is_kept_for_ordinal(ledger: &Ledger, address: IpAddr, pod_uid: &Name) -> bool {
    let IpState::SetAside(SetAsideIp {
        owner: Holder::Ordinal { id, .. },
        strength: Strength::Strict { .. },
        ..
    }) = &ledger.ip_state(address)
    else {
        return false;
    };

    let tables = ledger.tables();
    let is_missing = |name: &Name| {
        !tables.pools().contains_key(&PoolId {
            kind: PoolKind::IpPool,
            name: name.clone(),
        })
    };
    let spec = tables
        .reservations()
        .get(id)
        .and_then(|row| row.spec.as_ref());
    ledger.is_bound_in(id, pod_uid) && spec.is_some_and(|spec| spec.pools.iter().any(is_missing))
}

impl Reconciler {
    /// The IPs that running Pods report in a pool that is about to import them. They are set aside
    /// before the pool is declared, because the same log entry serves the requests that wait for
    /// it.
    pub(super) fn list_import_preferences(&self, key: &Key, pool: &Live) -> Vec<SetAside> {
        let is_new =
            is_import_enabled(pool) && !self.importing.contains(key, &describe_import_state(pool));
        if !is_new {
            return Vec::new();
        }
        let Some(put) = pool.desired_pool() else {
            return Vec::new();
        };
        let ranges = pool_spec::usable_in(Mode::Standalone, &put).unwrap_or_default();

        let mut preferences = Vec::new();
        for (key, live) in self.objects.cache.list(Kind::Pod) {
            let Ok(object @ Object::Pod(pod)) = &live.object else {
                continue;
            };
            let mut reported = pod.reported_addresses();
            reported.truncate(PER_POD_MAX);
            reported.retain(|shown| ranges.iter().any(|range| range.contains(shown.address)));
            if reported.is_empty()
                || !pod.has_sandbox()
                || self.is_terminating_on_fenced_node(&live)
            {
                continue;
            }

            let namespace = self.objects.cache.namespace(&key.namespace);
            let translated = translate::translate(
                Accepted::default(),
                object,
                namespace.as_ref(),
                &*self.objects,
            );
            let bindings: Vec<Action> = translated
                .into_iter()
                .flat_map(|translated| translated.actions)
                .collect();
            for shown in reported {
                let interface = shown
                    .interface
                    .clone()
                    .filter(|name| is_interface_name(name));
                let itself = PodRef {
                    namespace: key.namespace.clone(),
                    name: key.name.clone(),
                    uid: live.uid.clone(),
                    container_id: None,
                    interface,
                };
                preferences.extend(self.ledger.read(|ledger| {
                    let owner = find_waiting_ordinal(ledger, &bindings, shown.address, &put.pool)
                        .unwrap_or(Holder::Pod {
                            pod: itself,
                            source: Source::Kubernetes,
                        });
                    let item = SetAside::new(shown.address, put.pool.clone(), owner)
                        .strictly_for(IMPORT_PERIOD);
                    ledger.can_set_aside(&item).then_some(item)
                }));
            }
        }
        preferences
    }

    /// The action that grants a Pod the free addresses that it reports.
    pub(super) fn build_import_action(&self, live: &Live) -> Option<Action> {
        let Ok(Object::Pod(pod)) = &live.object else {
            return None;
        };

        let mut items = Vec::new();
        for shown in pod
            .reported_addresses()
            .into_iter()
            .take(PER_POD_MAX)
            .filter(|_| !translate::pod_is_gone(pod))
        {
            let pool = self.ledger.read(|ledger| {
                let tables = ledger.tables();
                let is_standalone = tables
                    .adoption()
                    .is_some_and(|row| row.mode == Mode::Standalone);
                let is_free = match ledger.ip_state(shown.address) {
                    IpState::Free | IpState::Remembered { .. } => true,
                    // A restored Pod still has the annotation of its former sandbox.
                    IpState::SetAside(_) => {
                        pod.has_sandbox() && !is_kept_for_ordinal(ledger, shown.address, &live.uid)
                    }
                    IpState::Held { .. } => false,
                };
                let may = is_standalone && is_free;
                ledger
                    .pool_with(shown.address)
                    .filter(|pool| may && pool.kind == PoolKind::IpPool)
                    .cloned()
            });
            let Some(pool) = pool else { continue };

            if self
                .objects
                .cache
                .get(&Key::pool(&pool))
                .is_some_and(|pool| is_import_enabled(&pool))
            {
                let owner = PodOwner {
                    namespace: pod.metadata.namespace(),
                    name: pod.metadata.name.clone(),
                    uid: live.uid.clone(),
                    interface: shown.interface.filter(|name| is_interface_name(name)),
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
            let namespace = pod.metadata.namespace();
            let name = &pod.metadata.name;
            let held = self
                .ledger
                .read(|ledger| ledger.granted_to_pod(&namespace, name, &live.uid).len());
            items.truncate(PER_POD_MAX.saturating_sub(held));
        }

        // Such a Pod still reports the addresses that the fence has freed.
        (!items.is_empty() && !self.is_terminating_on_fenced_node(live))
            .then_some(Action::Adopt(Adopt::Held(items)))
    }

    /// Queues all Pods once the ledger has an importing pool, and again when its ranges change.
    pub(super) fn queue_pods_for_import(&self, key: &Key, pool: &Live) {
        if !is_import_enabled(pool) {
            return self.importing.remove(key);
        }

        let state = describe_import_state(pool);
        if !self.importing.contains(key, &state) {
            self.importing.insert(key, &state);
            self.queues
                .reconcile
                .add_all(self.objects.cache.keys(Kind::Pod));
        }
    }
}

/// A text that changes with a pool's ranges, which decide the IPs that it imports.
fn describe_import_state(pool: &Live) -> Name {
    format!("{} {:?}", pool.uid, pool.generation).into()
}
