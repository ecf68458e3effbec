//! Rate-limits status writes in bytes per second.
//!
//! etcd keeps every revision of an object until it is compacted, which kube-apiserver asks for
//! every 5 minutes. So for 5 to 10 minutes each write costs the whole size of its object, in etcd
//! and in the API server's watch cache.

use std::time::Duration;

use tokio::time::Instant;

use super::rate_limit::RateLimit;

/// The burst, in seconds of the rate.
const BURST_SECONDS: u64 = 8;
/// The largest status that counts as small.
const SMALL_STATUS_MAX: usize = 16 << 10;
/// One object gets at most `1 / SHARE` of the rate.
const SHARE: u64 = 8;

/// A byte rate limit on the status writes of all objects.
///
/// Small statuses never wait for large ones: they have their own limit of half the rate. Their
/// bytes also count against the total, so large ones get at least the other half.
#[derive(Debug)]
pub struct ByteRateLimit {
    rate: u64,
    all: RateLimit,
    small: RateLimit,
}

impl ByteRateLimit {
    /// `rate` is in bytes per second.
    pub fn new(rate: u64) -> ByteRateLimit {
        ByteRateLimit {
            rate,
            all: RateLimit::new(rate, rate * BURST_SECONDS),
            small: RateLimit::new(rate / 2, rate / 2 * BURST_SECONDS),
        }
    }

    /// Reserves the bytes of one status, and returns when it may be written.
    pub fn reserve(&self, now: Instant, bytes: usize) -> Instant {
        let of_all = self.all.reserve_many(now, bytes as u64);
        if bytes <= SMALL_STATUS_MAX {
            self.small.reserve_many(now, bytes as u64)
        } else {
            of_all
        }
    }

    /// Charges the bytes of a status that bypassed the limit.
    pub fn charge(&self, now: Instant, bytes: usize) {
        self.all.charge(now, bytes as u64);
        if bytes <= SMALL_STATUS_MAX {
            self.small.charge(now, bytes as u64);
        }
    }

    pub fn utilization(&self, now: Instant) -> f64 {
        self.all.utilization(now)
    }

    /// The minimum interval between a write of this size and the next write of the same object.
    pub fn min_write_interval(&self, bytes: usize) -> Duration {
        Duration::from_millis((bytes as u64).saturating_mul(SHARE * 1_000) / self.rate.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;

    #[test]
    fn small_statuses_never_wait_for_large_ones() {
        let budget = ByteRateLimit::new(512 << 10);
        let now = Instant::now();
        let seconds = |at: Instant| (at - now).as_secs();
        // The burst of 4 MiB goes at once. After it, 1 MiB takes 2 s.
        let large: Vec<u64> = (0..7)
            .map(|_| seconds(budget.reserve(now, KIB * KIB)))
            .collect();
        assert_eq!(large, [0, 0, 0, 0, 2, 4, 6]);
        let small: Vec<u64> = (0..2_048)
            .map(|_| seconds(budget.reserve(now, KIB)))
            .collect();
        assert!(small.iter().all(|at| *at == 0));
        // Small ones wait for each other, and their bytes count against the large ones.
        assert_eq!((budget.reserve(now, 16 * KIB) - now).as_millis(), 62);
        assert_eq!(seconds(budget.reserve(now, KIB * KIB)), 12);
    }

    #[test]
    fn the_larger_a_status_the_longer_the_time_between_two_writes() {
        let budget = ByteRateLimit::new(512 << 10);
        let paces = [KIB, 64 * KIB, 256 * KIB, KIB * KIB]
            .map(|bytes| budget.min_write_interval(bytes).as_millis());
        assert_eq!(paces, [15, 1_000, 4_000, 16_000]);
    }
}
