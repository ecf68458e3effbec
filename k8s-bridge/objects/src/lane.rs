//! Lanes: sets of kinds that are listed, reconciled and written independently of each other.

use crate::Kind;

/// A set of kinds whose objects affect each other in the ledger, but no object of another lane.
///
/// Each lane has its own initial lists, work queues, loop and writers, so no lane waits for
/// another. The failover of a lost Node must not wait for a hundred thousand Pods to be listed or
/// reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// The assignment of egress IPs to Nodes.
    Placement,
    /// The allocation of addresses to StatefulSets and Pods.
    Addresses,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Lane; 2] = [Lane::Placement, Lane::Addresses];

    /// The lane of a kind.
    pub fn of(kind: Kind) -> Lane {
        match kind {
            Kind::ExternalIpPool | Kind::Node | Kind::Egress | Kind::CiliumPolicy => {
                Lane::Placement
            }
            Kind::Namespace
            | Kind::IpPool
            | Kind::Pod
            | Kind::StatefulSet
            | Kind::Network
            | Kind::IpamClaim => Lane::Addresses,
        }
    }

    /// The display name: `placement` or `addresses`.
    pub fn name(self) -> &'static str {
        match self {
            Lane::Placement => "placement",
            Lane::Addresses => "addresses",
        }
    }
}
