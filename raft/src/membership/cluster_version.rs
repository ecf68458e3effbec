//! The leader raises the cluster version once every member's build supports it, and the rollback
//! window is over. To [`FLOOR`], it raises it as soon as [`FloorCheck`] allows.
//!
//! It polls all members, voters and learners, and decides from a single round of responses. A
//! response from an earlier term, or from before a restart, may be stale.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_statemachine::command::{PutSettings, RaiseRules};
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::rules::{FLOOR, NEWEST, Rules};
use holdfast_statemachine::{Action, Command, Source, Store};
use parking_lot::Mutex;

use super::floor::FloorCheck;
use super::poller::MemberReport;
use super::rollback_window::RollbackWindow;
use crate::election::Leadership;
use crate::network::members::Members;
use crate::request::Proposer;
use crate::status::{Build, HeldBack, RulesStatus};
use crate::types::NodeId;

/// The members' names and builds from the last poll. Empty on a follower.
#[derive(Debug, Default)]
pub(crate) struct MemberBuilds(Mutex<BTreeMap<NodeId, (String, Option<Build>)>>);

impl MemberBuilds {
    pub(crate) fn update_from_reports(&self, reports: &BTreeMap<NodeId, MemberReport>) {
        let build = |(node, report): (&NodeId, &MemberReport)| {
            (*node, (report.name.clone(), report.build.clone()))
        };
        *self.0.lock() = reports.iter().map(build).collect();
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Build> {
        self.0.lock().get(&node)?.1.clone()
    }

    /// The status of the cluster version. `hold` is the operator's setting; 0 means that there is
    /// none.
    pub(crate) fn rules_status(
        &self,
        in_force: Rules,
        hold: Rules,
        window: &RollbackWindow,
    ) -> RulesStatus {
        let builds = self.0.lock();
        let known = builds
            .values()
            .map(|(name, build)| (name, build.as_ref().map(|build| build.rules)));
        let mut held_back = find_upgrade_blockers(in_force, lift_hold(hold), known);
        if hold == 0 && in_force >= FLOOR && !builds.is_empty() {
            let remaining = window.remaining(in_force, Instant::now());
            held_back.extend(remaining.map(|remaining| HeldBack::RollbackWindow { remaining }));
        }
        RulesStatus {
            in_force,
            known: NEWEST,
            held_back,
        }
    }
}

/// Raises the cluster version, on the leader.
pub(crate) struct VersionUpgrader {
    pub(crate) store: Arc<Store>,
    pub(crate) members: Members,
    pub(crate) proposer: Arc<Proposer>,
    /// Held while the members are changed.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    pub(crate) timeout: Duration,
    pub(crate) window: Arc<RollbackWindow>,
    /// A new cluster is raised to this version without a rollback window.
    pub(crate) bootstrap_version: Rules,
    /// The allocation order and the settings of a new cluster.
    pub(crate) initial_order: Option<AllocationOrder>,
    pub(crate) initial_settings: PutSettings,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) floor: FloorCheck,
}

