//! Reads whether a Pod has ended, and the identity under which its annotations let its IPs outlive
//! it.

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Object, ObjectMeta, Pod};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Retention;
use holdfast_statemachine::set_aside::{PodIdentity, RETURN_PERIOD};

use super::annotations::{self, IDENTITY, IDENTITY_LABELS, WHEN_DELETED};
use super::duration;
use super::validation::Diagnostics;

/// The longest identity, as for an object's name.
const NAME_MAX: usize = 253;

/// Whether a Pod no longer uses its addresses: its phase is `Succeeded` or `Failed`. A Pod that is
/// being deleted uses them until the API no longer shows it.
pub fn is_gone(pod: &Pod) -> bool {
    matches!(pod.status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// A Pod's identity. `None` if its IPs are released with it.
pub fn parse_identity(object: &Object) -> Result<Option<PodIdentity>, Vec<FieldProblem>> {
    let Object::Pod(pod) = object else {
        return Ok(None);
    };

    let mut diagnostics = Diagnostics::new(object.reference());
    let identity = check_identity(pod, &mut diagnostics);
    diagnostics.finish(Vec::new()).map(|_| identity)
}

pub(super) fn check_identity(pod: &Pod, diagnostics: &mut Diagnostics) -> Option<PodIdentity> {
    let all = &pod.metadata.annotations;
    if !all.contains_key(WHEN_DELETED) {
        for key in [IDENTITY, IDENTITY_LABELS]
            .into_iter()
            .filter(|key| all.contains_key(*key))
        {
            warn_of_ignored(key, &format!("without {WHEN_DELETED}"), diagnostics);
        }
        return None;
    }

    let fallback = Some(Retention::After(RETURN_PERIOD));
    let retention = diagnostics.parse_or_fallback(
        all,
        WHEN_DELETED,
        annotations::when_deleted,
        fallback,
        &duration::format(RETURN_PERIOD),
    );
    let Some(Retention::After(retention @ 1..)) = retention else {
        return None;
    };

    let name = match (all.get(IDENTITY), all.get(IDENTITY_LABELS)) {
        (Some(name), keys) => {
            if keys.is_some() {
                warn_of_ignored(IDENTITY_LABELS, &format!("beside {IDENTITY}"), diagnostics);
            }
            if !annotations::is_object_name(name) {
                diagnostics.reject_field(
                    annotations::field_path("metadata", IDENTITY),
                    name,
                    annotations::NAME_ALLOWED,
                );
            }
            name.clone()
        }
        (None, Some(keys)) => join_labels(&pod.metadata, keys, diagnostics)?,
        (None, None) => choose_default_name(pod, diagnostics)?,
    };
    Some(PodIdentity::new(name, retention))
}

/// What a Pod shares with its successor, if no annotation says so. `None` if there is nothing.
fn choose_default_name(pod: &Pod, diagnostics: &mut Diagnostics) -> Option<Name> {
    let Some(owner) = pod.metadata.controller() else {
        return Some(pod.metadata.name.clone());
    };

    match (&*owner.api_version, &*owner.kind) {
        // No object has an underscore in its name, so no other Pod has this by accident.
        ("apps/v1", "DaemonSet") => {
            let node = pod.spec.node_name.as_ref()?;
            Some(format!("{}_{node}", owner.name).into())
        }
        ("batch/v1", "Job") | ("apps/v1", "ReplicaSet") => {
            let why = format!(
                "on a {}'s Pod without {IDENTITY} or {IDENTITY_LABELS}, because its name never returns",
                owner.kind
            );
            warn_of_ignored(WHEN_DELETED, &why, diagnostics);
            None
        }
        _ => Some(pod.metadata.name.clone()),
    }
}

/// `None` if a label is missing. A partial identity could be another Pod's too.
fn join_labels(pod: &ObjectMeta, keys: &str, diagnostics: &mut Diagnostics) -> Option<Name> {
    let mut values: Vec<&str> = Vec::new();
    for key in annotations::split_list(keys) {
        let Some(value) = pod.labels.get(key).filter(|value| !value.is_empty()) else {
            warn_of_ignored(
                IDENTITY_LABELS,
                &format!("without the label {key}, so the Pod's IPs are released with it"),
                diagnostics,
            );
            return None;
        };
        values.push(value);
    }

    let name = values.join(".");
    if name.is_empty() || name.len() > NAME_MAX {
        let allowed = format!(
            "label keys, comma-separated, whose values have at most {NAME_MAX} characters together"
        );
        diagnostics.reject_field(
            annotations::field_path("metadata", IDENTITY_LABELS),
            keys,
            allowed,
        );
    }
    Some(name.into())
}

fn warn_of_ignored(key: &str, why: &str, diagnostics: &mut Diagnostics) {
    diagnostics.warn(
        EventReason::AnnotationIgnored,
        format!(
            "{} has no effect {why}",
            annotations::field_path("metadata", key)
        ),
    );
}
