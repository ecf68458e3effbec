//! Messages between agents: vouches for a lease while there is no leader, and probes of the tunnel.

use std::time::{Duration, Instant};

use holdfast_api::v1::PeerMessage;
use holdfast_api::v1::peer_message::Kind;
use rand::RngExt;
use tracing::debug;

use super::{Output, Session};

impl Session {
    /// Arms a lease, and then asks the witnesses.
    pub(super) fn renew_without_leader(&mut self, lease: Duration, now: Instant) {
        // An expired lease cannot be extended, and a longer one need not be.
        let is_running_out = self
            .fence
            .lease_end()
            .is_some_and(|end| now < end && end < now + lease);
        if !is_running_out || self.is_idle() {
            return;
        }

        // Each vouch delays failovers, so a Node without IPs asks for none.
        let needs_vouches = self.options.uses_witnesses() && !self.fence.allowed_ips().is_empty();
        if !needs_vouches && !self.options.keeps_without_quorum {
            return;
        }

        // The leader counts from each vouch, so the timer must start before that.
        let Ok(Some(key)) = self.fence.arm_lease(false) else {
            debug!("cannot arm a lease to renew without a leader");
            return;
        };
        if self.options.keeps_without_quorum {
            debug!(key, "extending the lease without a leader or witnesses");
            return self.extend_lease(key);
        }

        for (witness, request) in self
            .witness
            .request_vouches(key, lease, self.random.random())
        {
            self.send_to_peer(witness, request, now);
        }
    }

    fn extend_lease(&mut self, key: u32) {
        match self.fence.extend_lease(key) {
            Ok(true) => self.outputs.push(Output::Extended),
            Ok(false) => {}
            Err(error) => debug!(key, %error, "failed to extend the lease"),
        }
    }

    pub(super) fn probe_peers(&mut self) {
        self.probes.record_round(&self.plane_status.peers);
        let probe = self.unsigned_message(Kind::Probe);
        self.outputs.extend(
            self.plane_status
                .peers
                .iter()
                .map(|peer| Output::Peer(peer.clone(), probe.clone())),
        );
    }

    pub(super) fn handle_peer_message(&mut self, message: &PeerMessage, now: Instant) {
        match message.kind() {
            Kind::Probe => self.outputs.push(Output::Peer(
                message.node.clone(),
                self.unsigned_message(Kind::Echo),
            )),
            Kind::Echo => self.probes.record_reply(&message.node),
            Kind::Ask => {
                if let Some(vouch) = self.witness.handle_vouch_request(message, now) {
                    self.send_to_peer(message.node.clone(), vouch, now);
                }
            }
            Kind::Vouch => {
                if let Some(key) = self.witness.handle_vouch(message) {
                    self.extend_lease(key);
                }
            }
            Kind::Unspecified => {}
        }
    }

    fn send_to_peer(&mut self, node: String, message: PeerMessage, now: Instant) {
        if node == self.witness.node() {
            self.handle_peer_message(&message, now);
        } else {
            self.outputs.push(Output::Peer(node, message));
        }
    }

    fn unsigned_message(&self, kind: Kind) -> PeerMessage {
        PeerMessage {
            kind: kind.into(),
            node: self.witness.node().to_owned(),
            ..PeerMessage::default()
        }
    }
}
