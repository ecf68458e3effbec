//! A client-side rate limit on API requests.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Allows a burst, and then so much each second: of requests, or of bytes. Each taker gets the time from which it may
/// send its request.
#[derive(Debug)]
pub struct RateLimit {
    rate: u64,
    /// The time in which a whole burst comes back.
    burst: Duration,
    /// When the whole burst is available again.
    full_at: Mutex<Option<Instant>>,
}

impl RateLimit {
    /// `rate` units a second, and `burst` of them at once.
    pub fn new(rate: u64, burst: u64) -> RateLimit {
        RateLimit { rate, burst: time_of(burst, rate), full_at: Mutex::new(None) }
    }

    /// Takes one request. It may be sent from the returned time on.
    pub fn take(&self, now: Instant) -> Instant {
        self.take_many(now, 1)
    }

    /// Takes so many units at once. They may be used from the returned time on.
    pub fn take_many(&self, now: Instant, units: u64) -> Instant {
        let after = self.push(now, |full_at| full_at + time_of(units, self.rate));
        now.max(after.checked_sub(self.burst).unwrap_or(now))
    }

    /// From when so many units could be used, if nobody else took any before.
    pub fn when(&self, now: Instant, units: u64) -> Instant {
        let full_at = self.full_at.lock().map_or(now, |at| at.max(now));
        now.max((full_at + time_of(units, self.rate)).checked_sub(self.burst).unwrap_or(now))
    }

    /// The share of the burst that is in use. It is above 1 while takers wait.
    pub fn used(&self, now: Instant) -> f64 {
        let full_at = self.full_at.lock().unwrap_or(now);
        full_at.saturating_duration_since(now).div_duration_f64(self.burst)
    }

    /// Whether the whole burst is available.
    pub fn is_full(&self, now: Instant) -> bool {
        self.full_at.lock().is_none_or(|at| at <= now)
    }

    /// Counts units that are used now, whatever is left. Later takers wait for them, but because of them never longer
    /// than a whole burst takes to come back. Otherwise a long time of overuse would lock out all others.
    pub fn overdraw(&self, now: Instant, units: u64) {
        let most = now + self.burst * 2;
        self.push(now, |full_at| full_at.max(most.min(full_at + time_of(units, self.rate))));
    }

    fn push(&self, now: Instant, later: impl FnOnce(Instant) -> Instant) -> Instant {
        let mut full_at = self.full_at.lock();
        let after = later(full_at.map_or(now, |full_at| full_at.max(now)));
        *full_at = Some(after);
        after
    }
}

/// The time in which so many units come back.
fn time_of(units: u64, rate: u64) -> Duration {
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
        let times: Vec<Instant> = (0..5).map(|_| budget.take(begin)).collect();
        assert_eq!(times, [at(0), at(0), at(0), at(100), at(200)]);
        assert!((budget.used(at(350)) - 0.5).abs() < 0.01);
        // Two periods later two requests have come back. Both were given away before.
        assert_eq!(budget.take(at(200)), at(300));
        // After a long rest there is one burst, not more.
        let times: Vec<Instant> = (0..4).map(|_| budget.take(at(60_000))).collect();
        assert_eq!(times, [at(60_000), at(60_000), at(60_000), at(60_100)]);
    }

    #[test]
    fn overuse_delays_later_takers_for_one_burst_at_most() {
        let budget = RateLimit::new(10, 20);
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        budget.overdraw(begin, 25);
        assert_eq!(budget.take_many(begin, 5), at(1_000));
        budget.overdraw(begin, 1_000_000);
        assert_eq!(budget.take_many(begin, 5), at(2_500));
        // What others were promised is not taken back.
        budget.take_many(begin, 100);
        budget.overdraw(begin, 1);
        assert_eq!(budget.take_many(begin, 5), at(13_000));
    }
}
