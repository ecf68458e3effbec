//! What the ledger has decided, as far as the gateway needs it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::row::{EgressItemRow, EgressRow};
use holdfast_statemachine::{Event, Ledger, Millis, Name, PoolId, PoolKind, Range};
use ipnet::{Ipv4Subnets, Ipv6Subnets};

#[derive(Default)]
pub struct Placements {
    /// Those of the oldest Egress come first.
    pub addresses: Vec<Item>,
    /// Whether each Node is ready.
    pub nodes: BTreeMap<Name, bool>,
    /// The CIDRs of the IPPools, and those of the ExternalIPPools.
    pub pod_pools: Vec<String>,
    pub egress_pools: Vec<String>,
    pub is_adopted: bool,
}

/// An address of an Egress.
pub struct Item {
    pub egress: Name,
    pub address: IpAddr,
    pub place: Place,
    /// What its Node is told.
    pub assignment: v1::Assignment,
    /// When this was decided.
    pub at: Millis,
}

pub enum Place {
    On(Name),
    Nowhere,
    /// On the Node that has the address by itself.
    Static,
    /// No agent can carry it, for this reason.
    Refused(String),
}

impl Placements {
    pub fn read(ledger: &Ledger) -> Placements {
        let tables = ledger.tables();
        let mut egresses: Vec<&EgressRow> = tables.egresses().values().collect();
        egresses.sort_unstable_by_key(|row| &row.created);
        let addresses = egresses.iter().flat_map(|row| row.items.iter().filter_map(|item| address(ledger, row, item)));
        let pools = |kind| {
            let ranges = tables.pools().iter().filter(|(id, _)| id.kind == kind).flat_map(|(_, row)| &row.ranges);
            let retired = tables.retired().iter().filter(|(id, _)| id.kind == kind).flat_map(|(_, row)| &row.ranges);
            ranges.chain(retired).flat_map(|range| cidrs(*range)).collect()
        };
        Placements {
            addresses: addresses.collect(),
            nodes: tables.nodes().iter().map(|(name, row)| (name.clone(), row.ready)).collect(),
            pod_pools: pools(PoolKind::IpPool),
            egress_pools: pools(PoolKind::ExternalIpPool),
            is_adopted: tables.adoption().is_some_and(|row| row.complete),
        }
    }

    /// Whether a change may change this. The frequent ones, which are about Pods, do not.
    pub fn depends_on(event: &Event) -> bool {
        match event {
            Event::Granted { pool, .. } | Event::Released { pool, .. } | Event::Transferred { pool, .. } => {
                pool.kind == PoolKind::ExternalIpPool
            }
            Event::Put(object) | Event::Deleted(object) | Event::Waits { object, .. } | Event::Met { object, .. } => {
                !matches!(object, ObjectId::Reservation(_) | ObjectId::Pod(..))
            }
            Event::Bound { .. }
            | Event::Unbound { .. }
            | Event::Retained { .. }
            | Event::Cooled { .. }
            | Event::Attached { .. }
            | Event::Detached { .. } => false,
            _ => true,
        }
    }
}

fn address(ledger: &Ledger, row: &EgressRow, item: &EgressItemRow) -> Option<Item> {
    let (tables, egress) = (ledger.tables(), row.created.name.clone());
    let address = if item.pool.is_some() { item.granted() } else { item.asked }?;
    let placement = tables.placements().get(&address).filter(|_| item.pool.is_some());
    let pool = item.pool.clone().and_then(|name| tables.pools().get(&PoolId { kind: PoolKind::ExternalIpPool, name }));
    let subnet = pool.and_then(|pool| pool.wanted.subnet.as_ref());
    let place = match (&item.pool, subnet.and_then(|subnet| subnet.vlan).filter(|vlan| *vlan != 0)) {
        (None, _) if tables.grants().contains_key(&address) => {
            Place::Refused(format!("a pool has given {address} to another holder"))
        }
        (None, _) => Place::Static,
        (Some(pool), Some(vlan)) => Place::Refused(format!(
            "agents do not tag frames, and the pool {pool} has subnetInfo.vlan {vlan}: remove that, and give the Nodes an \
             interface in this VLAN"
        )),
        (Some(_), None) => placement.map_or(Place::Nowhere, |it| Place::On(it.node.clone())),
    };
    let (rate_bits_per_second, burst_bits) = holdfast_bridge::gateway::bandwidth(ledger, &egress).unwrap_or_default();
    let assignment = v1::Assignment {
        address: address.to_string(),
        epoch: placement.map_or(0, |it| it.stamp.revision),
        egress: egress.to_string(),
        gateway: subnet.map(|it| format!("{}/{}", it.gateway, it.prefix_length)).unwrap_or_default(),
        rate_bits_per_second,
        burst_bits,
    };
    Some(Item { egress, address, place, assignment, at: placement.map_or(row.stamp.at, |it| it.stamp.at) })
}

fn cidrs(range: Range) -> Vec<String> {
    match (range.first(), range.last()) {
        (IpAddr::V4(first), IpAddr::V4(last)) => Ipv4Subnets::new(first, last, 0).map(|it| it.to_string()).collect(),
        (IpAddr::V6(first), IpAddr::V6(last)) => Ipv6Subnets::new(first, last, 0).map(|it| it.to_string()).collect(),
        _ => unreachable!("a range is of one family"),
    }
}
