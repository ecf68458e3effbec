//! Model test: after any sequence of steps, the incremental selection equals a naive recomputation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_statemachine::Name;
use holdfast_statemachine::command::{Labels, Operator, Requirement, Selector};
use holdfast_statemachine::row::CreationKey;
use holdfast_test_size::choose_size;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use crate::{NodeSandboxes, Overlaps, PodAddress, Reach, Rule, RunningPod, Selection};

#[derive(Clone, Debug)]
enum Step {
    Egress(Name, Vec<Rule>),
    Namespace(Name, Option<Labels>),
    Pod(RunningPod, Labels),
    DeletePod(Name),
    Attachment(IpAddr, Option<Name>),
    Sandboxes(Name, NodeSandboxes),
}

fn name(prefix: &'static str, count: u8) -> impl Strategy<Value = Name> {
    (0..count).prop_map(move |n| Name::from(format!("{prefix}{n}")))
}

fn address() -> impl Strategy<Value = IpAddr> {
    select(vec![
        IpAddr::from([1_u8; 4]),
        IpAddr::from([2_u8; 4]),
        IpAddr::from([3_u8; 4]),
        IpAddr::from([1_u8; 16]),
    ])
}

fn labels(most: usize) -> impl Strategy<Value = Labels> {
    btree_map(name("key", 2), name("value", 2), 0..=most)
}

fn selector() -> BoxedStrategy<Selector> {
    let operator = select(vec![
        Operator::In,
        Operator::NotIn,
        Operator::Exists,
        Operator::DoesNotExist,
    ]);
    let requirement = (name("key", 2), operator, vec(name("value", 2), 1));
    let requirement = requirement.prop_map(|(key, operator, values)| Requirement {
        key,
        operator,
        values,
    });
    let parts = (labels(1), vec(requirement, 0..2));
    let some = parts.prop_map(|(match_labels, match_expressions)| Selector {
        match_labels,
        match_expressions,
    });
    option::of(some).prop_map(Option::unwrap_or_default).boxed()
}

fn step() -> impl Strategy<Value = Step> {
    let version = || option::weighted(0.7, (0..3_i64, selector(), selector()));
    let egress = (name("egress", 4), version(), version()).prop_map(|(name, accepted, written)| {
        let rules = [(true, accepted), (false, written)].into_iter().filter_map(
            |(is_accepted, version)| {
                let (seconds, namespaces, pods) = version?;
                let created = CreationKey {
                    seconds,
                    revision: 0,
                    name: name.clone(),
                };
                Some(Rule {
                    created,
                    is_accepted,
                    namespaces,
                    pods,
                    steering: Arc::default(),
                })
            },
        );
        Step::Egress(name.clone(), rules.collect())
    });
    let pod = (
        name("pod", 5),
        name("ns", 2),
        vec(address(), 0..3),
        any::<bool>(),
        0..3_i64,
    );
    let pod = (pod, labels(2)).prop_map(
        |((uid, namespace, addresses, is_terminating, created), labels)| {
            let name = uid.clone();
            let node = if *uid < *"pod3" { "node0" } else { "node1" }.into();
            let needs_sandbox = false;
            Step::Pod(
                RunningPod {
                    uid,
                    namespace,
                    name,
                    node,
                    addresses,
                    needs_sandbox,
                    sandbox: Name::default(),
                    is_terminating,
                    created,
                },
                labels,
            )
        },
    );
    prop_oneof![
        2 => egress.boxed(),
        2 => (name("ns", 2), option::weighted(0.8, labels(2))).prop_map(|(name, it)| Step::Namespace(name, it)),
        3 => pod.boxed(),
        2 => name("pod", 5).prop_map(Step::DeletePod),
        2 => (address(), option::of(name("pod", 5))).prop_map(|(address, uid)| Step::Attachment(address, uid)),
        2 => (name("node", 2), btree_map(address(), name("pod", 5), 0..3)).prop_map(|(node, all)| Step::Sandboxes(node, all)),
    ]
}

#[derive(Default)]
struct Model {
    egresses: BTreeMap<Name, Vec<Rule>>,
    namespaces: BTreeMap<Name, Labels>,
    pods: BTreeMap<Name, (RunningPod, Labels)>,
    /// The Namespaces and Pods that are not deleted.
    existing: BTreeSet<Name>,
    attached: BTreeMap<IpAddr, Name>,
    sandboxes: BTreeMap<Name, NodeSandboxes>,
}

