//! Duplicate address detection for an egress IP, followed by gratuitous ARP or neighbour
//! advertisements.

use std::time::{Duration, Instant};

use holdfast_announce::suspects::{Evidence, Suspects};
use holdfast_announce::{Frame, frame};

use super::continuity::Continuity;
use crate::netlink::ip::Mac;

/// The number of probes, and of the first announcements.
const FRAME_COUNT: u8 = 3;
/// The timeout of each probe, unless the lease is short.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(200);
/// A router may miss those, and keep its entry for hours. So more follow, with pauses that double
/// between these.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_secs(1);
const REPEAT_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// How long a duplicate is reported after its last claim. A host that does the same as this one is
/// heard again by then.
const DUPLICATE_MEMORY: Duration = Duration::from_mins(2);
/// The delay after another host has claimed the IP.
const CONFLICT_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Probing, with this many probes left.
    Probing(u8),
    /// No other host has the IP, so it may be installed.
    Clear,
    /// Installed, and announced this many times.
    Hosted(u8),
}

pub enum Outgoing {
    Broadcast(Frame),
    /// A request to the host in whose name a probe was answered.
    Unicast(Mac),
}

#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Claim {
    pub epoch: u64,
    pub phase: Phase,
    /// The interface for probes and announcements. `None` for a static or routed IP, and until one
    /// is chosen.
    pub interface: Option<String>,
    /// The MAC address of the link, which the neighbours have learnt.
    pub mac: Option<Mac>,
    /// Whether the Node advertises a route to the address, instead of answering for it on a LAN.
    pub is_routed: bool,
    /// Whether it has been the floating IP of a Pod here. The desired state may lose the Pod before
    /// the IP.
    pub is_floating: bool,
    /// Whether its lease has lapsed since it was last probed for. Another host may have it by now.
    pub has_lapsed: bool,
    pub probe_timeout: Duration,
    /// The reason why the Node does not host the IP. It stays set during retries.
    pub blocker: Option<String>,
    /// Whether the blocker is an error of this Node, and not another owner of the IP.
    has_failed: bool,
    pub continuity: Continuity,
    /// Another host that has claimed the hosted IP, and when it last did.
    duplicate: Option<(Mac, Instant)>,
    suspects: Suspects,
    last_frame_at: Option<Instant>,
    next_frame_at: Instant,
}

impl Claim {
    pub const PROBING: Phase = Phase::Probing(FRAME_COUNT);
    pub const HOSTED: Phase = Phase::Hosted(0);

