//! Arms a lease, and then sends the heartbeat that names it.

use std::collections::BTreeSet;
use std::io;

use holdfast_api::v1;

use super::{COMMIT_FAILURES_MAX, Output, Session};
use crate::egress::desired_state::key_by_address;
use crate::egress::fence::{Epochs, Leased};

/// The most digests of routes in a heartbeat, which must stay below 4 MiB.
const DIGESTS_MAX: usize = 16_000;

impl Session {
    pub(super) fn send_heartbeat(&mut self) {
        let Some(mut report) = self.build_report() else {
            return;
        };

        // The leader counts from the heartbeat's arrival, so the timer must start before that.
        self.failpoints.stop_if_set("arming");
        let armed = self.arm_leases();
        self.failpoints.stop_if_set("armed");

        if let Some((count, why)) = &self.commit_failures
            && *count >= COMMIT_FAILURES_MAX
        {
            why.clone_into(&mut report.trouble);
        }
        match armed {
            Ok(key) => report.lease = key.unwrap_or(0),
            Err(error) => {
                report.trouble = error.to_string();
                self.outputs.push(Output::Commit(None));
            }
        }

        let mut extension = self.build_extension();
        if let Some(stream) = &mut self.stream {
            if !stream.has_granted {
                extension.earlier_epochs = self.earlier_epochs.iter().cloned().collect();
            }

            let status = &self.plane_status;
            if stream.reported_sandboxes.as_ref() != Some(&status.sandboxes) {
                stream.reported_sandboxes = Some(status.sandboxes.clone());
                extension.sandboxes = Some(status.sandboxes.clone());
            }
            if stream.reported_questions != status.questions {
                stream.reported_questions = status.questions;
                stream.unanswered = Some(status.questions);
            }
        }

        // A router would drop the egress IPs' routes, so only the floating IPs ask to stay.
        if self.has_no_restart_helper
            && let Some(millis) = &mut report.last_lease_ms
        {
            extension.floating_restart_lease_ms = std::mem::take(millis);
        }
        self.outputs
            .push(Output::Heartbeat(Box::new(report), extension));
    }

    /// Returns the key of the regular lease.
    fn arm_leases(&mut self) -> io::Result<Option<u32>> {
        if self.stopping.is_some() && self.restart_lease.is_none() {
            self.restart_lease = self.fence.arm_lease(true)?;
        }
        self.fence.arm_lease(false)
    }

    fn build_report(&mut self) -> Option<v1::NodeReport> {
        let stream = self.stream.as_mut()?;
        let plane_status = &self.plane_status;
        let hand_overs = self.outbox.take_unsent();
        let mut report = v1::NodeReport {
            hand_overs,
            obeyed: stream.last_enforced,
            ..plane_status.report.clone()
        };

        // The leader takes a missing IP for released, so the report has all that the fence allows,
        // and all whose rules a new assignment would revive.
        let lapsed = self.lapsed_ips.iter();
        let mut held: Epochs = lapsed.map(|(ip, (epoch, _))| (*ip, *epoch)).collect();
        held.extend(self.fence.allowed_ips());

        let known: BTreeSet<_> = key_by_address(&report.carried, |hosted| &hosted.address)
            .map(|(address, _)| address)
            .collect();
        held.retain(|address, _| !known.contains(address));
        for (address, epoch) in held {
            report.carried.push(v1::CarriedAddress {
                address: address.to_string(),
                epoch,
                ..Default::default()
            });
        }

        // A lease from before this stream shows that no other Node has been assigned the IP.
        let leased_earlier = if stream.has_granted {
            Leased::NONE
        } else {
            self.fence.read_leased()
        };
        for hosted in &mut report.carried {
            let address = hosted.address.parse().ok();
            let allowed = address.filter(|address| self.fence.allowed_ips().contains_key(address));
            hosted.is_leased = allowed.is_some_and(|address| leased_earlier.covers(address));
            hosted.is_released = allowed.is_none() && self.fence.is_committed();
        }

        let last = self
            .stopping
            .zip(self.fence.lease_durations())
            .map(|((_, last), lengths)| last.min(lengths.restart));
        report.last_lease_ms = last.map(|last| u64::try_from(last.as_millis()).unwrap_or(u64::MAX));
        report.applied = if plane_status.applied.stream == stream.received.stream {
            plane_status.applied.number
        } else {
            0
        };
        if let Some(health) = &mut report.health {
            health.reached = self.probes.reachable();
            health.unreached = self.probes.unreachable();
        }

        let mut witness = v1::WitnessReport {
            is_candidate: self.options.uses_witnesses(),
            vouches: self.witness.vouches(),
            generation: self.witness.generation(),
            sets: Vec::new(),
            received: stream.received.number,
        };
        if let Some(routes) = stream.unreported_routes.take() {
            witness.sets = self.witness.sets().to_vec();
            report.routes = routes;
            report.route_digests = self
                .route_digests
                .as_ref()
                .filter(|digests| digests.by_address.len() <= DIGESTS_MAX)
                .cloned();
            report.topology_digests = self.topology.digests();
        }

        // Without a digest, the leader knows that this agent ignores floating IPs.
        let floating_digest = if self.options.forwards() {
            Some(self.floating_digest)
        } else {
            None
        };
        Some(v1::NodeReport {
            witness: Some(witness),
            // COMPAT(0.7.0): that leader keeps the IPs of VLANs from an agent without it.
            supports_vlans: true,
            floating_digest,
            ..report
        })
    }
}
