//! The informer cache: the latest observed version of every object.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Namespace, Network, Object, Pod};
use holdfast_k8s_translate::{self as translate, ObjectLookup, Remains};
use holdfast_statemachine::Name;
use parking_lot::RwLock;
use tokio::time::Instant;

use super::address_index::AddressIndex;

/// The objects of all watched kinds.
#[derive(Debug, Default)]
pub struct Cache {
    seen: RwLock<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    live: BTreeMap<Key, Arc<Live>>,
    /// The UIDs from delete events, until the ledger has processed them. A delete event proves that
    /// the object is gone.
    deleted: BTreeMap<Key, Name>,
    /// The last Pod of each name that has left the cache, until the ledger has recorded its end.
    removed_pods: BTreeMap<Key, RemovedPod>,
    /// When each static Pod was first found missing, until it reappears or the ledger has recorded
    /// its end.
    missing: BTreeMap<Key, Instant>,
    sync_states: BTreeMap<Kind, SyncState>,
    addresses: AddressIndex,
}

/// The state of the watch of an optional kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncState {
    /// The initial list is in progress.
    Pending,
    /// The CRD is not installed.
    Missing,
    /// RBAC denies the list, so objects may exist.
    Denied,
    Synced,
}

impl ObjectLookup for Cache {
    fn object(&self, key: &Key) -> Option<Object> {
        self.get(key)?.object.as_ref().ok().cloned()
    }

    fn has_networks(&self) -> bool {
        matches!(
            self.sync_state(Kind::Network),
            Some(SyncState::Synced | SyncState::Denied)
        )
    }

    fn find_networks(&self, is_wanted: &dyn Fn(&Network) -> bool) -> Vec<Network> {
        let wanted = |(_, live): (Key, Arc<Live>)| match &live.object {
            Ok(Object::Network(network)) if is_wanted(network) => Some(Network::clone(network)),
            _ => None,
        };
        self.list(Kind::Network)
            .into_iter()
            .filter_map(wanted)
            .collect()
    }
}

/// A Pod that has left the cache.
#[derive(Clone, Debug)]
struct RemovedPod {
    uid: Name,
    /// Where and for how long it may still run, by its last version. `None` if its containers have
    /// stopped.
    remains: Option<Remains>,
}

impl CacheState {
    /// Puts or removes an object, and returns its previous version.
    fn replace(&mut self, key: Key, live: Option<Arc<Live>>) -> Option<Arc<Live>> {
        self.addresses
            .update(&key, self.live.get(&key).map(Arc::as_ref), live.as_deref());
        match live {
            Some(live) => self.live.insert(key, live),
            None => self.live.remove(&key),
        }
    }

    /// Records a Pod from its latest cached version, which may not be its final one. An unscheduled
    /// Pod may have been scheduled since, so it is not recorded.
    fn record_vanished_pod(&mut self, key: &Key, latest: &Live) {
        if !matches!(&latest.object, Ok(Object::Pod(pod)) if pod.spec.node_name.is_none()) {
            self.record_deleted_pod(key, latest);
        }
    }

    /// Records a Pod from its final version.
    fn record_deleted_pod(&mut self, key: &Key, last: &Live) {
        if key.kind == Kind::Pod
            && let Ok(object) = &last.object
        {
            let removed = RemovedPod {
                uid: last.uid.clone(),
                remains: translate::remains(object),
            };
            self.removed_pods.insert(key.clone(), removed);
        }
    }
}

impl Cache {
    pub fn get(&self, key: &Key) -> Option<Arc<Live>> {
        self.read(|seen| seen.live.get(key).cloned())
    }

    pub fn uid(&self, key: &Key) -> Option<Name> {
        self.read(|seen| seen.live.get(key).map(|live| live.uid.clone()))
    }

    /// `None` if the Namespace is not cached or cannot be parsed.
    pub fn namespace(&self, name: &Name) -> Option<Namespace> {
        let live = self.get(&Key::cluster(Kind::Namespace, name.clone()))?;
        match &live.object {
            Ok(Object::Namespace(namespace)) => Some(namespace.clone()),
            _ => None,
        }
    }

