//! Translates the Pods of manifests that ask for floating IPs.

use std::collections::BTreeSet;

use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_statemachine::floating::Float;

use super::floating;
use super::lookup::ManifestLookup;

/// The commands for the Pods with floating IPs, the oldest Pod first. Propose them after those of
/// [`plan`](super::plan) and after the deletions, because the ledger keeps no waiting request of a
/// Pod.
pub fn plan_floating_pods(objects: &[Object]) -> Result<Vec<Float>, Vec<FieldProblem>> {
    let reserved = BTreeSet::new();
    let lookup = ManifestLookup::new(objects, &reserved);

    let mut by_age: Vec<&Object> = objects.iter().collect();
    by_age.sort_by_key(|object| {
        let created = object.metadata().creation_timestamp;
        (created.is_none(), created)
    });

    let mut floats = Vec::new();
    let mut problems = Vec::new();
    for object in by_age {
        let Object::Pod(pod) = object else { continue };
        if !floating::is_requested(pod) {
            continue;
        }

        let namespace = lookup.find_namespace(&pod.metadata.namespace());
        match floating::translate_pod(pod, object, namespace, &lookup) {
            Ok(float) => floats.push(float),
            Err(found) => problems.extend(found),
        }
    }

    if problems.is_empty() {
        Ok(floats)
    } else {
        Err(problems)
    }
}
