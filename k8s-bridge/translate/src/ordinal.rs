//! Finds the StatefulSet of a Pod, and its ordinal there.

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object, ObjectMeta, POD_NAME_LABEL};
use holdfast_statemachine::Name;

use super::lookup::ObjectLookup;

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
