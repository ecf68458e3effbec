//! `holdfast history`.

use std::net::IpAddr;

use clap::Args;
use holdfast_api::v1;
use jiff::Timestamp;
use serde::Serialize;

use super::arguments::{ClientArguments, ReadOptions};
use super::names::{Namespaced, parse_address, reference};
use super::output::{self, Items, Json};
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast history --help`.
#[derive(Args, Clone, Debug)]
pub struct HistoryArgs {
    #[command(flatten)]
    of: Of,
    /// The ordinal, with --reservation
    #[arg(long, requires = "reservation")]
    ordinal: Option<u32>,
    /// Show only what was true at this time: RFC 3339 with a zone, such as
    /// 2026-03-01T14:05:09+01:00, or @SECONDS since 1970
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Timestamp>,
    /// The maximum number of rows
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
    #[command(flatten)]
    reading: ReadOptions,
}

#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
struct Of {
    /// An IP: its owners, its Pods and its Nodes
    #[arg(value_parser = parse_address)]
    address: Option<IpAddr>,
    /// A named owner: the IPs that it had
    #[arg(long)]
    owner: Option<String>,
    /// An Egress: its IPs and the Nodes that hosted them
    #[arg(long)]
    egress: Option<String>,
    /// A Node: the egress IPs and floating IPs that it hosted, and its attachments
    #[arg(long)]
    node: Option<String>,
    /// A Pod (NAMESPACE/NAME): its IPs, ordinals and attachments
    #[arg(long)]
    pod: Option<Namespaced>,
    /// A StatefulSet (NAMESPACE/NAME), with --ordinal: that ordinal's IPs and Pods
    #[arg(long, requires = "ordinal")]
    reservation: Option<Namespaced>,
    /// An IPAMClaim (NAMESPACE/NAME): the IPs that it had
    #[arg(long)]
    ipam_claim: Option<Namespaced>,
    /// An owner recorded by another allocator, such as Antrea, spelled as that allocator does
    #[arg(long)]
    observed: Option<String>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "expected a date, a time and a zone, such as 2026-03-01T14:05:09Z or '2026-03-01 14:05:09+01:00', or @SECONDS \
     since 1970"
)]
struct BadTime(#[source] jiff::Error);

/// A time without a zone is refused, because the log that it comes from may not be in the local
/// one.
fn parse_time(text: &str) -> Result<Timestamp, BadTime> {
    let parsed = match text.strip_prefix('@') {
        Some(seconds)
            if seconds
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'.') =>
        {
            format!("PT{seconds}S")
                .parse()
                .and_then(Timestamp::from_duration)
        }
        _ => text.parse(),
    };
    parsed.map_err(BadTime)
}

impl Of {
    fn into_reference(self, ordinal: Option<u32>) -> Option<v1::Reference> {
        let set = self.reservation.map(|name| v1::Reference {
            ordinal,
            ..name.into_reference("StatefulSet")
        });
        (self
            .address
            .map(|address| reference("Address", address.to_string())))
        .or(self.owner.map(|name| reference("Owner", name)))
        .or(self.egress.map(|name| reference("Egress", name)))
        .or(self.node.map(|name| reference("Node", name)))
        .or(self.pod.map(|name| name.into_reference("Pod")))
        .or(self.ipam_claim.map(|name| name.into_reference("IPAMClaim")))
        .or(self.observed.map(|name| reference("Observed", name)))
        .or(set)
    }
}

/// Words a cause for people: the ledger's `PutNode` is what kubectl calls applying a Node, and its
/// `Float` applies a Pod that asks for floating IPs.
pub fn format_cause(cause: &str) -> String {
    if let Some(rest) = cause.strip_prefix("Put") {
        format!("Apply {rest}")
    } else if let Some(rest) = cause.strip_prefix("Float ") {
        format!("Apply Pod {rest}")
    } else {
        cause.to_owned()
    }
}

/// The columns with `-o wide`, and without it.
const HEADERS: [&str; 7] = [
    "ADDRESS", "WHAT", "WHO", "FROM", "TO", "BEGUN BY", "ENDED BY",
];
const DEFAULT_HEADERS: [&str; 5] = ["ADDRESS", "WHAT", "FROM", "TO", "WHO"];

/// One end of an interval: to the second, or in full with its revision.
fn format_end(at: &str, revision: u64, is_wide: bool) -> String {
    if is_wide {
        return format!("{at} rev {revision}");
    }
    at.parse::<Timestamp>()
        .map_or_else(|_| at.to_owned(), |time| format!("{time:.0}"))
}

fn format_interval(interval: &v1::Interval, is_wide: bool) -> Vec<String> {
    let end = |end: &Option<v1::interval::End>, without: &str| match end {
        Some(end) => format_end(&end.at, end.revision, is_wide),
        None => without.to_owned(),
    };
    let cause = |end: &Option<v1::interval::End>| {
        end.as_ref().map_or_default(|end| format_cause(&end.cause))
    };

    // The text of an attachment also names its interface and its container.
    let who = match (&interval.pod, &interval.node) {
        (Some(pod), Some(node)) if !is_wide => format!("Pod {pod} on Node {node}"),
        _ => interval.text.clone(),
    };

    let what = match interval.what.as_str() {
        "Held" => "Allocated",
        "Placed" | "Floating" => "Assigned",
        other => other,
    };

    vec![
        interval.address.clone().unwrap_or_default(),
        what.to_owned(),
        who,
        end(&interval.from, "before history"),
        end(&interval.to, "now"),
        cause(&interval.from),
        cause(&interval.to),
    ]
}

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    items: Items,
    coverage: Json,
    truncated: bool,
}

/// The intervals, and a line for each gap at its place among them.
fn history_table(
    items: &[v1::Interval],
    gaps: &[v1::history_coverage::Gap],
    is_wide: bool,
) -> Table {
    let begin = |interval: &v1::Interval| interval.from.as_ref().map_or(0, |from| from.revision);
    let mut lines: Vec<(u64, Vec<String>)> = items
        .iter()
        .map(|interval| (begin(interval), format_interval(interval, is_wide)))
        .collect();

    for gap in gaps {
        let from = format_end(&gap.from, gap.after_revision, is_wide);
        let to = format_end(&gap.to, gap.resumes_revision, is_wide);
        let line = [
            "",
            "Gap",
            "unknown: changes were lost",
            &from,
            &to,
            "end of the backup",
            "restore",
        ];
        let place = lines.partition_point(|(revision, _)| *revision > gap.after_revision);
        lines.insert(
            place,
            (gap.resumes_revision, line.map(str::to_owned).to_vec()),
        );
    }

    let mut table = Table::new(&HEADERS);
    for (_, line) in lines {
        table.push(line);
    }
    table.select_columns(if is_wide { &HEADERS } else { &DEFAULT_HEADERS })
}

/// The time that was asked for, if no record of it can be missing. All times have one format, which
/// sorts as text.
fn find_covered_time(coverage: &v1::HistoryCoverage) -> Option<&String> {
    let v1::HistoryCoverage {
        since,
        gaps,
        cuts,
        at,
        ..
    } = coverage;
    at.as_ref().filter(|at| {
        *at >= since
            && cuts.iter().all(|cut| **at > cut.until)
            && !gaps.iter().any(|gap| (&gap.from..=&gap.to).contains(at))
    })
}

/// Warns of records that the history may lack, apart from the gaps.
fn warn_of_missing_history(coverage: &v1::HistoryCoverage, is_empty: bool) {
    let v1::HistoryCoverage {
        since,
        trimmed,
        cuts,
        at,
        ..
    } = coverage;
    if is_empty || at.as_ref().map_or(*trimmed, |at| at < since) {
        output::eprint_line(format_args!("the history begins at {since}"));
    }
    for v1::history_coverage::Cut { of, until } in cuts {
        output::eprint_line(format_args!(
            "the history of {of} begins after {until}: --history-rows trimmed older records"
        ));
    }
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: HistoryArgs) -> Result<(), Failure> {
    let read = v1::Read {
        page_size: args.limit,
        ..args.reading.to_message()
    };
    let at = args.at.map_or_default(|at| at.to_string());
    let request = v1::HistoryRequest {
        read: Some(read),
        of: args.of.into_reference(args.ordinal),
        at,
    };
    let answer = arguments.client().await?.history(request).await?;

    let header = answer.header.unwrap_or_default();
    let truncated = !answer.next_page_token.is_empty();
    let coverage = answer.coverage.unwrap_or_default();
    args.reading.print_staleness(&header);

    if !arguments.is_table_output() {
        let items = Items::new(&header, &answer.items);
        let coverage = Json::from_message(&coverage);
        return output::print_value(
            arguments.output,
            &Answer {
                items,
                coverage,
                truncated,
            },
        );
    }

    if !answer.items.is_empty() || !coverage.gaps.is_empty() {
        output::print_view(history_table(
            &answer.items,
            &coverage.gaps,
            arguments.is_wide(),
        ))?;
    }

    let covered = find_covered_time(&coverage);
    match covered {
        _ if !answer.items.is_empty() => {}
        Some(at) => output::eprint_line(format_args!("nothing was allocated or assigned at {at}")),
        None => output::eprint_line(format_args!(
            "no history found; the history begins at revision {}",
            answer.oldest_revision
        )),
    }
    warn_of_missing_history(&coverage, answer.items.is_empty() && covered.is_none());
    if truncated {
        output::eprint_line("output truncated: raise --limit to see more");
    }
    Ok(())
}
