//! Finds the routers to which another BGP daemon of this Node tries to connect. No clock and no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Attempts that are closer than this count as one.
const ATTEMPT_GAP: Duration = Duration::from_millis(900);
/// A daemon tries again within this time: the usual `ConnectRetryTime` is 2 minutes (RFC 4271, 10).
const RETRY_INTERVAL_MAX: Duration = Duration::from_mins(3);

#[derive(Default)]
pub struct Daemons {
    /// The last attempt for each router, and whether it has repeated an earlier one.
    attempts: BTreeMap<IpAddr, (Instant, bool)>,
}

impl Daemons {
    /// `recent` has the time of each router's last attempt, for some seconds after it.
    ///
    /// An administrator who tries the port once is no daemon. A daemon listens on it, or tries
    /// again.
    pub fn find_contested(
        &mut self,
        recent: &BTreeMap<IpAddr, Instant>,
        has_listener: impl FnOnce() -> bool,
        now: Instant,
    ) -> BTreeSet<IpAddr> {
        self.attempts
            .retain(|_, (at, _)| now < *at + RETRY_INTERVAL_MAX);
        for (router, at) in recent {
            let (last, is_repeated) = self.attempts.entry(*router).or_insert((*at, false));
            if *at > *last + ATTEMPT_GAP {
                *last = *at;
                *is_repeated = true;
            }
        }

        let has_listener = !recent.is_empty() && has_listener();
        recent
            .keys()
            .copied()
            .filter(|router| has_listener || self.attempts[router].1)
            .collect()
    }
}

#[test]
fn a_daemon_that_does_not_listen_is_known_by_its_second_attempt() {
    let start = Instant::now();
    let mut daemons = Daemons::default();
    for (second, attempt, has_listener, is_contested) in [
        (1, 0, false, false),
        (3, 0, false, false),
        (5, 0, true, true),
        (121, 120, false, true),
        (601, 600, false, false),
    ] {
        let recent = [([10, 0, 0, 1].into(), start + Duration::from_secs(attempt))].into();
        let contested = daemons.find_contested(
            &recent,
            || has_listener,
            start + Duration::from_secs(second),
        );
        assert_eq!(!contested.is_empty(), is_contested, "after {second} s");
    }
}
