//! The Kubernetes bridge section of `holdfast status`.

use std::collections::BTreeMap;

use bytesize::ByteSize;
use holdfast_api::v1;
use holdfast_server::wire::words::{counted, phases};

use super::output::say_line;
use crate::failure::Failure;

/// The number of objects per list that keeps the status on one screen.
const SHORT: usize = 3;

/// Truncates each list of objects.
pub fn shortened(whole: &v1::KubernetesStatus) -> v1::KubernetesStatus {
    let mut short = whole.clone();
    short.failures.truncate(SHORT);
    short.refused.truncate(SHORT);
    short.conflicts.truncate(SHORT);
    short.passed_over.truncate(SHORT);
    short.contested.truncate(SHORT);
    short
}

/// Prints the state of this replica's bridge, if it is active or has imported allocations.
pub fn print(it: &v1::KubernetesStatus, replica: &str) -> Result<(), Failure> {
    if it.phase == "following" {
        if it.passed_over_total > 0 {
            say_line(format_args!("kubernetes (mode {}) at {replica}, which imported existing allocations:", it.mode))?;
        }
        return print_passed_over(it);
    }
    match &it.unfit {
        Some(unfit) => {
            let since = format_args!("kubernetes (mode {}) at {replica}: {} since {}", it.mode, it.phase, unfit.at);
            say_line(format_args!("{since}; reconciliation is paused until this is fixed: {}", unfit.why))?;
        }
        None => print_work(it, replica)?,
    }
    if let Some(error) = &it.last_error {
        say_line(format_args!("  last error, at {}: {}", error.at, error.why))?;
    }
    for failure in &it.failures {
        say_line(format_args!("  write failed: {}: {}, at {}", failure.object, failure.why, failure.at))?;
    }
    more(it.failures_total, it.failures.len(), "failed writes")?;
    if let Some(down) = down(&it.watches) {
        say_line(format_args!("  watch down: {down}"))?;
    }
    if let Some(why) = &it.reservations_not_shown {
        say_line(format_args!("  Reservation objects unavailable: {why}"))?;
    }
    for refused in &it.refused {
        say_line(format_args!("  refused: {}: {}", refused.object, refused.why))?;
    }
    more(it.refused_total, it.refused.len(), "refused")?;
    for conflict in &it.conflicts {
        say_line(format_args!("  import conflict: {conflict}"))?;
    }
    more(it.conflicts_total, it.conflicts.len(), "conflicts")?;
    print_passed_over(it)?;
    it.contested.iter().try_for_each(|it| say_line(format_args!("  contested: {}: {}", it.object, it.why)))?;
    more(it.contested_total, it.contested.len(), "contested")
}

/// Prints the bridge's phase, backlog and write counts for this term.
fn print_work(it: &v1::KubernetesStatus, replica: &str) -> Result<(), Failure> {
    let lag = match it.behind_ms {
        Some(behind) => format!("{} to write, behind for {behind} ms", counted(it.unwritten, "object", "objects")),
        None => "all written".to_owned(),
    };
    let held_back = it.held_back_ms.map(|span| format!(", {} rate-limited for {span} ms", it.held_back));
    let lag = lag + &held_back.unwrap_or_default();
    let written = [
        format!(
            "{} ({}), {}",
            counted(it.status_writes, "status write", "status writes"),
            ByteSize(it.status_bytes),
            counted(it.spec_writes, "spec write", "spec writes")
        ),
        counted(it.repairs, "repair", "repairs"),
        format!("{} ({} dropped)", counted(it.events, "Event", "Events"), it.events_dropped),
    ];
    let phases = phases(&it.phase, &it.lanes) + &stale(&it.watches);
    say_line(format_args!("kubernetes (mode {}) at {replica}: {phases}, {lag}; {}", it.mode, written.join(", ")))
}

fn print_passed_over(it: &v1::KubernetesStatus) -> Result<(), Failure> {
    for passed_over in &it.passed_over {
        say_line(format_args!("  skipped during import: {}: {}", passed_over.object, passed_over.why))?;
    }
    more(it.passed_over_total, it.passed_over.len(), "skipped")
}

fn more(total: u64, listed: usize, what: &str) -> Result<(), Failure> {
    match total.saturating_sub(listed as u64) {
        0 => Ok(()),
        left => say_line(format_args!("  and {left} more {what}: see --all, the Events or the log")),
    }
}

/// Qualifies the summary line: "all written" says nothing about changes that the bridge has not seen.
fn stale(watches: &[v1::WatchStatus]) -> String {
    match watches.iter().filter(|watch| !watch.up).count() {
        0 => String::new(),
        down => format!(", {down} of {} watches stale", watches.len()),
    }
}

/// The kinds whose watches are down, by error: `Namespace since T, Pod since T: no route; Egress since T: denied`.
fn down(watches: &[v1::WatchStatus]) -> Option<String> {
    let mut by_error = BTreeMap::<&str, Vec<String>>::new();
    for watch in watches.iter().filter(|watch| !watch.up) {
        let error = watch.error.as_deref().unwrap_or_default();
        by_error.entry(error).or_default().push(format!("{} since {}", watch.kind, watch.since));
    }
    let down: Vec<_> = by_error.iter().map(|(error, kinds)| format!("{}: {error}", kinds.join(", "))).collect();
    (!down.is_empty()).then(|| down.join("; "))
}

#[test]
fn the_summary_counts_stale_watches() {
    let watch = |up| v1::WatchStatus { up, ..v1::WatchStatus::default() };
    assert_eq!(stale(&[watch(true), watch(true)]), "");
    assert_eq!(stale(&[watch(true), watch(false)]), ", 1 of 2 watches stale");
}
