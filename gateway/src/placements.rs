//! The gateway's view of the ledger: Nodes, pools and egress IP placements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_gateway_core::{Cluster, IpCause, IpOwner, bandwidth, steering};
use holdfast_k8s_objects::steering::Steering;
use holdfast_statemachine::command::{Kubelet, ObjectId, PeerSource, Selector, Subnet};
use holdfast_statemachine::floating::FloatingIp;
use holdfast_statemachine::row::{EgressItemRow, EgressRow, Holder, NodeRow};
use holdfast_statemachine::scheduler::zone;
use holdfast_statemachine::{Event, Ledger, Millis, Name, PoolId, PoolKind, Range};
use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};

use crate::floating_map::Target;

/// With the value `true`, the Node is never chosen as a witness, and the leader no longer waits for
/// its answers.
pub const NO_WITNESS_LABEL: &str = "holdfast.dev/exclude-from-witnesses";

#[derive(Default)]
pub struct Placements {
    /// All egress IPs, oldest Egress first, and then the floating IPs.
    pub addresses: Vec<Item>,
    pub nodes: BTreeMap<Name, Host>,
    /// The ExternalIPPools.
    pub pools: Vec<Pool>,
    /// The CIDRs of the pools of both kinds, and the retired ranges of deleted pools.
    pub ranges: Vec<(PoolId, IpNet)>,
    /// The CIDRs of ExternalIPPools that the agents fence.
    pub fenced: Vec<IpNet>,
    pub has_floating_pools: bool,
    pub exclusions: BTreeMap<Name, BTreeSet<Name>>,
    /// The destinations and the balance of each Egress that has any.
    pub steering: BTreeMap<Name, Steering>,
}

/// A Node's row in the ledger.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Host {
    pub uid: Name,
    pub labels: BTreeMap<Name, Name>,
    pub capacity: usize,
    pub is_ready: bool,
    /// See [`Ledger::is_node_down`].
    pub is_down: bool,
    pub is_drained: bool,
    pub is_cordoned: bool,
    /// Whether an operator has marked the Node as fenced or out of service.
    pub is_stopped: bool,
}

impl Host {
    pub fn zone(&self) -> Option<&Name> {
        zone(&self.labels)
    }

    pub fn is_excluded_from_witnesses(&self) -> bool {
        self.labels
            .get(NO_WITNESS_LABEL)
            .is_some_and(|value| &**value == "true")
    }
}

pub struct Pool {
    pub name: Name,
    pub selector: Selector,
    /// The pool as it is sent to agents.
    pub message: v1::topology::Pool,
}

/// One egress IP or floating IP, and its placement.
pub struct Item {
    pub owner: IpOwner,
    pub address: IpAddr,
    pub pool: Option<Name>,
    pub place: Place,
    /// The assignment that is sent to its Node.
    pub assignment: v1::Assignment,
    /// The time of the placement.
    pub at: Millis,
}

impl Item {
    pub fn is_floating(&self) -> bool {
        self.owner.is_pod()
    }
}

pub enum Place {
    On(Name),
    Nowhere,
    /// On the Node that already has the IP on an interface.
    Static(StaticHost),
    /// No agent can host it, for this reason.
    Refused(IpCause),
}

/// Which Nodes may host a static egress IP.
pub enum StaticHost {
    Any,
    Only(Name),
    /// The leader has not seen the Egress's annotations yet, so only the current host is eligible.
    Unknown,
}

impl Placements {
    /// `cluster` is `None` until the bridge has listed it.
    pub fn from_ledger(ledger: &Ledger, cluster: Option<&Cluster>) -> Placements {
        Placements::with_floating_ips(ledger, cluster, &ledger.list_floating_ips())
    }

