//! `holdfast status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use clap::Args;
use holdfast_api::client::{Quorum, SILENT_WAIT};
use holdfast_api::{ClientError, v1};
use holdfast_server::wire::words::counted;

use super::arguments::{ClientArguments, ReadOptions};
use super::cluster::forget_other_leaders;
use super::output::{self, Json};
use super::responses::Responses;
use super::verdict::Evidence;
use super::{floating, kubernetes, overview};
use crate::failure::{Failure, join_escaped_lines};

/// How long `status` waits for the other endpoints once one has answered. A hanging endpoint costs
/// this much.
const GRACE: Duration = Duration::from_secs(3);
/// How long `status` waits for an election. One that takes longer is what it has to report.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many floating IPs that do not work are named without `--all`.
const FAILING_LISTED_MAX: usize = 3;

const HEADERS: [&str; 11] = [
    "REPLICA",
    "ENDPOINT",
    "ROLE",
    "TERM",
    "APPLIED",
    "LAG",
    "SNAPSHOT",
    "REVISION",
    "DIGEST",
    "FREE DISK",
    "CLUSTER-VERSION",
];
/// With these, the table would not fit 120 columns.
const WIDE_COLUMNS: [&str; 2] = ["ENDPOINT", "SNAPSHOT"];

type Statuses = Responses<v1::StatusResponse>;

/// See `holdfast status --help`.
#[derive(Args, Clone, Copy, Debug)]
pub struct StatusArgs {
    /// List every problem object and floating IP that does not work, instead of three per category
    #[arg(long)]
    all: bool,
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: StatusArgs) -> Result<(), Failure> {
    let (mut statuses, quorum) = fetch_statuses(arguments).await?;
    statuses.wide_columns = &WIDE_COLUMNS;

    let clusters = group_by_cluster(&statuses);
    if clusters.len() > 1 {
        let verdict = format!("split: the endpoints belong to {} clusters", clusters.len());
        if arguments.is_table_output() {
            output::print_line(&verdict)?;
        }
        statuses.verdict = Some(verdict);
        print_replicas(arguments, &statuses)?;

        let clusters = clusters.into_iter().collect();
        return Err(ClientError::SeveralClusters { clusters }.into());
    }

    for (_, status) in &mut statuses.answered {
        forget_other_leaders(&mut status.members, quorum.leader());
        status
            .leader
            .take_if(|name| Some(name.as_str()) != quorum.leader());
    }

    statuses.time_in_doubt = fetch_time_in_doubt(&statuses).await;
    statuses.warnings = collect_own_warnings(arguments, &statuses).await?;
    let floating_ips = fetch_floating_ips(&statuses).await;
    if !floating_ips.is_empty() && is_floating_state_unknown(&statuses) {
        output::eprint_line(
            "no leader has said whether floating IPs work; showing assignments only",
        );
    }

    let evidence = Evidence {
        quorum: &quorum,
        replicas: statuses.answered.iter().map(|(_, status)| status).collect(),
        unreachable_endpoints: statuses.count_unreachable(),
        floating_ips: &floating_ips,
        own_warnings: statuses.warnings.len(),
    };
    let verdict = evidence.format_verdict();

    if arguments.is_table_output() {
        output::print_line(verdict)?;
        print_text(arguments, &statuses, &quorum, &floating_ips, args)?;
    } else {
        let failing = floating_ips.iter().filter(|ip| floating::is_failing(ip));
        let failing: Vec<_> = failing.map(Json::from_message).collect();

        // An empty list claims that all work.
        let is_known = !floating_ips.is_empty()
            && quorum.leader().is_some()
            && !is_floating_state_unknown(&statuses);
        statuses.failing_floating_ips = (is_known || !failing.is_empty()).then_some(failing);
        statuses.verdict = Some(verdict);
        print_replicas(arguments, &statuses)?;
    }

    if quorum.leader().is_none() {
        let tried = Vec::new();
        return Err(ClientError::NoQuorum { quorum, tried }.into());
    }
    Ok(())
}

/// Asks every endpoint, and again while a leader may be about to be elected.
async fn fetch_statuses(arguments: &ClientArguments) -> Result<(Statuses, Quorum), Failure> {
    let began = Instant::now();
    let wait = ELECTION_WAIT.min(arguments.timeout);
    let mut is_wait_reported = false;

    loop {
        let statuses = Responses::query_all_with_grace(GRACE, arguments, async |client| {
            client.status(v1::StatusRequest {}).await
        })
        .await?;
        let quorum = check_quorum(&statuses).await;

        let is_settled = matches!(quorum, Quorum::Led { .. } | Quorum::Lost { .. });
        if is_settled || began.elapsed() >= wait {
            return Ok((statuses, quorum));
        }

        if began.elapsed() >= SILENT_WAIT && !is_wait_reported {
            output::eprint_line(format_args!(
                "waiting up to {wait:?} for a leader ({quorum})"
            ));
            is_wait_reported = true;
        }
        tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
    }
}

