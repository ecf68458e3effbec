//! Packets that leave the cluster from an address that the leader has not named: an Egress may select their Pod.

use std::time::Duration;

use super::both;
use crate::egress::plan::Plan;
use crate::netlink::nft::Field::Source;
use crate::netlink::nft::{Rule, SetKind, Table, TableId};

/// The chain that counts those that pass.
pub const PASSED: &str = "unknown-passed";
/// How long a source is held back from its first packet on. The kernel ends this, whatever becomes of agent and leader.
const HOLD: Duration = Duration::from_secs(15);

/// The sources that have had their hold. Emptying it gives one to the next Pod that gets such an address.
pub fn seen(id: TableId) -> Table {
    let mut table = Table::new(id);
    table.map("seen", SetKind::Dynamic, []);
    table
}

impl Plan<'_> {
    /// The chain `unknown-source`. `holds` narrows a rule to the packets that may be held back.
    pub(super) fn unknown_sources(&self, table: &mut Table, holds: fn(Rule) -> Rule) {
        let mut rules = Vec::new();
        if self.options.drops_unknown_pods {
            rules.push(Rule::any().goto("unknown"));
        } else if self.holds_unknown_pods() {
            table.map("seen", SetKind::Dynamic, []);
            table.map("on-hold", SetKind::Dynamic, []);
            let first = |rule| holds(rule).outside(Source, "seen").insert(Source, "seen", None);
            rules.extend(both(|rule| first(rule).insert(Source, "on-hold", Some(HOLD))));
            rules.extend(both(|rule| holds(rule).within(Source, "on-hold").goto("unknown")));
        }
        table.chain("unknown-source", None, rules.into_iter().chain([Rule::any().goto(PASSED)]));
        table.chain(PASSED, None, [Rule::any().counter()]);
    }
}
