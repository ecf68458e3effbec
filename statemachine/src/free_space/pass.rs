//! The passes of an allocation search, and which addresses each may take for a requester.

use std::net::IpAddr;

use crate::object::ReservationId;

/// A pass of the search: R4.12. Each may take more than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pass {
    /// Free addresses that are neither leaving, cooling nor headroom.
    Clear,
    /// Headroom of others, too.
    Headroom,
    /// Cooling addresses, too.
    Cooling,
    /// Any free address, leaving ones included.
    Leaving,
}

impl Pass {
    /// All passes, in the order in which they are made.
    pub const ALL: [Pass; 4] = [Pass::Clear, Pass::Headroom, Pass::Cooling, Pass::Leaving];
}

/// The addresses that only one owner may take, in every pass: R4.15.
#[derive(Clone, Copy, Debug, Default)]
pub struct Own<'a> {
    /// The reservation whose headroom is its own.
    pub headroom_of: Option<&'a ReservationId>,
    /// The last addresses of the owner's blocks. Its headroom follows them.
    pub tails: &'a [IpAddr],
    /// The addresses in cool-down that this owner held before.
    pub cooled: &'a [IpAddr],
}
