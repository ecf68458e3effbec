//! A queue of keys, in the manner of client-go's rate-limiting work queue.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use holdfast_k8s_client::pause;
use holdfast_k8s_objects::key::Key;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Keys that are due now or later. A key that is added again before it is taken is taken once.
#[derive(Debug, Default)]
pub struct Queue {
    keys: Mutex<Keys>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Keys {
    due: BTreeSet<Key>,
    later: BTreeSet<(Instant, Key)>,
    /// The time of each key in `later`. It is the earliest that was asked for.
    at: HashMap<Key, Instant>,
    /// How often in a row each key has failed.
    failures: HashMap<Key, u32>,
}

impl Queue {
    /// Makes a key due now.
    pub fn add(&self, key: Key) {
        self.add_all([key]);
    }

    /// Makes all these keys due now.
    pub fn add_all(&self, keys: impl IntoIterator<Item = Key>) {
        let mut keys = keys.into_iter().peekable();
        // A taker that was woken for nothing runs on the thread that woke it, once that one has time. Until then, no other
        // thread can wake it for a key.
        if keys.peek().is_some() {
            self.keys.lock().due.extend(keys);
            self.added.notify_one();
        }
    }

    /// Makes a key due after a delay, even if it is added and taken before. The earliest of several such times counts.
    pub fn add_after(&self, key: Key, delay: Duration) {
        let at = Instant::now() + delay;
        let mut keys = self.keys.lock();
        if let Some(earlier) = keys.at.insert(key.clone(), at) {
            keys.later.remove(&(earlier, key.clone()));
            if earlier < at {
                keys.at.insert(key.clone(), earlier);
                keys.later.insert((earlier, key));
                return;
            }
        }
        keys.later.insert((at, key));
        drop(keys);
        self.added.notify_one();
    }

    /// Makes a key due after a pause that grows with each failure in a row.
    pub fn retry(&self, key: Key) {
        let failures = {
            let mut keys = self.keys.lock();
            let failures = keys.failures.entry(key.clone()).or_default();
            *failures += 1;
            *failures - 1
        };
        self.add_after(key, pause(failures));
    }

    /// Ends a key's failures in a row.
    pub fn succeeded(&self, key: &Key) {
        self.keys.lock().failures.remove(key);
    }

    /// Waits until keys are due, and takes all that are, in their order. There may be one taker at a time.
    pub async fn take(&self) -> Vec<Key> {
        loop {
            let next = {
                let mut keys = self.keys.lock();
                let now = Instant::now();
                while keys.later.first().is_some_and(|(at, _)| *at <= now) {
                    let (_, key) = keys.later.pop_first().expect("it was the first a moment ago");
                    keys.at.remove(&key);
                    keys.due.insert(key);
                }
                if !keys.due.is_empty() {
                    return std::mem::take(&mut keys.due).into_iter().collect();
                }
                keys.later.first().map(|(at, _)| *at)
            };
            match next {
                Some(at) => drop(tokio::time::timeout_at(at, self.added.notified()).await),
                None => self.added.notified().await,
            }
        }
    }

    /// How many keys are due now.
    pub fn due(&self) -> usize {
        self.keys.lock().due.len()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    fn key(kind: Kind, name: &str) -> Key {
        Key::cluster(kind, name.into())
    }

    #[tokio::test]
    async fn keys_are_taken_once_and_in_the_order_of_their_kinds() {
        let queue = Queue::default();
        queue.add_all([key(Kind::Egress, "a"), key(Kind::Node, "n"), key(Kind::IpPool, "p")]);
        queue.add(key(Kind::Egress, "a"));
        let taken = queue.take().await;
        assert_eq!(taken, [key(Kind::IpPool, "p"), key(Kind::Node, "n"), key(Kind::Egress, "a")]);
        assert_eq!(queue.due(), 0);
    }

    #[tokio::test]
    async fn a_later_key_comes_in_time_even_if_it_was_taken_before() {
        let queue = Queue::default();
        queue.add_after(key(Kind::Node, "n"), Duration::from_millis(5));
        queue.add(key(Kind::Node, "n"));
        assert_eq!(queue.take().await, [key(Kind::Node, "n")]);
        assert_eq!(queue.take().await, [key(Kind::Node, "n")]);
    }

    #[tokio::test]
    async fn adding_a_key_wakes_the_taker() {
        let queue = std::sync::Arc::new(Queue::default());
        let taker = tokio::spawn({
            let queue = queue.clone();
            async move { queue.take().await }
        });
        tokio::task::yield_now().await;
        queue.add(key(Kind::IpPool, "p"));
        assert_eq!(taker.await.expect("ends"), [key(Kind::IpPool, "p")]);
    }

    #[test]
    fn failures_in_a_row_count_until_a_success() {
        let queue = Queue::default();
        let node = key(Kind::Node, "n");
        let failures = || queue.keys.lock().failures.get(&node).copied();
        queue.retry(node.clone());
        queue.retry(node.clone());
        assert_eq!(failures(), Some(2));
        queue.succeeded(&node);
        assert_eq!(failures(), None);
    }
}
