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
    pub fn of(&self, lane: Lane) -> &Queue {
        match lane {
            Lane::Placement => &self.placement,
            Lane::Addresses => &self.addresses,
        }
    }

    fn of_key(&self, key: &Key) -> &Queue {
        self.of(Lane::of(key.kind))
    }

    pub fn add(&self, key: Key) {
        self.of_key(&key).add(key);
    }

    pub fn add_all(&self, keys: impl IntoIterator<Item = Key>) {
        let (placement, addresses): (Vec<Key>, Vec<Key>) =
            keys.into_iter().partition(|key| Lane::of(key.kind) == Lane::Placement);
        self.placement.add_all(placement);
        self.addresses.add_all(addresses);
    }

    pub fn add_after(&self, key: Key, delay: Duration) {
        self.of_key(&key).add_after(key, delay);
    }

    pub fn retry(&self, key: Key) {
        self.of_key(&key).retry(key);
    }

    pub fn succeeded(&self, key: &Key) {
        self.of_key(key).succeeded(key);
    }

    #[cfg(test)]
    pub fn due(&self) -> usize {
        Lane::ALL.into_iter().map(|lane| self.of(lane).due()).sum()
    }
}
