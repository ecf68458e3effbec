//! A set of objects that tells apart objects with the same name by UID.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;

/// Objects that were seen in some state, each with the UID that it had then.
#[derive(Debug, Default)]
pub struct SeenSet(Mutex<BTreeMap<Key, Name>>);

impl SeenSet {
    /// Whether this very object is in the set.
    pub fn contains(&self, key: &Key, uid: &Name) -> bool {
        self.lock().get(key) == Some(uid)
    }

    /// Adds an object. It replaces another one of its name.
    pub fn insert(&self, key: &Key, uid: &Name) {
        self.lock().insert(key.clone(), uid.clone());
    }

    /// Removes the object of this name.
    pub fn remove(&self, key: &Key) {
        self.lock().remove(key);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Name>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
