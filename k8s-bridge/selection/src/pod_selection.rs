//! Explains which Egress selects a Pod, or why none does.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::Name;
use holdfast_statemachine::command::{Labels, Selector};

use super::precedence::{Candidate, Precedence};
use super::rules::{Rule, Rules};

/// The maximum number of Egresses in an explanation. A cluster may have thousands.
const LISTED_MAX: usize = 5;

/// The Egress of one Pod, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodSelection {
    /// The Pod's Node.
    pub node: Name,
    /// Its own addresses, ascending. A hostNetwork Pod has none.
    pub addresses: Vec<IpAddr>,
    /// The oldest Egress that applies to it for any destination. The ledger may lack it if it is
    /// new or rejected.
    pub egress: Option<Name>,
    /// A human-readable explanation of one or two sentences.
    pub why: String,
}

impl PodSelection {
    /// The explanation for a hostNetwork Pod.
    pub fn for_host_network(node: Name) -> PodSelection {
        let why = "No Egress selects it: hostNetwork Pods use their Node's addresses.".to_owned();
        PodSelection {
            node,
            addresses: Vec::new(),
            egress: None,
            why,
        }
    }
}

/// The labels by which a Pod is selected.
#[derive(Clone, Copy, Debug)]
pub struct PodLabels<'a> {
    /// The name of its Namespace.
    pub namespace: &'a Name,
    /// The labels of that Namespace, if they are known.
    pub of_namespace: Option<&'a Labels>,
    /// The Pod's own labels.
    pub own: &'a Labels,
}

/// The Egress that applies to a Pod, and why. `selectorless` are the Egresses that have no valid
/// selector.
pub fn explain(
    rules: &Rules,
    selectorless: &BTreeSet<Name>,
    pod: PodLabels,
) -> (Option<Name>, String) {
    let Some(namespace) = pod.of_namespace else {
        return (
            None,
            format!(
                "The labels of its Namespace {} are not known yet.",
                pod.namespace
            ),
        );
    };

    let Precedence {
        candidates,
        applied,
        ..
    } = Precedence::from_candidates(rules.find_candidates(namespace, pod.own));
    let Some((oldest, younger)) = candidates.split_first() else {
        return (None, explain_no_match(rules, selectorless, pod, namespace));
    };
    if candidates.iter().any(|it| it.steering.is_scoped()) {
        return (
            applied.first().cloned(),
            explain_by_destination(&candidates),
        );
    }

    let younger: Vec<&Name> = younger
        .iter()
        .filter(|it| it.is_accepted)
        .map(|it| &it.egress)
        .collect();
    let Candidate {
        egress: oldest,
        is_accepted,
        ..
    } = oldest;
    let why = match &younger[..] {
        [] if *is_accepted => format!("Egress {oldest} selects it."),
        [] => format!(
            "Egress {oldest} selects it, but the ledger has not accepted that version of the Egress."
        ),
        [one] => {
            format!(
                "Egress {oldest} selects it. Egress {one} also matches, but the oldest Egress takes precedence."
            )
        }
        several => {
            let names =
                join_truncated(several.iter().map(ToString::to_string), several.len(), ", ");
            format!(
                "Egress {oldest} selects it. Egresses {names} also match, but the oldest Egress takes precedence."
            )
        }
    };
    (Some(oldest.clone()), why)
}

fn explain_by_destination(candidates: &[Candidate]) -> String {
    let texts = candidates.iter().map(
        |Candidate {
             egress,
             is_accepted,
             steering,
         }| {
            let version = if *is_accepted {
                ""
            } else {
                ", in a version that the ledger has not accepted"
            };
            format!(
                "Egress {egress} selects it for {}{version}",
                steering.describe_destinations()
            )
        },
    );
    let rule = if candidates.len() > 1 {
        " The longest prefix takes precedence, and then the oldest Egress."
    } else {
        ""
    };
    format!("{}.{rule}", join_truncated(texts, candidates.len(), "; "))
}

fn explain_no_match(
    rules: &Rules,
    selectorless: &BTreeSet<Name>,
    pod: PodLabels,
    namespace: &Labels,
) -> String {
    let mut misses: BTreeMap<(usize, &Name), Option<&Rule>> = BTreeMap::new();
    for name in rules.egresses() {
        let versions = rules
            .for_egress(name)
            .map(|rule| (count_rule_mismatches(rule, namespace, pod.own), rule));
        misses.extend(
            versions
                .min_by_key(|(far, _)| *far)
                .map(|(far, rule)| ((far, name), Some(rule))),
        );
    }
    misses.extend(
        selectorless
            .iter()
            .filter(|name| !rules.contains_egress(name))
            .map(|name| ((usize::MAX, name), None)),
    );
    if misses.is_empty() {
        return "There is no Egress.".to_owned();
    }
    let texts = misses.iter().map(|((_, name), rule)| match rule {
        Some(rule) => format!(
            "Egress {name}: {}",
            describe_mismatch(rule, namespace, pod.own)
        ),
        None => format!("Egress {name} has no valid selector"),
    });
    format!(
        "No Egress selects it: it has {}, and its Namespace {} has {}. {}.",
        format_labels(pod.own),
        pod.namespace,
        format_labels(namespace),
        join_truncated(texts, misses.len(), "; ")
    )
}

fn count_rule_mismatches(rule: &Rule, namespace: &Labels, pod: &Labels) -> usize {
    count_unmet_requirements(&rule.namespaces, namespace)
        + count_unmet_requirements(&rule.pods, pod)
}

fn count_unmet_requirements(selector: &Selector, labels: &Labels) -> usize {
    let wrong = selector
        .match_labels
        .iter()
        .filter(|(key, value)| labels.get(*key) != Some(*value));
    let expressions = selector.match_expressions.iter();
    let alone = expressions.map(|it| Selector {
        match_labels: Labels::new(),
        match_expressions: vec![it.clone()],
    });
    wrong.count() + alone.filter(|it| !it.matches(labels)).count()
}

fn describe_mismatch(rule: &Rule, namespace: &Labels, pod: &Labels) -> String {
    let both = [
        ("podSelector", &rule.pods, pod, "Pod"),
        (
            "namespaceSelector",
            &rule.namespaces,
            namespace,
            "Namespace",
        ),
    ];
    let failed = both
        .into_iter()
        .filter(|(_, selector, labels, _)| !selector.matches(labels));
    let texts = failed.map(|(field, it, _, kind)| {
        format!("{field} {:?} does not match the {kind}", it.to_string())
    });
    texts.collect::<Vec<_>>().join(", and ")
}

fn format_labels(labels: &Labels) -> String {
    let pairs: Vec<String> = labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    if pairs.is_empty() {
        "no labels".to_owned()
    } else {
        format!("the labels {}", pairs.join(","))
    }
}

/// Joins the first few of `total` items, and appends the number of omitted ones.
fn join_truncated(items: impl Iterator<Item = String>, total: usize, separator: &str) -> String {
    let more = (total > LISTED_MAX).then(|| format!("and {} more", total - LISTED_MAX));
    items
        .take(LISTED_MAX)
        .chain(more)
        .collect::<Vec<_>>()
        .join(separator)
}
