//! Decides whether an agent may take over what another boot under its Node's name has left.
//! `gateway/FENCING.md` has the safety argument.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::gateway::parse_first_boot;
use holdfast_api::v1;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::Session;
use tracing::{debug, info};

use super::{Agent, Identity, Stream};

fn is_reboot(before: &Name, now: &Name) -> bool {
    before != now && parse_first_boot(before) == parse_first_boot(now)
}

impl Stream {
    pub(super) fn record_earlier_epochs(&mut self, extension: &v1::ReportExtension) {
        let listed = extension.earlier_epochs.iter().take(Session::HOLDS_MAX);
        let parsed = listed.filter_map(|(address, epoch)| Some((address.parse().ok()?, *epoch)));
        if self.earlier_epochs.is_empty() {
            self.earlier_epochs = parsed.collect();
        }
    }
}

impl Agent {
    /// Whether its machine had this very placement before. Every move changes the epoch, so no other
    /// Node has been assigned the IP since.
    pub fn had_placement(&self, address: IpAddr, epoch: u64) -> bool {
        let stream = self.stream.as_ref();
        epoch != 0
            && stream.is_some_and(|stream| stream.earlier_epochs.get(&address) == Some(&epoch))
    }

    /// Returns the stream's lease duration, or `None` while another machine or boot of this name
    /// may hold a lease. Another boot of the same machine is admitted, to prove that it has none.
    ///
    /// With `has_unconfirmed_set`, no IP is assigned until the witnesses have cleared all earlier
    /// leases. Then a session from a backup need not end first, which could wait for this very
    /// agent's answer as a witness.
    pub fn try_admit_stream(
        &mut self,
        node: &Name,
        identity: Identity,
        lease: Duration,
        is_fresh: bool,
        has_unconfirmed_set: bool,
        now: Instant,
    ) -> Option<Duration> {
        let is_free = !self.is_leased() || (has_unconfirmed_set && self.is_unconfirmed());
        let mut needs_reboot_proof = false;
        if !is_free
            && let Some(session) = &self.desired
            && session.boot != identity.boot
        {
            // Nothing that another machine reports can end this one's lease.
            if !is_reboot(&session.boot, &identity.boot) {
                debug!(%node, boot = %identity.boot, "refusing a stream: another machine has the session");
                return None;
            }
            // A boot that still reports has not ended, whatever a clone of its machine claims.
            if self.last_heartbeat.is_some_and(|at| now < at + lease / 3) {
                debug!(%node, boot = %identity.boot, "refusing a stream: the previous boot still reports");
                return None;
            }
            needs_reboot_proof = true;
        }

        // A stream that has waited for this replica to lead may be from an earlier boot. A running
        // agent opens another.
        if !is_fresh && (needs_reboot_proof || self.has_long_lease_before(&identity.boot)) {
            debug!(%node, boot = %identity.boot, "closing a stream that is too old to prove a reboot");
            return None;
        }

        // A longer lease needs an entry, for which a full disk may have no room.
        let lease = match &self.recorded {
            Some(session) if session.boot == identity.boot => {
                lease.min(Duration::from_millis(session.lease))
            }
            _ => lease,
        };

        debug!(%node, boot = %identity.boot, ?lease, needs_reboot_proof, "admitting a stream");
        self.stream = Some(Stream {
            identity,
            needs_reboot_proof,
            lease,
            has_new_assignments: true,
            ..Stream::default()
        });
        Some(lease)
    }

    fn has_long_lease_before(&self, boot: &Name) -> bool {
        self.long_lease.list_held().next().is_some() && is_reboot(self.long_lease.boot(), boot)
    }

    /// Lets the stream's boot succeed an earlier one of its machine, if the report shows that the
    /// kernel passes no IP. Returns false if the stream must end, because the session is not its own.
    pub fn try_end_earlier_boot(&mut self, node: &Name, report: &v1::NodeReport) -> bool {
        let Some(stream) = &mut self.stream else {
            return true;
        };

        // A boot ID is only a file, which may have been wiped while the kernel kept its timers.
        if !report.carried.is_empty() {
            return !stream.needs_reboot_proof;
        }

        let had_session = std::mem::take(&mut stream.needs_reboot_proof);
        let boot = stream.identity.boot.clone();
        let had_long_lease = self.has_long_lease_before(&boot);
        if had_long_lease {
            self.long_lease.follow_reboot(&boot);
        }

        if had_session || had_long_lease {
            info!(%node, had_session, had_long_lease, "a Node has rebooted, which has ended its leases");
        }
        true
    }
}