    /// For a caller that has listed the floating IPs already, which is most of the work.
    pub(crate) fn with_floating_ips(
        ledger: &Ledger,
        cluster: Option<&Cluster>,
        floating: &[FloatingIp],
    ) -> Placements {
        let tables = ledger.tables();

        let mut egresses: Vec<&EgressRow> = tables.egresses().values().collect();
        egresses.sort_unstable_by_key(|row| &row.created);
        let items = egresses
            .iter()
            .flat_map(|row| row.items.iter().map(move |item| (row, item)));

        let ranges = tables.pools().iter().map(|(id, row)| (id, &row.ranges));
        let ranges = ranges.chain(tables.retired().iter().map(|(id, row)| (id, &row.ranges)));
        let ranges = ranges.flat_map(|(id, all)| {
            all.iter()
                .flat_map(|range| range_to_cidrs(*range))
                .map(move |cidr| (id.clone(), cidr))
        });

        let host = |name: &Name, row: &NodeRow| Host {
            uid: row.uid.clone(),
            labels: row.labels.clone(),
            capacity: row.capacity.unwrap_or(tables.settings().default_capacity) as usize,
            is_ready: row.ready,
            is_down: ledger.is_node_down(name),
            is_drained: row.drained,
            is_cordoned: cluster
                .and_then(|cluster| cluster.nodes.get(name))
                .is_some_and(|node| node.cordoned),
            is_stopped: row.fenced || row.kubelet == Kubelet::OutOfService,
        };

        let pools = tables
            .pools()
            .iter()
            .filter(|(id, _)| id.kind == PoolKind::ExternalIpPool)
            .map(|(id, row)| Pool {
                name: id.name.clone(),
                selector: row.wanted.node_selector.clone(),
                message: v1::topology::Pool {
                    name: id.name.to_string(),
                    addresses: row
                        .ranges
                        .iter()
                        .map(|range| range.first().to_string())
                        .collect(),
                    gateway: format_gateway(row.wanted.subnet.as_ref()),
                    vlan: row
                        .wanted
                        .subnet
                        .as_ref()
                        .and_then(|subnet| subnet.vlan)
                        .unwrap_or(0),
                },
            });

        let steering = tables
            .egresses()
            .keys()
            .map(|egress| (egress.clone(), steering(ledger, egress)));

        Placements {
            steering: steering
                .filter(|(_, steering)| !steering.is_default())
                .collect(),
            addresses: items
                .filter_map(|(row, item)| read_egress_ip(ledger, cluster, row, item))
                .chain(floating.iter().map(|ip| read_floating_ip(ledger, ip)))
                .collect(),
            nodes: tables
                .nodes()
                .iter()
                .map(|(name, row)| (name.clone(), host(name, row)))
                .collect(),
            pools: pools.collect(),
            ranges: ranges.collect(),
            has_floating_pools: tables
                .pools()
                .keys()
                .any(|pool| ledger.is_floating_pool(pool)),
            fenced: list_fenced_cidrs(ledger, |_| true),
            exclusions: ledger
                .exclusions()
                .map(|(node, pools)| (node.clone(), pools.clone()))
                .collect(),
        }
    }

    /// The IPs of pools that have a Node, each with that Node.
    pub fn list_placed(&self) -> impl Iterator<Item = (&Item, &Name)> {
        self.addresses.iter().filter_map(|item| {
            if let Place::On(node) = &item.place {
                Some((item, node))
            } else {
                None
            }
        })
    }

    /// The IPs that the ledger can move: all but the floating ones.
    pub fn list_egress_ips(&self) -> impl Iterator<Item = &Item> {
        self.addresses.iter().take_while(|item| !item.is_floating())
    }

    /// Whether a pool's `nodeSelector` matches a Node.
    pub fn pool_selects_node(&self, pool: &Name, node: &Name) -> bool {
        let pool = self.pools.iter().find(|other| other.name == *pool);
        pool.zip(self.nodes.get(node))
            .is_some_and(|(pool, host)| pool.selector.matches(&host.labels))
    }

    /// The cluster topology that every agent receives.
    pub fn build_topology(&self, cluster: &Cluster) -> v1::Topology {
        let tagged: Vec<&Pool> = self
            .pools
            .iter()
            .filter(|pool| pool.message.vlan != 0)
            .collect();
        let vlans = |host: &Host| {
            tagged
                .iter()
                .filter(|pool| pool.selector.matches(&host.labels))
                .map(|pool| pool.message.vlan)
                .collect()
        };
        let nodes = cluster.nodes.iter().map(|(name, node)| v1::topology::Node {
            name: name.to_string(),
            addresses: node.addresses.iter().map(ToString::to_string).collect(),
            vlans: self.nodes.get(name).map_or_default(vlans),
        });
        let ranges = |kind| {
            self.ranges
                .iter()
                .filter(move |(pool, _)| pool.kind == kind)
                .map(|(_, cidr)| cidr)
        };
        v1::Topology {
            nodes: nodes.collect(),
            networks: cluster
                .networks
                .iter()
                .chain(ranges(PoolKind::IpPool))
                .map(IpNet::to_string)
                .collect(),
            pools: self.fenced.iter().map(IpNet::to_string).collect(),
            static_ips: self
                .addresses
                .iter()
                .filter(|item| matches!(item.place, Place::Static(_)))
                .map(|item| item.address.to_string())
                .collect(),
            named_pools: self.pools.iter().map(|pool| pool.message.clone()).collect(),
            selectors: Some(v1::topology::Selectors {
                has_egresses: cluster.reach.has_egresses,
                has_floating_pools: self.has_floating_pools,
            }),
            unselected: cluster
                .reach
                .unselected
                .iter()
                .map(Name::to_string)
                .collect(),
        }
    }

