//! The summary section of `holdfast status`: members, nearly full pools, pending allocations and
//! floating IPs.

use std::collections::BTreeMap;

use holdfast_api::v1;
use holdfast_server::wire::words::counted;
use jiff::SignedDuration;

use super::floating::is_failing;

/// The summary, from one replica's status.
pub fn summary_lines(status: &v1::StatusResponse) -> Vec<String> {
    let members = status.members.iter().map(|it| match (it.leader, it.voter) {
        (true, _) => format!("{} (leader)", it.name),
        (false, true) => it.name.clone(),
        (false, false) => format!("{} (learner)", it.name),
    });
    let mut lines = vec![format_list("members", members)];
    if let Some(ledger) = &status.ledger {
        let pools = ledger
            .nearly_full
            .iter()
            .map(|it| format!("{} ({} of {} free)", it.pool, it.free, it.total));
        let more = ledger
            .nearly_full_total
            .saturating_sub(ledger.nearly_full.len() as u64);
        lines.extend([
            format_list(
                "pools nearly full",
                pools.chain((more > 0).then(|| format!("and {more} more"))),
            ),
            format_list("waiting", ledger.waiting.iter().map(format_waiters)),
            format_list(
                "Egress IPs without a Node",
                ledger
                    .unplaced
                    .iter()
                    .map(|it| format!("{} {}", it.count, it.reason)),
            ),
        ]);
    }
    lines
}

fn format_list(what: &str, items: impl Iterator<Item = String>) -> String {
    let items = items.collect::<Vec<_>>().join(", ");
    format!("{what}: {}", if items.is_empty() { "none" } else { &items })
}

fn format_waiters(it: &v1::Waiters) -> String {
    let who = match it.kind.as_str() {
        "egress" => counted(it.count, "egress IP", "egress IPs"),
        kind => counted(it.count, kind, &format!("{kind}s")),
    };
    format!(
        "{who} (for up to {:#})",
        SignedDuration::from_secs(it.longest_seconds.cast_signed())
    )
}

/// The number of floating IPs in each state, and the first `listed_max` of those that do not work.
/// Nothing if there are no floating IPs.
pub fn summarize_floating_ips(all: &[v1::FloatingIpStatus], listed_max: usize) -> Vec<String> {
    if all.is_empty() {
        return Vec::new();
    }

    let mut counts = BTreeMap::<&str, usize>::new();
    for ip in all {
        *counts.entry(&ip.state).or_default() += 1;
    }
    let counts = counts
        .iter()
        .map(|(state, count)| format!("{count} {state}"));
    let mut lines = vec![format_list("floating IPs", counts)];

    let mut failing = all.iter().filter(|ip| is_failing(ip));
    for ip in failing.by_ref().take(listed_max) {
        lines.push(format!("  Pod {}/{}: {}", ip.namespace, ip.pod, ip.reason));
    }
    if let more @ 1.. = failing.count() {
        lines.push(format!("  and {more} more: see `holdfast floating list`"));
    }
    lines
}