    /// `None` until an optional kind is watched, or any other is listed.
    pub fn sync_state(&self, kind: Kind) -> Option<SyncState> {
        self.read(|seen| seen.sync_states.get(&kind).copied())
    }

    /// Whether the cache has all objects of an optional kind that it can get.
    pub fn is_settled(&self, kind: Kind) -> bool {
        self.sync_state(kind)
            .is_some_and(|state| state != SyncState::Pending)
    }

    /// Returns whether the state has changed.
    pub fn set_sync_state(&self, kind: Kind, now: SyncState) -> bool {
        self.write(|seen| seen.sync_states.insert(kind, now) != Some(now))
    }

    /// The keys of the Pods whose names start with the StatefulSet's name and a hyphen.
    pub(super) fn list_pods_by_set_name(&self, set: &Key) -> Vec<Key> {
        let first = Key::pod(&set.namespace, &format!("{}-", set.name).into());
        self.read(|seen| {
            let keys = seen.live.range(first.clone()..).map(|(key, _)| key);
            let is_like = |key: &&Key| {
                (key.kind, &key.namespace) == (Kind::Pod, &set.namespace)
                    && key.name.starts_with(&*first.name)
            };
            keys.take_while(is_like).cloned().collect()
        })
    }

    pub fn keys(&self, kind: Kind) -> Vec<Key> {
        self.read(|seen| {
            Self::iter_from_namespace(seen, kind, "")
                .map(|(key, _)| key.clone())
                .collect()
        })
    }

    pub fn keys_in_namespace(&self, kind: Kind, namespace: &Name) -> Vec<Key> {
        self.read(|seen| {
            let from = Self::iter_from_namespace(seen, kind, namespace);
            from.take_while(|(key, _)| key.namespace == *namespace)
                .map(|(key, _)| key.clone())
                .collect()
        })
    }

    /// The IPs that Pods of a Namespace both request by annotation and use.
    pub fn list_requested_ips_in_use(&self, namespace: &Name) -> BTreeMap<IpAddr, Key> {
        self.read(|seen| {
            let pods = Self::iter_from_namespace(seen, Kind::Pod, namespace)
                .take_while(|(key, _)| key.namespace == *namespace);
            let used = pods.filter_map(|(key, live)| Some((key, live.object.as_ref().ok()?)));
            used.flat_map(|(key, pod)| {
                translate::named_and_used(pod)
                    .into_iter()
                    .map(move |address| (address, key.clone()))
            })
            .collect()
        })
    }

    /// The Pods of a Namespace for which `select` returns something, oldest first.
    pub fn find_pods<T>(
        &self,
        namespace: &Name,
        select: impl Fn(&Pod) -> Option<T>,
    ) -> Vec<(Arc<Live>, T)> {
        let mut found: Vec<_> = self.read(|seen| {
            let pods = Self::iter_from_namespace(seen, Kind::Pod, namespace)
                .take_while(|(key, _)| key.namespace == *namespace);
            let selected = pods.filter_map(|(_, live)| match &live.object {
                Ok(Object::Pod(pod)) => select(pod)
                    .map(|selected| (pod.metadata.creation_timestamp, live.clone(), selected)),
                _ => None,
            });
            selected.collect()
        });
        found.sort_by_key(|(created, ..)| *created);
        found
            .into_iter()
            .map(|(_, live, selected)| (live, selected))
            .collect()
    }

    /// Each IP that several Pods report, once per Pod.
    pub fn list_shared_addresses(&self) -> Vec<(IpAddr, Key, Arc<Live>)> {
        self.read(|seen| {
            let list_pods = |address| {
                seen.addresses
                    .list_pods(address)
                    .map(move |key| (address, key.clone(), seen.live[key].clone()))
            };
            seen.addresses.list_shared().flat_map(list_pods).collect()
        })
    }

