//! Decides which reservation serves each network of a StatefulSet's Pods.
//!
//! A network whose IPAM is `holdfast-ipam` gets a reservation of its own. The exception is a
//! network that allocates from the pool in which the pool annotation reserves a block: it uses that
//! block.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_cni::Ipam;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::network::{
    DEFAULT_NETWORK, IPAM_TYPE, NETWORK_STATUS, NETWORKS, Selection, main_plugin,
};
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::spelling::closest_match;
use holdfast_k8s_objects::{IpPool, Kind, Network, Object};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::{Family, Mode, Name, Range, address, pool_spec};
use serde::Deserialize;

use super::lookup::ObjectLookup;
use super::validation::Diagnostics;
use super::{annotations, pool};

/// The maximum number of networks with a reservation per StatefulSet.
const NETWORKS_MAX: usize = 16;

/// The IPAM plugin of a network.
pub(super) enum NetworkIpam {
    /// `holdfast-ipam`, with its pools.
    Ours(Vec<Name>),
    Other,
    /// It has none, or its configuration is on the Nodes.
    Unknown,
}

/// A network with a reservation of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReservedNetwork {
    /// `NAME`, or `NAMESPACE:NAME` in another namespace. `@INTERFACE` follows if the network is
    /// joined once more.
    pub label: String,
    pub interface: Name,
    pub pools: Vec<Name>,
}

/// The reservations of a Pod or a Pod template.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The pools of the reservation that has the StatefulSet's name.
    pub pools: Vec<Name>,
    /// The networks that this reservation serves.
    pub served: Vec<ReservedNetwork>,
    pub networks: Vec<ReservedNetwork>,
    /// Whether a network is missing or unreadable, so that the rest may be wrong.
    pub is_partial: bool,
    /// The networks that name neither pools nor another IPAM, perhaps by mistake.
    undecided: Vec<String>,
    pub warnings: Vec<(EventReason, String)>,
}

impl Layout {
    /// Computes the layout. `annotated` are the pools of the pool annotation.
    pub fn from_annotations(
        annotations: &BTreeMap<Name, Name>,
        set: &ReservationId,
        annotated: &[Name],
        lookup: &dyn ObjectLookup,
    ) -> Layout {
        let mut layout = Layout {
            pools: annotated.to_vec(),
            ..Layout::default()
        };
        let selected = Selection::all(annotations, &set.namespace).unwrap_or_else(|allowed| {
            layout.is_partial = true;
            layout.warnings.push((
                EventReason::AnnotationMalformed,
                format!("the value is not allowed; expected {allowed}"),
            ));
            Vec::new()
        });

        let mut without_pools = Vec::new();
        for (at, one) in selected
            .iter()
            .enumerate()
            .filter(|(_, one)| !one.names_addresses())
        {
            let label = choose_label(&selected, at, set, lookup);
            let mut pools = match find_network(one, lookup).and_then(|network| parse_ipam(&network))
            {
                Ok(NetworkIpam::Ours(pools)) => pools,
                Ok(NetworkIpam::Other) => continue,
                Ok(NetworkIpam::Unknown) => {
                    layout.undecided.push(label);
                    continue;
                }
                Err(why) => {
                    layout.is_partial = true;
                    layout.warn_of_ignored_network(&label, &why.to_string());
                    continue;
                }
            };

            if pools.is_empty() {
                pools = annotated.to_vec();
                without_pools.push(label.clone());
            }
            if pools.is_empty() {
                layout.warn_of_ignored_network(
                    &label,
                    &format!(
                        "neither its ipam.pools nor {} names a pool",
                        annotations::POOLS
                    ),
                );
                layout.undecided.push(label);
            } else if layout.networks.len() == NETWORKS_MAX {
                layout.warn_of_ignored_network(
                    &label,
                    &format!("a StatefulSet has reservations on at most {NETWORKS_MAX} networks"),
                );
            } else {
                layout.networks.push(ReservedNetwork {
                    label,
                    interface: one.interface.clone(),
                    pools,
                });
            }
        }

        if without_pools.len() > 1 && annotated.len() > 1 {
            let networks = without_pools.join(", ");
            let pools = annotated.join(",");
            let text = format!(
                "the networks {networks} name no pools, so each draws from {pools} in this order; to give each its own \
                 pool, set ipam.pools in its configuration"
            );
            layout.warnings.push((EventReason::AnnotationIgnored, text));
        }

        layout.share_annotated_pools(set, annotated, lookup);
        layout
    }

