//! Informer events, for consumers that keep their own index.

use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

/// One thing that an informer has seen. Those of one kind come in the order of its watch.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// A version of an object, with its labels. The cache does not keep those of Pods.
    Version { live: Arc<Live>, labels: Labels },
    /// An object is no longer shown.
    Gone { key: Key, uid: Name },
    /// A list of this kind is complete.
    Listed(Kind),
}

impl WatchEvent {
    /// Whether it is about this kind. A version that cannot be read is about none.
    pub fn is_about(&self, kind: Kind) -> bool {
        match self {
            WatchEvent::Version { live, .. } => live.object.as_ref().is_ok_and(|object| object.kind() == kind),
            WatchEvent::Gone { key, .. } => key.kind == kind,
            WatchEvent::Listed(listed) => *listed == kind,
        }
    }
}
