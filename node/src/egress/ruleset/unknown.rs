//! External traffic from Pod IPs that the leader has not sent yet. An Egress may select those Pods.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::both;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::Source;
use crate::netlink::nft::{Rule, SetKind, Table, TableId, Value};

/// The chain that counts those that pass.
pub const PASSED: &str = "unknown-passed";
/// The set of the sources that are being held back.
pub const ON_HOLD: &str = "on-hold";
/// How long a source is held back from its first packet on, unless the agent renews that.
pub const HOLD: Duration = Duration::from_secs(15);
/// A source that is never named, such as a container of the Node's own, is held back at most once in this time.
pub const SEEN: Duration = Duration::from_mins(10);

/// The entries of some sources that have had their hold. Removing one gives a hold to the next Pod with that address.
pub fn seen(id: TableId, sources: impl IntoIterator<Item = IpAddr>) -> Table {
    let mut table = Table::new(id);
    table.map("seen", SetKind::Dynamic, sources.into_iter().map(|source| (source, Value::None)));
    table
}

/// The entries of some sources that are being held back. Removing them lets the next packet begin a new hold.
pub fn held(id: TableId, sources: &BTreeSet<IpAddr>) -> Table {
    let mut table = seen(id, sources.iter().copied());
    table.map(ON_HOLD, SetKind::Dynamic, sources.iter().map(|source| (*source, Value::None)));
    table
}

impl Plan<'_> {
    /// The chain `unknown-source`. `holds` narrows a rule to the packets that may be held back.
    pub(super) fn unknown_sources(&self, table: &mut Table, holds: fn(Rule) -> Rule) {
        table.map("seen", SetKind::Dynamic, []);
        let mut rules = Vec::new();
        if self.options.drops_unknown_pods {
            rules.push(Rule::any().goto("unknown"));
        } else if self.orders.awaits_pods {
            table.map(ON_HOLD, SetKind::Dynamic, []);
            let first = |rule| holds(rule).outside(Source, "seen").insert(Source, "seen", Some(SEEN));
            rules.extend(both(|rule| first(rule).insert(Source, ON_HOLD, Some(HOLD))));
            rules.extend(both(|rule| holds(rule).within(Source, ON_HOLD).goto("unknown")));
        }
        table.chain("unknown-source", None, rules.into_iter().chain([Rule::any().goto(PASSED)]));
        table.chain(PASSED, None, [Rule::any().counter()]);
    }
}
