//! Builds whole objects from ledger rows for `holdfast export`.
//!
//! Applying the output again is a no-op. Fields that only the API server knows are omitted:
//! `metadata.generation`, and with it `observedGeneration`.

use std::collections::BTreeMap;

use holdfast_statemachine::owner_kind::EgressOwner;

use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_objects::steering::Steering;
use holdfast_k8s_objects::{EgressSpec, ExternalIpPoolSpec, IpPoolSpec, Kind};
use holdfast_k8s_translate::{annotations, duration};
use holdfast_statemachine::command::PutPool;
use holdfast_statemachine::row::{EgressRow, PoolRow};
use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::{Ledger, Name, PoolId, PoolKind, Tables};
use serde::Serialize;

use super::egress::{egress_spec, egress_status};
use super::pool::{
    external_ip_pool_spec, external_ip_pool_status, ip_pool_spec, ip_pool_status, pool_entries,
};
use super::shape::{EgressStatus, ExternalIpPoolStatus, IpPoolStatus, time_of};

/// A `v1` List.
#[derive(Clone, Debug, Serialize)]
pub struct List {
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    kind: &'static str,
    /// Sorted by kind and name.
    pub items: Vec<Exported>,
}

/// One object of a [`List`].
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Exported {
    /// An Egress.
    Egress(Whole<EgressSpec, EgressStatus>),
    /// An ExternalIPPool.
    ExternalIpPool(Whole<ExternalIpPoolSpec, ExternalIpPoolStatus>),
    /// An IPPool.
    IpPool(Whole<IpPoolSpec, IpPoolStatus>),
}

/// A whole object.
#[derive(Clone, Debug, Serialize)]
pub struct Whole<Spec, Status> {
    #[serde(rename = "apiVersion")]
    api_version: &'static str,
    kind: &'static str,
    /// The object's metadata.
    pub metadata: Metadata,
    /// The desired state, with the IPs that the ledger allocated.
    pub spec: Spec,
    /// The status, from the ledger.
    pub status: Status,
}

impl<Spec, Status> Whole<Spec, Status> {
    fn new(kind: Kind, metadata: Metadata, spec: Spec, status: Status) -> Self {
        Whole {
            api_version: kind.api_version(),
            kind: kind.name(),
            metadata,
            spec,
            status,
        }
    }
}

/// The part of `metadata` that the ledger keeps.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// Name.
    pub name: Name,
    /// UID, if the Kubernetes API gave one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<Name>,
    /// When the Kubernetes API first stored the object. It is kept of Egresses only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub creation_timestamp: Option<String>,
    /// Annotations that the ledger's state follows from.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<&'static str, String>,
}

impl Metadata {
    fn new(name: &Name, uid: &Name) -> Metadata {
        // The name stands in for a UID that the API never gave.
        let uid = (uid != name && !uid.is_empty()).then(|| uid.clone());
        Metadata {
            name: name.clone(),
            uid,
            creation_timestamp: None,
            annotations: BTreeMap::new(),
        }
    }

    fn from_pool(tables: &Tables, id: &PoolId, wanted: &PutPool) -> Metadata {
        Metadata {
            annotations: pool_annotations(tables, id),
            ..Metadata::new(&id.name, &wanted.uid)
        }
    }
}

/// The annotations of a pool that are in effect.
pub fn pool_annotations(tables: &Tables, id: &PoolId) -> BTreeMap<&'static str, String> {
    let Some(PoolRow { wanted, .. }) = tables.pools().get(id) else {
        return BTreeMap::new();
    };
    let excluded = tables
        .pool_exclusions()
        .get(id)
        .into_iter()
        .flat_map(|row| &row.ranges)
        .map(|range| {
            if range.len() == 1 {
                range.first().to_string()
            } else {
                format!("{}-{}", range.first(), range.last())
            }
        });
    let options = tables.pool_options().get(id).cloned().unwrap_or_default();

    drop_defaults([
        (
            annotations::COOL_DOWN,
            duration::format(wanted.cool_down),
            "0s",
        ),
        (annotations::STRICT, wanted.strict.to_string(), "false"),
        (
            annotations::ALLOCATION_ORDER,
            join(options.allocation_order),
            "",
        ),
        (
            annotations::FLOATING,
            options.is_floating.to_string(),
            "false",
        ),
        (
            annotations::PEER_SOURCE,
            options.peer_source.name().to_owned(),
            "pod-ip",
        ),
        (annotations::EXCLUDE, join(excluded), ""),
        (
            annotations::NAMESPACES,
            wanted.tenants.namespaces.to_string(),
            "",
        ),
        (annotations::QUOTA, join(wanted.tenants.quota), ""),
    ])
}

