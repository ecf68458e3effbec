//! The witness sets: `spec/23-witnesses-and-exclusions.md`.

use holdfast_statemachine::witness::{Witness, Witnesses};
use holdfast_statemachine::{Event, Outcome};

use super::outcome::malformed;
use super::{Model, Verdict};

/// Whether a member's name and IDs are within the limits: R23.3.
fn is_in_bounds(member: &Witness) -> bool {
    (1..=253).contains(&member.node.len())
        && [&member.node_uid, &member.machine, &member.boot]
            .iter()
            .all(|text| text.len() <= 512)
}

impl Model {
    /// Replaces the witness row, and emits the members of the current set: R23.1 to R23.3.
    pub(super) fn put_witnesses(&mut self, put: &Witnesses) -> Verdict {
        if put.sets.len() > 16
            || put
                .sets
                .iter()
                .any(|set| set.members.len() > 5 || !set.members.iter().all(is_in_bounds))
        {
            return Err(malformed("sets"));
        }
        if self.witnesses.replace(put.clone()).as_ref() != Some(put) {
            let current = put.sets.last().map_or_default(|set| set.members.clone());
            self.emit(Event::Witnesses {
                nodes: current.into_iter().map(|member| member.node).collect(),
            });
        }
        Ok(Outcome::default())
    }
}
