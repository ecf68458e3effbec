//! The summary section of `holdfast status`: members, nearly full pools and pending allocations.

use holdfast_api::v1;
use holdfast_server::wire::words::counted;
use jiff::SignedDuration;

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
