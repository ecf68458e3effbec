//! The faults that agents measure in the connections of an IP.

use holdfast_k8s_objects::reasons::ConditionReason;

/// Why new connections of an Egress fail, the worst first. [`ConditionReason`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum TrafficFault {
    NoRules,
    Dropped,
    Misdirected,
    PortsExhausted,
    AwaitingPorts,
    AgentMissing,
    Filtered,
    Unanswered,
}

impl TrafficFault {
    /// Every variant.
    pub const ALL: [TrafficFault; 8] = [
        Self::NoRules,
        Self::Dropped,
        Self::Misdirected,
        Self::PortsExhausted,
        Self::AwaitingPorts,
        Self::AgentMissing,
        Self::Filtered,
        Self::Unanswered,
    ];

    /// Whether the path is certainly broken. The others may be due to one Pod, a network policy or
    /// a server.
    pub fn is_outage(self) -> bool {
        self <= Self::Misdirected
    }

    /// The reason of the condition `TrafficPasses`.
    pub fn reason(self) -> ConditionReason {
        match self {
            Self::NoRules => ConditionReason::NO_RULES,
            Self::Dropped => ConditionReason::DROPPED,
            Self::Misdirected => ConditionReason::MISDIRECTED,
            Self::PortsExhausted => ConditionReason::PORTS_EXHAUSTED,
            Self::AwaitingPorts => ConditionReason::AWAITING_PORTS,
            Self::AgentMissing => ConditionReason::AGENT_MISSING,
            Self::Filtered => ConditionReason::FILTERED,
            Self::Unanswered => ConditionReason::UNANSWERED,
        }
    }
}
