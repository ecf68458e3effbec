//! Applies what the gateway has published of a floating IP to one Pod. Pure.

use std::net::IpAddr;

use holdfast_gateway_core::{HostingState, IpStatus, OwnerStatuses, TrafficFault};
use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Pod;
use holdfast_k8s_translate::floating;

use crate::events::floating::FloatingIpState;
use crate::events::floating_cause::FloatingCause;

/// A Pod, and what is published under its name.
pub(super) struct Hosting<'a> {
    pub(super) live: &'a Live,
    pub(super) pod: &'a Pod,
    /// `None` if the gateway is off.
    pub(super) published: Option<&'a OwnerStatuses>,
    pub(super) should_run: bool,
}

impl Hosting<'_> {
    pub(super) fn compute_state(&self, address: IpAddr) -> FloatingIpState {
        let pod_ips = floating::locate_pod(self.pod).pod_ips;
        let has_family = pod_ips.iter().any(|ip| ip.is_ipv4() == address.is_ipv4());

        // A server that does not answer the Pod is no fault of its floating IP, so only filters
        // count.
        let status = self.published.and_then(|all| all.get(&address));
        let faults = status.into_iter().flat_map(|status| &status.faults);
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

        let unconfirmed = Err(FloatingCause::Unconfirmed(address));
        let Some(IpStatus {
            state,
            pod: Some(pod),
            ..
        }) = published.get(&address)
        else {
            return unconfirmed;
        };
        if pod.uid != self.live.uid {
            return unconfirmed;
        }
        if state.host().is_some() && !self.pod.has_sandbox() {
            return Err(FloatingCause::NoSandbox);
        }

        let is_of_sandbox = pod.ip.is_some_and(|ip| pod_ips.contains(&ip));
        let state = match state {
            HostingState::Hosted(host) if host == node && is_of_sandbox => return Ok(()),
            HostingState::Hosted(_) | HostingState::Unplaced => return unconfirmed,
            state => state.clone(),
        };

        // A closed gate shows that no earlier leader has had proof either.
        let progress = self.live.read_pod_progress().unwrap_or_default();
        let may_have_worked = is_of_sandbox && (progress.is_gate_open || !progress.has_gate);
        if pod.lacks_evidence && may_have_worked {
            Err(FloatingCause::NoEvidence { address, state })
        } else if pod.lacks_interface {
            Err(FloatingCause::NoPodInterface { address, state })
        } else {
            Err(FloatingCause::NotHosted { address, state })
        }
    }
}
