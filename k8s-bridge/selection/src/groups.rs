//! Groups the Pods of a Namespace by label set, so that each set is stored and matched once.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

use super::pod_selection::PodLabels;
use super::precedence::{Candidate, Precedence};
use super::rules::{Rule, Rules};

/// The Egresses that lose Pods, each with the older Egresses that get them.
pub type Overlaps = BTreeMap<Name, BTreeSet<Name>>;

/// The Pods that the Egresses could select, whatever their labels are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reach {
    /// Whether any Egress has a valid selector.
    pub has_egresses: bool,
    /// If so, the Namespaces in which none could select a Pod, and the critical workloads of which
    /// none selects one, ascending.
    pub unselected: Vec<Name>,
}

/// The key of a label group.
#[derive(Debug, PartialEq, Eq)]
pub struct GroupId {
    namespace: Name,
    labels: Arc<Labels>,
}

/// The Egresses of a group. `None` while its Namespace is unknown.
type EgressMatch = Option<Arc<Precedence>>;

#[derive(Debug)]
struct LabelGroup {
    /// The UIDs of its Pods.
    pods: HashSet<Name>,
    egress_match: EgressMatch,
}

#[derive(Debug, Default)]
struct Namespace {
    /// The last known labels. They are kept after the Namespace's deletion while it has Pods.
    labels: Option<Labels>,
    exists: bool,
    /// The number of rules whose selector matches those labels.
    rule_count: usize,
    groups: HashMap<Arc<Labels>, LabelGroup>,
}

/// Matches label sets against the rules, and interns the results.
#[derive(Debug, Default)]
struct MatchCache {
    rules: Rules,
    /// Each result by its candidates, with the number of groups that use it.
    uses: HashMap<Arc<[Candidate]>, (Arc<Precedence>, usize)>,
    overlaps_are_taken: bool,
}

impl MatchCache {
    fn acquire(&mut self, namespace: Option<&Labels>, pod: &Labels) -> EgressMatch {
        let entry = self.uses.entry(self.rules.find_candidates(namespace?, pod));
        let (precedence, uses) =
            entry.or_insert_with_key(|it| (Arc::new(Precedence::from_candidates(it.clone())), 0));
        self.overlaps_are_taken &= *uses > 0 || precedence.overlaps.is_empty();
        *uses += 1;
        Some(precedence.clone())
    }

    fn release(&mut self, egress_match: EgressMatch) {
        let Some(precedence) = egress_match else {
            return;
        };
        let (_, uses) = self
            .uses
            .get_mut(&precedence.candidates)
            .expect("a verdict is counted until it is released");
        *uses -= 1;
        if *uses == 0 {
            self.uses.remove(&precedence.candidates);
            self.overlaps_are_taken &= precedence.overlaps.is_empty();
        }
    }

    /// Matches the affected groups of a Namespace again. Returns the Pods whose result has changed.
    fn rematch_groups(
        &mut self,
        namespace: &mut Namespace,
        is_affected: impl Fn(&Labels) -> bool,
    ) -> Vec<Name> {
        let mut pods = Vec::new();
        for (labels, group) in namespace
            .groups
            .iter_mut()
            .filter(|(labels, _)| is_affected(labels))
        {
            let egress_match = self.acquire(namespace.labels.as_ref(), labels);
            if egress_match != group.egress_match {
                pods.extend(group.pods.iter().cloned());
            }
            self.release(std::mem::replace(&mut group.egress_match, egress_match));
        }
        pods
    }
}

/// All groups, each with the Egresses that select it.
#[derive(Debug, Default)]
pub struct LabelGroups {
    namespaces: HashMap<Name, Namespace>,
    match_cache: MatchCache,
    is_reach_taken: bool,
}

impl LabelGroups {
    /// Adds a Pod to the group for its labels.
    pub fn add_pod(&mut self, uid: Name, namespace: Name, labels: Labels) -> GroupId {
        let Namespace {
            labels: namespace_labels,
            groups,
            ..
        } = self.namespaces.entry(namespace.clone()).or_default();
        let entry = groups.entry(Arc::new(labels));
        let labels = entry.key().clone();
        let new = || LabelGroup {
            pods: HashSet::new(),
            egress_match: self.match_cache.acquire(namespace_labels.as_ref(), &labels),
        };
        entry.or_insert_with(new).pods.insert(uid);
        GroupId { namespace, labels }
    }

