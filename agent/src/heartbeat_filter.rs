//! Decides which calls of `Agent.Heartbeat` an agent can skip. No clock and no I/O.
//!
//! In a large cluster, the leader counts the heartbeats of the gateway's stream as signs of life,
//! which cost it much less than a call. A call that would repeat the last one then tells it
//! nothing.

use std::time::{Duration, Instant};

#[derive(Default)]
pub struct HeartbeatFilter {
    /// Counts the events after which an earlier response is out of date.
    generation: u64,
    /// The number of attachments in the last response, if that allows skipping.
    confirmed_attachments: Option<usize>,
    last_grant: Option<Instant>,
}

impl HeartbeatFilter {
    /// Whether a call that expects this number of attachments, and reports no problem, would be
    /// redundant.
    ///
    /// The grant must be younger than the `pause` between two calls. So the leader waits at most
    /// two pauses for a sign of life, and its timeout is longer than three.
    pub fn is_redundant(&self, attachments: usize, pause: Duration, now: Instant) -> bool {
        self.confirmed_attachments == Some(attachments)
            && self.last_grant.is_some_and(|at| now < at + pause)
    }

    /// Makes the next call necessary. Returns the argument for [`HeartbeatFilter::confirm`].
    pub fn invalidate(&mut self) -> u64 {
        self.confirmed_attachments = None;
        self.generation += 1;
        self.generation
    }

    /// Records a response that allows skipping, unless something has happened since its call began.
    pub fn confirm(&mut self, generation: u64, attachments: usize) {
        if generation == self.generation {
            self.confirmed_attachments = Some(attachments);
        }
    }

    /// Records that the leader has answered a heartbeat of the gateway's stream.
    pub fn record_grant(&mut self, now: Instant) {
        self.last_grant = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(10);

    #[test]
    fn a_repeated_heartbeat_is_skipped_only_while_the_stream_is_answered() {
        let start = Instant::now();
        let mut filter = HeartbeatFilter::default();
        let call = filter.invalidate();
        filter.confirm(call, 3);
        assert!(!filter.is_redundant(3, PAUSE, start), "there is no stream");

        filter.record_grant(start);
        assert!(filter.is_redundant(3, PAUSE, start + PAUSE / 2));
        assert!(!filter.is_redundant(4, PAUSE, start + PAUSE / 2));
        assert!(!filter.is_redundant(3, PAUSE, start + PAUSE));
    }

    #[test]
    fn a_response_of_the_previous_leader_allows_no_skipping() {
        let now = Instant::now();
        let mut filter = HeartbeatFilter::default();
        let call = filter.invalidate();

        filter.invalidate();
        filter.record_grant(now);
        filter.confirm(call, 3);
        assert!(!filter.is_redundant(3, PAUSE, now));
    }
}
