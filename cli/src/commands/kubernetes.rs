//! The Kubernetes bridge section of `holdfast status`.

use std::collections::BTreeMap;

use bytesize::ByteSize;
use holdfast_api::v1;
use holdfast_server::wire::words::{counted, phases};

use super::output::print_line;
use crate::failure::Failure;

/// The number of objects per list that keeps the status on one screen.
const LISTED_MAX: usize = 3;

/// Truncates each list of objects.
pub fn truncate_lists(whole: &v1::KubernetesStatus) -> v1::KubernetesStatus {
    let mut short = whole.clone();
    short.failures.truncate(LISTED_MAX);
    short.refused.truncate(LISTED_MAX);
    short.conflicts.truncate(LISTED_MAX);
    short.passed_over.truncate(LISTED_MAX);
    short.contested.truncate(LISTED_MAX);
    short
}

/// Prints the state of this replica's bridge, if it is active or has imported allocations.
pub fn print_bridge_status(it: &v1::KubernetesStatus, replica: &str) -> Result<(), Failure> {
    if it.phase == "following" {
        if it.passed_over_total > 0 {
            print_line(format_args!(
                "kubernetes (mode {}) at {replica}, which imported existing allocations:",
                it.mode
            ))?;
        }
        return print_skipped(it);
    }

    match &it.unfit {
        Some(unfit) => {
            let since = format_args!(
                "kubernetes (mode {}) at {replica}: {} since {}",
                it.mode, it.phase, unfit.at
            );
            print_line(format_args!(
                "{since}; reconciliation is paused: {}",
                unfit.why
            ))?;
        }
        None => print_progress(it, replica)?,
    }

    if let Some(error) = &it.last_error {
        print_line(format_args!("  last error, at {}: {}", error.at, error.why))?;
    }
    for failure in &it.failures {
        print_line(format_args!(
            "  write failed: {}: {}, at {}",
            failure.object, failure.why, failure.at
        ))?;
    }
    print_omitted_count(it.failures_total, it.failures.len(), "failed writes")?;

    if let Some(down) = format_failed_watches(&it.watches) {
        print_line(format_args!("  watch down: {down}"))?;
    }
    if let Some(why) = &it.reservations_not_shown {
        print_line(format_args!("  Reservation objects unavailable: {why}"))?;
    }

    for refused in &it.refused {
        print_line(format_args!(
            "  refused: {}: {}",
            refused.object, refused.why
        ))?;
    }
    print_omitted_count(it.refused_total, it.refused.len(), "refused")?;
    for conflict in &it.conflicts {
        print_line(format_args!("  import conflict: {conflict}"))?;
    }
    print_omitted_count(it.conflicts_total, it.conflicts.len(), "conflicts")?;
    print_skipped(it)?;
    it.contested
        .iter()
        .try_for_each(|it| print_line(format_args!("  contested: {}: {}", it.object, it.why)))?;
    print_omitted_count(it.contested_total, it.contested.len(), "contested")
}

/// Prints the bridge's phase, backlog and write counts for this term.
fn print_progress(it: &v1::KubernetesStatus, replica: &str) -> Result<(), Failure> {
    let lag = match it.behind_ms {
        Some(behind) => format!(
            "{} to write, behind for {behind} ms",
            counted(it.unwritten, "object", "objects")
        ),
        None => "all written".to_owned(),
    };
    let held_back = it
        .held_back_ms
        .map(|span| format!(", {} rate-limited for {span} ms", it.held_back));
    let lag = lag + &held_back.unwrap_or_default();
    let written = [
        format!(
            "{} ({}), {}",
            counted(it.status_writes, "status write", "status writes"),
            ByteSize(it.status_bytes),
            counted(it.spec_writes, "spec write", "spec writes")
        ),
        counted(it.repairs, "repair", "repairs"),
        format!(
            "{} ({} dropped)",
            counted(it.events, "Event", "Events"),
            it.events_dropped
        ),
    ];
    let phases = phases(&it.phase, &it.lanes) + &format_stale_watches(&it.watches);
    print_line(format_args!(
        "kubernetes (mode {}) at {replica}: {phases}, {lag}",
        it.mode
    ))?;
    print_line(format_args!("  {}", written.join(", ")))
}

fn print_skipped(it: &v1::KubernetesStatus) -> Result<(), Failure> {
    for passed_over in &it.passed_over {
        print_line(format_args!(
            "  skipped during import: {}: {}",
            passed_over.object, passed_over.why
        ))?;
    }
    print_omitted_count(it.passed_over_total, it.passed_over.len(), "skipped")
}

fn print_omitted_count(total: u64, listed: usize, what: &str) -> Result<(), Failure> {
    match total.saturating_sub(listed as u64) {
        0 => Ok(()),
        left => print_line(format_args!(
            "  and {left} more {what}: see --all, the Events or the log"
        )),
    }
}

/// Qualifies the summary line: "all written" says nothing about changes that the bridge has not
/// seen.
fn format_stale_watches(watches: &[v1::WatchStatus]) -> String {
    match watches.iter().filter(|watch| !watch.up).count() {
        0 => String::new(),
        down => format!(", {down} of {} watches stale", watches.len()),
    }
}

/// The kinds whose watches are down, by error:
/// `Namespace since T, Pod since T: no route; Egress since T: denied`.
fn format_failed_watches(watches: &[v1::WatchStatus]) -> Option<String> {
    let mut by_error = BTreeMap::<&str, Vec<String>>::new();
    for watch in watches.iter().filter(|watch| !watch.up) {
        let error = watch.error.as_deref().unwrap_or_default();
        by_error
            .entry(error)
            .or_default()
            .push(format!("{} since {}", watch.kind, watch.since));
    }
    let down: Vec<_> = by_error
        .iter()
        .map(|(error, kinds)| format!("{}: {error}", kinds.join(", ")))
        .collect();
    (!down.is_empty()).then(|| down.join("; "))
}

#[test]
fn the_summary_counts_stale_watches() {
    let watch = |up| v1::WatchStatus {
        up,
        ..v1::WatchStatus::default()
    };
    assert_eq!(format_stale_watches(&[watch(true), watch(true)]), "");
    assert_eq!(
        format_stale_watches(&[watch(true), watch(false)]),
        ", 1 of 2 watches stale"
    );
}
