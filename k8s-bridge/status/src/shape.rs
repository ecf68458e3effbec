//! The `status` types of IPPool, ExternalIPPool and Egress.
//!
//! They match Antrea's (`crd.antrea.io/v1beta1`), with these additions: `usage.free`,
//! `usage.largestFreeRun`, `conditions`, `holdfast` and `egressIPs`.

use std::net::IpAddr;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::{Millis, Name, ledger};
use jiff::Timestamp;
use serde::Serialize;

/// The largest number that every JSON reader holds exactly: 2^53 - 1.
const LARGEST: u128 = (1 << 53) - 1;

/// `status` of an IPPool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IpPoolStatus {
    /// Every address held, ascending.
    pub ip_addresses: Vec<IpAddressState>,
    /// How many of its addresses are held.
    pub usage: Usage,
    /// `Exhausted` and `Ready`.
    pub conditions: Vec<Condition>,
    /// The state of the ledger that this shows.
    pub holdfast: Holdfast,
}

/// `status` of an ExternalIPPool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExternalIpPoolStatus {
    /// How many of its addresses are held.
    pub usage: Usage,
    /// `Exhausted` and `Ready`.
    pub conditions: Vec<Condition>,
    /// The state of the ledger that this shows.
    pub holdfast: Holdfast,
}

/// `status` of an Egress. A static one has IPs and a condition here only with the Egress gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct EgressStatus {
    /// The Node of the first address that has one. It is empty if none has.
    #[serde(rename = "egressNode")]
    pub egress_node: Name,
    /// The first address that has a Node. It is empty if none has.
    #[serde(rename = "egressIP")]
    pub egress_ip: String,
    /// The granted addresses, in the order of the spec.
    #[serde(rename = "egressIPs", skip_serializing_if = "Vec::is_empty")]
    pub egress_ips: Vec<EgressAddress>,
    /// `IPAllocated` and `IPAssigned`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The state of the ledger that this shows.
    pub holdfast: Holdfast,
}

/// How many addresses of a pool are held. No number is above 2^53 - 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Addresses that may be held.
    pub total: u64,
    /// Addresses that are held.
    pub used: u64,
    /// Addresses that are not held.
    pub free: u64,
    /// The length of the longest run of free addresses in one range: the largest block that a
    /// StatefulSet can get.
    pub largest_free_run: u64,
}

impl From<ledger::Usage> for Usage {
    fn from(usage: ledger::Usage) -> Usage {
        let capped = |n: u128| u64::try_from(n.min(LARGEST)).expect("2^53 - 1 fits 64 bits");
        Usage {
            total: capped(usage.total),
            used: capped(usage.used),
            free: capped(usage.free),
            largest_free_run: capped(usage.largest_free_run),
        }
    }
}

/// A state of a ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Holdfast {
    /// The id of the Raft cluster.
    pub cluster: Name,
    /// The index of the last log entry that changed this object's rows.
    pub index: u64,
    /// The term of the leader that wrote the agents' reports. They are in no row, so `index` does
    /// not order them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
}

/// One condition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The condition's type.
    #[serde(rename = "type")]
    pub kind: ConditionType,
    /// `True`, `False` or `Unknown`.
    pub status: &'static str,
    /// When the rows that the condition is about last changed.
    pub last_transition_time: String,
    /// The machine-readable reason.
    pub reason: ConditionReason,
    /// A human-readable line.
    pub message: String,
}

impl Condition {
    pub(super) fn new(
        kind: ConditionType,
        holds: bool,
        at: u64,
        reason: ConditionReason,
        message: String,
    ) -> Condition {
        let status = if holds { "True" } else { "False" };
        Condition {
            kind,
            status,
            last_transition_time: format_millis(at),
            reason,
            message,
        }
    }
}

/// One held address of an IPPool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IpAddressState {
    /// The address.
    pub ip_address: IpAddr,
    /// `Reserved` if it is held for an ordinal whose Pod does not use it, else `Allocated`.
    pub phase: &'static str,
    /// The holder.
    pub owner: Owner,
}

/// The holder of an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    /// The Pod that uses it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodOwner>,
    /// The StatefulSet that it is held for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stateful_set: Option<StatefulSetOwner>,
    /// The name of an owner that is neither: a VM, a person, another allocator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
}

/// A Pod that uses an address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PodOwner {
    /// Name.
    pub name: Name,
    /// Namespace.
    pub namespace: Name,
    /// The Pod's sandbox, if it is known.
    #[serde(rename = "containerID", skip_serializing_if = "Option::is_none")]
    pub container_id: Option<Name>,
    /// The Pod's interface, if it is known.
    #[serde(rename = "ifName", skip_serializing_if = "Option::is_none")]
    pub if_name: Option<Name>,
}

/// A StatefulSet's ordinal that an address is held for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StatefulSetOwner {
    /// Name.
    pub name: Name,
    /// Namespace.
    pub namespace: Name,
    /// The ordinal.
    pub index: u32,
}

/// One address of an Egress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EgressAddress {
    /// The address.
    pub ip: IpAddr,
    /// Its Node. It is empty while the address has none.
    pub node: Name,
}

/// A time as Kubernetes writes it, in whole seconds: `2026-11-30T08:00:00Z`.
fn format_millis(millis: Millis) -> String {
    time_of(i64::try_from(millis / 1000).unwrap_or(i64::MAX))
}

/// Formats seconds since the Unix epoch as a Kubernetes timestamp. Values out of range become the
/// maximum.
pub fn time_of(seconds: i64) -> String {
    Timestamp::from_second(seconds)
        .unwrap_or(Timestamp::MAX)
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string()
}
