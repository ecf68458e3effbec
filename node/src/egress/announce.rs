//! Duplicate address detection for an egress IP, followed by gratuitous ARP or neighbour advertisements.

use std::time::{Duration, Instant};

use holdfast_announce::{Frame, frame};

use crate::netlink::ip::Mac;

/// The number of probes, and of announcements.
const FRAME_COUNT: u8 = 3;
/// The timeout of each probe, unless the lease is short.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(200);
/// The delay after another host has claimed the IP.
const CONFLICT_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Probing, with this many probes left.
    Probing(u8),
    /// No other host has the IP, so it may be installed.
    Clear,
    /// Installed, with this many announcements left.
    Hosted(u8),
}

pub struct Claim {
    pub epoch: u64,
    pub phase: Phase,
    /// The interface for probes and announcements. `None` for a static or routed IP, and until one is chosen.
    pub interface: Option<String>,
    /// The MAC address of the link, which the neighbours have learnt.
    pub mac: Option<Mac>,
    /// Whether the Node advertises a route to the address, instead of answering for it on a LAN.
    pub is_routed: bool,
    pub probe_timeout: Duration,
    /// The reason why the Node does not host the IP. It stays set during retries.
    pub blocker: Option<String>,
    next_frame_at: Instant,
}

impl Claim {
    pub const PROBING: Phase = Phase::Probing(FRAME_COUNT);
    pub const HOSTED: Phase = Phase::Hosted(FRAME_COUNT);

    pub fn new(epoch: u64, phase: Phase, now: Instant) -> Claim {
        Claim {
            epoch,
            phase,
            interface: None,
            mac: None,
            is_routed: false,
            probe_timeout: PROBE_TIMEOUT,
            blocker: None,
            next_frame_at: now,
        }
    }

    pub fn is_hosted(&self) -> bool {
        matches!(self.phase, Phase::Hosted(_))
    }

    pub fn may_be_installed(&self) -> bool {
        !matches!(self.phase, Phase::Probing(_))
    }

    /// The time of the next call to [`Claim::next_frame`].
    pub fn next_deadline(&self) -> Option<Instant> {
        (self.interface.is_some() && !matches!(self.phase, Phase::Clear | Phase::Hosted(0)))
            .then_some(self.next_frame_at)
    }

    /// The frame to send now.
    pub fn next_frame(&mut self, now: Instant) -> Option<Frame> {
        self.next_deadline().filter(|due| *due <= now)?;
        let (phase, pause, frame): (_, _, Option<Frame>) = match self.phase {
            Phase::Probing(0) | Phase::Clear => (Phase::Clear, Duration::ZERO, None),
            Phase::Probing(left) => (Phase::Probing(left - 1), self.probe_timeout, Some(frame::probe)),
            Phase::Hosted(left @ 2..) => (Phase::Hosted(left - 1), ANNOUNCE_INTERVAL, Some(frame::announcement)),
            Phase::Hosted(_) => (Phase::Hosted(0), CONFLICT_BACKOFF, Some(frame::announcement)),
        };
        (self.phase, self.next_frame_at) = (phase, now + pause);
        frame
    }

    /// Records that another host claims the address.
    pub fn handle_conflict(&mut self, mac: Mac, now: Instant) {
        if let Phase::Hosted(left) = self.phase {
            self.phase = Phase::Hosted(left.max(1));
        } else {
            let mac = mac.map(|octet| format!("{octet:02x}")).join(":");
            self.block(format!("address conflict: the host with MAC address {mac} already answers for this IP"), now);
        }
    }

    /// Call after the IP was added to its interface.
    pub fn start_announcing(&mut self) {
        (self.phase, self.blocker, self.next_frame_at) = (Claim::HOSTED, None, self.next_frame_at.min(Instant::now()));
    }

    pub fn block(&mut self, why: String, now: Instant) {
        (self.phase, self.blocker, self.next_frame_at) = (Claim::PROBING, Some(why), now + CONFLICT_BACKOFF);
    }
}

#[test]
fn an_address_is_announced_three_times_and_again_when_another_host_claims_it() {
    let start = Instant::now();
    let mut claim = Claim { interface: Some("eth0".to_owned()), ..Claim::new(1, Claim::HOSTED, start) };
    let mut sent = Vec::new();
    for millis in 0..=5_000 {
        let now = start + Duration::from_millis(millis);
        if millis == 3_000 {
            claim.handle_conflict([2, 0, 0, 0, 0, 0xab], now);
        }
        sent.extend(claim.next_frame(now).map(|_| millis));
    }
    assert_eq!(sent, [0, 200, 400, 3_000]);
}

#[test]
fn an_address_is_clear_after_three_probes_that_nobody_answers() {
    let start = Instant::now();
    let mut claim = Claim { interface: Some("eth0".to_owned()), ..Claim::new(1, Claim::PROBING, start) };
    let mut sent = Vec::new();
    for millis in 0..=1_260 {
        let now = start + Duration::from_millis(millis);
        assert!(!claim.may_be_installed(), "at {millis} ms");
        if millis == 110 {
            claim.handle_conflict([2, 0, 0, 0, 0, 0xab], now);
        }
        sent.extend(claim.next_frame(now).map(|_| millis));
    }
    assert_eq!((sent, claim.phase), (vec![0, 50, 100, 1_110, 1_160, 1_210], Phase::Clear));
    assert!(claim.blocker.is_some_and(|why| why.contains("02:00:00:00:00:ab")));
}
