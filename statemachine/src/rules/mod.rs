//! The cluster version (`rules` in code), which keeps replicas of different builds deterministic
//! (R13.7 to R13.10).
//!
//! Every rule, command and row layout belongs to the version that introduced it. The active version
//! is replicated state ([`Clock::rules`](crate::row::Clock::rules)). All replicas follow it, even
//! those that support a higher one.
//!
//! - A changed rule is a branch at the place where it applies. The condition is a function of this
//!   module, named after the change. It moves to `replay` once [`FLOOR`] has reached its version.
//! - A command declares its version in [`Action::rules`], and is rejected below it.
//! - A row layout declares its version in `layouts`, and any other format in
//!   [`codec::Kind::versions`](crate::codec::Kind::versions).
//!
//! `raft/FORMATS.md` describes how to add a version, and `docs/operations/upgrade.md` how a cluster
//! moves to it.

mod replay;

pub(crate) use self::replay::*;
pub use self::replay::{empty_entry_takes_any_time, notes_time_in_doubt};
pub use crate::Rules;
use crate::address_user::UserKind;
use crate::adopt::Adopt;
use crate::entry::{Action, Command};
use crate::outcome::Rejection;
use crate::set_aside::SetAsideReason;

/// The highest cluster version that this build supports.
pub const NEWEST: Rules = if cfg!(feature = "next-rules") { 8 } else { 7 };

/// The lowest cluster version under which this build serves. It applies the entries of a stored log
/// under earlier ones, and its leader then raises the version.
pub const FLOOR: Rules = 6;

/// From cluster version 7 on, an Attach waits for a lost Pod as it does for an attachment: R19.4.
pub fn waits_for_lost_pods(in_force: Rules) -> bool {
    in_force >= 7
}

/// From cluster version 7 on, a freed floating IP stays in its Namespace for a while: R29.22.
pub(crate) fn quarantines_floating_ips(in_force: Rules) -> bool {
    in_force >= 7
}

/// From cluster version 7 on, `reuse-last` also avoids the addresses that other owners than static
/// ones have freed: R28.11.
pub(crate) fn remembers_all_uses(in_force: Rules) -> bool {
    in_force >= 7
}

/// From cluster version 7 on, a waiting pool has the ranges that its spec adds, and yields those
/// that it has left: R3.39 to R3.41.
pub(crate) fn grows_waiting_pools(in_force: Rules) -> bool {
    in_force >= 7
}

/// From cluster version 7 on, the history says where each floating IP was: R29.25.
pub(crate) fn records_floating_placements(in_force: Rules) -> bool {
    in_force >= 7
}

/// From cluster version 7 on, a restored ledger's IPPools wait for the agents: R16.42.
pub(crate) fn waits_for_agents(in_force: Rules) -> bool {
    in_force >= 7
}

/// With cluster version 8, a named owner's address comes from the last of the pools that it names,
/// instead of the first.
#[cfg(feature = "next-rules")]
pub fn last_pool_first(in_force: Rules) -> bool {
    in_force >= 8
}

/// Rejects a command that needs a cluster version above the active one.
pub fn gate(action: &Action, in_force: Rules) -> Result<(), Rejection> {
    let needs = action.rules();
    if needs <= in_force {
        return Ok(());
    }
    let what = match action {
        Action::PutPool { options, .. } if !options.is_default() => "PutPool with options",
        Action::PutPool { exclude, .. } if !exclude.is_empty() => "PutPool with exclusions",
        Action::PutNode { addresses, .. } if !addresses.is_empty() => "PutNode with addresses",
        Action::PutEgress { is_zonal: true, .. } => "PutEgress with zones",
        Action::Reserve(_) => "a floating reservation",
        _ => action.name(),
    };
    Err(Rejection::NotYet {
        what: what.into(),
        needs,
        in_force,
    })
}

/// The version above [`NEWEST`] that an entry of this term with these commands would activate. This
/// build must not apply such an entry: R13.10.
pub fn beyond(term: u64, commands: &[Command]) -> Option<Rules> {
    let raised = commands.iter().filter_map(|command| match &command.action {
        Action::RaiseRules(raise) if command.only_in_term.is_none_or(|meant| meant == term) => {
            Some(raise.to)
        }
        _ => None,
    });
    raised.max().filter(|to| *to > NEWEST)
}

impl Action {
    /// The cluster version that introduced this command, or the newest field that it uses.
    pub fn rules(&self) -> Rules {
        self.name_and_version().1
    }

