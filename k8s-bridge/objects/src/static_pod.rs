//! Stable UIDs for static Pods.
//!
//! A static Pod keeps running when its mirror Pod is deleted. The kubelet creates a new mirror Pod
//! with a different UID and the same hash annotation, so the hash identifies the Pod.

use holdfast_statemachine::Name;

use crate::ObjectMeta;

/// The annotation that has the hash.
const ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The maximum length of a hash, in bytes. The kubelet writes 32.
const HASH_MAX: usize = 64;
/// No UID that the API server makes begins like this.
const PREFIX: &str = "static:";

/// The stable UID of the static Pod, if this is the metadata of a mirror Pod.
///
/// Whoever may create a Pod can write the annotation, and the ledger finds bound Pods by their UID
/// alone. The UID contains the namespace and the name, so that no Pod can pass for another.
pub fn uid(pod: &ObjectMeta) -> Option<Name> {
    let hash = pod
        .annotations
        .get(ANNOTATION)
        .filter(|hash| (1..=HASH_MAX).contains(&hash.len()))?;
    Some(format!("{PREFIX}{}/{}/{hash}", pod.namespace(), pod.name).into())
}

/// The hash in the UID of a static Pod. Any other UID has none.
pub fn hash(uid: &str) -> Option<&str> {
    uid.strip_prefix(PREFIX)?.splitn(3, '/').nth(2)
}

/// The UID by which container runtimes know the Pod that the ledger knows by this one.
pub fn runtime_uid(uid: &str) -> &str {
    hash(uid).unwrap_or(uid)
}
