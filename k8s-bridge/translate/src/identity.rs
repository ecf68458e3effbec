//! Reads whether a Pod has ended, and the identity under which its IPs outlive it: its ordinal in a
//! StatefulSet, or else its annotations.

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object, ObjectMeta, POD_NAME_LABEL, Pod};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Retention;
use holdfast_statemachine::set_aside::{PodIdentity, RETURN_PERIOD};

use super::annotations::{self, IDENTITY, IDENTITY_LABELS, WHEN_DELETED};
use super::duration;
use super::networks::ObjectLookup;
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

/// The StatefulSet and the ordinal of a Pod, if it has them.
pub fn find_ordinal(metadata: &ObjectMeta) -> Option<(Name, u32)> {
    let set = owning_stateful_set(metadata)?;
    parse_ordinal(&metadata.name, &set).map(|ordinal| (set, ordinal))
}

/// The StatefulSet that is about to adopt a Pod, and its ordinal. A restore drops a Pod's owner,
/// but keeps its labels.
pub(super) fn find_ordinal_of_orphan(
    pod: &ObjectMeta,
    lookup: &dyn ObjectLookup,
) -> Option<(Name, u32)> {
    let is_orphan = pod.controller().is_none() && pod.labels.get(POD_NAME_LABEL) == Some(&pod.name);
    let (name, ordinal) = split_pod_name(&pod.name).filter(|_| is_orphan)?;

    let key = Key {
        kind: Kind::StatefulSet,
        namespace: pod.namespace(),
        name: name.into(),
    };
    let Object::StatefulSet(set) = lookup.object(&key)? else {
        return None;
    };
    let is_wanted = ordinal.checked_sub(set.spec.ordinals.start)? < set.spec.replicas.unwrap_or(1);
    is_wanted.then_some((key.name, ordinal))
}

/// The StatefulSet and the ordinal in a Pod's name, if a StatefulSet's controller would write the
/// name like this.
pub fn split_pod_name(pod: &str) -> Option<(&str, u32)> {
    let (set, _) = pod.rsplit_once('-').filter(|(set, _)| !set.is_empty())?;
    Some((set, parse_ordinal(pod, set)?))
}

pub(super) fn owning_stateful_set(metadata: &ObjectMeta) -> Option<Name> {
    let owner = metadata.controller()?;
    let is_set = &*owner.kind == Kind::StatefulSet.name() && owner.api_version.starts_with("apps/");
    is_set.then(|| owner.name.clone())
}

/// The number in `<set>-<number>`, as the StatefulSet controller writes it: no sign, no leading
/// zero.
pub(super) fn parse_ordinal(name: &str, set: &str) -> Option<u32> {
    let digits = name.strip_prefix(set)?.strip_prefix('-')?;
    digits
        .parse()
        .ok()
        .filter(|ordinal: &u32| ordinal.to_string() == digits)
}

#[test]
fn only_a_name_that_the_controller_gives_has_an_ordinal() {
    assert_eq!(split_pod_name("web-0"), Some(("web", 0)));
    assert_eq!(split_pod_name("web-1-17"), Some(("web-1", 17)));
    for other in [
        "web-",
        "web-01",
        "web-+1",
        "web-a",
        "web",
        "web1",
        "-1",
        "web-4294967296",
    ] {
        assert_eq!(split_pod_name(other), None, "{other}");
    }
}
