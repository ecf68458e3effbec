//! The map from floating IPs to Pod IPs, which every agent needs. Each gets only what has changed.
//! No clock and no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::{Name, Revision};

/// An agent that has missed more changes gets the whole map.
const CHANGES_MAX: usize = 16_384;

/// The Pod of a floating IP.
#[derive(Clone, PartialEq, Hash)]
pub struct Target {
    pub node: Name,
    pub uid: Name,
    /// `None` without a sandbox, and if the Node may not host the IP.
    pub pod_ip: Option<IpAddr>,
    pub revision: Revision,
}

/// What an agent reports of the floating IPs on its Node: see `FloatingMappings`.
#[derive(Clone, Debug, PartialEq)]
pub struct Mappings {
    pub digests: BTreeSet<u64>,
    pub pools_in_probing: Vec<String>,
    pub ips_without_interface: Vec<String>,
}

impl From<v1::FloatingMappings> for Mappings {
    fn from(message: v1::FloatingMappings) -> Mappings {
        Mappings {
            digests: message.digests.into_iter().collect(),
            pools_in_probing: message.pools_in_probing,
            ips_without_interface: message.ips_without_interface,
        }
    }
}

struct Change {
    digest_before: u64,
    address: IpAddr,
    /// A copy, so that the updates of thousands of agents need no lookups.
    target: Option<Target>,
}

#[derive(Default)]
pub struct FloatingMap {
    targets: BTreeMap<IpAddr, Target>,
    /// The Nodes of those.
    nodes: BTreeSet<Name>,
    /// 0 for an empty map. Another release may hash differently, which costs one whole map.
    digest: u64,
    changes: VecDeque<Change>,
}

impl FloatingMap {
    /// Returns the Nodes of the targets that have changed.
    pub fn replace(&mut self, targets: BTreeMap<IpAddr, Target>) -> BTreeSet<Name> {
        let before = std::mem::replace(&mut self.targets, targets);
        self.nodes = self
            .targets
            .values()
            .map(|target| target.node.clone())
            .collect();
        let added = self
            .targets
            .keys()
            .filter(|address| !before.contains_key(address));

        let mut nodes = BTreeSet::new();
        for address in before.keys().chain(added) {
            let versions = [before.get(address), self.targets.get(address)];
            if versions[0] == versions[1] {
                continue;
            }

            self.changes.push_back(Change {
                digest_before: self.digest,
                address: *address,
                target: versions[1].cloned(),
            });
            for target in versions.into_iter().flatten() {
                self.digest ^=
                    BuildHasherDefault::<DefaultHasher>::new().hash_one((address, target));
                nodes.insert(target.node.clone());
            }
        }
        self.changes
            .drain(..self.changes.len().saturating_sub(CHANGES_MAX));
        nodes
    }

    pub fn has_node(&self, node: &Name) -> bool {
        self.nodes.contains(node)
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn get(&self, address: IpAddr) -> Option<&Target> {
        self.targets.get(&address)
    }

    pub fn list_targets(&self) -> impl Iterator<Item = (IpAddr, &Target)> {
        self.targets
            .iter()
            .map(|(address, target)| (*address, target))
    }

    /// The update for an agent whose map has this digest: the changes, or the whole map if that is
    /// shorter.
    pub fn build_update(&self, node: &Name, known: u64) -> v1::FloatingUpdate {
        let first = self
            .changes
            .iter()
            .rposition(|change| change.digest_before == known)
            .filter(|first| self.changes.len() - first <= self.targets.len());
        let mut update = v1::FloatingUpdate {
            is_whole: first.is_none(),
            digest: self.digest,
            ..Default::default()
        };

        let mut local = BTreeSet::new();
        let mut add = |address: IpAddr, target: Option<&Target>| {
            update.push_mapping(address, target.and_then(|target| target.pod_ip));
            if target.is_some_and(|target| target.node == *node) {
                local.insert(address);
            }
        };
        match first {
            Some(first) => self
                .changes
                .range(first..)
                .for_each(|change| add(change.address, change.target.as_ref())),
            None => self
                .targets
                .iter()
                .for_each(|(address, target)| add(*address, Some(target))),
        }

        update.local = local
            .into_iter()
            .filter_map(|address| self.describe_local(node, address))
            .collect();
        update
    }

    /// `None` if the IP has left the Node again.
    fn describe_local(&self, node: &Name, address: IpAddr) -> Option<v1::FloatingIp> {
        let target = self.get(address).filter(|target| target.node == *node)?;
        Some(v1::FloatingIp {
            address: address.to_string(),
            pod_ip: target.pod_ip.map_or_default(|ip| ip.to_string()),
            pod_uid: target.uid.to_string(),
            revision: target.revision,
        })
    }
}

#[test]
fn an_agent_gets_only_the_moved_pod_and_nothing_from_a_new_leader() {
    let address = |number: u32| IpAddr::from(number.to_be_bytes());
    let target = |number, node: &str| Target {
        node: node.into(),
        uid: node.into(),
        pod_ip: Some(address(number)),
        revision: 1,
    };
    let mut targets: BTreeMap<_, _> = (0..10_000)
        .map(|number| (address(number), target(number, "a")))
        .collect();
    let mut map = FloatingMap::default();
    map.replace(targets.clone());
    let known = map.digest();

    targets.insert(address(7), target(70_000, "b"));
    assert_eq!(map.replace(targets.clone()).len(), 2);
    let update = map.build_update(&"c".into(), known);
    assert_eq!(
        (update.list_mappings().count(), update.is_whole),
        (1, false)
    );

    targets.insert(address(7), target(80_000, "c"));
    map.replace(targets.clone());
    let local = ["a", "b", "c"].map(|node| map.build_update(&node.into(), known).local.len());
    assert_eq!(local, [0, 0, 1]);
    assert!(map.build_update(&"c".into(), 0).is_whole);

    let mut next = FloatingMap::default();
    next.replace(targets);
    assert_eq!(next.digest(), map.digest());
    assert!(next.build_update(&"c".into(), known).is_whole);
}
