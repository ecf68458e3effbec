//! Reads a Namespace's pool annotation and labels.

use holdfast_k8s_objects::Namespace;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

/// The label in which the API server records each Namespace's name.
const NAME: &str = "kubernetes.io/metadata.name";

/// The labels of the Namespace of this name, for pools that select Namespaces. In files, the label
/// of its name may be missing, or the Namespace itself.
pub(super) fn labels(name: &Name, namespace: Option<&Namespace>) -> Labels {
    let mut labels = namespace.map_or_default(|namespace| namespace.metadata.labels.clone());
    labels.insert(NAME.into(), name.clone());
    labels
}
