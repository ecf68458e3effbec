//! Applies what the gateway has published of a floating IP to one Pod. Pure.

use std::net::IpAddr;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Pod;
use holdfast_k8s_status::{Realised, TrafficFault};
use holdfast_k8s_translate::floating;

use crate::events::floating::FloatingIpState;
use crate::events::floating_cause::FloatingCause;
use crate::gateway::{OwnerState, ReportedCause};

/// A Pod, and what is published under its name.
pub(super) struct Hosting<'a> {
    pub(super) live: &'a Live,
    pub(super) pod: &'a Pod,
    /// `None` if the gateway is off.
    pub(super) published: Option<&'a OwnerState>,
    pub(super) should_run: bool,
}

impl Hosting<'_> {
    pub(super) fn compute_state(&self, address: IpAddr) -> FloatingIpState {
        let pod_ips = floating::locate_pod(self.pod).pod_ips;
        let has_family = pod_ips.iter().any(|ip| ip.is_ipv4() == address.is_ipv4());

        // A server that does not answer the Pod is no fault of its floating IP, so only filters
        // count.
        let realised = self.published.and_then(|all| all.realised.get(&address));
        let faults = realised.into_iter().flat_map(|realised| &realised.faults);
        let filters = faults.filter(|(kind, _)| *kind == TrafficFault::Filtered);

        FloatingIpState::new(
            self.check_hosting(address, &pod_ips).err(),
            self.should_run && has_family,
            filters.map(|(_, message)| message.clone()).collect(),
        )
    }

    /// The gateway decides what is proof. This only checks that it is about this Pod and sandbox.
    fn check_hosting(&self, address: IpAddr, pod_ips: &[IpAddr]) -> Result<(), FloatingCause> {
        let published = self.published.ok_or(FloatingCause::GatewayOff)?;
        let node = self.pod.spec.node_name.as_ref();
        let node = node.ok_or(FloatingCause::NotScheduled)?;

        let report = published.floating.get(&address);
        let report = report.filter(|report| report.pod_uid == self.live.uid);
        let Some((report, realised)) = report.zip(published.realised.get(&address)) else {
            return Err(FloatingCause::Unconfirmed(address));
        };
        let is_of_sandbox = report.pod_ip.is_some_and(|ip| pod_ips.contains(&ip));

        let why = match &realised.state {
            Realised::On(_) | Realised::Impaired(..) if !self.pod.has_sandbox() => {
                return Err(FloatingCause::NoSandbox);
            }
            Realised::On(host) if host == node && is_of_sandbox => return Ok(()),
            Realised::On(_) | Realised::Unplaced => {
                return Err(FloatingCause::Unconfirmed(address));
            }
            Realised::Pending(why) | Realised::Blocked(why) | Realised::Impaired(_, why) => {
                why.clone()
            }
        };

        // A gate is the record of whether an earlier leader has had proof for this Pod.
        let gate = self
            .live
            .read_pod_progress()
            .filter(|progress| progress.has_gate);
        match (report.cause, gate) {
            (Some(ReportedCause::NoEvidence), Some(gate)) if is_of_sandbox && gate.is_gate_open => {
                Ok(())
            }
            (Some(ReportedCause::NoEvidence), None) if is_of_sandbox => {
                Err(FloatingCause::NoEvidence(address, why))
            }
            (Some(ReportedCause::NoPodInterface), _) => {
                Err(FloatingCause::NoPodInterface(address, why))
            }
            _ => Err(FloatingCause::NotHosted(address, why)),
        }
    }
}
