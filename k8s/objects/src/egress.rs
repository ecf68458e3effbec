//! `crd.antrea.io/v1beta1` Egress.

use holdfast_statemachine::Name;
use serde::{Deserialize, Serialize};

use super::metadata::null_is_default;
use super::{LabelSelector, ObjectMeta};

/// An Egress.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Egress {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: EgressSpec,
}

/// `spec` of an Egress. The singular and the plural fields exclude each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressSpec {
    /// The Pods whose traffic uses the egress IPs.
    #[serde(rename = "appliedTo")]
    pub applied_to: AppliedTo,
    /// The egress IP, in the singular form.
    #[serde(rename = "egressIP", default, skip_serializing_if = "Option::is_none")]
    pub egress_ip: Option<Name>,
    /// The egress IPs, in the plural form. Each belongs to the pool at its index; `""` is allocated
    /// from that pool.
    #[serde(
        rename = "egressIPs",
        default,
        deserialize_with = "null_is_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub egress_ips: Vec<Name>,
    /// The pool of `egressIP`.
    #[serde(
        rename = "externalIPPool",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub external_ip_pool: Option<Name>,
    /// The pools of `egressIPs`.
    #[serde(
        rename = "externalIPPools",
        default,
        deserialize_with = "null_is_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub external_ip_pools: Vec<Name>,
    /// The rate limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
}

/// `appliedTo` of an Egress; `{}` selects nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedTo {
    /// The label selector for Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_selector: Option<LabelSelector>,
    /// The label selector for their Namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<LabelSelector>,
}

/// `bandwidth` of an Egress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bandwidth {
    /// The rate in bits per second, as a quantity: `10M`.
    pub rate: Name,
    /// Bits in a burst, as a quantity.
    pub burst: Name,
}
