//! One work queue for each lane.

use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;

use super::queue::Queue;

/// Routes each key to the queue of its kind's lane. Each queue has its own consumer.
#[derive(Debug, Default)]
pub struct LaneQueues {
    placement: Queue,
    addresses: Queue,
}

impl LaneQueues {
    pub fn for_lane(&self, lane: Lane) -> &Queue {
        match lane {
            Lane::Placement => &self.placement,
            Lane::Addresses => &self.addresses,
        }
    }

    fn for_key(&self, key: &Key) -> &Queue {
        self.for_lane(Lane::of(key.kind))
    }

    pub fn add(&self, key: Key) {
        self.for_key(&key).add(key);
    }

    pub fn add_all(&self, keys: impl IntoIterator<Item = Key>) {
        let (placement, addresses): (Vec<Key>, Vec<Key>) = keys
            .into_iter()
            .partition(|key| Lane::of(key.kind) == Lane::Placement);
        self.placement.add_all(placement);
        self.addresses.add_all(addresses);
    }

    pub fn add_after(&self, key: Key, delay: Duration) {
        self.for_key(&key).add_after(key, delay);
    }

    pub fn retry(&self, key: Key) {
        self.for_key(&key).retry(key);
    }

    pub fn reset_backoff(&self, key: &Key) {
        self.for_key(key).reset_backoff(key);
    }

    #[cfg(test)]
    pub fn due_count(&self) -> usize {
        Lane::ALL
            .into_iter()
            .map(|lane| self.for_lane(lane).due_count())
            .sum()
    }
}