impl Model {
    /// Whether a Pod has an attachment, or a sandbox on its own Node.
    fn runs(&self, pod: &RunningPod) -> bool {
        let recorded = self.sandboxes.get(&pod.node).into_iter().flatten();
        recorded
            .chain(&self.attached)
            .any(|(_, uid)| *uid == pod.uid)
    }

    fn reach(&self) -> Reach {
        let rules = || self.egresses.values().flatten();
        let has_egresses = rules().next().is_some();
        let unselected = self.namespaces.iter().filter(|(name, labels)| {
            has_egresses
                && self.existing.contains(*name)
                && !rules().any(|rule| rule.namespaces.matches(labels))
        });
        Reach {
            has_egresses,
            unselected: unselected.map(|(name, _)| name.clone()).collect(),
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Egress(name, rules) => drop(self.egresses.insert(name, rules)),
            Step::Namespace(name, Some(labels)) => {
                self.existing.insert(name.clone());
                self.namespaces.insert(name, labels);
            }
            Step::Pod(pod, labels) => {
                self.existing.insert(pod.uid.clone());
                self.pods.insert(pod.uid.clone(), (pod, labels));
            }
            Step::Namespace(name, None) | Step::DeletePod(name) => {
                self.existing.remove(&name);
            }
            Step::Attachment(address, Some(uid)) => drop(self.attached.insert(address, uid)),
            Step::Attachment(address, None) => drop(self.attached.remove(&address)),
            Step::Sandboxes(node, all) => drop(self.sandboxes.insert(node, all)),
        }
        let mut pods = std::mem::take(&mut self.pods);
        pods.retain(|uid, (pod, _)| self.existing.contains(uid) || self.runs(pod));
        self.pods = pods;
        let has_pods = |name: &Name| self.pods.values().any(|(pod, _)| pod.namespace == *name);
        self.namespaces
            .retain(|name, _| self.existing.contains(name) || has_pods(name));
    }

    /// The Egresses that select a Pod, the oldest first. `None` if labels are unknown.
    fn selecting(&self, uid: &Name, is_accepted: bool) -> Option<Vec<Name>> {
        let (pod, labels) = self.pods.get(uid)?;
        let namespace = self.namespaces.get(&pod.namespace)?;
        let rules = self
            .egresses
            .values()
            .flatten()
            .filter(|rule| rule.is_accepted == is_accepted);
        let rules =
            rules.filter(|rule| rule.namespaces.matches(namespace) && rule.pods.matches(labels));
        let by_age: BTreeSet<&CreationKey> = rules.map(|rule| &rule.created).collect();
        Some(
            by_age
                .into_iter()
                .map(|created| created.name.clone())
                .collect(),
        )
    }

    fn named(&self) -> BTreeMap<IpAddr, PodAddress> {
        let mut pods: Vec<&RunningPod> = self.pods.values().map(|(pod, _)| pod).collect();
        // A later claim overwrites an earlier one.
        pods.sort_by_key(|pod| {
            (
                self.existing.contains(&pod.uid),
                !pod.is_terminating,
                pod.created,
            )
        });
        let mut owners = BTreeMap::<IpAddr, Name>::new();
        for pod in pods {
            let mut claims = NodeSandboxes::new();
            if self.existing.contains(&pod.uid) {
                claims.extend(
                    pod.addresses
                        .iter()
                        .map(|address| (*address, pod.uid.clone())),
                );
            }
            claims.extend(self.sandboxes.get(&pod.node).cloned().unwrap_or_default());
            owners.extend(claims.into_iter().filter(|(_, uid)| *uid == pod.uid));
        }
        owners.extend(self.attached.clone());
        let named = owners.into_iter().filter_map(|(address, uid)| {
            let egress = self
                .selecting(&uid, true)?
                .into_iter()
                .chain(self.selecting(&uid, false)?)
                .next();
            let RunningPod {
                node,
                namespace,
                name,
                addresses,
                ..
            } = self.pods[&uid].0.clone();
            let is_reported = self.existing.contains(&uid) && addresses.contains(&address);
            Some((
                address,
                PodAddress {
                    node,
                    name: Some((namespace, name)),
                    lacks_sandbox: !is_reported && !self.attached.contains_key(&address),
                    uid,
                    egress,
                    ..PodAddress::default()
                },
            ))
        });
        named.collect()
    }

