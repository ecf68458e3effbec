//! Matches BGPPolicies to Nodes. A change recomputes only the Nodes that it may concern.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use holdfast_gateway_core::{BgpPeer, SpeakerConfig};
use holdfast_k8s_objects::Node;
use holdfast_k8s_translate::annotations;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::Labels;

use super::passwords::Passwords;
use super::policy::Policy;

/// The Nodes that one policy selects, counted by the policy that takes precedence on them (which
/// may be itself).
pub type Winners = BTreeMap<Name, u32>;

#[derive(Default)]
pub struct PolicyIndex {
    /// The labels and the router ID of each Node.
    nodes: BTreeMap<Name, (Labels, Ipv4Addr)>,
    policies: BTreeMap<Name, Policy>,
    /// `None` until the Secret has been read, or found to be absent.
    passwords: Option<Passwords>,
    /// The Nodes for which the following fields may be outdated.
    stale: BTreeSet<Name>,
    /// The policies that select each Node, oldest first.
    matches: BTreeMap<Name, Vec<Name>>,
    winners: BTreeMap<Name, Winners>,
    configs: BTreeMap<Name, SpeakerConfig>,
}

impl PolicyIndex {
    pub fn put_node(&mut self, node: &Node) {
        let name = &node.metadata.name;
        let now = (node.metadata.labels.clone(), router_id(node));
        if self.nodes.get(name) != Some(&now) {
            self.nodes.insert(name.clone(), now);
            self.stale.insert(name.clone());
        }
    }

    pub fn delete_node(&mut self, name: &Name) {
        self.nodes.remove(name);
        self.stale.insert(name.clone());
    }

    /// Replaces all policies.
    pub fn put_policies(&mut self, now: BTreeMap<Name, Policy>) {
        let differing = |(name, policy): &(&Name, &Policy)| {
            self.policies.get(*name) != Some(*policy) || now.get(*name) != Some(*policy)
        };
        let changed: Vec<&Policy> = self
            .policies
            .iter()
            .chain(&now)
            .filter(differing)
            .map(|(_, it)| it)
            .collect();
        if !changed.is_empty() {
            let is_concerned = |labels: &Labels| {
                changed
                    .iter()
                    .any(|it| it.selector.is_none() || it.selects(labels))
            };
            self.stale.extend(
                self.nodes
                    .iter()
                    .filter(|(_, it)| is_concerned(&it.0))
                    .map(|(name, _)| name.clone()),
            );
        }
        self.policies = now;
    }

    pub fn put_passwords(&mut self, passwords: Passwords) {
        if self.passwords.as_ref() != Some(&passwords) {
            self.passwords = Some(passwords);
            self.stale.extend(self.matches.keys().cloned());
        }
    }

    pub fn policy(&self, name: &str) -> Option<&Policy> {
        self.policies.get(name)
    }

    pub fn passwords(&self) -> Option<&Passwords> {
        self.passwords.as_ref()
    }

    /// The winners on a policy's Nodes, as of the last [`take_changes`](PolicyIndex::take_changes).
    pub fn winners(&self, policy: &str) -> Winners {
        self.winners.get(policy).cloned().unwrap_or_default()
    }

    pub fn has_changed(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Returns the Nodes whose configuration has changed since the last call. `None` marks a
    /// deleted Node.
    pub fn take_changes(&mut self) -> Vec<(Name, Option<SpeakerConfig>)> {
        let mut changes = Vec::new();
        for node in std::mem::take(&mut self.stale) {
            self.rematch_node(&node);
            let Some((_, router_id)) = self.nodes.get(&node) else {
                changes.extend(self.configs.remove(&node).map(|_| (node, None)));
                continue;
            };
            if let Some(config) = self
                .compute_config(&node, *router_id)
                .filter(|it| self.configs.get(&node) != Some(it))
            {
                self.configs.insert(node.clone(), config.clone());
                changes.push((node, Some(config)));
            }
        }
        changes
    }

    fn rematch_node(&mut self, node: &Name) {
        let before = self.matches.remove(node).unwrap_or_default();
        for policy in &before {
            let winners = self.winners.entry(policy.clone()).or_default();
            winners
                .entry(before[0].clone())
                .and_modify(|count| *count -= 1);
            winners.retain(|_, count| *count > 0);
            if winners.is_empty() {
                self.winners.remove(policy);
            }
        }
        let Some((labels, _)) = self.nodes.get(node) else {
            return;
        };
        let mut now: Vec<_> = self
            .policies
            .iter()
            .filter(|(_, policy)| policy.selects(labels))
            .collect();
        // The sort is stable, so the name decides between policies of the same second.
        now.sort_by_key(|(_, policy)| policy.created);
        let now: Vec<Name> = now.into_iter().map(|(name, _)| name.clone()).collect();
        for policy in &now {
            *self
                .winners
                .entry(policy.clone())
                .or_default()
                .entry(now[0].clone())
                .or_default() += 1;
        }
        if !now.is_empty() {
            self.matches.insert(node.clone(), now);
        }
    }

    /// `None` if the Node must keep its configuration: a typo or an unreadable Secret must not end
    /// or weaken a session.
    fn compute_config(&self, node: &Name, router_id: Ipv4Addr) -> Option<SpeakerConfig> {
        let lacks_selector = |policy: &Policy| policy.selector.is_none();
        let name = self.matches.get(node).and_then(|all| all.first());
        let may_be_of_invalid = match self.configs.get(node) {
            Some(SpeakerConfig::On { policy, .. }) => {
                self.policies.get(policy).is_some_and(lacks_selector)
            }
            Some(SpeakerConfig::Off) => false,
            // A previous leader may have configured it.
            None => name.is_none() && self.policies.values().any(lacks_selector),
        };
        if may_be_of_invalid {
            return None;
        }
        let Some((name, policy)) = name.and_then(|name| self.policies.get_key_value(name)) else {
            return Some(SpeakerConfig::Off);
        };
        if !policy.advertises_egress || (policy.peers.is_empty() && policy.problems.is_empty()) {
            return Some(SpeakerConfig::Off);
        }
        let passwords = self
            .passwords
            .as_ref()
            .filter(|_| policy.problems.is_empty())?;
        let peers = policy.peers.iter().map(|peer| BgpPeer {
            password: passwords.for_peer(peer).cloned(),
            ..peer.clone()
        });
        Some(SpeakerConfig::On {
            policy: name.clone(),
            local_asn: policy.local_asn,
            router_id,
            peers: peers.collect(),
        })
    }
}

/// As in Antrea: the Node's annotation, or else its IPv4 address, or else the FNV-1a hash of its
/// name.
fn router_id(node: &Node) -> Ipv4Addr {
    let annotated = node.metadata.annotations.get(annotations::ROUTER_ID);
    let of_kind = |kind: &'static str| {
        node.status
            .addresses
            .iter()
            .filter(move |it| &*it.kind == kind)
    };
    let addresses = of_kind("InternalIP")
        .chain(of_kind("ExternalIP"))
        .map(|it| &it.address);
    annotated
        .into_iter()
        .chain(addresses)
        .find_map(|text| annotations::router_id(text).ok())
        .unwrap_or_else(|| {
            let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
            Ipv4Addr::from(node.metadata.name.bytes().fold(0x811c_9dc5, step).max(1))
        })
}
