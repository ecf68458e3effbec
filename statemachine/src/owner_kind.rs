//! The kinds of owner that the stored names of reservations and Egresses encode.

use std::fmt;

use crate::Name;

/// No Kubernetes object has a colon in its name.
const CLAIM_PREFIX: &str = "ipamclaim:";

/// No Kubernetes object has an underscore in its name, so no network has this label.
const FLOATING_LABEL: &str = "floating_ip";

/// The prefix of the Egresses that hold the IPs of Cilium policies.
const POLICY_PREFIX: &str = "cilium:";

/// The owner of a reservation, within its Namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationOwner<'a> {
    /// `SET`: a StatefulSet.
    StatefulSet(&'a str),
    /// `SET@NETWORK`: a StatefulSet on one of its networks (R24.1).
    Network {
        /// The StatefulSet.
        set: &'a str,
        /// The network's label.
        network: &'a str,
    },
    /// `SET@floating_ip`: a StatefulSet, for its floating IPs (R29.1).
    FloatingIps(&'a str),
    /// `ipamclaim:NAME`: an IPAMClaim (R26.1).
    IpamClaim(&'a str),
}

impl<'a> ReservationOwner<'a> {
    /// Parses the name of a reservation.
    pub fn parse(name: &'a str) -> ReservationOwner<'a> {
        if let Some(claim) = name.strip_prefix(CLAIM_PREFIX) {
            return ReservationOwner::IpamClaim(claim);
        }
        match name.split_once('@') {
            Some((set, FLOATING_LABEL)) => ReservationOwner::FloatingIps(set),
            Some((set, network)) => ReservationOwner::Network { set, network },
            None => ReservationOwner::StatefulSet(name),
        }
    }

    /// The name of the StatefulSet, unless an IPAMClaim is the owner.
    pub fn stateful_set(self) -> Option<&'a str> {
        match self {
            ReservationOwner::StatefulSet(set)
            | ReservationOwner::Network { set, .. }
            | ReservationOwner::FloatingIps(set) => Some(set),
            ReservationOwner::IpamClaim(_) => None,
        }
    }

    /// What tells a StatefulSet's secondary reservations apart.
    pub(crate) fn label(self) -> Option<&'a str> {
        match self {
            ReservationOwner::Network { network, .. } => Some(network),
            ReservationOwner::FloatingIps(_) => Some(FLOATING_LABEL),
            ReservationOwner::StatefulSet(_) | ReservationOwner::IpamClaim(_) => None,
        }
    }
}

/// The inverse of [`ReservationOwner::parse`].
impl fmt::Display for ReservationOwner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReservationOwner::StatefulSet(set) => f.write_str(set),
            ReservationOwner::Network { set, network } => write!(f, "{set}@{network}"),
            ReservationOwner::FloatingIps(set) => write!(f, "{set}@{FLOATING_LABEL}"),
            ReservationOwner::IpamClaim(claim) => write!(f, "{CLAIM_PREFIX}{claim}"),
        }
    }
}

/// The owner of an Egress of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EgressOwner<'a> {
    /// `NAME`: an Egress.
    Egress(&'a str),
    /// `cilium:NAME`, or `cilium:NAME:2` and so on: the Cilium policy that first requested the IP.
    CiliumPolicy(&'a str),
}

impl<'a> EgressOwner<'a> {
    /// Parses the name of an Egress.
    pub fn parse(name: &'a str) -> EgressOwner<'a> {
        match name.strip_prefix(POLICY_PREFIX) {
            Some(rest) => {
                EgressOwner::CiliumPolicy(rest.split_once(':').map_or(rest, |(policy, _)| policy))
            }
            None => EgressOwner::Egress(name),
        }
    }
}

/// The name of a Cilium policy's first Egress. The names of its others begin with it.
pub fn name_policy_egress(policy: &str) -> Name {
    format!("{POLICY_PREFIX}{policy}").into()
}