    /// The non-terminated Pods that an Egress selects, each with that Egress.
    fn selected(&self) -> impl Iterator<Item = (&RunningPod, Name)> {
        let pods = self
            .pods
            .iter()
            .filter(|(uid, _)| self.existing.contains(*uid));
        pods.filter_map(|(uid, (pod, _))| {
            Some((
                pod,
                self.selecting(uid, true)?
                    .into_iter()
                    .chain(self.selecting(uid, false)?)
                    .next()?,
            ))
        })
    }

    fn awaited(&self) -> BTreeSet<Name> {
        let has_address = |pod: &RunningPod| !pod.addresses.is_empty() || self.runs(pod);
        let awaited = self
            .selected()
            .filter(|(pod, _)| !pod.is_terminating && !has_address(pod));
        awaited.map(|(pod, _)| pod.node.clone()).collect()
    }

    fn counts(&self) -> BTreeMap<Name, u32> {
        let with_rules = self.egresses.iter().filter(|(_, rules)| !rules.is_empty());
        let mut counts: BTreeMap<Name, u32> =
            with_rules.map(|(name, _)| (name.clone(), 0)).collect();
        for (_, egress) in self.selected() {
            *counts.entry(egress).or_default() += 1;
        }
        counts
    }

    fn overlaps(&self) -> Overlaps {
        let mut overlaps = Overlaps::new();
        for egresses in self.pods.keys().filter_map(|uid| self.selecting(uid, true)) {
            for younger in egresses.iter().skip(1) {
                overlaps
                    .entry(younger.clone())
                    .or_default()
                    .insert(egresses[0].clone());
            }
        }
        overlaps
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(choose_size(32, 256)))]

    #[test]
    fn the_changes_add_up_to_a_naive_computation(batches in vec(vec(step(), 1..4), 1..40)) {
        let mut selection = Selection::default();
        let mut model = Model::default();
        let mut sum = BTreeMap::<IpAddr, PodAddress>::new();
        let mut overlaps = None;
        let mut reach = None;
        let mut awaited = BTreeSet::new();
        let mut counts = BTreeMap::new();
        for batch in batches {
            for step in batch {
                model.apply(step.clone());
                match step {
                    Step::Egress(name, rules) => selection.put_egress(&name, rules),
                    Step::Namespace(name, Some(labels)) => selection.put_namespace(name, labels),
                    Step::Namespace(name, None) => selection.delete_namespace(&name),
                    Step::Pod(pod, labels) => selection.put_pod(pod, labels),
                    Step::DeletePod(uid) => selection.delete_pod(&uid),
                    Step::Attachment(address, uid) => selection.put_attachment(address, uid),
                    Step::Sandboxes(node, all) => selection.put_sandboxes(&node, all),
                }
            }
            for (address, now) in selection.take_changes() {
                prop_assert_ne!(sum.remove(&address), now.clone());
                sum.extend(now.map(|now| (address, now)));
            }
            for (node, awaits) in selection.take_awaited() {
                let is_news = if awaits { awaited.insert(node) } else { awaited.remove(&node) };
                prop_assert!(is_news);
            }
            for (egress, count) in selection.take_selected() {
                counts.remove(&egress);
                counts.extend(count.map(|count| (egress, count)));
            }
            prop_assert_eq!(awaited.clone(), model.awaited());
            prop_assert_eq!(counts.clone(), model.counts());
            for (uid, (pod, _)) in &model.pods {
                let explained = selection.explain(&pod.namespace, &pod.name, &BTreeSet::new());
                let egress = model.selected().find(|(it, _)| it.uid == *uid).map(|(_, egress)| egress);
                prop_assert_eq!(explained.map(|it| it.egress), model.existing.contains(uid).then_some(egress));
            }
            overlaps = selection.take_overlaps().or(overlaps);
            reach = selection.take_reach().or(reach);
            prop_assert_eq!(reach.clone(), Some(model.reach()));
            prop_assert_eq!(sum.clone(), model.named());
            prop_assert_eq!(overlaps.clone(), Some(model.overlaps()));
        }
        let whole: Vec<_> = sum.into_iter().map(|(address, pod)| (address, Some(pod))).collect();
        prop_assert_eq!(selection.whole(), whole);
        prop_assert_eq!(selection.whole_awaited(), awaited.into_iter().map(|node| (node, true)).collect::<Vec<_>>());
    }
}
