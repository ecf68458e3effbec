//! Keeps the connections of released IPs until the leader no longer awaits them, and repeats them
//! on each new stream.

use std::collections::BTreeMap;
use std::time::Instant;

use holdfast_api::gateway::{
    HAND_OVER_LIFETIME, SMALL_HAND_OVER_MAX, limit_hand_overs, mark_incomplete,
};
use holdfast_api::v1;

/// Connections that no other Node will get.
pub struct Discarded {
    pub address: String,
    pub connections: usize,
    /// The label of the metric.
    pub reason: &'static str,
}

#[derive(Default)]
pub struct Outbox {
    kept: BTreeMap<String, Kept>,
    /// As in `Assignments.awaited_hand_overs`.
    awaited: BTreeMap<String, u64>,
    /// As in `Welcome.hand_over_max`.
    limit: u32,
    /// Whether an unsent hand-over was sent on an earlier stream.
    is_repeating: bool,
    discarded: Vec<Discarded>,
}

struct Kept {
    hand_over: v1::HandOver,
    expires: Instant,
    /// Whether the current stream has had it.
    is_sent: bool,
}

impl Outbox {
    pub fn add(&mut self, hand_overs: Vec<v1::HandOver>, now: Instant) {
        for hand_over in hand_overs {
            let kept = Kept {
                hand_over,
                expires: now + HAND_OVER_LIFETIME,
                is_sent: false,
            };
            self.kept.insert(kept.hand_over.address.clone(), kept);
        }
    }

    pub fn begin_stream(&mut self, welcome: &v1::Welcome) {
        self.limit = welcome.hand_over_max;
        self.is_repeating |= self.kept.values().any(|entry| entry.is_sent);
        self.kept
            .values_mut()
            .for_each(|entry| entry.is_sent = false);
    }

    pub fn set_awaited(&mut self, awaited: &BTreeMap<String, u64>) {
        self.awaited.clone_from(awaited);
        self.kept
            .retain(|address, entry| !entry.is_sent || awaited.contains_key(address));
    }

    /// The hand-overs for the next report.
    pub fn take_unsent(&mut self) -> Vec<v1::HandOver> {
        let unsent = self.kept.extract_if(.., |_, entry| !entry.is_sent);
        let (expiries, mut hand_overs): (BTreeMap<_, _>, Vec<_>) = unsent
            .map(|(address, entry)| ((address, entry.expires), entry.hand_over))
            .unzip();

        let mut limit = self.limit as usize;
        if std::mem::take(&mut self.is_repeating) {
            limit = limit.min(SMALL_HAND_OVER_MAX);
        }
        let lost = limit_hand_overs(&mut hand_overs, limit);

        let mut sent = Vec::new();
        for (mut hand_over, lost) in hand_overs.into_iter().zip(lost) {
            self.discard(&hand_over.address, lost, "limit");

            if let Some(epoch) = self.awaited.get(&hand_over.address) {
                hand_over.epoch = *epoch;
                let mut kept = Kept {
                    hand_over: hand_over.clone(),
                    expires: expiries[&hand_over.address],
                    is_sent: true,
                };
                // By the time of a repetition, the next Node may have opened flows.
                mark_incomplete(&mut kept.hand_over);
                self.kept.insert(hand_over.address.clone(), kept);
            }
            sent.push(hand_over);
        }
        sent
    }

    /// Also ends the hand-overs that are too old.
    pub fn take_discarded(&mut self, now: Instant) -> Vec<Discarded> {
        let expired: Vec<_> = self
            .kept
            .extract_if(.., |_, entry| now >= entry.expires)
            .collect();
        for (address, entry) in expired {
            self.discard(
                &address,
                entry.hand_over.connections.len(),
                "unacknowledged",
            );
        }
        std::mem::take(&mut self.discarded)
    }

    fn discard(&mut self, address: &str, connections: usize, reason: &'static str) {
        if connections > 0 {
            self.discarded.push(Discarded {
                address: address.to_owned(),
                connections,
                reason,
            });
        }
    }
}
