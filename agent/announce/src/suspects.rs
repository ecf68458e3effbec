//! Tells a host that has an address from a switch that only remembers one. No clock and no I/O.
//!
//! A switch that suppresses ARP and NDP answers broadcasts from its cache, in the name of a host
//! that may be dead. It forwards unicast requests (RFC 9161, 3.3), so only an answer to one of those
//! proves a conflict.

/// So many unicast requests go unanswered before an answer counts as cached.
const REQUESTS: u8 = 3;
/// More cached answers than this count as a conflict, so that detection ends.
const CACHED_MAX: usize = 4;

/// What an answer for an address proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Nothing: its MAC address has ignored unicast requests.
    Cached,
    /// Nothing yet. Send the unicast requests, and then probe again.
    Suspected,
    /// Another host has the address.
    Conflict,
}

/// The MAC addresses that have answered for one address.
#[derive(Debug, Default)]
pub struct Suspects {
    current: Option<[u8; 6]>,
    /// A slow switch may answer these after the first unicast request.
    unanswered_probes: u8,
    requests_sent: u8,
    cached: Vec<[u8; 6]>,
}

impl Suspects {
    /// Records that a frame has claimed the address for `mac`.
    pub fn handle_answer(&mut self, mac: [u8; 6]) -> Evidence {
        if self.is_cached(mac) {
            return Evidence::Cached;
        }

        // A bond may answer from another MAC address than the one that was asked.
        let answers_request = self.requests_sent > 0 && self.unanswered_probes == 0;
        self.unanswered_probes = self.unanswered_probes.saturating_sub(1);
        self.current = Some(mac);
        if answers_request || self.cached.len() >= CACHED_MAX {
            *self = Suspects {
                current: Some(mac),
                ..Suspects::default()
            };
            Evidence::Conflict
        } else {
            Evidence::Suspected
        }
    }

    /// The host to ask now, instead of the whole LAN. Call it when the last request has timed out.
    pub fn next_request(&mut self) -> Option<[u8; 6]> {
        if self.requests_sent == REQUESTS {
            self.cached.extend(self.current.take());
            self.requests_sent = 0;
            self.unanswered_probes = 0;
        }
        if self.current.is_some() {
            self.requests_sent += 1;
        } else {
            self.unanswered_probes = REQUESTS.min(self.unanswered_probes + 1);
        }
        self.current
    }

    /// Whether `mac` has ignored unicast requests.
    pub fn is_cached(&self, mac: [u8; 6]) -> bool {
        self.cached.contains(&mac)
    }
}

#[test]
fn a_cached_answer_hides_no_living_host() {
    let [dead, living] = [[2; 6], [4; 6]];
    let mut suspects = Suspects::default();
    assert_eq!(suspects.next_request(), None);

    assert_eq!(suspects.handle_answer(dead), Evidence::Suspected);
    assert_eq!(suspects.handle_answer(dead), Evidence::Suspected);
    assert!(std::iter::from_fn(|| suspects.next_request()).eq([dead; 3]));
    assert_eq!(suspects.handle_answer(dead), Evidence::Cached);

    assert_eq!(suspects.handle_answer(living), Evidence::Suspected);
    assert_eq!(suspects.next_request(), Some(living));
    assert_eq!(suspects.handle_answer(living), Evidence::Conflict);
}

#[test]
fn a_late_answer_to_a_probe_confirms_nothing() {
    let mut suspects = Suspects::default();
    assert_eq!([(); 2].map(|()| suspects.next_request()), [None; 2]);
    let found = [(); 3].map(|()| {
        let evidence = suspects.handle_answer([2; 6]);
        suspects.next_request();
        evidence
    });
    assert_eq!(
        found,
        [Evidence::Suspected, Evidence::Suspected, Evidence::Conflict]
    );
}
