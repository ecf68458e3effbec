//! Lanes: sets of kinds that are listed, reconciled and written independently of each other.

use crate::Kind;

/// Kinds whose objects decide about each other in the ledger, and about no object of another lane.
///
/// Each lane has its own first lists, queues, loop and writers, so no lane waits for another. A lost Node must not wait
/// for the list of a hundred thousand Pods, nor for answers about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Which Node hosts which Egress address.
    Placement,
    /// Which addresses StatefulSets and Pods have.
    Addresses,
}

impl Lane {
    /// All of them.
    pub const ALL: [Lane; 2] = [Lane::Placement, Lane::Addresses];

    /// The lane of a kind.
    pub fn of(kind: Kind) -> Lane {
        match kind {
            Kind::ExternalIpPool | Kind::Node | Kind::Egress => Lane::Placement,
            Kind::Namespace | Kind::IpPool | Kind::Pod | Kind::StatefulSet | Kind::Network => Lane::Addresses,
        }
    }

    /// What people read: `placement` or `addresses`.
    pub fn name(self) -> &'static str {
        match self {
            Lane::Placement => "placement",
            Lane::Addresses => "addresses",
        }
    }
}
