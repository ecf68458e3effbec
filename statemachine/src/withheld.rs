//! Why an address in a pool's ranges is not allocated (`spec/25-conflicts.md`).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Name;
use crate::address_user::{AddressUser, UserKind};
use crate::holder::Holder;

/// Why an address is withheld from new holders: R25.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Withheld {
    /// This Node has it.
    #[error("it is an address of Node {0}")]
    Node(Name),
    /// It is the first address of the pool's subnet.
    #[error("it is the network address of the subnet")]
    Network,
    /// It is the last address of the pool's IPv4 subnet.
    #[error("it is the broadcast address of the subnet")]
    Broadcast,
    /// The pool excludes it.
    #[error("holdfast.dev/exclude lists it")]
    Excluded,
    /// This object names it, since cluster version 4.
    #[error("{0} {verb} it", verb = if .0.kind == UserKind::Sandbox { "runs with" } else { "names" })]
    NamedBy(AddressUser),
}

impl Withheld {
    /// The warning for the current holder of a withheld address.
    pub fn kept_by(&self, address: IpAddr, holder: &Holder) -> String {
        format!("{holder} keeps {address}, but {self}: move it to another address")
    }
}
