//! The wall clocks that the followers have reported to their leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_statemachine::Millis;

use super::deadline::millis;
use super::leader_clock::{CLOCK_TOLERANCE, wall_clock_ms};
use crate::types::NodeId;

/// The monotonic clock stops in a suspension, so a reading from before one looks fresh. A step of
/// any wall clock therefore voids the earlier readings of all.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks(BTreeMap<NodeId, Reading>);

#[derive(Debug)]
struct Reading {
    /// `None` if it is not steady.
    clock: Option<Millis>,
    received: Instant,
    own_clock: Millis,
    is_void: bool,
}

impl Reading {
    /// Whether a clock that showed `then` at this reading has been stepped ahead, or out of use.
    fn has_stepped(&self, then: Millis, now: Option<Millis>) -> bool {
        now.is_none_or(|now| {
            now.saturating_sub(then) > millis(self.received.elapsed()) + CLOCK_TOLERANCE
        })
    }
}

impl PeerClocks {
    pub(crate) fn record(&mut self, node: NodeId, clock: Option<Millis>) {
        if let Some(last) = self.0.get(&node)
            && last.clock.is_some_and(|then| last.has_stepped(then, clock))
        {
            for reading in self.0.values_mut() {
                reading.is_void = true;
            }
        }

        let reading = Reading {
            clock,
            received: Instant::now(),
            own_clock: wall_clock_ms(),
            is_void: false,
        };
        self.0.insert(node, reading);
    }

    /// A lower bound for a member's wall clock now, if it has just reported a steady one.
    pub(crate) fn find(&self, node: NodeId, age_max: Duration) -> Option<Millis> {
        let reading = self.0.get(&node)?;
        let age = reading.received.elapsed();
        if age >= age_max
            || reading.is_void
            || reading.has_stepped(reading.own_clock, Some(wall_clock_ms()))
        {
            return None;
        }
        Some(reading.clock?.saturating_add(millis(age)))
    }
}
