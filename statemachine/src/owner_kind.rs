//! The kinds of owner that the stored names of reservations and Egresses encode.

/// No Kubernetes object has a colon in its name.
pub(crate) const CLAIM_PREFIX: &str = "ipamclaim:";

/// The prefix of the Egresses that hold the IPs of Cilium policies.
pub const POLICY_PREFIX: &str = "cilium:";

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
            Some((set, network)) => ReservationOwner::Network { set, network },
            None => ReservationOwner::StatefulSet(name),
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

const FLOATING_PREFIX: &str = "floating:";

/// The name under which the gateway reports a Pod's floating IPs, in the place of an Egress's.
pub fn name_floating_owner(namespace: &str, pod: &str) -> crate::Name {
    format!("{FLOATING_PREFIX}{namespace}/{pod}").into()
}

/// The Namespace and the Pod in such a name.
pub fn parse_floating_owner(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(FLOATING_PREFIX)?.split_once('/')
}
