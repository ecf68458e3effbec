//! `PutWitnesses`, and queries of the witness sets (`spec/23-witnesses-and-exclusions.md`).

use super::Ledger;
use super::agents::TEXT_MAX;
use super::nodes::check_node_name;
use super::rejections::check_at_most;
use crate::change::Event;
use crate::outcome::{Outcome, Rejection};
use crate::witness::{WitnessSet, Witnesses};

/// Limits the sets, their members and the IDs, which are all stored in one row: R23.3.
fn check_bounds(put: &Witnesses) -> Result<(), Rejection> {
    check_at_most("sets", put.sets.len(), Witnesses::SETS_MAX, "sets")?;
    for set in &put.sets {
        check_at_most(
            "members",
            set.members.len(),
            WitnessSet::MEMBERS_MAX,
            "members",
        )?;
        for member in &set.members {
            check_node_name("node", &member.node)?;
            for (field, text) in [
                ("nodeUID", &member.node_uid),
                ("machine", &member.machine),
                ("boot", &member.boot),
            ] {
                check_at_most(field, text.len(), TEXT_MAX, "bytes")?;
            }
        }
    }
    Ok(())
}

impl Ledger {
    /// The witness sets, if any were ever recorded.
    pub fn witnesses(&self) -> Option<&Witnesses> {
        self.tables().all_witnesses().get(&())
    }

    /// Replaces all witness sets. An unchanged row emits no event: R23.2.
    pub(super) fn put_witnesses(&mut self, put: &Witnesses) -> Result<Outcome, Rejection> {
        check_bounds(put)?;
        if self.witnesses() != Some(put) {
            let members = put.sets.last().into_iter().flat_map(|set| &set.members);
            self.emit(Event::Witnesses {
                nodes: members.map(|member| member.node.clone()).collect(),
            });
            self.put((), put.clone());
        }
        Ok(Outcome::default())
    }
}