/// The annotations of an Egress that are in effect.
pub fn egress_annotations(tables: &Tables, name: &Name) -> BTreeMap<&'static str, String> {
    let OpaqueFields {
        steering,
        static_node,
        applied_to: _,
        bandwidth: _,
    } = OpaqueFields::from_text(&tables.egress_rest(name));
    let Steering {
        destinations,
        excluded,
        balance,
        keeps_ports,
    } = steering;
    drop_defaults([
        (annotations::DESTINATIONS, join(destinations), ""),
        (annotations::EXCLUDED_DESTINATIONS, join(excluded), ""),
        (annotations::BALANCE, balance.to_string(), "first"),
        (
            annotations::SOURCE_PORTS,
            join(keeps_ports.then_some("keep")),
            "",
        ),
        (annotations::STATIC_NODE, join(static_node), ""),
    ])
}

fn join(items: impl IntoIterator<Item: ToString>) -> String {
    items
        .into_iter()
        .map(|it| it.to_string())
        .collect::<Vec<_>>()
        .join(",")
}

fn drop_defaults<const N: usize>(
    all: [(&'static str, String, &str); N],
) -> BTreeMap<&'static str, String> {
    all.into_iter()
        .filter(|(_, value, default)| value != default)
        .map(|(key, value, _)| (key, value))
        .collect()
}

/// Every pool and Egress of the ledger. `cluster` is the id of the Raft cluster.
pub fn list(ledger: &Ledger, cluster: &str) -> List {
    let tables = ledger.tables();
    let egresses = tables
        .egresses()
        .iter()
        .filter(|(name, _)| match EgressOwner::parse(name) {
            EgressOwner::Egress(_) => true,
            // It is no object that could be applied. Its IP is in the policy.
            EgressOwner::CiliumPolicy(_) => false,
        });
    let mut items: Vec<Exported> = egresses
        .map(|(name, row)| export_egress(ledger, name, row, cluster))
        .collect();
    let of_kind = |kind| tables.pools().iter().filter(move |(id, _)| id.kind == kind);
    items.extend(
        of_kind(PoolKind::ExternalIpPool)
            .map(|(id, row)| export_external_ip_pool(ledger, id, row, cluster)),
    );
    items.extend(
        of_kind(PoolKind::IpPool).map(|(id, row)| export_ip_pool(ledger, id, row, cluster)),
    );
    List {
        api_version: "v1",
        kind: "List",
        items,
    }
}

fn export_egress(ledger: &Ledger, name: &Name, row: &EgressRow, cluster: &str) -> Exported {
    let mut metadata = Metadata::new(name, &row.uid);
    // With revision 0 the seconds are those of the object's own timestamp, else those of its first
    // entry.
    metadata.creation_timestamp = (row.created.revision == 0).then(|| time_of(row.created.seconds));
    metadata.annotations = egress_annotations(ledger.tables(), name);
    let spec = egress_spec(row, &ledger.tables().egress_rest(name));
    let mut status = egress_status(ledger, row, cluster);
    // With the Egress gateway, `True` means that the agents host the IPs, and no row records that.
    if ledger.liveness() != Liveness::Kubelet
        && let Some(assigned) = status
            .conditions
            .iter_mut()
            .find(|it| it.reason == ConditionReason::ASSIGNED)
    {
        assigned.status = "Unknown";
        assigned.message = format!(
            "shows the assigned Nodes only; run `holdfast egress get {name}` to see what the agents report"
        );
    }
    Exported::Egress(Whole::new(Kind::Egress, metadata, spec, status))
}

fn export_external_ip_pool(ledger: &Ledger, id: &PoolId, row: &PoolRow, cluster: &str) -> Exported {
    let status = external_ip_pool_status(ledger, id, row, cluster);
    let metadata = Metadata::from_pool(ledger.tables(), id, &row.wanted);
    Exported::ExternalIpPool(Whole::new(
        Kind::ExternalIpPool,
        metadata,
        external_ip_pool_spec(&row.wanted),
        status,
    ))
}

fn export_ip_pool(ledger: &Ledger, id: &PoolId, row: &PoolRow, cluster: &str) -> Exported {
    let held = pool_entries(ledger, row, None, usize::MAX);
    let status = ip_pool_status(ledger, id, row, cluster, held);
    Exported::IpPool(Whole::new(
        Kind::IpPool,
        Metadata::from_pool(ledger.tables(), id, &row.wanted),
        ip_pool_spec(&row.wanted),
        status,
    ))
}