    /// Whether a reservation on a network stays although it is not in this layout, because a
    /// mistake may hide it.
    pub fn keeps_reservation(&self, id: &ReservationId) -> bool {
        id.network().is_some_and(|label| {
            self.is_partial || self.undecided.iter().any(|undecided| undecided == label)
        })
    }

    fn warn_of_ignored_network(&mut self, label: &str, why: &str) {
        self.warnings.push((
            EventReason::AnnotationIgnored,
            format!("nothing is reserved on network {label}: {why}"),
        ));
    }

    /// Assigns the annotation's block of each family to the first network that allocates from its
    /// pool, or that has used it so far. Removes the pools of the other networks from the
    /// annotation's reservation.
    fn share_annotated_pools(
        &mut self,
        set: &ReservationId,
        annotated: &[Name],
        lookup: &dyn ObjectLookup,
    ) {
        if self.networks.is_empty() {
            return;
        }

        let family = |pool: &Name| {
            let gateway = find_ip_pool(pool, lookup)
                .and_then(|pool| address::parse(&pool.spec.subnet_info?.gateway).ok());
            gateway.map_or(Family::V4, Family::of)
        };
        let firsts = Family::ALL.map(|of| annotated.iter().find(|pool| family(pool) == of));
        for first in firsts.iter().flatten() {
            let uses_pool = |network: &ReservedNetwork| network.pools.contains(first);
            // A block serves one network.
            if self.served.iter().any(uses_pool) {
                continue;
            }

            // A network that has a reservation of its own keeps it, if another can take the block.
            let lacks_block = |network: &ReservedNetwork| {
                uses_pool(network) && !lookup.is_reserved(&set.on_network(&network.label))
            };
            let at = self
                .networks
                .iter()
                .position(lacks_block)
                .or_else(|| self.networks.iter().position(uses_pool));
            if let Some(at) = at {
                self.served.push(self.networks.remove(at));
            }
        }

        let named_by = |networks: &[ReservedNetwork], pool: &Name| {
            networks.iter().any(|network| network.pools.contains(pool))
        };
        self.pools
            .retain(|pool| named_by(&self.served, pool) || !named_by(&self.networks, pool));
        for pool in self.served.iter().flat_map(|network| &network.pools) {
            if firsts[family(pool) as usize].is_none() && !self.pools.contains(pool) {
                self.pools.push(pool.clone());
            }
        }
    }

    /// For each fixed address, the index of the network whose pools contain it. `None` is the
    /// annotation's reservation.
    pub fn find_owning_networks(
        &self,
        fixed: &[IpAddr],
        lookup: &dyn ObjectLookup,
    ) -> Vec<Option<usize>> {
        if self.networks.is_empty() || fixed.is_empty() {
            return vec![None; fixed.len()];
        }
        let own = Some((None, &self.pools)).filter(|(_, pools)| !pools.is_empty());
        let all = own.into_iter().chain(
            self.networks
                .iter()
                .enumerate()
                .map(|(at, network)| (Some(at), &network.pools)),
        );
        let pools: Vec<(Option<usize>, Option<Vec<Range>>)> = all
            .flat_map(|(owner, pools)| {
                pools
                    .iter()
                    .map(move |pool| (owner, usable_ranges(pool, lookup)))
            })
            .collect();
        let owner = |address: &IpAddr| {
            let giving = pools.iter().find(|(_, ranges)| {
                ranges
                    .iter()
                    .flatten()
                    .any(|range| range.contains(*address))
            });
            // A pool that does not exist yet may contain it. If none does, the reservation reports
            // that.
            let unknown = || pools.iter().find(|(_, ranges)| ranges.is_none());
            giving
                .or_else(unknown)
                .or(pools.first())
                .and_then(|(owner, _)| *owner)
        };
        fixed.iter().map(owner).collect()
    }

    /// Reports its warnings about a Pod template.
    pub fn report_warnings(&self, lookup: &dyn ObjectLookup, diagnostics: &mut Diagnostics) {
        for (reason, text) in self.warnings.iter().filter(|_| lookup.has_networks()) {
            diagnostics.warn(
                *reason,
                format!(
                    "{}: {text}",
                    annotations::field_path("spec.template.metadata", NETWORKS)
                ),
            );
        }
    }
}