    /// The command's name.
    pub fn name(&self) -> &'static str {
        self.name_and_version().0
    }

    fn name_and_version(&self) -> (&'static str, Rules) {
        match self {
            Action::PutAllocationOrder(_) => ("PutAllocationOrder", 5),
            Action::PutPool { options, .. } if !options.is_default() => {
                ("PutPool", options.cluster_version())
            }
            #[cfg(feature = "next-rules")]
            Action::SetAside(SetAsideReason::Remark, _) => ("Remark", 8),
            Action::SetAside(SetAsideReason::Quarantine, _) => ("SetAside", 7),
            Action::Adopt(Adopt::AgentsReported) => ("Adopt", 7),
            Action::PutPorts(_) => ("PutPorts", 7),
            Action::SetAside(SetAsideReason::Unknown, _) => ("SetAside", 4),
            Action::SetAside(..) => ("SetAside", 5),
            Action::Confirm(_) => ("Confirm", 5),
            Action::Float(_) => ("Float", 5),
            Action::Reserve(reserve) if reserve.id.is_floating() => ("Reserve", 5),
            Action::Adopt(Adopt::Reopen) => ("Adopt", 5),
            Action::Withhold(withhold) if withhold.user.kind >= UserKind::ServiceSpec => {
                ("Withhold", 5)
            }
            Action::PutPool { exclude, .. } if !exclude.is_empty() => ("PutPool", 2),
            Action::PutNode { addresses, .. } if !addresses.is_empty() => ("PutNode", 2),
            Action::PutEgress { is_zonal: true, .. } => ("PutEgress", 2),

            Action::PutPool { .. } => ("PutPool", 1),
            Action::DeletePool(_) => ("DeletePool", 1),
            Action::Reserve(_) => ("Reserve", 1),
            Action::ReleaseReservation(_) => ("ReleaseReservation", 1),
            Action::Grant(_) => ("Grant", 1),
            Action::ReleaseGrant(_) => ("ReleaseGrant", 1),
            Action::PutEgress { .. } => ("PutEgress", 1),
            Action::DeleteEgress(_) => ("DeleteEgress", 1),
            Action::PutNode { .. } => ("PutNode", 1),
            Action::DeleteNode(_) => ("DeleteNode", 1),
            Action::Drain(_) => ("Drain", 1),
            Action::Undrain(_) => ("Undrain", 1),
            Action::Pin(_) => ("Pin", 1),
            Action::Unpin(_) => ("Unpin", 1),
            Action::Rebalance(_) => ("Rebalance", 1),
            Action::PutSettings(_) => ("PutSettings", 1),
            Action::Sweep(_) => ("Sweep", 1),
            Action::Observe(_) => ("Observe", 1),
            Action::Adopt(_) => ("Adopt", 1),
            Action::RaiseRules(_) => ("RaiseRules", 1),
            Action::Fence(_) => ("Fence", 1),
            Action::LosePod(_) => ("LosePod", 1),
            Action::ReleaseRetained(_) => ("ReleaseRetained", 1),
            Action::PutAgent(_) => ("PutAgent", 1),
            Action::DeleteAgent(_) => ("DeleteAgent", 1),
            Action::Attach(_) => ("Attach", 1),
            Action::Detach(_) => ("Detach", 1),
            Action::PutSessions(_) => ("PutSessions", 1),
            Action::PutWitnesses(_) => ("PutWitnesses", 2),
            Action::PutExclusions(_) => ("PutExclusions", 2),
            Action::Decline(_) => ("Decline", 2),
            Action::AttachClaim(_) => ("AttachClaim", 3),
            Action::ReleaseSetAside(_) => ("ReleaseSetAside", 4),
            Action::AttachRetained(_) => ("AttachRetained", 4),
            Action::RetainPod(_) => ("RetainPod", 4),
            Action::Withhold(_) => ("Withhold", 4),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use crate::command::{RaiseRules, Undrain};

    fn undrain() -> Action {
        Action::Undrain(Undrain { node: "n".into() })
    }

    fn raise(to: Rules, only_in_term: Option<u64>) -> Command {
        Command {
            source: Source::Api,
            only_in_term,
            action: Action::RaiseRules(RaiseRules { to }),
        }
    }

    #[test]
    fn a_command_is_rejected_below_its_cluster_version() {
        assert_eq!(gate(&undrain(), 1), Ok(()));
        assert_eq!(gate(&undrain(), 7), Ok(()), "what came in stays");
        let refused = Rejection::NotYet {
            what: "Undrain".into(),
            needs: 1,
            in_force: 0,
        };
        assert_eq!(gate(&undrain(), 0), Err(refused));
    }

    #[test]
    fn only_an_effective_raise_counts_as_an_unsupported_version() {
        let undrain = Command {
            source: Source::Api,
            only_in_term: None,
            action: undrain(),
        };
        assert_eq!(beyond(5, &[]), None);
        assert_eq!(beyond(5, &[undrain.clone(), raise(NEWEST, None)]), None);
        assert_eq!(
            beyond(5, &[raise(NEWEST + 1, Some(4))]),
            None,
            "it is refused as stale"
        );
        assert_eq!(
            beyond(
                5,
                &[undrain, raise(NEWEST + 1, Some(5)), raise(NEWEST, None)]
            ),
            Some(NEWEST + 1)
        );
        assert_eq!(
            beyond(5, &[raise(NEWEST + 2, None), raise(NEWEST + 1, None)]),
            Some(NEWEST + 2)
        );
    }
}
