//! Gates commands that need a newer cluster version.

use std::sync::Arc;

use holdfast_statemachine::rules::{self, Rules};
use holdfast_statemachine::{Command, Outcome, Rejection};

/// The commands of a proposal that the current cluster version does not support yet: their
/// positions, ascending, and the rejection of each.
///
/// They are rejected before they enter the log, because a member whose build does not know them
/// could not read that entry.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct GatedCommands(Vec<(usize, Rejection)>);

impl GatedCommands {
    pub(crate) fn new(commands: &[Command], in_force: Rules) -> GatedCommands {
        let all = commands.iter().enumerate();
        let refused = all
            .filter_map(|(at, command)| Some((at, rules::gate(&command.action, in_force).err()?)));
        GatedCommands(refused.collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the proposal without the gated commands.
    pub(crate) fn remove_from(&self, mut commands: Arc<Vec<Command>>) -> Arc<Vec<Command>> {
        if !self.is_empty() {
            let is_gated = |at: usize| self.0.iter().any(|(gated, _)| *gated == at);
            let mut at = 0..;
            Arc::make_mut(&mut commands).retain(|_| !at.next().is_some_and(is_gated));
        }
        commands
    }

    /// Inserts the rejections among the other commands' outcomes, so that each outcome is at its
    /// command's position.
    pub(crate) fn insert_rejections_into(self, outcomes: &mut Vec<Result<Outcome, Rejection>>) {
        for (at, refused) in self.0 {
            outcomes.insert(at.min(outcomes.len()), Err(refused));
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::command::Undrain;
    use holdfast_statemachine::{Action, Source};

    use super::*;

    #[test]
    fn rejections_keep_their_position_among_the_outcomes() {
        let command = |node: &str| {
            let action = Action::Undrain(Undrain { node: node.into() });
            Command {
                source: Source::Api,
                only_in_term: None,
                action,
            }
        };
        let all = Arc::new(vec![command("a"), command("b"), command("c"), command("d")]);
        let refused = |what: &str| Rejection::NotYet {
            what: what.into(),
            needs: 2,
            in_force: 1,
        };
        let gated = GatedCommands(vec![(0, refused("a")), (2, refused("c"))]);
        assert_eq!(
            *gated.remove_from(all.clone()),
            [command("b"), command("d")]
        );
        let done = |revision| {
            Ok(Outcome {
                revision,
                ..Outcome::default()
            })
        };
        let mut outcomes = vec![done(7), done(8)];
        gated.insert_rejections_into(&mut outcomes);
        assert_eq!(
            outcomes,
            [Err(refused("a")), done(7), Err(refused("c")), done(8)]
        );
        assert_eq!(GatedCommands::default().remove_from(all.clone()), all);
    }
}
