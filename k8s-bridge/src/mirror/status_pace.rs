//! Delays an object's status write to keep all writes within the byte rate limit.

use tokio::time::Instant;

use crate::requests::ByteRateLimit;

/// One object's state in the byte rate limit.
#[derive(Debug, Default)]
pub struct StatusPace {
    /// The end of the interval after the last write. A larger status has a longer one.
    next_write_at: Option<Instant>,
    /// The time and the bytes that are reserved for the next write.
    slot: Option<(Instant, usize)>,
    is_held_back: bool,
}

impl StatusPace {
    /// The time until which a status of this size is delayed. `None` if it may be written now.
    pub fn reserve_write(
        &mut self,
        rate_limit: &ByteRateLimit,
        bytes: usize,
        now: Instant,
    ) -> Option<Instant> {
        let until = match self.next_write_at.filter(|at| *at > now) {
            Some(at) => at,
            None => {
                self.slot
                    .get_or_insert_with(|| (rate_limit.reserve(now, bytes), bytes))
                    .0
            }
        };
        self.is_held_back = until > now;
        self.is_held_back.then_some(until)
    }

    /// Records that the status bypasses the rate limit.
    pub fn bypass_limit(&mut self) {
        self.is_held_back = false;
    }

    /// Whether the last pass delayed the status.
    pub fn is_held_back(&self) -> bool {
        self.is_held_back
    }

    /// Records a write whose request started at `began`. Unreserved bytes are charged now: the
    /// status has grown since the reservation, or bypassed the limit.
    pub fn record_write(&mut self, rate_limit: &ByteRateLimit, bytes: usize, began: Instant) {
        let taken = self.slot.take().map_or(0, |(_, taken)| taken);
        rate_limit.charge(began, bytes.saturating_sub(taken));
        self.next_write_at = Some(began + rate_limit.min_write_interval(bytes));
        self.is_held_back = false;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_status_waits_for_its_interval_and_then_for_the_rate_limit() {
        const LARGE: usize = 512 << 10;
        let rate_limit = ByteRateLimit::new(512 << 10);
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut pace = StatusPace::default();
        assert_eq!(pace.reserve_write(&rate_limit, LARGE, begin), None);
        pace.record_write(&rate_limit, LARGE, begin);
        assert_eq!(pace.reserve_write(&rate_limit, LARGE, at(1)), Some(at(8)));
        assert!(pace.is_held_back());
        // Others use the rate limit meanwhile: at 8 s it is 12 s behind, of which the burst
        // covers 8.
        rate_limit.reserve(begin, 19 * LARGE);
        assert_eq!(pace.reserve_write(&rate_limit, LARGE, at(8)), Some(at(13)));
        // The reserved time stays the same across passes, whatever others reserve.
        rate_limit.reserve(begin, 19 * LARGE);
        assert_eq!(
            pace.reserve_write(&rate_limit, 2 * LARGE, at(9)),
            Some(at(13))
        );
        assert_eq!(pace.reserve_write(&rate_limit, 2 * LARGE, at(13)), None);
        assert!(!pace.is_held_back());
    }
}
