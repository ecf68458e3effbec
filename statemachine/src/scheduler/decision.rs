//! The scheduler's output: placement decisions.

use std::net::IpAddr;

use crate::Name;
use crate::change::MoveReason;

/// A change of an egress IP's Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The address.
    pub ip: IpAddr,
    /// Its Egress.
    pub egress: Name,
    /// The previous Node.
    pub from: Option<Name>,
    /// The new Node.
    pub to: Option<Name>,
    /// Why it left, or `Homeless` if it had no Node.
    pub why: MoveReason,
}
