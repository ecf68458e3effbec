//! Matches Nodes against the terms of a node affinity, as the scheduler does.

use k8s_openapi::api::core::v1::{Node, NodeSelectorRequirement, NodeSelectorTerm};
use kube::ResourceExt;

pub(super) fn matches_term(node: &Node, term: &NodeSelectorTerm) -> bool {
    let labels = term
        .match_expressions
        .iter()
        .flatten()
        .map(|it| (it, node.labels().get(&it.key)));
    let fields = term
        .match_fields
        .iter()
        .flatten()
        .map(|it| (it, node.metadata.name.as_ref()));
    let mut requirements = labels.chain(fields).peekable();

    // An empty term matches no Node.
    requirements.peek().is_some()
        && requirements.all(|(requirement, value)| meets_requirement(requirement, value))
}

fn meets_requirement(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_listed = value.is_some_and(|value| values.contains(value));
    let numbers = || {
        Some((
            value?.parse::<i64>().ok()?,
            values.first()?.parse::<i64>().ok()?,
        ))
    };

    match requirement.operator.as_str() {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers().is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers().is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}
