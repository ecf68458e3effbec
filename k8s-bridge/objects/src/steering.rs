//! An Egress's steering annotations: its destination CIDRs, how Pods are balanced over its IPs, and
//! their source ports.

use std::collections::BTreeSet;
use std::fmt;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

/// The maximum number of CIDRs in a message.
const LISTED_MAX: usize = 8;

/// The parsed steering annotations. The default is that of an Egress without annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Steering {
    /// `holdfast.dev/destinations`, without host bits. If it is empty, the Egress is for all
    /// destinations.
    pub destinations: BTreeSet<IpNet>,
    /// `holdfast.dev/excluded-destinations`, without host bits. They override `destinations` of any
    /// length.
    pub excluded: BTreeSet<IpNet>,
    /// `holdfast.dev/balance`.
    pub balance: Balance,
    /// Whether `holdfast.dev/source-ports` is `keep`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_ports: bool,
}

/// The rule by which a Pod gets one of an Egress's IPs of a family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Balance {
    /// The first that is assigned to a Node.
    #[default]
    First,
    /// The one with the fewest Pods, which the Pod then keeps.
    Spread,
    /// Like `Spread`, but among the IPs in the Pod's zone if there are any.
    Zone,
}

impl Steering {
    /// Whether the annotations change nothing.
    pub fn is_default(&self) -> bool {
        !self.is_scoped() && self.balance == Balance::First && !self.keeps_ports
    }

    /// Whether it names or excludes destinations.
    pub fn is_scoped(&self) -> bool {
        !self.destinations.is_empty() || !self.excluded.is_empty()
    }

    /// The destinations, which by default are `0.0.0.0/0` and `::/0`.
    pub fn prefixes(&self) -> impl Iterator<Item = IpNet> {
        let all = default_routes()
            .into_iter()
            .filter(|_| self.destinations.is_empty());
        self.destinations.iter().copied().chain(all)
    }

    /// The destinations in words: `10.0.0.0/8 except 10.1.0.0/16`.
    pub fn describe_destinations(&self) -> String {
        let named = if self.destinations.is_empty() {
            "all destinations".to_owned()
        } else {
            format_cidrs(&self.destinations)
        };
        if self.excluded.is_empty() {
            named
        } else {
            format!("{named} except {}", format_cidrs(&self.excluded))
        }
    }
}

/// `0.0.0.0/0` and `::/0`.
pub fn default_routes() -> [IpNet; 2] {
    [Ipv4Net::default().into(), Ipv6Net::default().into()]
}

fn format_cidrs(cidrs: &BTreeSet<IpNet>) -> String {
    let more = (cidrs.len() > LISTED_MAX).then(|| format!("and {} more", cidrs.len() - LISTED_MAX));
    cidrs
        .iter()
        .take(LISTED_MAX)
        .map(IpNet::to_string)
        .chain(more)
        .collect::<Vec<_>>()
        .join(", ")
}

impl fmt::Display for Balance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
