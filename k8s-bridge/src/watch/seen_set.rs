//! A set of objects that tells apart objects with the same name by UID.

use std::collections::BTreeMap;

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use parking_lot::Mutex;

/// Objects that were seen in some state, each with the UID that it had then.
#[derive(Debug, Default)]
pub struct SeenSet(Mutex<BTreeMap<Key, Name>>);

impl SeenSet {
    /// Whether this very object is in the set.
    pub fn contains(&self, key: &Key, uid: &Name) -> bool {
        self.0.lock().get(key) == Some(uid)
    }

    /// Adds an object. It replaces another one of its name.
    pub fn insert(&self, key: &Key, uid: &Name) {
        self.0.lock().insert(key.clone(), uid.clone());
    }

    pub fn remove_namespace(&self, namespace: &Name) {
        self.0.lock().retain(|key, _| key.namespace != *namespace);
    }

    pub fn remove(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}
