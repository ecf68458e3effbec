//! Finds labels that were meant as annotations, and misspelt labels of Holdfast.

use std::collections::BTreeMap;

use holdfast_k8s_objects::network::{DEFAULT_NETWORK, NETWORKS};
use holdfast_k8s_objects::problem::did_you_mean;
use holdfast_k8s_objects::spelling::closest_match;
use holdfast_statemachine::Name;

use super::annotations::{self, SUPPORTED_LABELS, Site};

/// Whether a label may cause a warning. A cache can drop the others.
pub fn is_suspect_label(key: &str) -> bool {
    !SUPPORTED_LABELS.contains(&key) && (annotations::is_read(key) || is_multus_annotation(key))
}

fn is_multus_annotation(key: &str) -> bool {
    [NETWORKS, DEFAULT_NETWORK].contains(&key)
}

/// Why a label at `site` lacks the effect that its key suggests. `annotated` has the annotations
/// beside it.
pub(super) fn why_ignored(
    key: &str,
    site: Site,
    annotated: &BTreeMap<Name, Name>,
) -> Option<String> {
    if !is_suspect_label(key) {
        return None;
    }

    let meant = if is_multus_annotation(key) {
        Some(key)
    } else {
        annotations::suggest_annotation(key)
    };
    let Some(meant) = meant else {
        let own_name = |key: &'static str| key.split_once('/').map_or(key, |(_, name)| name);
        let resembled = closest_match(key.split_once('/')?.1, SUPPORTED_LABELS.map(own_name))?;
        let label = SUPPORTED_LABELS
            .into_iter()
            .find(|label| own_name(label) == resembled);
        return Some(format!("is not a known label{}", did_you_mean(label)));
    };

    // Beside the annotation, the label may well be there for a selector.
    if annotated.contains_key(meant) {
        return None;
    }
    let place = annotations::describe_other_sites(meant, site)
        .map_or_default(|places| format!(", on {places}"));
    Some(format!(
        "has no effect as a label: write {meant} under annotations{place}"
    ))
}