async fn check_quorum(statuses: &Statuses) -> Quorum {
    let answered = &statuses.answered;
    let lists: Vec<_> = answered
        .iter()
        .map(|(_, status)| &*status.members)
        .collect();
    let quorum = Quorum::from_member_lists(&lists, lists.len() + statuses.count_unreachable());
    if quorum.leader().is_some() {
        return quorum;
    }

    // The leader need not be among the endpoints.
    for (endpoint, status) in answered {
        if status.leader.is_some()
            && let Some(led @ Quorum::Led { .. }) = statuses.client(endpoint).find_quorum().await
            && led.leader() == status.leader.as_deref()
        {
            return led;
        }
    }
    quorum
}

/// Prints all that follows the verdict.
fn print_text(
    arguments: &ClientArguments,
    statuses: &Statuses,
    quorum: &Quorum,
    floating_ips: &[v1::FloatingIpStatus],
    args: StatusArgs,
) -> Result<(), Failure> {
    let mut ids = statuses
        .answered
        .iter()
        .map(|(_, status)| &status.cluster_id);
    let id = ids.find(|id| !id.is_empty());
    let id = id.map_or("not formed yet", String::as_str);
    output::print_line(format_args!("cluster {id}"))?;

    print_replicas(arguments, statuses)?;
    print_versions(statuses)?;
    print_certificate_expiry(statuses)?;

    if let Some((_, newest)) = find_newest(statuses) {
        if quorum.leader().is_none() {
            output::print_line(format_args!(
                "the rest may be out of date: it is what {} last knew",
                newest.name
            ))?;
        }
        print_summary(newest, floating_ips, args)?;
    }

    for (_, status) in &statuses.answered {
        print_problems(status, args)?;
    }
    for warning in &statuses.warnings {
        output::print_line(format_args!("warning: {warning}"))?;
    }
    Ok(())
}

/// The endpoints of each Raft cluster.
fn group_by_cluster(statuses: &Statuses) -> BTreeMap<String, Vec<String>> {
    let mut clusters: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (endpoint, status) in &statuses.answered {
        if !status.cluster_id.is_empty() && !status.members.is_empty() {
            let endpoints = clusters.entry(status.cluster_id.clone()).or_default();
            endpoints.push(endpoint.clone());
        }
    }
    clusters
}

fn find_newest(statuses: &Statuses) -> Option<&(String, v1::StatusResponse)> {
    let all = statuses.answered.iter();
    all.max_by_key(|(_, status)| status.applied_index)
}

/// Only a leader whose bridge works knows more about floating IPs than its ledger.
fn find_working_leader(statuses: &Statuses) -> Option<&(String, v1::StatusResponse)> {
    statuses.answered.iter().find(|(_, status)| {
        let bridge = status.kubernetes.as_ref();
        let is_leader = status.leader.as_ref() == Some(&status.name);
        is_leader && bridge.is_some_and(|bridge| bridge.phase == "working")
    })
}

/// Whether the replicas watch Kubernetes, but none that has answered knows which floating IPs work.
fn is_floating_state_unknown(statuses: &Statuses) -> bool {
    let mut all = statuses.answered.iter();
    all.any(|(_, status)| status.kubernetes.is_some()) && find_working_leader(statuses).is_none()
}

/// `status` must be quick without a quorum, so this asks one replica that has just answered, for
/// its local state.
async fn fetch_floating_ips(statuses: &Statuses) -> Vec<v1::FloatingIpStatus> {
    let working = find_working_leader(statuses);
    let Some((endpoint, status)) = working.or_else(|| find_newest(statuses)) else {
        return Vec::new();
    };

    // A replica whose disk hangs cannot read its ledger, and says so in its warnings.
    if status.ledger.is_none() {
        return Vec::new();
    }

    let mut request = floating::build_request(Vec::new());
    request.is_ledger_only = working.is_none();
    let client = statuses.client(endpoint).clone().with_timeout(GRACE);
    match floating::fetch(&client, &request, ReadOptions { stale: true }).await {
        Ok((_, items)) => items,
        Err(error) => {
            output::eprint_line(format_args!("cannot list the floating IPs: {error}"));
            Vec::new()
        }
    }
}

/// Asks the replica with the newest ledger. `None` if it cannot say.
async fn fetch_time_in_doubt(statuses: &Statuses) -> Option<bool> {
    // A replica whose disk hangs cannot read its ledger.
    let (endpoint, _) = find_newest(statuses).filter(|(_, status)| status.ledger.is_some())?;

    let client = statuses.client(endpoint).clone().with_timeout(GRACE);
    let details = client.status_details(v1::StatusDetailsRequest::default());
    Some(details.await.ok()?.time_in_doubt)
}

