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
    /// The earliest requested time of each key in `later`.
    at: HashMap<Key, Instant>,
    /// The consecutive failures of each key.
    failures: HashMap<Key, u32>,
}

impl Queue {
    pub fn add(&self, key: Key) {
        self.add_all([key]);
    }

    pub fn add_all(&self, keys: impl IntoIterator<Item = Key>) {
        let mut keys = keys.into_iter().peekable();
        // A consumer that is woken needlessly is scheduled on the waking thread, and may wait
        // there. Until it has run, no other thread can wake it for a key.
        if keys.peek().is_some() {
            self.keys.lock().due.extend(keys);
            self.added.notify_one();
        }
    }

    /// Makes a key due after a delay, even if it is added and taken before. The earliest of several
    /// such times counts.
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

    /// Requeues a key with exponential backoff.
    pub fn retry(&self, key: Key) {
        let failures = {
            let mut keys = self.keys.lock();
            let failures = keys.failures.entry(key.clone()).or_default();
            *failures += 1;
            *failures - 1
        };
        self.add_after(key, pause(failures));
    }

    pub fn reset_backoff(&self, key: &Key) {
        self.keys.lock().failures.remove(key);
    }

    /// Waits until keys are due, and takes them all, sorted. There may be only one consumer at a
    /// time.
    pub async fn take_due(&self) -> Vec<Key> {
        loop {
            let next = {
                let mut keys = self.keys.lock();
                let now = Instant::now();
                while keys.later.first().is_some_and(|(at, _)| *at <= now) {
                    let (_, key) = keys
                        .later
                        .pop_first()
                        .expect("it was the first a moment ago");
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

    pub fn due_count(&self) -> usize {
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
        queue.add_all([
            key(Kind::Egress, "a"),
            key(Kind::Node, "n"),
            key(Kind::IpPool, "p"),
        ]);
        queue.add(key(Kind::Egress, "a"));
        let taken = queue.take_due().await;
        assert_eq!(
            taken,
            [
                key(Kind::IpPool, "p"),
                key(Kind::Node, "n"),
                key(Kind::Egress, "a")
            ]
        );
        assert_eq!(queue.due_count(), 0);
    }

    #[tokio::test]
    async fn a_delayed_key_falls_due_even_if_it_was_taken_before() {
        let queue = Queue::default();
        queue.add_after(key(Kind::Node, "n"), Duration::from_millis(5));
        queue.add(key(Kind::Node, "n"));
        assert_eq!(queue.take_due().await, [key(Kind::Node, "n")]);
        assert_eq!(queue.take_due().await, [key(Kind::Node, "n")]);
    }

    #[tokio::test]
    async fn adding_a_key_wakes_the_consumer() {
        let queue = std::sync::Arc::new(Queue::default());
        let taker = tokio::spawn({
            let queue = queue.clone();
            async move { queue.take_due().await }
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
        queue.reset_backoff(&node);
        assert_eq!(failures(), None);
    }
}
