//! `cilium.io/v2` CiliumEgressGatewayPolicy.

use std::net::IpAddr;

use holdfast_statemachine::{Name, address};
use serde::Deserialize;
use serde_json::Value;

use super::ObjectMeta;
use super::metadata::null_is_default;

/// A policy of Cilium's egress gateway.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct CiliumPolicy {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: CiliumPolicySpec,
}

/// `spec` of a policy, without its selectors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CiliumPolicySpec {
    /// The destinations.
    #[serde(rename = "destinationCIDRs")]
    pub destination_cidrs: Vec<Name>,
    /// The gateway.
    pub egress_gateway: CiliumGateway,
    /// If there are any, Cilium uses these instead.
    pub egress_gateways: Vec<CiliumGateway>,
}

/// The Node and the source IP of a policy's traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CiliumGateway {
    /// A label selector. Cilium uses the first Node that matches.
    pub node_selector: Value,
    /// The source IP, or empty.
    #[serde(rename = "egressIP")]
    pub egress_ip: Name,
    /// The interface whose first address is the source IP, or empty.
    pub interface: Name,
}

impl CiliumGateway {
    /// The source IP, if there is a valid one.
    pub fn address(&self) -> Option<IpAddr> {
        address::parse(&self.egress_ip).ok()
    }
}

impl CiliumPolicy {
    /// The IPs that its gateways name.
    pub fn named_addresses(&self) -> impl Iterator<Item = IpAddr> {
        std::iter::once(&self.spec.egress_gateway)
            .chain(&self.spec.egress_gateways)
            .filter_map(CiliumGateway::address)
    }
}
