//! Probes the pools' gateways with ARP or neighbour solicitations.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_announce::{Frame, Lan, frame};
use tracing::debug;

use super::probes::Probes;

/// The timeout of a probe, and the interval while every gateway has answered or is known to be unreachable.
const RETRY: Duration = Duration::from_millis(300);
const PERIOD: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Gateways {
    /// The gateways to probe, each with its interface.
    wanted: BTreeSet<(IpAddr, String)>,
    probes: Probes,
    last_round: Option<Instant>,
}

impl Gateways {
    pub fn set(&mut self, wanted: BTreeSet<(IpAddr, String)>) {
        if self.wanted != wanted {
            (self.wanted, self.last_round) = (wanted, None);
        }
    }

    pub fn due(&self, now: Instant) -> Option<Instant> {
        let pause = if self.probes.is_in_doubt() { RETRY } else { PERIOD };
        self.last_round.map_or(Some(now), |last| Some(last + pause).filter(|_| !self.wanted.is_empty()))
    }

    pub fn probe(&mut self, lan: &Lan, now: Instant) {
        if self.due(now).is_some_and(|due| due <= now) {
            self.last_round = Some(now);
            self.probes.note_round(&self.wanted.iter().map(|(gateway, _)| gateway.to_string()).collect());
            let frames = self.wanted.iter().map(|(gateway, link)| (link.as_str(), frame::probe as Frame, *gateway));
            if let Err(error) = lan.send(frames) {
                debug!(%error, "failed to send a gateway probe");
            }
        }
    }

    pub fn hear(&mut self, address: IpAddr) {
        if !self.wanted.is_empty() {
            self.probes.note_echo(&address.to_string());
        }
    }

    pub fn silent(&self) -> Vec<String> {
        self.probes.unreached()
    }
}
