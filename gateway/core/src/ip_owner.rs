//! For whom the gateway hosts an IP.

use std::fmt;

use holdfast_statemachine::Name;
use holdfast_statemachine::owner_kind::EgressOwner;

/// No Kubernetes object has a colon in its name.
const POD_PREFIX: &str = "floating:";

/// The owner of an egress IP or a floating IP.
///
/// The agents' messages and the gRPC API have one field for all kinds, the name of an Egress.
/// `Display` gives that name, whose order is not the order of this type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IpOwner {
    /// `NAME`: an Egress.
    Egress(Name),
    /// Any number of Cilium policies. Cilium does their SNAT, so the agents only host the IP.
    CiliumPolicy {
        /// The ledger's Egress that holds the IP for them, such as `cilium:NAME`.
        egress: Name,
    },
    /// `floating:NAMESPACE/NAME`: a Pod with a floating IP, and its successors.
    Pod {
        /// The Pod's Namespace.
        namespace: Name,
        /// The Pod's name.
        name: Name,
    },
}

impl IpOwner {
    /// The owner of the IPs of one of the ledger's Egresses.
    pub fn from_egress(egress: Name) -> IpOwner {
        match EgressOwner::parse(&egress) {
            EgressOwner::Egress(_) => IpOwner::Egress(egress),
            EgressOwner::CiliumPolicy(_) => IpOwner::CiliumPolicy { egress },
        }
    }

    /// The owner of a Pod's floating IPs.
    pub fn from_pod(namespace: impl Into<Name>, name: impl Into<Name>) -> IpOwner {
        IpOwner::Pod {
            namespace: namespace.into(),
            name: name.into(),
        }
    }

    /// Parses the name in a message.
    pub fn parse(text: &str) -> IpOwner {
        let pod = text.strip_prefix(POD_PREFIX);
        match pod.and_then(|pod| pod.split_once('/')) {
            Some((namespace, name)) => IpOwner::from_pod(namespace, name),
            None => IpOwner::from_egress(text.into()),
        }
    }

    /// The ledger's Egress that holds its IPs. A Pod has none.
    pub fn egress(&self) -> Option<&Name> {
        match self {
            IpOwner::Egress(egress) | IpOwner::CiliumPolicy { egress } => Some(egress),
            IpOwner::Pod { .. } => None,
        }
    }

    /// Whether its IPs are floating IPs.
    pub fn is_pod(&self) -> bool {
        matches!(self, IpOwner::Pod { .. })
    }
}

impl fmt::Display for IpOwner {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IpOwner::Egress(egress) | IpOwner::CiliumPolicy { egress } => out.write_str(egress),
            IpOwner::Pod { namespace, name } => write!(out, "{POD_PREFIX}{namespace}/{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_owner_has_the_name_that_messages_show() {
        let policy = |egress: &str| IpOwner::CiliumPolicy {
            egress: egress.into(),
        };

        for (text, owner) in [
            ("web", IpOwner::Egress("web".into())),
            ("cilium:shop", policy("cilium:shop")),
            ("cilium:shop:2", policy("cilium:shop:2")),
            ("floating:db/db-0", IpOwner::from_pod("db", "db-0")),
        ] {
            assert_eq!(IpOwner::parse(text), owner);
            assert_eq!(owner.to_string(), text);
        }
    }
}