    /// Ignores the frequent events, which concern Pods and agents.
    pub fn is_affected_by(event: &Event) -> bool {
        match event {
            Event::Granted { pool, .. }
            | Event::Released { pool, .. }
            | Event::Transferred { pool, .. } => pool.kind == PoolKind::ExternalIpPool,
            Event::Put(ObjectId::Pod(..)) => true,
            Event::Unbound { id, .. } => id.is_floating(),
            Event::Put(object)
            | Event::Deleted(object)
            | Event::Waits { object, .. }
            | Event::Met { object, .. } => {
                !matches!(object, ObjectId::Reservation(_) | ObjectId::Pod(..))
            }
            Event::Bound { .. }
            | Event::Retained { .. }
            | Event::Cooled { .. }
            | Event::SetAside { .. }
            | Event::AgentAccepted { .. }
            | Event::SessionBegun { .. }
            | Event::SessionChanged { .. }
            | Event::SessionEnded { .. }
            | Event::Attached { .. }
            | Event::Detached { .. } => false,
            _ => true,
        }
    }
}

/// The ranges of the ExternalIPPools, without the withheld addresses that no Egress holds.
/// Something else answers for those, such as a load balancer, and the fence would cut it off.
fn list_fenced_cidrs(ledger: &Ledger, is_wanted: impl Fn(&PoolId) -> bool) -> Vec<IpNet> {
    let tables = ledger.tables();
    let ranges = tables.pools().iter().map(|(id, row)| (id, &row.ranges));
    let ranges = ranges.chain(tables.retired().iter().map(|(id, row)| (id, &row.ranges)));

    let mut fenced = Vec::new();
    for (pool, ranges) in
        ranges.filter(|(id, _)| id.kind == PoolKind::ExternalIpPool && is_wanted(id))
    {
        let withheld = ledger.list_withheld(pool).flat_map(|range| {
            let held = tables.grants().range(range.first()..=range.last());
            let hosted = held.filter(|(_, grant)| {
                matches!(grant.holder, Holder::Egress { .. }) || grant.holder.is_floating()
            });
            range.without_all(
                &hosted
                    .filter_map(|(address, _)| Range::new(address, address))
                    .collect::<Vec<_>>(),
            )
        });
        let withheld: Vec<Range> = withheld.collect();
        fenced.extend(
            ranges
                .iter()
                .flat_map(|range| range.without_all(&withheld))
                .flat_map(range_to_cidrs),
        );
    }
    fenced
}

/// The CIDRs within which Pods reach each other's floating IPs from their own.
pub(crate) fn list_peer_ranges(ledger: &Ledger) -> Vec<IpNet> {
    list_fenced_cidrs(ledger, |pool| {
        let options = ledger.tables().pool_options().get(pool);
        options.is_some_and(|options| options.peer_source == PeerSource::FloatingIp)
    })
}

fn read_egress_ip(
    ledger: &Ledger,
    cluster: Option<&Cluster>,
    row: &EgressRow,
    item: &EgressItemRow,
) -> Option<Item> {
    let tables = ledger.tables();
    let egress = row.created.name.clone();
    let address = if item.pool.is_some() {
        item.granted()
    } else {
        item.asked
    }?;

    let placement = tables
        .placements()
        .get(&address)
        .filter(|_| item.pool.is_some());
    let pool = item.pool.clone().and_then(|name| {
        tables.pools().get(&PoolId {
            kind: PoolKind::ExternalIpPool,
            name,
        })
    });
    let subnet = pool.and_then(|pool| pool.wanted.subnet.as_ref());

    let place = match &item.pool {
        None if tables.grants().contains_key(&address) => {
            Place::Refused(IpCause::AllocatedToOther(address))
        }
        None => {
            let named = |cluster: &Cluster| {
                cluster
                    .static_nodes
                    .get(&egress)
                    .cloned()
                    .map_or(StaticHost::Any, StaticHost::Only)
            };
            Place::Static(cluster.map_or(StaticHost::Unknown, named))
        }
        Some(_) => placement.map_or(Place::Nowhere, |placement| {
            Place::On(placement.node.clone())
        }),
    };

    let (rate_bits_per_second, burst_bits) = bandwidth(ledger, &egress).unwrap_or_default();
    let assignment = v1::Assignment {
        address: address.to_string(),
        epoch: placement.map_or(0, |placement| placement.stamp.revision),
        egress: egress.to_string(),
        gateway: format_gateway(subnet),
        rate_bits_per_second,
        burst_bits,
        is_continued: false,
        vlan: subnet.and_then(|subnet| subnet.vlan).unwrap_or(0),
    };

    Some(Item {
        owner: IpOwner::from_egress(egress),
        address,
        pool: item.pool.clone(),
        place,
        assignment,
        at: placement.map_or(row.stamp.at, |placement| placement.stamp.at),
    })
}