impl VersionUpgrader {
    /// Raises the cluster version as far as the reports of this round allow. `term` is the one in
    /// which this replica leads.
    pub(crate) async fn raise_if_supported(
        &mut self,
        term: u64,
        reports: &BTreeMap<NodeId, MemberReport>,
    ) {
        let (in_force, hold) = self.store.read(|ledger| {
            let tables = ledger.tables();
            (tables.clock().rules, tables.settings().rules_hold)
        });
        let supported = self.choose_version(in_force, lift_hold(hold), reports);
        if in_force < FLOOR && !self.may_raise_to_floor(reports) {
            return;
        }
        let to = supported.max(FLOOR);
        if to == in_force && hold == lift_hold(hold) {
            return;
        }

        // No replica may join between the answers and the entry, because its build may not support
        // the new cluster version. One that joins later is checked against the version in effect.
        let Ok(_changing) = self.changing.try_lock() else {
            return;
        };
        if !self
            .members
            .all()
            .iter()
            .map(|(node, ..)| node)
            .eq(reports.keys())
        {
            return;
        }

        // The commands take effect only in this term. A later leader may have changed the members.
        let actions = self.plan_upgrade(in_force, hold, to).into_iter();
        let commands = actions
            .map(|action| Command {
                source: Source::Api,
                only_in_term: Some(term),
                action,
            })
            .collect();
        match self
            .proposer
            .propose_upgrade(to, commands, Instant::now() + self.timeout)
            .await
        {
            Ok(ref proposed)
                if let Some(Err(error)) =
                    proposed.outcomes.iter().find(|outcome| outcome.is_err()) =>
            {
                tracing::warn!(rules = to, %error, will_retry = true, "a command of the version upgrade was rejected");
            }
            Ok(_) => {
                if hold != lift_hold(hold) {
                    tracing::warn!(
                        hold = FLOOR,
                        before = hold,
                        "raised rules-hold: nothing is served below that version"
                    );
                }
                if to > in_force {
                    tracing::info!(rules = to, before = in_force, "raised the cluster version");
                }
            }
            Err(error) => {
                tracing::warn!(rules = to, %error, will_retry = true, "failed to raise the cluster version");
            }
        }
    }

    /// The version that all members, the hold and the rollback window allow. It is never below
    /// `in_force`.
    fn choose_version(
        &self,
        in_force: Rules,
        hold: Rules,
        reports: &BTreeMap<NodeId, MemberReport>,
    ) -> Rules {
        let known = reports
            .values()
            .map(|report| report.build.as_ref().map(|build| build.rules));
        // `None` sorts first, so a poll in which a member did not respond records nothing.
        if let Some(supported) = known.clone().min().flatten() {
            self.window.record_support(supported, Instant::now());
        }
        let Some(to) = target_version(in_force, hold, known) else {
            return in_force;
        };

        // A backup may be older than the upgrade, and the objects may already depend on the newer
        // version.
        let is_restoring = self.store.read(|ledger| {
            ledger
                .tables()
                .adoption()
                .is_some_and(|row| row.restored && !row.complete)
        });
        // An operator who sets a hold chooses the moment too.
        let must_wait = hold == 0
            && !is_restoring
            && to > self.bootstrap_version
            && self.window.remaining(in_force, Instant::now()).is_some();
        if must_wait { in_force } else { to }
    }

    /// Publishes the reason if not.
    fn may_raise_to_floor(&mut self, reports: &BTreeMap<NodeId, MemberReport>) -> bool {
        let obstacle = self.floor.check_reports(reports, Instant::now()).err();
        if self.leadership.set_floor_obstacle(obstacle.clone())
            && let Some(why) = &obstacle
        {
            tracing::warn!(why, will_retry = true, "cannot raise the cluster version");
        }
        obstacle.is_none()
    }

    /// The commands of the entry. Those of a new cluster are among them, so that neither a crash nor
    /// an allocation comes between.
    fn plan_upgrade(&self, in_force: Rules, hold: Rules, to: Rules) -> Vec<Action> {
        let mut actions = Vec::new();
        // The ledger refuses a version above the hold.
        if hold != lift_hold(hold) {
            actions.push(Action::PutSettings(PutSettings {
                rules_hold: Some(FLOOR),
                force: true,
                ..PutSettings::default()
            }));
        }
        actions.push(Action::RaiseRules(RaiseRules { to }));

        if let Some(order) = self.initial_order.map(Action::PutAllocationOrder)
            && (in_force + 1..=self.bootstrap_version).contains(&order.rules())
        {
            actions.push(order);
        }
        let is_new = self
            .store
            .read(|ledger| ledger.tables().clock().revision == 0);
        if is_new && self.initial_settings != PutSettings::default() {
            actions.push(Action::PutSettings(self.initial_settings.clone()));
        }
        actions
    }
}