    /// Removes a Pod from a group.
    pub fn remove_pod(&mut self, uid: &Name, id: &GroupId) {
        let Some(namespace) = self.namespaces.get_mut(&id.namespace) else {
            return;
        };
        let Some(group) = namespace.groups.get_mut(&id.labels) else {
            return;
        };
        group.pods.remove(uid);
        if group.pods.is_empty() {
            self.match_cache.release(group.egress_match.take());
            namespace.groups.remove(&id.labels);
        }
        if !namespace.exists {
            self.delete_namespace(&id.namespace);
        }
    }

    /// Sets the labels of a Namespace. Returns the Pods whose Egress may have changed.
    pub fn put_namespace(&mut self, name: Name, labels: Labels) -> Vec<Name> {
        let namespace = self.namespaces.entry(name).or_default();
        self.is_reach_taken &= std::mem::replace(&mut namespace.exists, true);
        if namespace.labels.as_ref() == Some(&labels) {
            return Vec::new();
        }

        let rules = self.match_cache.rules.iter();
        namespace.rule_count = rules
            .filter(|rule| rule.namespaces.matches(&labels))
            .count();
        namespace.labels = Some(labels);
        self.is_reach_taken = false;
        self.match_cache.rematch_groups(namespace, |_| true)
    }

    /// Removes a Namespace as soon as it has no Pods.
    pub fn delete_namespace(&mut self, name: &Name) {
        let Some(namespace) = self.namespaces.get_mut(name) else {
            return;
        };
        self.is_reach_taken &= !std::mem::replace(&mut namespace.exists, false);
        if namespace.groups.is_empty() {
            self.namespaces.remove(name);
        }
    }

    /// Replaces the rules of an Egress. Returns the Pods whose Egress may have changed.
    pub fn put_egress(&mut self, name: &Name, rules: Vec<Rule>) -> Vec<Name> {
        let mut pods = Vec::new();
        let previous = self.match_cache.rules.for_egress(name).count();

        for (place, rule) in self
            .match_cache
            .rules
            .put(name, rules)
            .into_iter()
            .enumerate()
        {
            self.is_reach_taken = false;
            let step = if place < previous { -1 } else { 1 };

            let is_matched = |namespace: &&mut Namespace| {
                namespace
                    .labels
                    .as_ref()
                    .is_some_and(|labels| rule.namespaces.matches(labels))
            };
            for namespace in self.namespaces.values_mut().filter(is_matched) {
                namespace.rule_count = namespace.rule_count.saturating_add_signed(step);
                pods.extend(
                    self.match_cache
                        .rematch_groups(namespace, |labels| rule.pods.matches(labels)),
                );
            }
        }
        pods
    }

    /// Makes the next [`LabelGroups::take_reach`] return one.
    pub fn mark_reach_changed(&mut self) {
        self.is_reach_taken = false;
    }

    /// Returns the reach of the rules, or `None` if it is known to be unchanged since the last call.
    pub fn take_reach(&mut self) -> Option<Reach> {
        if std::mem::replace(&mut self.is_reach_taken, true) {
            return None;
        }
        if self.match_cache.rules.iter().next().is_none() {
            return Some(Reach::default());
        }

        let unselected = self
            .namespaces
            .iter()
            .filter(|(_, it)| it.exists && it.rule_count == 0);
        let mut names: Vec<Name> = unselected.map(|(name, _)| name.clone()).collect();
        names.sort_unstable();
        Some(Reach {
            has_egresses: true,
            unselected: names,
        })
    }

    /// The rules of all Egresses.
    pub fn rules(&self) -> &Rules {
        &self.match_cache.rules
    }

    /// The labels of a group and of its Namespace.
    pub fn labels<'a>(&'a self, id: &'a GroupId) -> PodLabels<'a> {
        let of_namespace = self
            .namespaces
            .get(&id.namespace)
            .and_then(|namespace| namespace.labels.as_ref());
        PodLabels {
            namespace: &id.namespace,
            of_namespace,
            own: &id.labels,
        }
    }

    /// The Egresses of a group. `None` while its Namespace is unknown.
    pub fn precedence(&self, id: &GroupId) -> Option<&Precedence> {
        self.namespaces
            .get(&id.namespace)?
            .groups
            .get(&id.labels)?
            .egress_match
            .as_deref()
    }

    /// Returns all overlaps, or `None` if they are known to be unchanged since the last call.
    pub fn take_overlaps(&mut self) -> Option<Overlaps> {
        if std::mem::replace(&mut self.match_cache.overlaps_are_taken, true) {
            return None;
        }
        let mut overlaps = Overlaps::new();
        for (younger, older) in self
            .match_cache
            .uses
            .values()
            .flat_map(|(precedence, _)| &precedence.overlaps)
        {
            overlaps
                .entry(younger.clone())
                .or_default()
                .insert(older.clone());
        }
        Some(overlaps)
    }
}
