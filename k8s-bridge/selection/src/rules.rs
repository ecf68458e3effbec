//! Finds the Egresses that select a set of labels.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_k8s_objects::steering::Steering;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::{Labels, Selector};
use holdfast_statemachine::row::CreationKey;

use super::precedence::Candidate;

/// The Pods that one version of an Egress selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The Egress and its age.
    pub created: CreationKey,
    /// Whether this is the ledger's version. Any other version gets only traffic that would
    /// otherwise have no Egress.
    pub is_accepted: bool,
    /// The selector for the labels of a Pod's Namespace.
    pub namespaces: Selector,
    /// The selector for the Pod's labels.
    pub pods: Selector,
    /// The destinations and the balancing mode.
    pub steering: Arc<Steering>,
}

/// A label without which a rule cannot match.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Anchor {
    Pod(Name, Name),
    Namespace(Name, Name),
    /// The rule has no `matchLabels`, so it is tried on every set of labels.
    Anywhere,
}

fn anchors<'a>(namespace: &'a Labels, pod: &'a Labels) -> impl Iterator<Item = Anchor> + 'a {
    let of_pod = pod
        .iter()
        .map(|(key, value)| Anchor::Pod(key.clone(), value.clone()));
    of_pod.chain(
        namespace
            .iter()
            .map(|(key, value)| Anchor::Namespace(key.clone(), value.clone())),
    )
}

impl Rule {
    fn anchor(&self) -> Anchor {
        anchors(&self.namespaces.match_labels, &self.pods.match_labels)
            .next()
            .unwrap_or(Anchor::Anywhere)
    }
}

/// The rules of all Egresses.
#[derive(Debug, Default)]
pub struct Rules {
    by_egress: HashMap<Name, Vec<Arc<Rule>>>,
    by_anchor: HashMap<Anchor, Vec<Arc<Rule>>>,
}

impl Rules {
    /// The Egresses that have rules.
    pub fn egresses(&self) -> impl Iterator<Item = &Name> {
        self.by_egress.keys()
    }

    /// All rules.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.by_egress.values().flatten().map(Arc::as_ref)
    }

    /// Whether an Egress has rules.
    pub fn contains_egress(&self, egress: &Name) -> bool {
        self.by_egress.contains_key(egress)
    }

    /// The rules of an Egress.
    pub fn for_egress(&self, egress: &Name) -> impl Iterator<Item = &Rule> {
        self.by_egress
            .get(egress)
            .into_iter()
            .flatten()
            .map(Arc::as_ref)
    }

    /// Replaces the rules of an Egress. Returns the previous and the new ones, or none if they are
    /// the same.
    pub fn put(&mut self, egress: &Name, rules: Vec<Rule>) -> Vec<Arc<Rule>> {
        let new: Vec<Arc<Rule>> = rules.into_iter().map(Arc::new).collect();
        if self.by_egress.get(egress) == Some(&new) {
            return Vec::new();
        }
        let mut changed = self.by_egress.remove(egress).unwrap_or_default();
        for previous in &changed {
            let mut others = self
                .by_anchor
                .remove(&previous.anchor())
                .unwrap_or_default();
            others.retain(|other| !Arc::ptr_eq(other, previous));
            if !others.is_empty() {
                self.by_anchor.insert(previous.anchor(), others);
            }
        }
        for rule in new {
            self.by_anchor
                .entry(rule.anchor())
                .or_default()
                .push(rule.clone());
            self.by_egress
                .entry(egress.clone())
                .or_default()
                .push(rule.clone());
            changed.push(rule);
        }
        changed
    }

    /// Returns the Egress versions that select a Pod: accepted versions first, then by age, oldest
    /// first.
    pub fn find_candidates(&self, namespace: &Labels, pod: &Labels) -> Arc<[Candidate]> {
        let anchors = anchors(namespace, pod).chain([Anchor::Anywhere]);
        let candidates = anchors
            .filter_map(|anchor| self.by_anchor.get(&anchor))
            .flatten();
        let matching =
            candidates.filter(|rule| rule.pods.matches(pod) && rule.namespaces.matches(namespace));
        let mut ranked: Vec<&Arc<Rule>> = matching.collect();
        ranked.sort_unstable_by(|a, b| {
            (!a.is_accepted, &a.created).cmp(&(!b.is_accepted, &b.created))
        });
        let ranked = ranked.into_iter().map(|rule| Candidate {
            egress: rule.created.name.clone(),
            is_accepted: rule.is_accepted,
            steering: rule.steering.clone(),
        });
        ranked.collect()
    }
}
