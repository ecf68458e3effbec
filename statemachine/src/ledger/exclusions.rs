//! `PutExclusions`, and queries of the pools from which a Node is excluded
//! (`spec/23-witnesses-and-exclusions.md`).

use std::collections::{BTreeMap, BTreeSet};

use super::Ledger;
use super::nodes::check_node_name;
use super::rejections::check_at_most;
use crate::Name;
use crate::change::Event;
use crate::outcome::{Outcome, Rejection};
use crate::session::{ExclusionRow, PutExclusions};

/// The longest name of a Kubernetes object, in bytes.
const POOL_NAME_MAX: usize = 253;

/// Limits the size of the command, and so the work of its entry: R23.7.
fn check_bounds(put: &PutExclusions) -> Result<(), Rejection> {
    check_at_most("nodes", put.nodes.len(), PutExclusions::MAX, "Nodes")?;
    for (node, pools) in &put.nodes {
        check_node_name("node", node)?;
        check_at_most("pools", pools.len(), PutExclusions::POOLS_MAX, "pools")?;
        pools
            .iter()
            .try_for_each(|pool| check_at_most("pool", pool.len(), POOL_NAME_MAX, "bytes"))?;
    }
    Ok(())
}

impl Ledger {
    /// The ExternalIPPools for which each Node is not eligible, by the name of the Node. Neither
    /// need be declared (R23.5), and the rows are listed even while they do not count (R23.8).
    pub fn exclusions(&self) -> impl Iterator<Item = (&Name, &BTreeSet<Name>)> {
        self.tables()
            .exclusions()
            .iter()
            .map(|(node, row)| (node, &row.pools))
    }

    /// Replaces the exclusions of each listed Node. If one is listed twice, the last counts: R23.6.
    pub(super) fn put_exclusions(&mut self, put: &PutExclusions) -> Result<Outcome, Rejection> {
        check_bounds(put)?;
        for (node, pools) in put.nodes.iter().cloned().collect::<BTreeMap<_, _>>() {
            self.set_exclusions(node, pools);
        }
        Ok(Outcome::default())
    }

    fn set_exclusions(&mut self, node: Name, pools: BTreeSet<Name>) {
        if self
            .tables()
            .exclusions()
            .get(&node)
            .map_or(pools.is_empty(), |row| row.pools == pools)
        {
            return;
        }
        self.node_causes
            .insert(node.clone(), self.now.cause.clone());
        if pools.is_empty() {
            self.remove::<ExclusionRow>(&node);
        } else {
            self.put(
                node.clone(),
                ExclusionRow {
                    pools: pools.clone(),
                },
            );
        }
        self.emit(Event::Excluded { node, pools });
    }
}
