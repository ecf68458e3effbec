//! Decides whether a leader may raise its ledger to [`FLOOR`], below which it serves nothing.
//!
//! It waits neither for the rollback window, because the last release supports that version, nor for
//! absent members, because a majority must be able to serve. But a member that cannot follow would
//! stop at the entry, and no rollback would help it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_statemachine::rules::FLOOR;

use super::poller::MemberReport;
use crate::status::Build;
use crate::types::NodeId;

/// How long a report that a member is too old outlasts its silence, so that one missed poll does not
/// end the rollback.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct FloorCheck {
    /// The members that have last reported a build below the floor, and when.
    too_old: BTreeMap<NodeId, (Build, Instant)>,
    /// Whether one of them has joined the others under this leader.
    is_rolling_back: bool,
}

impl FloorCheck {
    /// Takes the reports of one poll. The error says why the version must stay, and what to do.
    pub(crate) fn check_reports(
        &mut self,
        reports: &BTreeMap<NodeId, MemberReport>,
        now: Instant,
    ) -> Result<(), String> {
        let before = self.too_old.len();
        for (node, report) in reports {
            match &report.build {
                Some(build) if build.rules < FLOOR => {
                    self.too_old.insert(*node, (build.clone(), now))
                }
                Some(_) => self.too_old.remove(node),
                None => continue,
            };
        }
        self.too_old
            .retain(|node, (_, at)| reports.contains_key(node) && now < *at + REPORT_LIFETIME);
        self.is_rolling_back |= before > 0 && self.too_old.len() > before;
        self.is_rolling_back &= !self.too_old.is_empty();

        if !self.too_old.is_empty() {
            let describe = |(node, (build, _)): (&NodeId, &(Build, Instant))| {
                let Build { rules, version } = build;
                format!(
                    "replica {} ({version}) supports only {rules}",
                    reports[node].name
                )
            };
            let members: Vec<String> = self.too_old.iter().map(describe).collect();
            return Err(format!(
                "the leader serves nothing below cluster version {FLOOR}, and {}: roll back and upgrade \
                 through 0.7.0, or stop all replicas and agents and start this release on the same data",
                members.join(", and ")
            ));
        }

        // Otherwise the entry could only be committed by a member whose build is unknown.
        let voters = || reports.values().filter(|report| report.voter);
        let answered = voters().filter(|report| report.build.is_some()).count();
        if answered * 2 <= voters().count() {
            return Err(format!(
                "the leader waits for a majority of voters to report that they support cluster version {FLOOR}"
            ));
        }
        Ok(())
    }

    /// The voter that should lead during a rollback. No replica is ready under a leader that serves
    /// nothing, so a rolling rollback would never get to this one.
    ///
    /// An upgrade stays halted instead, because its next step would end the rollback.
    pub(crate) fn find_successor<'a>(
        &self,
        reports: &'a BTreeMap<NodeId, MemberReport>,
    ) -> Option<&'a str> {
        if !self.is_rolling_back {
            return None;
        }

        let is_old = |report: &&MemberReport| {
            let build = report.build.as_ref();
            report.voter && build.is_some_and(|build| build.rules < FLOOR)
        };
        reports
            .values()
            .find(is_old)
            .map(|report| report.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::Rules;

    use super::*;

    fn build_reports(supported: &[Option<Rules>]) -> BTreeMap<NodeId, MemberReport> {
        let build_report = |(node, rules): (NodeId, &Option<Rules>)| {
            let report = MemberReport {
                name: format!("r{node}"),
                voter: true,
                free: None,
                build: rules.map(|rules| Build {
                    rules,
                    version: format!("0.{rules}.0"),
                }),
                checkpoints: BTreeMap::new(),
            };
            (node, report)
        };
        (0..).zip(supported).map(build_report).collect()
    }

    #[test]
    fn a_majority_is_enough_unless_a_member_is_too_old() {
        let check = |supported: &[Option<Rules>]| {
            FloorCheck::default().check_reports(&build_reports(supported), Instant::now())
        };

        assert_eq!(check(&[Some(6)]), Ok(()));
        assert_eq!(check(&[Some(6), Some(7), None]), Ok(()));
        assert!(
            check(&[Some(6), None, None])
                .unwrap_err()
                .contains("a majority")
        );

        let why = check(&[Some(6), Some(6), Some(5)]).unwrap_err();
        for words in [
            "r2 (0.5.0) supports only 5",
            "through 0.7.0",
            "on the same data",
        ] {
            assert!(why.contains(words), "{why}");
        }
    }

    #[test]
    fn only_a_rollback_makes_the_leader_hand_over() {
        let mut floor = FloorCheck::default();
        for (supported, successor) in [
            ([Some(6), Some(5), Some(5)], None),
            ([Some(6), Some(6), Some(5)], None),
            ([Some(6), None, Some(5)], None),
            ([Some(6), Some(5), Some(5)], Some("r1")),
            ([Some(6), None, Some(5)], Some("r2")),
            ([Some(6), Some(6), Some(6)], None),
            ([Some(6), Some(6), Some(5)], None),
        ] {
            let reports = build_reports(&supported);
            drop(floor.check_reports(&reports, Instant::now()));
            assert_eq!(floor.find_successor(&reports), successor, "{supported:?}");

            // Another leader may have raised the version, after which no report is checked.
            assert_eq!(floor.find_successor(&build_reports(&[Some(6); 3])), None);
        }
    }

    #[test]
    fn an_old_member_counts_until_it_is_upgraded_removed_or_long_silent() {
        let start = Instant::now();
        for (later, seconds, is_allowed) in [
            (&[Some(6), Some(6), None][..], 1, false),
            (&[Some(6), Some(6), None], 5, true),
            (&[Some(6), Some(6), Some(6)], 1, true),
            (&[Some(6), Some(6)], 1, true),
        ] {
            let mut floor = FloorCheck::default();
            let first = build_reports(&[Some(6), Some(6), Some(5)]);
            assert!(floor.check_reports(&first, start).is_err());

            let now = start + Duration::from_secs(seconds);
            let result = floor.check_reports(&build_reports(later), now);
            assert_eq!(result.is_ok(), is_allowed, "{later:?} after {seconds} s");
        }
    }
}
