//! Warns of mistakes in the readiness gates of Pods, and in the labels of Pod templates.

use holdfast_k8s_objects::problem::to_truncated_json;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{FLOATING_IP_GATE, Object, PodKeys};

use super::annotations::Site;
use super::labels;
use super::translated::Warning;

/// The warnings that [`translate`](crate::translate) cannot give, because an [`Object`] lacks these
/// keys.
pub fn check_pod_keys(object: &Object, keys: &PodKeys) -> Vec<Warning> {
    let mut texts = Vec::new();
    let mut spec = "spec";

    if let Object::StatefulSet(set) = object {
        spec = "spec.template.spec";
        let annotated = &set.spec.template.metadata.annotations;
        for key in &keys.template_labels {
            if let Some(why) = labels::why_ignored(key, Site::PodTemplate, annotated) {
                texts.push(format!("spec.template.metadata.labels[{key}] {why}"));
            }
        }
    }

    for gate in &keys.misspelt_gates {
        let gate = to_truncated_json(&(&**gate).into());
        texts.push(format!(
            "{spec}.readinessGates: Holdfast does not set the condition {gate}, so no Pod with this \
             readiness gate becomes ready; did you mean {FLOATING_IP_GATE}?"
        ));
    }

    let to_warning = |text| Warning {
        object: object.reference(),
        reason: EventReason::AnnotationIgnored,
        text,
    };
    texts.into_iter().map(to_warning).collect()
}
