//! A client-side rate limit on API requests.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A token bucket for requests or bytes. It never blocks: each caller gets the time at which it may
/// send.
#[derive(Debug)]
pub struct RateLimit {
    rate: u64,
    /// The refill time of a whole burst.
    burst: Duration,
    /// When the whole burst is available again.
    full_at: Mutex<Option<Instant>>,
}

impl RateLimit {
    /// `rate` units a second, and `burst` of them at once.
    pub fn new(rate: u64, burst: u64) -> RateLimit {
        RateLimit {
            rate,
            burst: refill_time(burst, rate),
            full_at: Mutex::new(None),
        }
    }

    /// Reserves one request, and returns when it may be sent.
    pub fn reserve(&self, now: Instant) -> Instant {
        self.reserve_many(now, 1)
    }

    /// Reserves `units`, and returns when they may be used.
    pub fn reserve_many(&self, now: Instant, units: u64) -> Instant {
        let after = self.advance_full_at(now, |full_at| full_at + refill_time(units, self.rate));
        now.max(after.checked_sub(self.burst).unwrap_or(now))
    }

    /// When `units` would be available. Reserves nothing.
    pub fn available_at(&self, now: Instant, units: u64) -> Instant {
        let full_at = self.full_at.lock().map_or(now, |at| at.max(now));
        now.max(
            (full_at + refill_time(units, self.rate))
                .checked_sub(self.burst)
                .unwrap_or(now),
        )
    }

    /// The used fraction of the burst. It is above 1 while callers wait.
    pub fn utilization(&self, now: Instant) -> f64 {
        let full_at = self.full_at.lock().unwrap_or(now);
        full_at
            .saturating_duration_since(now)
            .div_duration_f64(self.burst)
    }

    /// Whether the whole burst is available.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at.lock().is_none_or(|at| at <= now)
    }

    /// Charges units that bypassed the limit. They delay later callers by at most one burst's
    /// refill time; otherwise a long overuse would lock everyone else out.
    pub fn charge(&self, now: Instant, units: u64) {
        let most = now + self.burst * 2;
        self.advance_full_at(now, |full_at| {
            full_at.max(most.min(full_at + refill_time(units, self.rate)))
        });
    }

    fn advance_full_at(&self, now: Instant, later: impl FnOnce(Instant) -> Instant) -> Instant {
        let mut full_at = self.full_at.lock();
        let after = later(full_at.map_or(now, |full_at| full_at.max(now)));
        *full_at = Some(after);
        after
    }
}

fn refill_time(units: u64, rate: u64) -> Duration {
    let nanoseconds = u128::from(units) * 1_000_000_000 / u128::from(rate.max(1));
    Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_goes_at_once_and_then_one_request_each_period() {
        let budget = RateLimit::new(10, 3);
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let times: Vec<Instant> = (0..5).map(|_| budget.reserve(begin)).collect();
        assert_eq!(times, [at(0), at(0), at(0), at(100), at(200)]);
        assert!((budget.utilization(at(350)) - 0.5).abs() < 0.01);
        // Two periods later two tokens have been refilled, but both were already reserved.
        assert_eq!(budget.reserve(at(200)), at(300));
        // After a long rest there is one burst, not more.
        let times: Vec<Instant> = (0..4).map(|_| budget.reserve(at(60_000))).collect();
        assert_eq!(times, [at(60_000), at(60_000), at(60_000), at(60_100)]);
    }

    #[test]
    fn overuse_delays_later_callers_by_at_most_one_burst() {
        let budget = RateLimit::new(10, 20);
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        budget.charge(begin, 25);
        assert_eq!(budget.reserve_many(begin, 5), at(1_000));
        budget.charge(begin, 1_000_000);
        assert_eq!(budget.reserve_many(begin, 5), at(2_500));
        // Earlier reservations stay valid.
        budget.reserve_many(begin, 100);
        budget.charge(begin, 1);
        assert_eq!(budget.reserve_many(begin, 5), at(13_000));
    }
}