    pub fn new(epoch: u64, phase: Phase, now: Instant) -> Claim {
        Claim {
            epoch,
            phase,
            interface: None,
            mac: None,
            is_routed: false,
            is_floating: false,
            has_lapsed: false,
            probe_timeout: PROBE_TIMEOUT,
            blocker: None,
            has_failed: false,
            continuity: Continuity::default(),
            duplicate: None,
            suspects: Suspects::default(),
            last_frame_at: None,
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
        (self.interface.is_some() && self.phase != Phase::Clear).then_some(self.next_frame_at)
    }

    /// The frame to send now.
    pub fn next_frame(&mut self, now: Instant) -> Option<Outgoing> {
        self.next_deadline().filter(|due| *due <= now)?;
        if !self.may_be_installed()
            && let Some(host) = self.suspects.next_request()
        {
            self.next_frame_at = now + self.probe_timeout;
            return Some(Outgoing::Unicast(host));
        }

        let (phase, pause, frame): (_, _, Option<Frame>) = match self.phase {
            Phase::Probing(0) | Phase::Clear => (Phase::Clear, Duration::ZERO, None),
            Phase::Probing(left) => (
                Phase::Probing(left - 1),
                self.probe_timeout,
                Some(frame::probe),
            ),
            Phase::Hosted(sent) => (
                Phase::Hosted(sent.saturating_add(1)),
                pause_after(sent),
                Some(frame::announcement),
            ),
        };
        self.phase = phase;
        self.last_frame_at = Some(now);
        self.next_frame_at = now + pause;
        frame.map(Outgoing::Broadcast)
    }

    /// Records that another host claims the address. Returns whether it is a new duplicate of a
    /// hosted IP.
    pub fn handle_conflict(&mut self, mac: Mac, now: Instant) -> bool {
        if !self.is_hosted() {
            match self.suspects.handle_answer(mac) {
                Evidence::Cached => {}
                Evidence::Suspected => self.phase = Claim::PROBING,
                Evidence::Conflict => {
                    let mac = format_mac(mac);
                    self.block(format!("address conflict: the host with MAC address {mac} already answers for this IP"), now);
                }
            }
            return false;
        }

        // A slow switch may still be answering the probes.
        if matches!(self.phase, Phase::Hosted(..=FRAME_COUNT)) && self.suspects.is_cached(mac) {
            return false;
        }

        // Two hosts that defend one IP must not flood the LAN.
        self.next_frame_at = self
            .next_frame_at
            .min(self.last_frame_at.map_or(now, |at| at + CONFLICT_BACKOFF));

        // A static or routed IP may be on other hosts by design.
        let is_new = self.interface.is_some() && self.find_duplicate(now).is_none();
        self.duplicate = self.interface.is_some().then_some((mac, now));
        is_new
    }

    /// The MAC address of another host that has lately claimed the hosted IP.
    pub fn find_duplicate(&self, now: Instant) -> Option<String> {
        self.duplicate
            .filter(|(_, at)| now < *at + DUPLICATE_MEMORY)
            .map(|(mac, _)| format_mac(mac))
    }

    /// Call after the IP was added to its interface, and when its replies go astray.
    pub fn start_announcing(&mut self) {
        self.phase = Claim::HOSTED;
        self.blocker = None;
        self.next_frame_at = self.next_frame_at.min(Instant::now());
    }

    pub fn start_probing(&mut self, now: Instant) {
        self.phase = Claim::PROBING;
        self.next_frame_at = self.next_frame_at.min(now);
    }

    pub fn block(&mut self, why: String, now: Instant) {
        self.phase = Claim::PROBING;
        self.blocker = Some(why);
        self.has_failed = false;
        self.next_frame_at = now + CONFLICT_BACKOFF;
    }

    /// Blocks the claim for an error that another Node may not have.
    pub fn fail(&mut self, why: String, now: Instant) {
        self.block(why, now);
        self.has_failed = true;
    }

    pub fn find_failure(&self) -> Option<&str> {
        if self.has_failed {
            self.blocker.as_deref()
        } else {
            None
        }
    }
}

/// The pause after the announcement that follows `sent` others.
fn pause_after(sent: u8) -> Duration {
    let Some(repeats) = sent.checked_sub(FRAME_COUNT - 1) else {
        return ANNOUNCE_INTERVAL;
    };
    REPEAT_INTERVAL_MAX.min(REPEAT_INTERVAL_MIN * (1 << repeats.min(8)))
}

fn format_mac(mac: Mac) -> String {
    mac.map(|octet| format!("{octet:02x}")).join(":")
}

#[test]
fn an_address_is_announced_with_growing_pauses_and_when_another_host_claims_it() {
    let start = Instant::now();
    let mut claim = Claim {
        interface: Some("eth0".to_owned()),
        ..Claim::new(1, Claim::HOSTED, start)
    };
    let mut sent = Vec::new();
    for millis in (0..=260_000).step_by(100) {
        let now = start + Duration::from_millis(millis);
        if [200_000, 200_100].contains(&millis) {
            assert_eq!(
                claim.handle_conflict([2, 0, 0, 0, 0, 0xab], now),
                millis == 200_000
            );
        }
        sent.extend(claim.next_frame(now).map(|_| millis));
    }

    assert_eq!(
        sent,
        [
            0, 200, 400, 1_400, 3_400, 7_400, 15_400, 31_400, 63_400, 123_400, 183_400, 200_000,
            201_000
        ]
    );
    let duplicates =
        [300, 400].map(|second| claim.find_duplicate(start + Duration::from_secs(second)));
    assert_eq!(duplicates, [Some("02:00:00:00:00:ab".to_owned()), None]);
}

#[test]
fn an_address_is_clear_after_three_probes_that_nobody_answers() {
    let start = Instant::now();
    let mut claim = Claim {
        interface: Some("eth0".to_owned()),
        ..Claim::new(1, Claim::PROBING, start)
    };
    let mut sent = Vec::new();
    for millis in 0..=1_360 {
        let now = start + Duration::from_millis(millis);
        assert!(!claim.may_be_installed(), "at {millis} ms");
        if [10, 60].contains(&millis) {
            claim.handle_conflict([2, 0, 0, 0, 0, 0xab], now);
        }
        sent.extend(claim.next_frame(now).map(|_| millis));
    }
    assert_eq!(
        (sent, claim.phase),
        (
            vec![0, 50, 1_060, 1_110, 1_160, 1_210, 1_260, 1_310],
            Phase::Clear
        )
    );
    assert!(
        claim
            .blocker
            .is_some_and(|why| why.contains("02:00:00:00:00:ab"))
    );
}