/// The Pod of each floating IP.
pub(crate) fn build_floating_targets(floating: &[FloatingIp]) -> BTreeMap<IpAddr, Target> {
    floating
        .iter()
        .map(|ip| (ip.address, build_target(ip)))
        .collect()
}

fn build_target(ip: &FloatingIp) -> Target {
    let mut pod_ips = ip
        .pod
        .pod_ips
        .iter()
        .copied()
        .filter(|_| ip.obstacle.is_none());
    Target {
        node: ip.pod.node.clone(),
        uid: ip.uid.clone(),
        pod_ip: pod_ips.find(|pod_ip| pod_ip.is_ipv4() == ip.address.is_ipv4()),
        revision: ip.pod.changed,
    }
}

fn read_floating_ip(ledger: &Ledger, ip: &FloatingIp) -> Item {
    let owner = IpOwner::from_pod(&ip.pod.namespace, &ip.pod.name);
    let node = ip.pod.node.clone();
    let subnet = ledger
        .tables()
        .pools()
        .get(&ip.pool)
        .and_then(|pool| pool.wanted.subnet.as_ref());
    let assignment = v1::Assignment {
        address: ip.address.to_string(),
        epoch: ip.placed.revision,
        egress: owner.to_string(),
        gateway: format_gateway(subnet),
        vlan: subnet.and_then(|subnet| subnet.vlan).unwrap_or(0),
        ..v1::Assignment::default()
    };
    let place = match ip.obstacle {
        Some(obstacle) => Place::Refused(IpCause::Obstacle {
            node,
            pool: ip.pool.clone(),
            obstacle,
        }),
        None => Place::On(node),
    };
    Item {
        owner,
        address: ip.address,
        pool: Some(ip.pool.name.clone()),
        place,
        assignment,
        at: ip.placed.at,
    }
}

fn format_gateway(subnet: Option<&Subnet>) -> String {
    subnet.map_or_default(|subnet| format!("{}/{}", subnet.gateway, subnet.prefix_length))
}

fn range_to_cidrs(range: Range) -> Vec<IpNet> {
    match (range.first(), range.last()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            Ipv4Subnets::new(first, last, 0).map(IpNet::from).collect()
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            Ipv6Subnets::new(first, last, 0).map(IpNet::from).collect()
        }
        _ => unreachable!("a range is of one family"),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::address_user::{AddressUser, UserKind, Withhold};
    use holdfast_statemachine::command::{
        EgressItem, PoolOptions, PutEgress, PutPool, RaiseRules, RangeSpec, Tenants,
    };
    use holdfast_statemachine::{Action, Command, Entry, PoolId, Source};

    use super::*;

    #[test]
    fn the_fence_spares_withheld_ips_unless_an_egress_holds_them() {
        let ip = |last: u8| IpAddr::from([192, 0, 2, last]);
        let pool = PutPool {
            pool: PoolId {
                kind: PoolKind::ExternalIpPool,
                name: "out".into(),
            },
            uid: "pool".into(),
            ranges: vec![RangeSpec::StartEnd("192.0.2.8".into(), "192.0.2.15".into())],
            subnet: None,
            node_selector: holdfast_statemachine::command::Selector::default(),
            cool_down: 0,
            strict: false,
            tenants: Tenants::default(),
        };
        let items = vec![EgressItem {
            pool: Some("out".into()),
            address: Some(ip(8)),
        }];
        let egress = PutEgress {
            name: "db".into(),
            uid: "egress".into(),
            created: None,
            plural: false,
            items,
            rest: "{}".into(),
        };
        let service = AddressUser::new(UserKind::Service, "web".into(), "front".into());
        let actions = [
            Action::RaiseRules(RaiseRules {
                to: holdfast_statemachine::rules::FLOOR,
            }),
            Action::PutPool {
                put: pool,
                exclude: Range::new(ip(12), ip(15)).into_iter().collect(),
                options: PoolOptions::default(),
            },
            Action::from(egress),
            Action::Withhold(Withhold::new(service, vec![ip(8), ip(9)])),
        ];

        let mut ledger = Ledger::new();
        for (action, index) in actions.into_iter().zip(1..) {
            let commands = vec![Command {
                source: Source::Kubernetes,
                only_in_term: None,
                action,
            }];
            let outcomes = ledger
                .apply(&Entry {
                    index,
                    term: 1,
                    proposed_at: 1,
                    commands,
                })
                .outcomes;
            assert!(outcomes[0].is_ok(), "{outcomes:?}");
        }

        let fenced: Vec<String> = list_fenced_cidrs(&ledger, |_| true)
            .iter()
            .map(IpNet::to_string)
            .collect();
        assert_eq!(fenced, ["192.0.2.8/32", "192.0.2.10/31"]);
    }
}
