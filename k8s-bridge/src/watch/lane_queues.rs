//! One work queue for each lane.

use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;

use super::queue::Queue;

/// A queue for each lane. Keys go to the queue of their kind's lane, and each queue has its own taker.
#[derive(Debug, Default)]
pub struct LaneQueues {
    placement: Queue,
    addresses: Queue,
}

impl LaneQueues {
    /// The queue of a lane.
    pub fn of(&self, lane: Lane) -> &Queue {
        match lane {
            Lane::Placement => &self.placement,
            Lane::Addresses => &self.addresses,
        }
    }

    fn of_key(&self, key: &Key) -> &Queue {
        self.of(Lane::of(key.kind))
    }

    /// See [`Queue::add`].
    pub fn add(&self, key: Key) {
        self.of_key(&key).add(key);
    }

    /// See [`Queue::add_all`].
    pub fn add_all(&self, keys: impl IntoIterator<Item = Key>) {
        let (placement, addresses): (Vec<Key>, Vec<Key>) =
            keys.into_iter().partition(|key| Lane::of(key.kind) == Lane::Placement);
        self.placement.add_all(placement);
        self.addresses.add_all(addresses);
    }

    /// See [`Queue::add_after`].
    pub fn add_after(&self, key: Key, delay: Duration) {
        self.of_key(&key).add_after(key, delay);
    }

    /// See [`Queue::retry`].
    pub fn retry(&self, key: Key) {
        self.of_key(&key).retry(key);
    }

    /// See [`Queue::succeeded`].
    pub fn succeeded(&self, key: &Key) {
        self.of_key(key).succeeded(key);
    }

    /// How many keys are due now, in all queues.
    #[cfg(test)]
    pub fn due(&self) -> usize {
        Lane::ALL.into_iter().map(|lane| self.of(lane).due()).sum()
    }
}
