//! Why a Pod lacks a floating IP that works. Decisions use the variant, and only people the text.

use std::net::IpAddr;

use holdfast_gateway_core::HostingState;

/// Why a Pod lacks a floating IP that works.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the fields are named for what they are")]
pub enum FloatingCause {
    /// The Pod does not ask for one.
    #[error(
        "the Pod asks for no floating IP: it lacks the annotation holdfast.dev/floating-ip-pools, \
         or has hostNetwork"
    )]
    NotRequested,
    /// The mode has no floating IPs.
    #[error(
        "holdfast.dev/floating-ip-pools changes no traffic in mode antrea: it needs mode standalone"
    )]
    Unsupported,
    /// The Pod has no Node.
    #[error("the Pod is not scheduled")]
    NotScheduled,
    /// The Pod is being deleted.
    #[error("the Pod is being deleted, and has no floating IP")]
    Terminating,
    /// The ledger has given it none, for this reason.
    #[error("{0}")]
    NotGranted(String),
    /// No agent hosts any IP.
    #[error(
        "the Egress gateway is off, so the Pod's outbound traffic leaks, with the Node's IP as its \
         source: set the chart's agent.egressGateway=true"
    )]
    GatewayOff,
    /// The Pod has no sandbox.
    #[error("the Pod has no IP yet")]
    NoSandbox,
    /// The gateway knows nothing of this Pod, or of its present sandbox.
    #[error("floating IP {0} does not work: no agent has confirmed it")]
    Unconfirmed(IpAddr),
    /// The IP may have worked under the previous leader, and this one has no evidence yet.
    #[error("floating IP {address} is not confirmed: {}", state.explain(*address))]
    NoEvidence {
        address: IpAddr,
        state: HostingState,
    },
    /// The Pod has chosen a network that gives it no interface on its Node, or has just lost it.
    #[error("floating IP {address} does not work: {}", state.explain(*address))]
    NoPodInterface {
        address: IpAddr,
        state: HostingState,
    },
    /// Any other reason that the gateway gives.
    #[error("floating IP {address} does not work: {}", state.explain(*address))]
    NotHosted {
        address: IpAddr,
        state: HostingState,
    },
}

impl FloatingCause {
    /// Kubernetes explains the steps of a Pod's life itself, and a lack of evidence is no fault.
    pub(crate) fn needs_event(&self) -> bool {
        !matches!(
            self,
            Self::NotScheduled | Self::NoSandbox | Self::Terminating | Self::NoEvidence { .. }
        )
    }

    /// Whether nothing is known of the IP.
    pub fn is_lack_of_evidence(&self) -> bool {
        matches!(self, Self::NoEvidence { .. })
    }
}
