//! The pools from which Nodes are excluded: `spec/23-witnesses-and-exclusions.md`.

use std::collections::BTreeSet;

use holdfast_statemachine::session::{ExclusionRow, Liveness, PutExclusions};
use holdfast_statemachine::{Event, Name, Outcome, PoolId};

use super::outcome::malformed;
use super::{Model, Verdict};

/// Whether a Node's exclusions are within the limits: R23.7.
fn is_in_bounds((node, pools): &(Name, BTreeSet<Name>)) -> bool {
    (1..=253).contains(&node.len())
        && pools.len() <= 64
        && pools.iter().all(|pool| pool.len() <= 253)
}

impl Model {
    /// Replaces the excluded pools of each listed Node, in name order: R23.5 to R23.7, R11.23.
    pub(super) fn put_exclusions(&mut self, put: &PutExclusions) -> Verdict {
        if put.nodes.len() > 32 || !put.nodes.iter().all(is_in_bounds) {
            return Err(malformed("nodes"));
        }
        for node in put
            .nodes
            .iter()
            .map(|(node, _)| node.clone())
            .collect::<BTreeSet<Name>>()
        {
            let pools = put
                .nodes
                .iter()
                .rfind(|(of, _)| *of == node)
                .expect("it is named")
                .1
                .clone();
            let old = self
                .exclusions
                .remove(&node)
                .map_or_default(|row| row.pools);
            if !pools.is_empty() {
                self.exclusions.insert(
                    node.clone(),
                    ExclusionRow {
                        pools: pools.clone(),
                    },
                );
            }
            if old != pools {
                self.node_causes.insert(
                    node.clone(),
                    self.cause.clone().expect("a command has a cause"),
                );
                self.emit(Event::Excluded { node, pools });
            }
        }
        Ok(Outcome::default())
    }

    /// Exclusions apply only while sessions decide which Nodes are live: R23.8.
    pub(super) fn is_excluded(&self, node: &Name, pool: &PoolId) -> bool {
        self.liveness.unwrap_or_default() != Liveness::Kubelet
            && self
                .exclusions
                .get(node)
                .is_some_and(|row| row.pools.contains(&pool.name))
    }
}
