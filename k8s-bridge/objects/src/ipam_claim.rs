//! `k8s.cni.cncf.io/v1alpha1` IPAMClaim.

use holdfast_statemachine::Name;
use serde::Deserialize;

use super::ObjectMeta;
use super::metadata::null_is_default;

/// A claim on IPs of a secondary network that outlasts the Pods which use them.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct IpamClaim {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: IpamClaimSpec,
    /// The state that this or an earlier IPAM has written.
    #[serde(default, deserialize_with = "null_is_default")]
    pub status: IpamClaimStatus,
}

/// `spec` of an IPAMClaim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct IpamClaimSpec {
    /// The `name` in the network's CNI configuration.
    #[serde(default, deserialize_with = "null_is_default")]
    pub network: Name,
}

/// `status` of an IPAMClaim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct IpamClaimStatus {
    /// Its IPs, usually with a prefix length.
    #[serde(default, deserialize_with = "null_is_default")]
    pub ips: Vec<Name>,
}
