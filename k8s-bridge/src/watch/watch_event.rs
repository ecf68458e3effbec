//! Informer events, for consumers that keep their own index.

use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

/// An informer event. The events of one kind are in watch order.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// An object was added or updated. The labels are separate because the cache drops those of
    /// Pods.
    Version { live: Arc<Live>, labels: Labels },
    /// An object was deleted, or is missing from a relist.
    Gone { key: Key, uid: Name },
    /// A list of this kind is complete.
    Listed(Kind),
}

impl WatchEvent {
    /// Returns `false` for a version that could not be parsed.
    pub fn has_kind(&self, kind: Kind) -> bool {
        match self {
            WatchEvent::Version { live, .. } => live
                .object
                .as_ref()
                .is_ok_and(|object| object.kind() == kind),
            WatchEvent::Gone { key, .. } => key.kind == kind,
            WatchEvent::Listed(listed) => *listed == kind,
        }
    }
}
