//! A multimap that never stores an empty set.

use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn insert_into<K: Ord + Clone, V: Ord>(
    sets: &mut BTreeMap<K, BTreeSet<V>>,
    key: &K,
    value: V,
) {
    if let Some(set) = sets.get_mut(key) {
        set.insert(value);
    } else {
        sets.insert(key.clone(), BTreeSet::from([value]));
    }
}

/// Takes a value out of the set of a key. The set goes with its last value.
pub(crate) fn remove_from<K: Ord, V: Ord>(sets: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(value);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
