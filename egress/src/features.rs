//! Version skew: finds the pools that need a feature which agents of an earlier release lack.
//!
//! Such an agent ignores the fields that it does not know, and reports no fault. So the leader
//! excludes its Node from these pools, even if no other Node is left, and reports the reason in the
//! status.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_api::v1;
use holdfast_statemachine::Name;

use crate::lease::Agent;
use crate::placements::{Place, Placements, Pool};
use crate::sessions::AddressState;

/// The most Nodes listed in a status message.
const NAMED_MAX: usize = 3;

/// A feature that older agents lack.
#[derive(Clone, Copy, Debug)]
pub enum Feature {
    RoutedIps,
    /// An Egress with destinations or a balance.
    Steering,
    Vlans,
}

impl Feature {
    fn is_missing_in(self, agent: &Agent) -> bool {
        if let Feature::Vlans = self {
            agent.ignores_vlans
        } else {
            agent.is_of_earlier_release()
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Feature::RoutedIps => "routed IPs (BGP)",
            Feature::Steering => "Egress destinations or balancing",
            Feature::Vlans => "VLAN tagging",
        })
    }
}

/// For each ExternalIPPool that needs such features, the newest of them.
pub struct RequiredFeatures(BTreeMap<Name, Feature>);

impl FromIterator<(Name, Feature)> for RequiredFeatures {
    fn from_iter<T: IntoIterator<Item = (Name, Feature)>>(pools: T) -> RequiredFeatures {
        RequiredFeatures(pools.into_iter().collect())
    }
}

impl RequiredFeatures {
    /// The Nodes to exclude from a pool. Only newer agents report their Node's health.
    pub fn find_unsupported_nodes<'a>(
        &self,
        pool: &Pool,
        placements: &'a Placements,
        agents: &BTreeMap<Name, Agent>,
        has_health: impl Fn(&Name) -> bool,
    ) -> BTreeSet<&'a Name> {
        let Some(feature) = self.0.get(&pool.name) else {
            return BTreeSet::new();
        };

        // Only one Node may have reported the pool as routed. That must not move an IP off a Node
        // where it works.
        let of_pool = placements
            .addresses
            .iter()
            .filter(|it| it.pool.as_ref() == Some(&pool.name));
        let hosts: BTreeSet<&Name> = of_pool
            .filter_map(|it| match (&it.place, feature) {
                (Place::On(node), Feature::RoutedIps) => agents
                    .get(node)?
                    .carried
                    .get(&it.address)?
                    .realised
                    .then_some(node),
                _ => None,
            })
            .collect();

        let is_unsupported = |node: &Name| {
            // Between two streams the agent's release is unknown, so an exclusion lasts until a
            // newer agent reports.
            let stays = || {
                !has_health(node)
                    && placements
                        .exclusions
                        .get(node)
                        .is_some_and(|it| it.contains(&pool.name))
            };
            (agents.get(node).is_some_and(|it| feature.is_missing_in(it)) && !hosts.contains(node))
                || stays()
        };

        let unsupported = placements
            .nodes
            .iter()
            .filter(|(node, host)| is_unsupported(node) && pool.selector.matches(&host.labels));
        unsupported.map(|(node, _)| node).collect()
    }

    /// Adds the old agents' Nodes to the state of each IP that is unplaced, or blocked on one of
    /// them.
    pub fn annotate_states(
        &self,
        placements: &Placements,
        agents: &BTreeMap<Name, Agent>,
        states: &mut [AddressState],
    ) {
        for (pool, feature, nodes) in self.find_old_agents(placements, agents) {
            let mut named: Vec<String> = nodes
                .iter()
                .take(NAMED_MAX)
                .map(ToString::to_string)
                .collect();
            named.extend(
                (nodes.len() > NAMED_MAX).then(|| format!("and {} more", nodes.len() - NAMED_MAX)),
            );
            let why = format!(
                "pool {pool} needs {feature}: upgrade the agent on {}",
                named.join(", ")
            );
            let items = placements
                .addresses
                .iter()
                .zip(&mut *states)
                .filter(|(it, _)| it.pool.as_ref() == Some(pool));
            for (item, state) in items {
                let text = match (&item.place, &*state) {
                    (_, AddressState::Unplaced) => format!("no Node is eligible: {why}"),
                    (
                        Place::On(node),
                        AddressState::Blocked(cause) | AddressState::Failed(_, cause),
                    ) if nodes.contains(node) => {
                        format!("{cause}; {why}")
                    }
                    _ => continue,
                };
                *state = AddressState::Blocked(text);
            }
        }
    }

    /// Adds a warning to the session of each old agent.
    pub fn annotate_sessions(
        &self,
        placements: &Placements,
        agents: &BTreeMap<Name, Agent>,
        sessions: &mut [v1::NodeSession],
    ) {
        for (pool, feature, nodes) in self.find_old_agents(placements, agents) {
            for session in sessions
                .iter_mut()
                .filter(|it| nodes.contains(&Name::from(it.node.as_str())))
            {
                let warning =
                    format!("cannot host IPs of pool {pool}: its agent is too old for {feature}");
                session.warnings.push(warning);
            }
        }
    }

    /// Each pool that needs a feature and selects Nodes whose agent is known to lack it, with these
    /// Nodes.
    fn find_old_agents<'a>(
        &self,
        placements: &'a Placements,
        agents: &'a BTreeMap<Name, Agent>,
    ) -> Vec<(&'a Name, Feature, BTreeSet<&'a Name>)> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let old: Vec<_> = agents
            .iter()
            .filter(|(_, it)| it.is_of_earlier_release() || it.ignores_vlans)
            .collect();
        let of_pool = |pool: &'a Pool| {
            let feature = *self.0.get(&pool.name)?;
            let is_selected = |node: &Name| {
                placements
                    .nodes
                    .get(node)
                    .is_some_and(|it| pool.selector.matches(&it.labels))
            };
            let nodes: BTreeSet<&Name> = old
                .iter()
                .filter(|(node, it)| feature.is_missing_in(it) && is_selected(node))
                .map(|(node, _)| *node)
                .collect();
            (!nodes.is_empty()).then_some((&pool.name, feature, nodes))
        };
        placements.pools.iter().filter_map(of_pool).collect()
    }
}
