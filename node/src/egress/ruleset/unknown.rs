//! External traffic from Pod IPs that the leader has not sent yet. An Egress may select those Pods.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::both;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::Source;
use crate::netlink::nft::{Rule, SetKind, Table, TableId, Value};

/// The chain that counts the packets of unknown Pods that are let through.
pub const PASSED: &str = "unknown-passed";
/// The set of the sources that are being held back.
pub const ON_HOLD: &str = "on-hold";
/// How long a source is held back from its first packet on, unless the agent renews that.
pub const HOLD: Duration = Duration::from_secs(15);
/// A source that the leader never sends, such as a container on the host, is held back at most once in this time.
pub const SEEN: Duration = Duration::from_mins(10);

/// These sources as elements of the set `seen`. Removing one lets the next Pod with that IP be held back.
pub fn seen(id: TableId, sources: impl IntoIterator<Item = IpAddr>) -> Table {
    let mut table = Table::new(id);
    table.map("seen", SetKind::Dynamic, sources.into_iter().map(|source| (source, Value::None)));
    table
}

/// These sources as elements of both hold sets. Removing them lets the next packet begin a new hold.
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
