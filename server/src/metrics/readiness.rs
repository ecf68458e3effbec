//! The readiness checks behind `/readyz`.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use holdfast_bridge::report;
use holdfast_raft::{Node, Phase, Role, Status};

use crate::grpc::{Kubernetes, STALENESS_MAX};

/// Timeout of the linearizable read. It must be below the readiness probe's timeout of 2 s.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(1_500);
/// `mirror-synced` fails once an update to the API server has been pending for this long.
const SYNC_LAG_MAX: Duration = Duration::from_mins(1);
/// This check is reported but does not affect readiness. The ledger keeps serving during an API
/// server outage, and an unready leader would only block rollouts and drains.
const MIRROR_CHECK: &str = "mirror-synced";
/// Nor does this one: a replica that should not lead can still serve, unless it is stuck.
const FITNESS_CHECK: &str = "fit-to-lead";
/// This one only explains why others fail.
const PEERS_CHECK: &str = "peers-reachable";
const ADVISORY_CHECKS: [&str; 3] = [MIRROR_CHECK, FITNESS_CHECK, PEERS_CHECK];

/// A check's name, and the reason if it failed.
type Check = (&'static str, Option<String>);

/// The results of a replica's readiness checks.
pub struct Readiness {
    checks: Vec<Check>,
    /// The status line of the Kubernetes bridge, if enabled.
    bridge: Option<String>,
}

impl Readiness {
    /// Runs all checks.
    pub async fn run_checks(node: &Node, kubernetes: Option<&Kubernetes>) -> Readiness {
        let read = node.read_index(Instant::now() + READ_INDEX_TIMEOUT).await;
        let status = node.status().await;
        let outside = match status.phase.clone() {
            Phase::Forming { why } | Phase::Outside { why } => Some(why),
            // A ready replica lets the disruption budget evict another one, which needs this one's
            // vote.
            Phase::Member => is_replacing_voter(&status)
                .then(|| "not yet a voter in place of its predecessor".to_owned()),
        };
        let is_stale = status.staleness.is_none_or(|age| age >= STALENESS_MAX);
        let fitness = node.fitness();
        let unreachable = node.describe_unreachable_peers();

        let mut checks = vec![
            ("member", outside),
            (
                "leader-known",
                (!node.has_leader()).then(|| "no contact with a leader".to_owned()),
            ),
            (
                "up-to-date",
                is_stale.then(|| {
                    format!(
                        "not in sync with the leader in the last {} s",
                        STALENESS_MAX.as_secs()
                    )
                }),
            ),
            ("read-index", read.err().map(|error| error.to_string())),
            (
                "progress",
                fitness.describe_problem().filter(|_| fitness.is_stuck()),
            ),
            (FITNESS_CHECK, fitness.describe_problem()),
            (
                PEERS_CHECK,
                (!unreachable.is_empty()).then(|| unreachable.join("; ")),
            ),
        ];

        if let Some(kubernetes) = kubernetes {
            checks.push((
                MIRROR_CHECK,
                if status.role == Role::Leader {
                    out_of_sync_reason(&kubernetes.report.state())
                } else {
                    None
                },
            ));
        }

        Readiness {
            checks,
            bridge: kubernetes.map(Kubernetes::line),
        }
    }

    /// The `/readyz` response. It lists the checks if `verbose` is set or the replica is not ready.
    pub fn readyz_response(&self, verbose: bool) -> (StatusCode, String) {
        let is_ready = self
            .checks
            .iter()
            .all(|(name, failed)| failed.is_none() || ADVISORY_CHECKS.contains(name));
        let mut lines: Vec<String> = Vec::new();
        if verbose || !is_ready {
            lines.extend(self.checks.iter().map(format_check));
        }
        if verbose {
            lines.extend(self.bridge.iter().map(|bridge| format!("[i] {bridge}\n")));
        }
        (
            status_code(is_ready),
            lines.concat() + if is_ready { "ok\n" } else { "not ready\n" },
        )
    }

    /// The `/readyz/NAME` response.
    pub fn check_response(&self, name: &str) -> (StatusCode, String) {
        if let Some(check) = self.checks.iter().find(|check| check.0 == name) {
            return (status_code(check.1.is_none()), format_check(check));
        }
        let names: Vec<&str> = self.checks.iter().map(|check| check.0).collect();
        (
            StatusCode::NOT_FOUND,
            format!(
                "unknown check {name:?}; available checks: {}\n",
                names.join(", ")
            ),
        )
    }
}

fn is_replacing_voter(status: &Status) -> bool {
    status.members.iter().any(|member| {
        member.voter && member.id.name == status.name && member.id.node != status.node
    })
}

fn status_code(passes: bool) -> StatusCode {
    if passes {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

fn format_check((name, failed): &Check) -> String {
    match failed {
        None => format!("[+] {name}\n"),
        Some(why) if ADVISORY_CHECKS.contains(name) => format!("[!] {name}: {why}\n"),
        Some(why) => format!("[-] {name}: {why}\n"),
    }
}

/// Why the Kubernetes objects may be out of sync with the leader's ledger.
fn out_of_sync_reason(bridge: &report::State) -> Option<String> {
    if bridge.phase != report::Phase::Working {
        return Some("the Kubernetes bridge has not finished its initial sync".to_owned());
    }
    if let Some((kind, _)) = bridge
        .watches
        .iter()
        .find(|(_, watch)| watch.down.is_some())
    {
        return Some(format!("the {} watch is down", kind.name()));
    }
    let behind = bridge.behind_since?.elapsed();
    (behind >= SYNC_LAG_MAX)
        .then(|| format!("an update has been pending for {} s", behind.as_secs()))
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    #[test]
    fn a_leader_reports_an_api_server_outage_and_stays_ready() {
        let report = report::Report::default();
        report.enter(report::Phase::Working);
        assert_eq!(out_of_sync_reason(&report.state()), None);
        report.watch_is_down(Kind::Pod, &"no route");
        let readiness = Readiness {
            checks: vec![(MIRROR_CHECK, out_of_sync_reason(&report.state()))],
            bridge: None,
        };
        let said = "[!] mirror-synced: the Pod watch is down\nok\n";
        assert_eq!(
            readiness.readyz_response(true),
            (StatusCode::OK, said.to_owned())
        );
        assert_eq!(
            readiness.check_response(MIRROR_CHECK).0,
            StatusCode::SERVICE_UNAVAILABLE
        );
        assert_eq!(readiness.check_response("mirror").0, StatusCode::NOT_FOUND);
    }
}
