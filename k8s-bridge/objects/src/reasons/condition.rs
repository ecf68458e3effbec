//! Condition types and reasons.

use std::fmt;

use holdfast_statemachine::{Rejection, Waiting};
use serde::Serialize;

/// The type of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub enum ConditionType {
    /// Whether the ranges in a pool's spec are in effect, or whether the gateway hosts all IPs of
    /// an Egress.
    Ready,
    /// Whether a pool has no free address.
    Exhausted,
    /// Whether an Egress has all its addresses.
    IPAllocated,
    /// Whether each address of an Egress has a Node.
    IPAssigned,
    /// Present only while the allocated IPs cannot be written to an Egress's spec.
    SpecWritten,
    /// Present only while an older Egress takes precedence for some of the selected Pods.
    AppliedToAll,
    /// Whether a StatefulSet's current spec and annotations are valid.
    Accepted,
    /// Whether each replica of a StatefulSet has its addresses.
    Granted,
    /// Present only on an Egress with destinations or a balance: whether these are in effect.
    Steered,
    /// Whether the floating IPs of a StatefulSet's Pods work.
    Hosted,
    /// Whether Holdfast supports every field that a BGPPolicy sets.
    Supported,
    /// Whether every peer of a BGPPolicy has a password.
    Authenticated,
    /// Present only while the agents find that new connections of an Egress fail.
    TrafficPasses,
    /// Present only while another BGP daemon keeps a speaker from its session.
    SessionsAllowed,
    /// Present only while two running Pods use one IP of an IPPool.
    AddressesUnique,
    /// Whether an IPAMClaim has its IPs.
    IPsAllocated,
}

impl fmt::Display for ConditionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The reason of a condition: a machine-readable CamelCase word.
///
/// It is one of the constants here, or a reason code of the ledger. There is no other constructor,
/// so a test can check that all reasons are documented.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ConditionReason(&'static str);

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        impl ConditionReason {
            $($(#[$doc])* pub const $name: ConditionReason = ConditionReason($text);)*
            /// Every reason that is not a reason code of the ledger.
            pub const OWN: &[ConditionReason] = &[$(ConditionReason::$name),*];
        }
    };
}

reasons! {
    /// An Egress has all its addresses.
    ALLOCATED = "Allocated";
    /// An Egress lacks an address.
    ALLOCATION_ERROR = "AllocationError";
    /// Each address of an Egress has a Node.
    ASSIGNED = "Assigned";
    /// An address of an Egress has no Node.
    ASSIGNMENT_ERROR = "AssignmentError";
    /// A pool has free addresses.
    FREE = "Free";
    /// Each replica of a StatefulSet has its addresses.
    GRANTED = "Granted";
    /// The current spec is in effect.
    IN_FORCE = "InForce";
    /// A field or an annotation is invalid. The ledger uses the same reason code.
    MALFORMED = "Malformed";
    /// The ledger has never accepted a StatefulSet.
    NOT_ACCEPTED = "NotAccepted";
    /// The controller runs without the Egress gateway.
    NO_GATEWAY = "NoGateway";
    /// A pool has no free address.
    NONE_FREE = "NoneFree";
    /// Some of a StatefulSet's IPs are missing from the IPPool status that Antrea's agents read.
    NOT_LISTED = "NotListed";
    /// An older Egress selects some of the same Pods.
    OLDER_EGRESS = "OlderEgress";
    /// A StatefulSet no longer needs its IPs.
    RELEASING = "Releasing";
    /// An object is too large for a Raft log entry.
    TOO_LARGE = "TooLarge";
    /// The API server rejects an update.
    WRITE_FAILED = "WriteFailed";
    /// A BGPPolicy has no peers, or does not advertise egress IPs.
    NOTHING_ADVERTISED = "NothingAdvertised";
    /// An older BGPPolicy selects some of the same Nodes.
    OLDER_POLICY = "OlderPolicy";
    /// A BGPPolicy sets only fields that Holdfast supports.
    SUPPORTED = "Supported";
    /// A BGPPolicy sets fields that Holdfast ignores.
    UNSUPPORTED_FIELDS = "UnsupportedFields";
    /// Every BGP peer has a password.
    PASSWORDS_SET = "PasswordsSet";
    /// A BGP peer has no password.
    NO_PASSWORD = "NoPassword";
    /// The Secret of BGP passwords cannot be read.
    SECRET_UNREADABLE = "SecretUnreadable";
    /// A Node's own BGP daemon peers with a router of a BGPPolicy.
    OTHER_DAEMON = "OtherDaemon";
    /// A Node with selected Pods cannot write its nftables rules.
    NO_RULES = "NoRules";
    /// Connections stop on the Egress Node, or between the Nodes.
    DROPPED = "Dropped";
    /// Replies arrive at a Node that does not host the IP.
    MISDIRECTED = "Misdirected";
    /// An egress IP has no source port left for a server.
    PORTS_EXHAUSTED = "PortsExhausted";
    /// After a failover, some Pods have no UDP source ports yet.
    AWAITING_PORTS = "AwaitingPorts";
    /// A ready Node has selected Pods, and no agent.
    AGENT_MISSING = "AgentMissing";
    /// A Pod lies outside all exempt ranges.
    UNKNOWN_POD_RANGE = "UnknownPodRange";
    /// Every floating IP works.
    HOSTED = "Hosted";
    /// A floating IP does not work.
    NOT_HOSTED = "NotHosted";
    /// A floating IP overrides the Egress.
    FLOATING_IP = "FloatingIP";
    /// Connections stop on their Pod's Node, or a few on the Egress Node.
    FILTERED = "Filtered";
    /// Connections leave, and get no answer.
    UNANSWERED = "Unanswered";
    /// Two running Pods use one IP.
    DUPLICATE_ADDRESS = "DuplicateAddress";
    /// An IPAMClaim has its IPs.
    SUCCESSFUL_ALLOCATION = "SuccessfulAllocation";
    /// No IP is free for an IPAMClaim.
    SUBNET_EXHAUSTED = "SubnetExhausted";
    /// An IPAMClaim cannot have an IP of its `status.ips`.
    IP_ADDRESS_CONFLICT = "IPAddressConflict";
    /// An IPAMClaim has no IPs for another reason.
    INTERNAL_ERROR = "InternalError";
}

impl From<&Waiting> for ConditionReason {
    fn from(waiting: &Waiting) -> ConditionReason {
        ConditionReason(waiting.code())
    }
}

impl From<&Rejection> for ConditionReason {
    fn from(rejection: &Rejection) -> ConditionReason {
        ConditionReason(rejection.code())
    }
}

impl fmt::Display for ConditionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
