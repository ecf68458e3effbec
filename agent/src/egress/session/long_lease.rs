//! Requests the long lease for floating IPs, and applies it to those that the leader permits.

use std::collections::{BTreeSet, btree_set};
use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::gateway::LONG_RESTART_LEASE;
use holdfast_api::v1;

use super::Session;
use crate::egress::fence::LeaseDurations;

impl Session {
    /// The durations for a leader that grants restart leases of at most `restart_max`.
    pub(super) fn choose_durations(
        &self,
        regular: Duration,
        restart_max: Duration,
    ) -> LeaseDurations {
        let restart = self.options.restart_lease.min(restart_max);

        // An operator who has shortened restarts at the controller means floating IPs too.
        let is_long = self.options.has_long_restart_lease && restart == self.options.restart_lease;
        LeaseDurations {
            regular,
            restart,
            long_restart: if is_long { LONG_RESTART_LEASE } else { restart },
        }
    }

    /// The IPs whose mapping is safe without an agent. Until the data plane has written its own
    /// rules, those are the ones that the previous agent has chosen.
    fn list_requested(&self) -> impl Iterator<Item = IpAddr> {
        let guarded = self.plane_status.guarded_ips.as_ref();
        let requested = if self.options.has_long_lease {
            guarded.unwrap_or(&self.inherited_long_ips).iter()
        } else {
            btree_set::Iter::default()
        };
        requested.copied()
    }

    pub(super) fn build_extension(&self) -> v1::ReportExtension {
        let mut extension = v1::ReportExtension::default();
        extension.mappings.clone_from(&self.plane_status.mappings);
        extension.faults.clone_from(&self.plane_status.faults);
        extension.long_lease_ips = self.list_requested().map(|ip| ip.to_string()).collect();

        // The leader must record the longer timer before it acknowledges the shutdown.
        if self.stopping.is_some()
            && let Some(durations) = self.fence.lease_durations()
        {
            extension.has_long_restart_lease = durations.long_restart > durations.restart;
        }
        extension
    }

    pub(super) fn update_long_ips(&mut self) {
        // Until a stream's first grant, a timer may run of which its leader does not know.
        let may_add = self
            .stream
            .as_ref()
            .is_some_and(|stream| stream.has_granted);

        let long: BTreeSet<IpAddr> = self
            .list_requested()
            .filter(|address| self.permitted_long_ips.contains(address))
            .filter(|address| may_add || self.fence.long_ips().contains(address))
            .collect();
        self.fence.set_long_ips(long);
    }
}
