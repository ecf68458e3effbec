//! The scheduler's record of a Node.

use std::collections::{BTreeMap, BTreeSet};

use super::ring_points;
use crate::Name;
use crate::change::MoveReason;
use crate::command::Selector;
use crate::outcome::Ineligible;
use crate::session::Life;

/// The maximum number of egress IPs that a Node can host.
pub(super) const LARGEST_CAPACITY: u32 = 255;

/// The scheduler's input for a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInput {
    /// Labels.
    pub labels: BTreeMap<Name, Name>,
    /// Whether it is live.
    pub life: Life,
    /// Whether an operator drained it.
    pub drained: bool,
    /// The pools for which it is not eligible.
    pub excluded: BTreeSet<Name>,
    /// How many addresses it may host, clamped to 0..=255. `None` if the default counts.
    pub capacity: Option<u32>,
}

/// A Node, its addresses, and its ring memberships.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub name: Name,
    /// `None` if it is gone or not declared yet, and addresses are still placed on it.
    pub input: Option<NodeInput>,
    /// The addresses on it, in an order that must not be visible outside.
    pub hosted: Vec<usize>,
    /// Its points on every ring, ascending.
    pub points: Box<[u32]>,
    /// The rings that it is in.
    pub seats: Vec<RingMembership>,
    /// The rings in which it would be if it were ready.
    pub unready_in: Vec<usize>,
}

/// The criteria for membership in a ring. Pools with equal keys share one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RingKey {
    pub selector: Selector,
    /// The ring's only pool, while any Node is excluded from it. So a further exclusion touches one
    /// Node's points, and does not build another ring.
    pub pool: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RingMembership {
    pub ring: usize,
    pub seat: usize,
}

impl Node {
    pub fn new(name: Name) -> Node {
        let points = ring_points::node_points(&name);
        Node {
            name,
            input: None,
            hosted: Vec::new(),
            points,
            seats: Vec::new(),
            unready_in: Vec::new(),
        }
    }

    /// Whether it is live; `None` if it is gone.
    pub fn life(&self) -> Option<Life> {
        self.input.as_ref().map(|input| input.life)
    }

    /// `None` if it is gone.
    pub fn labels(&self) -> Option<&BTreeMap<Name, Name>> {
        self.input.as_ref().map(|input| &input.labels)
    }

    pub fn load(&self) -> u32 {
        u32::try_from(self.hosted.len()).expect("fewer than 2^32 addresses fit into memory")
    }

    /// How many it may host, which is none if it is gone.
    pub fn capacity(&self, default: u32) -> u32 {
        self.input
            .as_ref()
            .map_or(0, |input| input.capacity.unwrap_or(default))
    }

    pub fn is_in_ring(&self, ring: usize) -> bool {
        self.seats.iter().any(|seat| seat.ring == ring)
    }

    /// The first eligibility test, except capacity, that it fails for a pool with this selector:
    /// R11.1. An unknown pool has no selector, and matches no Node. `pool` may be omitted if no
    /// Node is excluded from it.
    pub fn why_ineligible(
        &self,
        selector: Option<&Selector>,
        pool: Option<&Name>,
    ) -> Option<Ineligible> {
        match self.life() {
            Some(Life::Live) => self.why_ineligible_if_live(selector, pool),
            Some(Life::NotReady) | None => Some(Ineligible::NotReady),
            Some(Life::Away | Life::NoAgent) => Some(Ineligible::NoAgent),
        }
    }

    fn why_ineligible_if_live(
        &self,
        selector: Option<&Selector>,
        pool: Option<&Name>,
    ) -> Option<Ineligible> {
        let Some(input) = &self.input else {
            return Some(Ineligible::NotReady);
        };
        if input
            .labels
            .get("kubernetes.io/os")
            .is_some_and(|os| &**os != "linux")
        {
            return Some(Ineligible::NotLinux);
        }
        if !selector.is_some_and(|selector| selector.matches(&input.labels)) {
            return Some(Ineligible::SelectorMismatch);
        }
        if input.drained {
            return Some(Ineligible::Drained);
        }
        pool.is_some_and(|pool| input.excluded.contains(pool))
            .then_some(Ineligible::Excluded)
    }

    pub fn belongs_in_ring(&self, key: &RingKey) -> bool {
        self.why_ineligible(Some(&key.selector), key.pool.as_ref())
            .is_none()
    }

    /// Why it is not in a ring that selects it. `None` if it is a member, or is not selected.
    pub fn why_left_out(&self, key: &RingKey) -> Option<Ineligible> {
        if !key.selector.matches(self.labels()?) {
            return None;
        }
        self.why_ineligible(Some(&key.selector), key.pool.as_ref())
    }

    /// Whether only its readiness keeps it out of this ring.
    pub fn is_unready_for(&self, key: &RingKey) -> bool {
        self.life() == Some(Life::NotReady)
            && self
                .why_ineligible_if_live(Some(&key.selector), key.pool.as_ref())
                .is_none()
    }

    /// Why an address of this pool, with this selector, can no longer be on it: R11.10. With
    /// `unready_stays`, it does not matter whether the Node is ready.
    pub fn eviction_reason(
        &self,
        selector: &Selector,
        pool: &Name,
        unready_stays: bool,
    ) -> Option<MoveReason> {
        let Some(input) = &self.input else {
            return Some(MoveReason::NodeGone);
        };
        let stays = input.life == Life::Away || (input.life == Life::NotReady && unready_stays);
        let selector = Some(selector);
        let pool = Some(pool);
        let fails = if stays {
            self.why_ineligible_if_live(selector, pool)
        } else {
            self.why_ineligible(selector, pool)
        };
        Some(match fails? {
            Ineligible::NotReady => MoveReason::NodeNotReady,
            Ineligible::NoAgent => MoveReason::NoAgent,
            Ineligible::NotLinux | Ineligible::SelectorMismatch => MoveReason::NodeMismatch,
            Ineligible::Drained => MoveReason::NodeDrained,
            Ineligible::Excluded => MoveReason::NodeExcluded,
            Ineligible::AtCapacity { .. } => MoveReason::OverCapacity,
        })
    }
}
