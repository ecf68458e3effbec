//! The cache of Reservation objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_k8s_client::is_newer;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use parking_lot::{Mutex, MutexGuard};

use super::view::View;

/// Reservations by StatefulSet.
pub type Views = BTreeMap<Key, Arc<View>>;

/// The newest version known of every Reservation.
#[derive(Debug, Default)]
pub struct ReservationCache(Mutex<Option<Views>>);

impl ReservationCache {
    /// `None` until the initial list is complete.
    pub fn lock(&self) -> MutexGuard<'_, Option<Views>> {
        self.0.lock()
    }

    /// Stores a version from the watch or from a response, unless a newer one is cached.
    pub fn put(&self, key: Key, view: Arc<View>) {
        let mut all = self.lock();
        let Some(views) = all.as_mut() else { return };
        let known = views.get(&key);
        if known.is_none_or(|known| !is_newer(&known.resource_version, &view.resource_version)) {
            views.insert(key, view);
        }
    }

    /// Notes that the object with this UID is gone.
    pub fn remove(&self, key: &Key, uid: &Name) {
        let mut all = self.lock();
        let Some(views) = all.as_mut() else { return };
        if views.get(key).is_some_and(|known| known.uid == *uid) {
            views.remove(key);
        }
    }
}
