//! The invariants that are checked at the end of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_statemachine::Cause;

use crate::workload::{Calls, Client, Fate};

/// The simulation's clock moves in steps, so a replica may notice a deadline one step late.
const SLACK: Duration = Duration::from_millis(20);

/// How many commands were applied, according to the replies to their callers.
pub fn done(calls: &Calls) -> usize {
    calls
        .writes
        .values()
        .filter(|write| matches!(write.answer, Some((_, Fate::Done(_)))))
        .count()
}

/// Whether the client of each replica has had a command applied that began after this event.
pub fn all_serve(calls: &Calls, names: &[String], event: u64) -> bool {
    names.iter().all(|replica| {
        calls.writes.iter().any(|(name, write)| {
            name.starts_with(replica.as_str())
                && write.began > event
                && matches!(write.answer, Some((_, Fate::Done(_))))
        })
    })
}

/// Checks four things:
/// - All ledgers are sound and equal.
/// - A command is in the ledger if its caller was told that it was applied, and is not if the
///   caller was told that it was not.
/// - A read that was not confirmed is not older than its replica said.
/// - The order of the log is one in which a single server could have done all calls
///   (linearizability).
///
/// If `history_may_expire`, the oldest commands may be missing from the history, but not from the
/// ledger.
pub fn check(clients: &[Client], calls: &Calls, history_may_expire: bool) -> Result<(), String> {
    let digests: Vec<u128> = clients
        .iter()
        .map(|client| client.node.store().digest())
        .collect();
    if digests.iter().any(|digest| *digest != digests[0]) {
        return Err(format!("the digests differ: {digests:x?}"));
    }
    let mut in_log = BTreeMap::new();
    for client in clients {
        let store = client.node.store();
        store
            .check()
            .map_err(|error| format!("a ledger is not sound: {error}"))?;
        let expired = if history_may_expire {
            store.history_extent().first.saturating_sub(1)
        } else {
            0
        };
        let changes = store
            .changes(expired, usize::MAX)
            .map_err(|error| error.to_string())?;
        for change in changes {
            if let Cause::Command { object, .. } = &change.cause {
                in_log.insert(object.to_string(), change.index);
            }
        }
    }
    if history_may_expire {
        add_expired_commands(&clients[0], calls, &mut in_log)?;
    }

    for (name, write) in &calls.writes {
        let found = in_log.get(name);
        match (&write.answer, found) {
            (Some((_, Fate::Done(index))), Some(found)) if index == found => {}
            (Some((_, Fate::Done(index))), found) => {
                return Err(format!(
                    "{name} was said to be in entry {index}, and is in {found:?}"
                ));
            }
            (Some((_, Fate::NotDone)), Some(found)) => {
                return Err(format!(
                    "{name} was said not to be applied, and is in entry {found}"
                ));
            }
            _ => {}
        }
    }
    ages(calls)?;
    order(calls, &in_log)
}

/// Finds the commands that the history has dropped by the Nodes that they created. Only the reply
/// still says which entry had such a command.
fn add_expired_commands(
    client: &Client,
    calls: &Calls,
    in_log: &mut BTreeMap<String, u64>,
) -> Result<(), String> {
    let oldest_kept = in_log.values().copied().min().unwrap_or(u64::MAX);
    let store = client.node.store();

    for (name, write) in &calls.writes {
        let is_applied = store.read(|ledger| ledger.tables().nodes().get(name.as_str()).is_some());
        if !is_applied || in_log.contains_key(name) {
            continue;
        }

        match write.answer {
            Some((_, Fate::Done(index))) if index <= oldest_kept => {
                in_log.insert(name.clone(), index);
            }
            Some((_, Fate::NotDone)) => {
                return Err(format!(
                    "{name} was said not to be applied, and is in the ledger"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// A replica says how old a read without a confirmation may be. The read then shows every command
/// whose caller had its answer by that time.
fn ages(calls: &Calls) -> Result<(), String> {
    let mut done: Vec<(Duration, u64, &str)> = Vec::new();
    for (name, write) in &calls.writes {
        if let (Some((_, Fate::Done(index))), Some(at)) = (&write.answer, write.answered_at) {
            done.push((at, *index, name));
        }
    }
    done.sort_unstable();
    let mut highest: Vec<(Duration, u64, &str)> = Vec::new();
    for (at, index, name) in done {
        if highest.last().is_none_or(|(_, most, _)| index > *most) {
            highest.push((at, index, name));
        }
    }
    for read in &calls.stale_reads {
        let answered = highest.partition_point(|(at, ..)| *at + SLACK < read.up_to_date);
        if let Some((at, index, name)) = highest[..answered].last()
            && read.applied < *index
        {
            let applied = read.applied;
            let up_to_date = read.up_to_date;
            return Err(format!(
                "a read said to show all that was acknowledged by {up_to_date:?} shows entry {applied}, and {name} was \
                 acknowledged at {at:?} in entry {index}"
            ));
        }
    }
    Ok(())
}

fn order(calls: &Calls, in_log: &BTreeMap<String, u64>) -> Result<(), String> {
    // A command that began after another had ended must be in a later entry. `highest` has the
    // highest entry of all commands that had ended by each event.
    let mut ended: Vec<(u64, u64, &str)> = Vec::new();
    for (name, write) in &calls.writes {
        if let (Some((event, Fate::Done(_))), Some(index)) = (&write.answer, in_log.get(name)) {
            ended.push((*event, *index, name));
        }
    }
    ended.sort_unstable();
    let mut highest: Vec<(u64, u64, &str)> = Vec::new();
    for (event, index, name) in ended {
        if highest.last().is_none_or(|(_, most, _)| index > *most) {
            highest.push((event, index, name));
        }
    }
    let before =
        |began: u64| highest[..highest.partition_point(|(event, _, _)| *event < began)].last();
    for (name, write) in &calls.writes {
        if let (Some(index), Some((_, most, other))) = (in_log.get(name), before(write.began))
            && index <= most
        {
            return Err(format!(
                "{name} began after {other} had ended in entry {most}, and is in entry {index}"
            ));
        }
    }
    for read in &calls.reads {
        if let Some((_, most, other)) = before(read.began)
            && read.applied < *most
        {
            return Err(format!(
                "a read that began after {other} had ended in entry {most} saw only entry {}",
                read.applied
            ));
        }
    }
    // A command is applied before its deadline or never. So a command that began after that
    // deadline is in a later entry.
    let mut by_begin: Vec<(Duration, u64, &str)> = calls
        .writes
        .iter()
        .filter_map(|(name, write)| Some((write.began_at, *in_log.get(name)?, name.as_str())))
        .collect();
    by_begin.sort_unstable_by_key(|(at, index, _)| (std::cmp::Reverse(*at), *index));
    let mut least: Vec<(Duration, u64, &str)> = Vec::new();
    for (at, index, name) in by_begin {
        if least.last().is_none_or(|(_, lowest, _)| index < *lowest) {
            least.push((at, index, name));
        }
    }
    for (name, write) in &calls.writes {
        let Some(index) = in_log.get(name) else {
            continue;
        };
        let later = write.deadline + SLACK;
        let after = least[..least.partition_point(|(at, _, _)| *at >= later)].last();
        if let Some((_, lowest, other)) = after
            && index > lowest
        {
            return Err(format!(
                "{name} is in entry {index}, and {other}, which began after its deadline, is in entry {lowest}"
            ));
        }
    }
    Ok(())
}
