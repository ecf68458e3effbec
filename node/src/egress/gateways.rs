//! Probes the pools' gateways with ARP or neighbour solicitations.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_announce::{Frame, Lan, frame};
use tracing::debug;

use super::probes::Probes;

/// The timeout of a probe, and the interval while every gateway has answered or is known to be unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Gateways {
    /// The gateways to probe, each with its interface.
    wanted: BTreeSet<(IpAddr, String)>,
    probes: Probes,
    last_round: Option<Instant>,
}

impl Gateways {
    pub fn set_targets(&mut self, wanted: BTreeSet<(IpAddr, String)>) {
        if self.wanted != wanted {
            (self.wanted, self.last_round) = (wanted, None);
        }
    }

    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let pause = if self.probes.has_pending_probe() { PROBE_TIMEOUT } else { PROBE_INTERVAL };
        self.last_round.map_or(Some(now), |last| Some(last + pause).filter(|_| !self.wanted.is_empty()))
    }

    pub fn send_probes(&mut self, lan: &Lan, now: Instant) {
        if self.next_deadline(now).is_some_and(|due| due <= now) {
            self.last_round = Some(now);
            self.probes.record_round(&self.wanted.iter().map(|(gateway, _)| gateway.to_string()).collect());
            let frames = self.wanted.iter().map(|(gateway, link)| (link.as_str(), frame::probe as Frame, *gateway));
            if let Err(error) = lan.send(frames) {
                debug!(%error, "failed to send a gateway probe");
            }
        }
    }

    pub fn handle_reply(&mut self, address: IpAddr) {
        if !self.wanted.is_empty() {
            self.probes.record_reply(&address.to_string());
        }
    }

    pub fn unreachable(&self) -> Vec<String> {
        self.probes.unreachable()
    }
}