fn print_replicas(arguments: &ClientArguments, statuses: &Statuses) -> Result<(), Failure> {
    let committed = statuses.answered.iter().map(|(_, it)| it.committed_index);
    let committed = committed.max().unwrap_or_default();

    statuses.print(arguments, &HEADERS, |endpoint, status| {
        let rules = status.rules.clone().unwrap_or_default();
        let snapshot = status.snapshot_index.map(|index| index.to_string());
        vec![
            status.name.clone(),
            endpoint.to_owned(),
            status.role.clone(),
            status.term.to_string(),
            status.applied_index.to_string(),
            committed.saturating_sub(status.applied_index).to_string(),
            snapshot.unwrap_or_default(),
            status.revision.to_string(),
            status.digest.chars().take(16).collect(),
            ByteSize(status.free_disk_bytes).to_string(),
            format!("{}/{}", rules.in_force, rules.known),
        ]
    })
}

/// Prints a line for each build, with the replicas that run it.
fn print_versions(statuses: &Statuses) -> Result<(), Failure> {
    let mut builds: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (_, status) in &statuses.answered {
        let commit = if status.commit.is_empty() {
            "unknown"
        } else {
            &status.commit
        };
        let build = format!("{} (commit {commit})", status.version);
        builds.entry(build).or_default().push(&status.name);
    }

    builds.iter().try_for_each(|(build, names)| {
        output::print_line(format_args!("version {build}: {}", names.join(", ")))
    })
}

fn print_certificate_expiry(statuses: &Statuses) -> Result<(), Failure> {
    let expiries = statuses
        .answered
        .iter()
        .filter_map(|(_, it)| Some((it.certificate_expires.as_ref()?, &it.name)));

    let Some((at, name)) = expiries.min() else {
        return Ok(());
    };
    output::print_line(format_args!(
        "earliest certificate expiry: {at} (replica {name})"
    ))
}

fn print_summary(
    status: &v1::StatusResponse,
    floating_ips: &[v1::FloatingIpStatus],
    args: StatusArgs,
) -> Result<(), Failure> {
    let listed_max = if args.all {
        usize::MAX
    } else {
        FAILING_LISTED_MAX
    };
    let mut lines = overview::summary_lines(status);
    lines.extend(overview::summarize_floating_ips(floating_ips, listed_max));

    if status.lost_pod_addresses > 0 {
        let addresses = counted(status.lost_pod_addresses, "address is", "addresses are");
        lines.push(format!(
            "{addresses} set aside for Pods that were deleted but may still be running"
        ));
    }
    if status.set_aside_addresses > 0 {
        let addresses = counted(status.set_aside_addresses, "address is", "addresses are");
        lines.push(format!(
            "{addresses} set aside for absent owners: see `holdfast set-aside list`"
        ));
    }
    output::print_lines(join_escaped_lines(&lines))
}

/// Prints what one replica reports of the cluster version, its bridge and itself.
fn print_problems(status: &v1::StatusResponse, args: StatusArgs) -> Result<(), Failure> {
    for held_back in status.rules.iter().flat_map(|rules| &rules.held_back) {
        output::print_line(format_args!(
            "cluster version upgrade is blocked: {held_back}"
        ))?;
    }

    if let Some(bridge) = &status.kubernetes {
        let shown = if args.all {
            bridge.clone()
        } else {
            kubernetes::truncate_lists(bridge)
        };
        kubernetes::print_bridge_status(&shown, &status.name)?;
    }

    for warning in &status.warnings {
        output::print_line(format_args!("warning from {}: {warning}", status.name))?;
    }
    Ok(())
}

/// The warnings that are in no replica's status.
async fn collect_own_warnings(
    arguments: &ClientArguments,
    statuses: &Statuses,
) -> Result<Vec<String>, Failure> {
    let mut own = Vec::new();
    if statuses.time_in_doubt == Some(true) {
        own.push(
            "the ledger's time is in doubt, because no majority of the replicas' clocks confirms it; \
             cool-downs and retentions may end late: start all replicas, and correct their clocks"
                .to_owned(),
        );
    }

    for finding in arguments.inspect_install().await? {
        // Replicas with self-repair report a terminating PVC themselves.
        let mut reported = statuses
            .answered
            .iter()
            .flat_map(|(_, status)| &status.warnings);
        if !reported.any(|warning| warning.contains(&finding.found)) {
            let remedy = finding.todo.unwrap_or_default();
            own.push(format!("{}; {remedy}", finding.found));
        }
    }
    Ok(own)
}