    /// All objects of a kind, in the order of their keys.
    pub fn list(&self, kind: Kind) -> Vec<(Key, Arc<Live>)> {
        self.read(|seen| {
            Self::iter_from_namespace(seen, kind, "")
                .map(|(key, live)| (key.clone(), live.clone()))
                .collect()
        })
    }

    fn iter_from_namespace<'a>(
        seen: &'a CacheState,
        kind: Kind,
        namespace: &str,
    ) -> impl Iterator<Item = (&'a Key, &'a Arc<Live>)> + use<'a> {
        let first = Key {
            kind,
            namespace: namespace.into(),
            name: "".into(),
        };
        seen.live
            .range(first..)
            .take_while(move |(key, _)| key.kind == kind)
    }

    /// The UID from an object's delete event, unless its name has been reused.
    pub fn deleted_uid(&self, key: &Key) -> Option<Name> {
        self.read(|seen| seen.deleted.get(key).cloned())
    }

    /// Forgets a deletion that the ledger has processed. If another object of that name was deleted
    /// meanwhile, that deletion is confirmed with the API server.
    pub fn forget_deleted(&self, key: &Key) {
        self.write(|seen| seen.deleted.remove(key));
    }

    /// Where and for how long a deleted Pod may still run. `None` if its containers have stopped,
    /// and `Remains::UNKNOWN` if it was never cached.
    pub fn pod_remains(&self, key: &Key, uid: &Name) -> Option<Remains> {
        self.read(|seen| {
            match seen
                .removed_pods
                .get(key)
                .filter(|removed| removed.uid == *uid)
            {
                Some(removed) => removed.remains.clone(),
                None => Some(Remains::UNKNOWN),
            }
        })
    }

    /// Records that a static Pod has no mirror Pod. Returns for how long it has been missing.
    pub fn mark_missing(&self, key: &Key) -> Duration {
        self.write(|seen| {
            seen.missing
                .entry(key.clone())
                .or_insert_with(Instant::now)
                .elapsed()
        })
    }

    /// Call this once the ledger has recorded the end of every Pod of this name except `newest`.
    pub fn forget_removed_pod(&self, key: &Key, newest: Option<&Name>) {
        self.write(|seen| {
            seen.missing.remove(key);
            if seen
                .removed_pods
                .get(key)
                .is_some_and(|removed| newest != Some(&removed.uid))
            {
                seen.removed_pods.remove(key);
            }
        });
    }

    /// Stores a version, and returns the previous one.
    pub fn apply(&self, key: Key, live: Arc<Live>) -> Option<Arc<Live>> {
        self.write(|seen| {
            seen.deleted.remove(&key);
            seen.missing.remove(&key);
            if let Some(other) = seen
                .live
                .get(&key)
                .filter(|before| before.uid != live.uid)
                .cloned()
            {
                seen.record_vanished_pod(&key, &other);
            }
            seen.replace(key, Some(live))
        })
    }

    /// Records a delete event. `last` is the object's final version.
    pub fn delete(&self, key: Key, last: &Live) {
        self.write(|seen| {
            seen.replace(key.clone(), None);
            seen.record_deleted_pod(&key, last);
            // The ledger holds nothing for a Namespace or a network, so it would never process the
            // deletion.
            if key.object().is_some() {
                seen.deleted.insert(key, last.uid.clone());
            }
        });
    }

    /// Drops objects that a relist did not return. This does not prove that they are gone.
    pub(super) fn evict(&self, keys: &[Key]) {
        self.write(|seen| {
            for key in keys {
                if let Some(latest) = seen.replace(key.clone(), None) {
                    seen.record_vanished_pod(key, &latest);
                }
            }
        });
    }

    fn read<T>(&self, read: impl FnOnce(&CacheState) -> T) -> T {
        read(&self.seen.read())
    }

    fn write<T>(&self, write: impl FnOnce(&mut CacheState) -> T) -> T {
        write(&mut self.seen.write())
    }
}
