//! Pairs Nodes and rings by label, so that no selector is tested against every Node.

use std::collections::{BTreeMap, BTreeSet};

use crate::Name;
use crate::command::{Labels, Operator, Selector};
use crate::sets::{insert_into, remove_from};

/// A label's key, and its value unless any will do.
type Label = (Name, Option<Name>);

/// Its lists include every match, and may have more. So the caller must test the selector, and no
/// decision depends on the label under which a ring is listed.
#[derive(Clone, Debug, Default)]
pub(super) struct LabelIndex {
    declared_nodes: BTreeSet<usize>,
    /// By key and value. No map or set is empty.
    nodes: BTreeMap<Name, BTreeMap<Name, BTreeSet<usize>>>,
    rings: BTreeMap<Label, BTreeSet<usize>>,
    /// Each Node that a ring selects has one of these labels.
    labels_by_ring: BTreeMap<usize, Vec<Label>>,
    /// The rings whose selectors require no label.
    unlabelled_rings: BTreeSet<usize>,
}

impl LabelIndex {
    /// The labels are `None` for a Node that is not declared.
    pub fn update_node(&mut self, node: usize, before: Option<&Labels>, now: Option<&Labels>) {
        if before == now {
            return;
        }

        self.declared_nodes.remove(&node);
        for (key, value) in before.into_iter().flatten() {
            let Some(values) = self.nodes.get_mut(key) else {
                continue;
            };
            remove_from(values, value, &node);
            if values.is_empty() {
                self.nodes.remove(key);
            }
        }

        self.declared_nodes.extend(now.map(|_| node));
        for (key, value) in now.into_iter().flatten() {
            insert_into(self.nodes.entry(key.clone()).or_default(), value, node);
        }
    }

    pub fn add_ring(&mut self, ring: usize, selector: &Selector) {
        let Some(labels) = self.choose_labels(selector) else {
            self.unlabelled_rings.insert(ring);
            return;
        };
        for label in &labels {
            insert_into(&mut self.rings, label, ring);
        }
        self.labels_by_ring.insert(ring, labels);
    }

    pub fn remove_ring(&mut self, ring: usize) {
        self.unlabelled_rings.remove(&ring);
        for label in self.labels_by_ring.remove(&ring).unwrap_or_default() {
            remove_from(&mut self.rings, &label, &ring);
        }
    }

    pub fn count_nodes(&self) -> u32 {
        u32::try_from(self.declared_nodes.len()).expect("fewer than 2^32 Nodes fit into memory")
    }

    /// The Nodes that a ring may select.
    pub fn list_nodes(&self, ring: usize) -> BTreeSet<usize> {
        let Some(labels) = self.labels_by_ring.get(&ring) else {
            return self.declared_nodes.clone();
        };
        let sets = labels.iter().flat_map(|label| self.list_node_sets(label));
        sets.flatten().copied().collect()
    }

    /// The rings that may select a Node with any of these labels.
    pub fn list_rings<'a>(
        &self,
        labels: impl Iterator<Item = (&'a Name, &'a Name)>,
    ) -> BTreeSet<usize> {
        let mut rings = self.unlabelled_rings.clone();
        for (key, value) in labels {
            for value in [Some(value.clone()), None] {
                rings.extend(self.rings.get(&(key.clone(), value)).into_iter().flatten());
            }
        }
        rings
    }

    pub fn has_same_nodes(&self, other: &LabelIndex) -> bool {
        self.declared_nodes == other.declared_nodes && self.nodes == other.nodes
    }

    /// The labels of the requirement that the fewest Nodes meet. `None` if a Node needs no label.
    fn choose_labels(&self, selector: &Selector) -> Option<Vec<Label>> {
        let label = |key: &Name, value: &Name| (key.clone(), Some(value.clone()));
        let mut choices: Vec<Vec<Label>> = Vec::new();
        for (key, value) in &selector.match_labels {
            choices.push(vec![label(key, value)]);
        }
        for requirement in &selector.match_expressions {
            let key = &requirement.key;
            match requirement.operator {
                Operator::In => choices.push(
                    requirement
                        .values
                        .iter()
                        .map(|value| label(key, value))
                        .collect(),
                ),
                Operator::Exists => choices.push(vec![(key.clone(), None)]),
                Operator::NotIn | Operator::DoesNotExist => {}
            }
        }

        // Before the Nodes are declared, a label that many rings require is likely to be a common one.
        choices.into_iter().min_by_key(|labels| {
            let nodes = labels.iter().flat_map(|label| self.list_node_sets(label));
            let rings = labels.iter().filter_map(|label| self.rings.get(label));
            (
                nodes.map(BTreeSet::len).sum::<usize>(),
                rings.map(BTreeSet::len).sum::<usize>(),
            )
        })
    }

    fn list_node_sets(&self, (key, value): &Label) -> Vec<&BTreeSet<usize>> {
        match (self.nodes.get(key), value) {
            (None, _) => Vec::new(),
            (Some(values), None) => values.values().collect(),
            (Some(values), Some(value)) => values.get(value).into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Requirement;

    fn build_labels(rack: usize) -> Labels {
        let rack = format!("r{rack}").into();
        [("os".into(), "linux".into()), ("rack".into(), rack)].into()
    }

    #[test]
    fn a_ring_is_paired_with_its_rack_whether_nodes_or_rings_come_first() {
        for are_nodes_first in [true, false] {
            let mut index = LabelIndex::default();
            for is_turn_of_nodes in [are_nodes_first, !are_nodes_first] {
                for id in 0..100 {
                    let labels = build_labels(id);
                    if is_turn_of_nodes {
                        index.update_node(id, None, Some(&labels));
                    } else {
                        index.add_ring(
                            id,
                            &Selector {
                                match_labels: labels,
                                ..Selector::default()
                            },
                        );
                    }
                }
            }

            assert_eq!(index.list_nodes(7), [7].into());
            let rings = index.list_rings(build_labels(7).iter());
            assert!(rings.contains(&7) && rings.len() <= 2, "{rings:?}");
        }
    }

    #[test]
    fn every_match_of_each_operator_is_listed_and_a_removal_leaves_nothing() {
        let nodes = [build_labels(0), build_labels(1), Labels::new()];
        for (operator, values, expected) in [
            (Operator::In, vec!["r1".into(), "r2".into()], vec![1]),
            (Operator::Exists, vec![], vec![0, 1]),
            (Operator::NotIn, vec!["r1".into()], vec![0, 1, 2]),
            (Operator::DoesNotExist, vec![], vec![0, 1, 2]),
        ] {
            let mut index = LabelIndex::default();
            let match_expressions = vec![Requirement {
                key: "rack".into(),
                operator,
                values,
            }];
            index.add_ring(
                0,
                &Selector {
                    match_expressions,
                    ..Selector::default()
                },
            );
            for (node, labels) in (0..).zip(&nodes) {
                index.update_node(node, None, Some(labels));
                assert_eq!(
                    index.list_rings(labels.iter()).contains(&0),
                    expected.contains(&node),
                    "{operator:?}"
                );
            }
            assert_eq!(
                Vec::from_iter(index.list_nodes(0)),
                expected,
                "{operator:?}"
            );

            index.remove_ring(0);
            for (node, labels) in (0..).zip(&nodes) {
                index.update_node(node, Some(labels), None);
                assert!(index.list_rings(labels.iter()).is_empty());
            }
            assert!(index.has_same_nodes(&LabelIndex::default()));
        }
    }
}