/// Among the interfaces on one network, the first without a reservation under its own name gets the
/// label without `@INTERFACE`. So reordering them changes no address.
fn choose_label(
    all: &[Selection],
    at: usize,
    set: &ReservationId,
    lookup: &dyn ObjectLookup,
) -> String {
    let Selection {
        namespace, name, ..
    } = &all[at];
    let plain = if *namespace == set.namespace {
        name.to_string()
    } else {
        format!("{namespace}:{name}")
    };
    let with_interface = |selection: &Selection| format!("{plain}@{}", selection.interface);
    let takes_plain = |selection: &Selection| {
        (&selection.namespace, &selection.name) == (namespace, name)
            && !lookup.is_reserved(&set.on_network(&with_interface(selection)))
    };
    if all.iter().position(takes_plain) == Some(at) {
        plain
    } else {
        with_interface(&all[at])
    }
}

/// An annotation that resembles one which names pools or networks and is missing, with that one.
pub(super) fn find_misspelt_key(all: &BTreeMap<Name, Name>) -> Option<(&Name, &'static str)> {
    let missing = [
        annotations::POOLS,
        annotations::FLOATING_POOLS,
        NETWORKS,
        DEFAULT_NETWORK,
    ]
    .into_iter()
    .filter(|key| !all.contains_key(*key));
    let is_known = |key: &str| {
        annotations::names()
            .chain([NETWORKS, DEFAULT_NETWORK, NETWORK_STATUS])
            .any(|known| known == key)
    };
    all.keys()
        .filter(|key| !is_known(key))
        .find_map(|key| Some((key, closest_match(key, missing.clone())?)))
}

/// A network whose IPAM configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum NetworkError {
    #[error("{0} was not found, or may not be read")]
    NotFound(Key),
    #[error("spec.config of {0} is not JSON: {1}")]
    Json(Key, #[source] serde_json::Error),
    #[error("ipam.type of {0} is {1:?}; did you mean {IPAM_TYPE}?")]
    MisspeltType(Key, String),
    #[error("{0}: {1}")]
    Ipam(Key, #[source] holdfast_cni::Error),
    #[error("ipam.pools of {key}: {value} is not allowed; expected {allowed}")]
    Pools {
        key: Key,
        value: String,
        allowed: String,
    },
}

pub(super) fn find_network(
    one: &Selection,
    lookup: &dyn ObjectLookup,
) -> Result<Box<Network>, NetworkError> {
    let key = Key {
        kind: Kind::Network,
        namespace: one.namespace.clone(),
        name: one.name.clone(),
    };
    match lookup.object(&key) {
        Some(Object::Network(network)) => Ok(network),
        _ => Err(NetworkError::NotFound(key)),
    }
}

pub(super) fn parse_ipam(network: &Network) -> Result<NetworkIpam, NetworkError> {
    let key = Key {
        kind: Kind::Network,
        namespace: network.metadata.namespace(),
        name: network.metadata.name.clone(),
    };
    let mut config = network
        .config()
        .map_err(|error| NetworkError::Json(key.clone(), error))?;
    let Some(ipam) = main_plugin(&mut config).map(|plugin| &plugin["ipam"]) else {
        return Ok(NetworkIpam::Unknown);
    };
    match ipam["type"].as_str().unwrap_or_default() {
        IPAM_TYPE => {}
        other if other.starts_with("holdfast") || closest_match(other, [IPAM_TYPE]).is_some() => {
            return Err(NetworkError::MisspeltType(key, other.to_owned()));
        }
        _ => return Ok(NetworkIpam::Other),
    }
    let Some(list) = ipam.get("pools").or(ipam.get("ippools")) else {
        // An unknown key may be a misspelt `pools`.
        return Ipam::read(ipam)
            .map(|_| NetworkIpam::Ours(Vec::new()))
            .map_err(|error| NetworkError::Ipam(key, error));
    };
    let refuse = |allowed| NetworkError::Pools {
        key: key.clone(),
        value: list.to_string(),
        allowed,
    };
    let names = Vec::<String>::deserialize(list)
        .map_err(|_| refuse("a list of IPPool names".to_owned()))?;
    annotations::pools(&names.join(","))
        .map(NetworkIpam::Ours)
        .map_err(|fault| refuse(fault.allowed))
}

fn find_ip_pool(name: &Name, lookup: &dyn ObjectLookup) -> Option<Box<IpPool>> {
    match lookup.object(&Key::cluster(Kind::IpPool, name.clone()))? {
        Object::IpPool(pool) => Some(pool),
        _ => None,
    }
}

fn usable_ranges(name: &Name, lookup: &dyn ObjectLookup) -> Option<Vec<Range>> {
    let object = lookup.object(&Key::cluster(Kind::IpPool, name.clone()))?;
    let Object::IpPool(pool) = &object else {
        return None;
    };
    let put = pool::translate_ip_pool(pool, None, &mut Diagnostics::new(object.reference()));
    pool_spec::usable_in(Mode::Standalone, &put).ok()
}
