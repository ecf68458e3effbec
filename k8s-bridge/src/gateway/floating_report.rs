//! What the gateway knows of a floating IP beside its state.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::Name;

/// The Pod to which a floating IP's published state applies. A successor has the same name, and
/// may have the same Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloatingReport {
    /// The Pod's UID.
    pub pod_uid: Name,
    /// Its IP of the floating IP's family.
    pub pod_ip: Option<IpAddr>,
    /// Why the IP does not count as hosted, if that needs special treatment.
    pub cause: Option<ReportedCause>,
}

/// See [`FloatingReport::cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedCause {
    /// The Pod is older than this leader, which has no evidence yet, for it or against it.
    NoEvidence,
    /// The agent finds no interface with the Pod's IP.
    NoPodInterface,
}

impl FloatingReport {
    /// A report without a cause.
    pub fn new(pod_uid: Name, pod_ip: Option<IpAddr>) -> FloatingReport {
        FloatingReport {
            pod_uid,
            pod_ip,
            cause: None,
        }
    }
}

/// The reports, by floating IP.
pub type FloatingReports = BTreeMap<IpAddr, FloatingReport>;