/// A hold below the floor counts as one at the floor. 0 is no hold.
fn lift_hold(hold: Rules) -> Rules {
    if hold == 0 { 0 } else { hold.max(FLOOR) }
}

/// The cluster version to activate: the newest that every member supports and the hold allows, if
/// it is newer than the current one.
fn target_version(
    in_force: Rules,
    hold: Rules,
    known: impl Iterator<Item = Option<Rules>>,
) -> Option<Rules> {
    let by_all = known.map(Option::unwrap_or_default).min()?;
    let to = if hold == 0 { by_all } else { by_all.min(hold) };
    (to > in_force).then_some(to)
}

/// The reasons why the cluster version is below the newest one that any member supports.
fn find_upgrade_blockers<'a>(
    in_force: Rules,
    hold: Rules,
    known: impl Iterator<Item = (&'a String, Option<Rules>)> + Clone,
) -> Vec<HeldBack> {
    let newest = known
        .clone()
        .filter_map(|(_, known)| known)
        .max()
        .unwrap_or_default();
    if newest <= in_force {
        return Vec::new();
    }
    let behind = known.filter(|(_, known)| known.is_none_or(|known| known < newest));
    let mut by: Vec<_> = behind
        .map(|(name, known)| HeldBack::Member {
            name: name.clone(),
            known,
        })
        .collect();
    if hold != 0 && hold < newest {
        by.push(HeldBack::Operator { hold });
    }
    by
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_version_is_raised_to_the_newest_that_all_support_and_the_hold_allows() {
        let raised = |in_force, hold, known: &[Option<Rules>]| {
            target_version(in_force, hold, known.iter().copied())
        };
        assert_eq!(raised(1, 0, &[Some(2), Some(3), Some(2)]), Some(2));
        assert_eq!(
            raised(1, 0, &[Some(2), Some(1), Some(2)]),
            None,
            "one member knows only rules 1"
        );
        assert_eq!(
            raised(1, 0, &[Some(2), None, Some(2)]),
            None,
            "one member did not answer"
        );
        assert_eq!(
            raised(2, 0, &[Some(2), Some(2), Some(2)]),
            None,
            "rules 2 are in force"
        );
        assert_eq!(
            raised(2, 0, &[Some(1), Some(2), Some(2)]),
            None,
            "rules are never lowered"
        );
        assert_eq!(
            raised(1, 1, &[Some(3), Some(3), Some(3)]),
            None,
            "the hold allows no more"
        );
        assert_eq!(
            raised(1, 2, &[Some(3), Some(3), Some(3)]),
            Some(2),
            "the hold allows rules 2"
        );
        assert_eq!(raised(1, 9, &[Some(3), Some(3), Some(3)]), Some(3));
        assert_eq!(raised(1, 0, &[]), None);
    }

    #[test]
    fn upgrade_blockers_are_reported() {
        let names = ["a".to_owned(), "b".to_owned(), "c".to_owned()];
        let held = |in_force, hold, known: [Option<Rules>; 3]| {
            find_upgrade_blockers(in_force, hold, names.iter().zip(known))
        };
        let member = |name: &str, known| HeldBack::Member {
            name: name.to_owned(),
            known,
        };
        assert_eq!(
            held(1, 0, [Some(1), None, Some(1)]),
            [],
            "no member knows newer ones"
        );
        assert_eq!(
            held(1, 0, [Some(2), Some(1), Some(2)]),
            [member("b", Some(1))]
        );
        assert_eq!(
            held(1, 1, [Some(2), None, Some(2)]),
            [member("b", None), HeldBack::Operator { hold: 1 }]
        );
        assert_eq!(
            held(1, 2, [Some(2), Some(2), Some(2)]),
            [],
            "they are about to be raised"
        );
        assert_eq!(
            held(2, 0, [Some(2), None, Some(2)]),
            [],
            "rules 2 are in force"
        );
    }
}
