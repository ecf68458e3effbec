//! External traffic from Pod IPs that the leader has not sent yet. An Egress may select those Pods.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::families::for_both_families;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::Source;
use crate::netlink::nft::{Rule, SetKind, Table, TableId, Value};

/// The chain that counts the packets of unknown Pods that are let through.
pub const PASSED: &str = "unknown-passed";
/// The set of the sources that are being held back.
pub const ON_HOLD: &str = "on-hold";
/// How long a source is held back from its first packet on, unless the agent renews that.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(15);
/// A source that the leader never sends, such as a container on the host, is held back at most once
/// in this time.
pub const SEEN_TIMEOUT: Duration = Duration::from_mins(10);

/// These sources as elements of the set `seen`. Removing one lets the next Pod with that IP be held
/// back.
pub fn build_seen_set(id: TableId, sources: impl IntoIterator<Item = IpAddr>) -> Table {
    let mut table = Table::new(id);
    table.add_map(
        "seen",
        SetKind::Dynamic,
        sources.into_iter().map(|source| (source, Value::None)),
    );
    table
}

/// These sources as elements of both hold sets. Removing them lets the next packet begin a new
/// hold.
pub fn build_hold_sets(id: TableId, sources: &BTreeSet<IpAddr>) -> Table {
    let mut table = build_seen_set(id, sources.iter().copied());
    table.add_map(
        ON_HOLD,
        SetKind::Dynamic,
        sources.iter().map(|source| (*source, Value::None)),
    );
    table
}

impl Plan<'_> {
    /// The chain `unknown-source`. `holds` narrows a rule to the packets that may be held back.
    pub(super) fn add_unknown_source_chain(&self, table: &mut Table, holds: fn(Rule) -> Rule) {
        table.add_map("seen", SetKind::Dynamic, []);
        let mut rules = Vec::new();
        if self.options.drops_unknown_pods {
            rules.push(Rule::any().goto("unknown"));
        } else if self.orders.awaits_pods {
            table.add_map(ON_HOLD, SetKind::Dynamic, []);
            let first = |rule| {
                holds(rule).not_in_set(Source, "seen").add_to_set(
                    Source,
                    "seen",
                    Some(SEEN_TIMEOUT),
                )
            };
            rules.extend(for_both_families(|rule| {
                first(rule).add_to_set(Source, ON_HOLD, Some(HOLD_TIMEOUT))
            }));
            rules.extend(for_both_families(|rule| {
                holds(rule).in_set(Source, ON_HOLD).goto("unknown")
            }));
        }
        table.add_chain(
            "unknown-source",
            None,
            rules.into_iter().chain([Rule::any().goto(PASSED)]),
        );
        table.add_chain(PASSED, None, [Rule::any().counter()]);
    }
}
