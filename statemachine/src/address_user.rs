//! Objects that name addresses without holding them in the ledger, such as Services
//! (`spec/25-conflicts.md`).

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::holder::PodRef;

/// The kind of an object that names addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UserKind {
    /// A Service, with the IPs in its status. Below cluster version 5, also with those in its spec.
    Service,
    /// A CiliumEgressGatewayPolicy, with its `egressIP`.
    CiliumPolicy,
    /// An IPAMClaim, with its `status.ips`.
    IpamClaim,
    /// The Pod of a running VM.
    VmPod,
    /// A Service, with the IPs in its spec, which any tenant can write. Since cluster version 5.
    ServiceSpec,
    /// A running sandbox without an attachment: see [`AddressUser::for_sandbox`]. Since cluster
    /// version 5.
    Sandbox,
}

impl UserKind {
    /// In the order of their stored tags.
    pub(crate) const ALL: [UserKind; 6] = [
        UserKind::Service,
        UserKind::CiliumPolicy,
        UserKind::IpamClaim,
        UserKind::VmPod,
        UserKind::ServiceSpec,
        UserKind::Sandbox,
    ];

    /// The Kubernetes kind.
    pub fn name(self) -> &'static str {
        match self {
            UserKind::Service | UserKind::ServiceSpec => "Service",
            UserKind::CiliumPolicy => "CiliumEgressGatewayPolicy",
            UserKind::IpamClaim => "IPAMClaim",
            UserKind::VmPod | UserKind::Sandbox => "Pod",
        }
    }
}

/// An object that names addresses: R25.16.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AddressUser {
    /// Its kind.
    pub kind: UserKind,
    /// Its Namespace. Empty if it is cluster-scoped.
    pub namespace: Name,
    /// Its name.
    pub name: Name,
}

impl AddressUser {
    /// The object of this kind and name.
    pub fn new(kind: UserKind, namespace: Name, name: Name) -> AddressUser {
        AddressUser {
            kind,
            namespace,
            name,
        }
    }

    /// A sandbox's interface, by the fingerprint of its attachment's ID. Its Node takes the place of
    /// the Namespace, so that the sandboxes of a Node sort together.
    pub fn for_sandbox(node: Name, fingerprint: u64, pod: &PodRef) -> AddressUser {
        let name = format!("{fingerprint:016x} {}/{}", pod.namespace, pod.name);
        AddressUser::new(UserKind::Sandbox, node, name.into())
    }

    /// A sandbox's fingerprint, and the `NAMESPACE/NAME` of its Pod.
    pub(crate) fn parse_sandbox(&self) -> Option<(u64, &str)> {
        let (fingerprint, pod) = self
            .name
            .split_once(' ')
            .filter(|_| self.kind == UserKind::Sandbox)?;
        Some((u64::from_str_radix(fingerprint, 16).ok()?, pod))
    }

    /// The Namespace and name of a sandbox's Pod.
    pub(crate) fn sandbox_pod(&self) -> Option<(&str, &str)> {
        self.parse_sandbox()?.1.split_once('/')
    }

    /// `NAMESPACE/NAME`, or the name of a cluster-scoped object.
    pub fn qualified_name(&self) -> String {
        if let Some((_, pod)) = self.parse_sandbox() {
            pod.to_owned()
        } else if self.namespace.is_empty() {
            self.name.to_string()
        } else {
            format!("{}/{}", self.namespace, self.name)
        }
    }
}

impl fmt::Display for AddressUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.qualified_name())?;
        if self.kind == UserKind::Sandbox {
            write!(f, " on Node {}", self.namespace)?;
        }
        Ok(())
    }
}

/// See [`Action::Withhold`](crate::Action::Withhold).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withhold {
    /// The object.
    pub user: AddressUser,
    /// All addresses that it names, at most [`Withhold::ADDRESSES_MAX`]. None if it is gone.
    pub addresses: Vec<IpAddr>,
}

impl Withhold {
    /// The maximum number of addresses of one object.
    pub const ADDRESSES_MAX: usize = 256;

    /// Replaces the addresses that an object names.
    pub fn new(user: AddressUser, addresses: Vec<IpAddr>) -> Withhold {
        Withhold { user, addresses }
    }
}

/// The addresses that an object names: R25.16.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedAddresses {
    /// The addresses as declared. There is at least one.
    pub addresses: Vec<IpAddr>,
}

impl NamedAddresses {
    /// The row of these addresses.
    pub fn new(addresses: Vec<IpAddr>) -> NamedAddresses {
        NamedAddresses { addresses }
    }
}
