//! The scheduler's records of an egress IP, its pool and its Egress.

use std::net::IpAddr;

use crate::Name;
use crate::command::Selector;
use crate::row::CreationKey;

/// The scheduler's input for an egress IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressInput {
    /// Its Egress. Addresses of one Egress are siblings, and go to different Nodes where that is
    /// possible.
    pub egress: Name,
    /// Its sort key: the Egress's creation key, and its position in the Egress from 0.
    pub order: (CreationKey, u32),
    /// Its pool.
    pub pool: Name,
    /// The Node that hosts it now, and whether it is pinned there.
    pub at: Option<(Name, bool)>,
}

/// The order of addresses: R11.5. If two addresses are given the same place, the lower one comes
/// first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Order {
    pub created: CreationKey,
    pub position: u32,
    pub ip: IpAddr,
}

#[derive(Clone, Debug)]
pub(super) struct Address {
    pub order: Order,
    /// The hash of its text: where its search on a ring begins.
    pub key: u32,
    pub egress: usize,
    pub pool: usize,
    /// Its index in its pool's list.
    pub pool_slot: usize,
    pub node: Option<usize>,
    /// Its index in its Node's list, while it has a Node.
    pub slot: usize,
    pub pinned: bool,
}

/// A pool that is declared, or that only addresses mention.
#[derive(Clone, Debug)]
pub(super) struct Pool {
    pub name: Name,
    /// `None` if the pool is not declared.
    pub selector: Option<Selector>,
    /// The ring of its selector. A declared pool with an address always has one.
    pub ring: Option<usize>,
    /// Its addresses, in an order that must not be visible outside.
    pub addresses: Vec<usize>,
}

/// An Egress with at least one address.
#[derive(Clone, Debug)]
pub(super) struct Egress {
    pub name: Name,
    /// Its addresses, in an order that must not be visible outside.
    pub addresses: Vec<usize>,
}
