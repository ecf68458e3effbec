//! Builds cached objects for tests, without an informer.

use holdfast_k8s_client::{Live, Watchable};
use holdfast_k8s_objects::key::Key;
use serde_json::Value;

/// The cached form of an object, as an informer would store it.
pub fn to_cached<T: Watchable>(object: &Value) -> (Key, Live) {
    let wire = serde_json::from_value(object.clone()).expect("is an object");
    let (metadata, live) = T::reduce_for_cache(wire).expect("is an object");
    let namespace = metadata.namespace.clone().unwrap_or_default();
    (
        Key {
            kind: T::KIND,
            namespace,
            name: metadata.name,
        },
        live,
    )
}
