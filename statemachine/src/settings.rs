//! Cluster-wide settings that an operator can change (R13.1).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Millis, Rules};

/// How egress IPs are placed on Nodes: `spec/11-placement.md`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Policy {
    /// A placement stays while it is possible. An address without a Node goes where the ring says.
    #[default]
    Sticky,
    /// As `Sticky`, but an address without a Node goes to the eligible Node with the fewest
    /// addresses.
    Spread,
    /// All placements are recomputed from nothing, as Antrea does.
    ConsistentHash,
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Policy::Sticky => "sticky",
            Policy::Spread => "spread",
            Policy::ConsistentHash => "consistent-hash",
        })
    }
}

/// Which of a pool's free addresses an owner gets: R28.1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AllocationOrder {
    /// The lowest ones.
    #[default]
    Lowest,
    /// Those that it had, or else those that nobody had in the last seven days.
    ReuseLast,
}

impl AllocationOrder {
    /// Every order.
    pub const ALL: &[AllocationOrder] = &[AllocationOrder::Lowest, AllocationOrder::ReuseLast];

    /// The name in flags and annotations.
    pub fn name(self) -> &'static str {
        match self {
            AllocationOrder::Lowest => "lowest",
            AllocationOrder::ReuseLast => "reuse-last",
        }
    }

    /// The order with this name. The error lists the names.
    pub fn parse(text: &str) -> Result<AllocationOrder, String> {
        let all = || AllocationOrder::ALL.iter().copied();
        all().find(|order| order.name() == text).ok_or_else(|| {
            all()
                .map(AllocationOrder::name)
                .collect::<Vec<_>>()
                .join(" or ")
        })
    }
}

impl fmt::Display for AllocationOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The cluster-wide settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// How egress IPs are placed.
    pub policy: Policy,
    /// How many egress IPs a Node without a capacity of its own may host; 0..=255.
    pub default_capacity: u32,
    /// The maximum number of changes in the history.
    pub history_rows: u64,
    /// How old a change in the history may be, in milliseconds.
    pub history_age: Millis,
    /// The maximum replicas of one StatefulSet; 1..=100,000.
    pub max_replicas: u32,
    /// The percentage of a pool's Nodes that must be not ready for placements to stay on them;
    /// 1..=100.
    pub unready_share: u32,
    /// The budget of an entry (R18.1); 1..=65,536.
    pub entry_changes: u32,
    /// The cluster version is not raised above this, unless it is 0.
    pub rules_hold: Rules,
    /// How long at most an address is kept because a lost Pod may run with it, in milliseconds; up
    /// to a year (R19.6).
    pub lost_pod_age: Millis,
}

impl Settings {
    /// The default settings. A Node can host 255 egress IPs, and Kubernetes also stops evicting
    /// Pods at 55 %. A Node can be partitioned over a long weekend before anyone notices, so lost
    /// Pods count for a week.
    pub const DEFAULT: Settings = Settings {
        policy: Policy::Sticky,
        default_capacity: 255,
        history_rows: 1_000_000,
        history_age: 90 * 24 * 60 * 60 * 1000,
        max_replicas: 10_000,
        unready_share: 55,
        entry_changes: 200,
        rules_hold: 0,
        lost_pod_age: 7 * 24 * 60 * 60 * 1000,
    };
}

impl Default for Settings {
    /// [`Settings::DEFAULT`].
    fn default() -> Settings {
        Settings::DEFAULT
    }
}
