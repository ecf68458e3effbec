//! The first line of `holdfast status`.

use holdfast_api::client::Quorum;
use holdfast_api::v1;
use holdfast_server::wire::words::counted;

use super::floating::is_failing;

/// More would not fit on one line.
const NAMED_PROBLEMS_MAX: usize = 2;

/// What `status` has found.
pub struct Evidence<'a> {
    pub quorum: &'a Quorum,
    /// The status of each replica that has responded.
    pub replicas: Vec<&'a v1::StatusResponse>,
    pub unreachable_endpoints: usize,
    pub floating_ips: &'a [v1::FloatingIpStatus],
    /// The number of warnings that are in no replica's status.
    pub own_warnings: usize,
}

impl Evidence<'_> {
    /// A line that begins with `ok`, `degraded` or `no quorum`.
    pub fn format_verdict(&self) -> String {
        let quorum = self.quorum;
        if quorum.leader().is_none() {
            return quorum.to_string();
        }

        let mut problems = self.list_problems();
        if problems.is_empty() {
            let members = self.find_newest().map_or(0, |status| status.members.len());
            let checked = self.replicas.len().min(members);
            return format!("ok: {quorum}; {checked} of {members} members checked");
        }

        if problems.len() > NAMED_PROBLEMS_MAX {
            problems.truncate(NAMED_PROBLEMS_MAX);
            problems.push("and more".to_owned());
        }
        format!("degraded: {quorum}; {}", problems.join(", "))
    }

    fn find_newest(&self) -> Option<&v1::StatusResponse> {
        let all = self.replicas.iter().copied();
        all.max_by_key(|status| status.applied_index)
    }

    /// The gravest come first.
    fn list_problems(&self) -> Vec<String> {
        let ledger = self.find_newest().and_then(|status| status.ledger.as_ref());
        let unplaced = ledger.iter().flat_map(|ledger| &ledger.unplaced);
        let waiting = ledger.iter().flat_map(|ledger| &ledger.waiting);
        let failing = self.floating_ips.iter().filter(|ip| is_failing(ip));

        let replicas = self.replicas.iter();
        let warnings = replicas.clone().map(|status| status.warnings.len());
        let bridges = replicas.filter_map(|status| status.kubernetes.as_ref());

        let counts = [
            (
                self.unreachable_endpoints as u64,
                "endpoint is unreachable",
                "endpoints are unreachable",
            ),
            (
                (warnings.sum::<usize>() + self.own_warnings) as u64,
                "warning",
                "warnings",
            ),
            (
                bridges.map(count_bridge_problems).sum(),
                "problem with Kubernetes",
                "problems with Kubernetes",
            ),
            (
                failing.count() as u64,
                "floating IP does not work",
                "floating IPs do not work",
            ),
            (
                unplaced.map(|reason| reason.count).sum(),
                "egress IP has no Node",
                "egress IPs have no Node",
            ),
            (
                waiting.map(|kind| kind.count).sum(),
                "allocation waits",
                "allocations wait",
            ),
        ];
        let present = counts.into_iter().filter(|(count, ..)| *count > 0);
        present
            .map(|(count, one, many)| counted(count, one, many))
            .collect()
    }
}

/// The last error and the conflicts of the import outlast their causes. So the conflicts do not
/// count, and the error counts only during an import, which it may block.
fn count_bridge_problems(bridge: &v1::KubernetesStatus) -> u64 {
    let watches_down = bridge.watches.iter().filter(|watch| !watch.up).count();
    let is_import_failing = bridge.phase == "adopting" && bridge.last_error.is_some();
    u64::from(bridge.unfit.is_some())
        + u64::from(is_import_failing)
        + watches_down as u64
        + bridge.failures_total
        + bridge.refused_total
        + bridge.contested_total
}

#[test]
fn the_last_error_is_a_problem_only_during_an_import() {
    for (phase, problems) in [("adopting", 1), ("working", 0)] {
        let bridge = v1::KubernetesStatus {
            phase: phase.to_owned(),
            last_error: Some(v1::TimedError::default()),
            ..v1::KubernetesStatus::default()
        };
        assert_eq!(count_bridge_problems(&bridge), problems, "{phase}");
    }
}
