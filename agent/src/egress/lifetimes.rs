//! Ties the lifetime (`valid_lft`) of each address on the route link to the lease, so that the
//! kernel removes the address in time if the agent is dead or stopped.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use tracing::debug;

use crate::netlink::routing::{put_advertised_address, remove_address};
use crate::netlink::socket::Netlink;

/// Two readings of one lease's end differ by less than this.
const JITTER: Duration = Duration::from_millis(50);
/// The retry interval while a renewal is due, but would not postpone the expiry.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub type LinkAddresses = BTreeSet<(IpAddr, u32)>;

#[derive(Clone, Copy)]
struct Renewal {
    seconds: u32,
    /// The end of the lease from which the lifetime follows.
    end: Instant,
    expiry: Instant,
    /// Each renewal wakes the routing daemon for each address, so not every heartbeat makes one.
    next: Instant,
}

impl Renewal {
    /// Chooses the longest lifetime with which the address is removed within two seconds after
    /// `end`.
    ///
    /// Linux counts whole seconds, and checks at most once a second, so it can be late by 1.1 s.
    /// Its timer wheel can also delay a long timer by a seventh, and by 0.25 s more to align it.
    fn new(now: Instant, end: Instant) -> Renewal {
        let left = end.saturating_duration_since(now);
        let seconds = (left + Duration::from_millis(800))
            .min((left + Duration::from_millis(1_600)) * 7 / 8)
            .as_secs();
        let length = Duration::from_secs(seconds);
        Renewal {
            seconds: u32::try_from(seconds).unwrap_or(0),
            end,
            expiry: now + length,
            next: now + length / 3,
        }
    }

    fn should_replace(&self, last: &Renewal, now: Instant) -> bool {
        self.end + JITTER < last.end || (now >= last.next && self.expiry > last.expiry)
    }
}

pub struct Lifetimes {
    netlink: Netlink,
    installed: LinkAddresses,
    last: Option<Renewal>,
    interval_max: Duration,
}

impl Lifetimes {
    /// A crash shortens a lifetime by the time since its renewal, which `interval_max` limits.
    pub fn open(interval_max: Duration) -> io::Result<Lifetimes> {
        Ok(Lifetimes {
            netlink: Netlink::open_route()?,
            installed: LinkAddresses::new(),
            last: None,
            interval_max,
        })
    }

    /// The time of the next call to [`Lifetimes::reconcile_addresses`].
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let last = self.last.filter(|_| !self.installed.is_empty())?;
        Some(if last.next > now {
            last.next
        } else {
            now + RETRY_INTERVAL
        })
    }

    /// Leaves these addresses on their link, because they now follow another lease.
    pub fn forget_addresses(&mut self, addresses: &LinkAddresses) {
        self.installed
            .retain(|address| !addresses.contains(address));
    }

    /// Reconciles the addresses with `wanted`, for a lease that lasts until `end`. Returns those
    /// that the kernel rejects.
    pub fn reconcile_addresses(
        &mut self,
        wanted: LinkAddresses,
        end: Instant,
        is_forced: bool,
    ) -> Vec<(IpAddr, io::Error)> {
        for (address, link) in self
            .installed
            .extract_if(.., |installed| !wanted.contains(installed))
        {
            if let Err(error) = remove_address(&self.netlink, link, address) {
                debug!(%error, "failed to remove an address; it will expire");
            }
        }
        let now = Instant::now();
        let mut renewal = Renewal::new(now, end);
        renewal.next = now + (renewal.next - now).min(self.interval_max);
        let is_due = is_forced
            || self.installed != wanted
            || self
                .last
                .is_none_or(|last| renewal.should_replace(&last, now));
        if !is_due || renewal.seconds == 0 {
            return Vec::new();
        }
        self.installed = wanted;
        self.last = Some(renewal);
        let put = |&(address, link): &(IpAddr, u32)| {
            put_advertised_address(&self.netlink, link, address, renewal.seconds)
                .err()
                .map(|error| (address, error))
        };
        self.installed.iter().filter_map(put).collect()
    }
}

#[test]
fn an_address_is_gone_two_seconds_after_any_lease() {
    let now = Instant::now();
    for left in (0..=600_000).step_by(10).map(Duration::from_millis) {
        let length = Renewal::new(now, now + left).expiry - now;
        let late = Duration::from_millis(1_100).max(length / 7 + Duration::from_millis(250));
        assert!(
            length + late < left + Duration::from_secs(2),
            "{length:?} for {left:?}"
        );
    }
}

#[test]
fn an_address_outlasts_late_grants_with_few_renewals_and_follows_a_shorter_lease_at_once() {
    for lease in [1_000, 1_500, 3_000, 30_000].map(Duration::from_millis) {
        let start = Instant::now();
        let mut end = start + lease;
        let mut last = Renewal::new(start, start + lease);
        let mut renewals = 0;
        for hundredth in 1..=1_000 {
            let now = start + lease * hundredth / 100;
            // Every other lease has an election, after which the witnesses are as late as they can
            // be.
            if hundredth % 17 == 0 && hundredth % 200 > 50 {
                end = now + lease;
            }
            assert!(
                now + lease / 4 < last.expiry,
                "{lease:?} after {hundredth} hundredths"
            );
            let renewal = Renewal::new(now, end);
            if renewal.should_replace(&last, now) {
                last = renewal;
                renewals += 1;
            }
        }
        assert!(
            renewals <= 50,
            "{renewals} renewals in ten leases of {lease:?}"
        );
        let restart = Renewal::new(start, start + Duration::from_mins(1));
        assert!(Renewal::new(start, start + lease).should_replace(&restart, start));
    }
}
