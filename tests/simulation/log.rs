//! Tests the Raft log alone (raft-log 0.4.6 and its files) with a power cut at any step.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use holdfast_raft::log::LogStore;
use holdfast_raft::types::{Entry, LeaderId, LogId, Proposal, Vote};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, RaftLogReader};

use crate::dice::Dice;
use crate::disk::{Death, Steps, Trouble};
use crate::machine::Machine;

/// What the log has acknowledged.
#[derive(Debug, Default)]
struct Acknowledged {
    vote: u64,
    /// The entries' terms, by index. Those up to `purged` may be gone.
    entries: Vec<u64>,
    purged: u64,
}

fn entry(term: u64, index: u64) -> Entry {
    let text = format!("entry {index} of term {term} ").repeat(20);
    let payload = EntryPayload::Normal(Proposal::from(Bytes::from(text)));
    Entry {
        log_id: LogId::new(LeaderId { term, node_id: 1 }, index),
        payload,
    }
}

fn open(dir: &Path) -> LogStore {
    LogStore::open(&dir.join("log"), &dir.join("log-used"), "a")
        .unwrap_or_else(|error| panic!("the log does not open: {error}"))
}

/// Makes one random call as Raft would, and notes what the log acknowledges. Only acknowledgements
/// before the power cut count.
async fn call(
    log: &mut LogStore,
    term: u64,
    dice: &mut Dice,
    machine: &Machine,
    acknowledged: &mut Acknowledged,
) {
    let on = || machine.disk().died().is_none();
    match dice.below(6) {
        0 => {
            log.save_vote(&Vote::new(term, 1))
                .await
                .expect("the write succeeds");
            if on() {
                acknowledged.vote = term;
            }
        }
        1 => {
            let upto = acknowledged.purged + dice.below(3) as u64;
            if upto > acknowledged.purged && upto < acknowledged.entries.len() as u64 {
                let id = entry(
                    acknowledged.entries[usize::try_from(upto).expect("the number is small")],
                    upto,
                )
                .log_id;
                log.purge(id).await.expect("the write succeeds");
                acknowledged.purged = upto;
            }
        }
        conflicts => {
            let mut next = acknowledged.entries.len() as u64;
            if conflicts == 2 && next > acknowledged.purged + 2 {
                next -= 1;
                log.truncate_after(Some(entry(0, next - 1).log_id))
                    .await
                    .expect("the write succeeds");
            }
            let after = next + 1 + dice.below(4) as u64;
            log.blocking_append((next..after).map(|index| entry(term, index)))
                .await
                .expect("the write succeeds");
            if on() {
                acknowledged
                    .entries
                    .truncate(usize::try_from(next).expect("the number is small"));
                acknowledged
                    .entries
                    .resize(usize::try_from(after).expect("the number is small"), term);
            }
        }
    }
}

/// Fails if something is lost that was acknowledged.
async fn check(log: &mut LogStore, acknowledged: &Acknowledged) {
    let vote = log
        .read_vote()
        .await
        .expect("the read succeeds")
        .map_or(0, |vote| vote.leader_id.term);
    assert!(
        vote >= acknowledged.vote,
        "the vote of term {vote} is there: {acknowledged:?}"
    );
    let purged = log.purged().map_or(0, |id| id.index);
    assert!(
        purged <= acknowledged.purged,
        "{purged} was not purged: {acknowledged:?}"
    );
    let entries = log
        .try_get_log_entries(0..)
        .await
        .expect("the read succeeds");
    for (index, term) in (0..).zip(&acknowledged.entries) {
        let there = entries.iter().find(|entry| entry.log_id.index == index);
        let terms = there.map(|entry| entry.log_id.leader_id.term);
        // The last entry may be gone, or be its replacement, if the power was cut while it was
        // replaced.
        let is_last = index + 1 == acknowledged.entries.len() as u64;
        let may_differ = is_last && terms.is_none_or(|found| found > *term);
        assert!(
            index <= acknowledged.purged || terms == Some(*term) || may_differ,
            "entry {index} is {there:?}: {acknowledged:?}"
        );
    }
}

/// Raft votes, and counts entries for a quorum, once the log has acknowledged them. They must
/// survive a power cut. So raft-log 0.4.6 has to sync before it completes a callback
/// (`FlushWorker::run_inner` in chunked-wal 0.2.3).
#[test]
fn what_the_log_acknowledged_survives_a_power_cut() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("the runtime starts");
    let mut cuts = 0;
    for seed in 0..60 {
        let root = tempfile::Builder::new()
            .prefix("holdfast-simulation")
            .tempdir_in(crate::fast_dir())
            .expect("the disk has room");
        let dir = root.path().join("a");
        fs::create_dir(&dir).expect("the disk has room");
        let machine = Machine::new(1, seed, Some(&dir));
        machine.disk().begin(&dir, true);
        let mut dice = Dice::new(seed);
        let mut acknowledged = Acknowledged::default();
        for term in 1..8 {
            let cut_at = u32::try_from(dice.below(25)).expect("the number is small");
            machine.enter(|| {
                let mut log = open(&dir);
                runtime.block_on(check(&mut log, &acknowledged));
                let last = runtime
                    .block_on(log.get_log_state())
                    .expect("the log state is read")
                    .last_log_id;
                // Entries that were not acknowledged may have survived, too. They count from now
                // on.
                let entries = runtime
                    .block_on(log.try_get_log_entries(0..))
                    .expect("the read succeeds");
                acknowledged.entries.resize(
                    last.map_or(0, |id| {
                        usize::try_from(id.index).expect("the number is small") + 1
                    }),
                    0,
                );
                for entry in entries {
                    acknowledged.entries
                        [usize::try_from(entry.log_id.index).expect("the number is small")] =
                        entry.log_id.leader_id.term;
                }
                acknowledged.purged = log.purged().map_or(0, |id| id.index);
                machine
                    .disk()
                    .cause(Trouble::Dies(Death::PowerCut), cut_at, Steps::Disk);
                for _ in 0..40 {
                    if machine.disk().died().is_some() {
                        break;
                    }
                    runtime.block_on(call(&mut log, term, &mut dice, machine, &mut acknowledged));
                }
                drop(log);
            });
            let mut disk = machine.disk();
            cuts += usize::from(disk.died().is_some());
            if disk.died().is_none() {
                disk.die(Death::PowerCut, || dice.below(1 << 30) as u64);
            }
            drop(disk);
            restart(machine, &dir);
        }
        crate::machine::forget(&dir);
    }
    assert!(cuts > 200, "{cuts} power cuts are too few to show anything");
}

/// raft-log 0.4.6 removes a purged file only once the record of the purge is on disk
/// (`RaftLog::flush`). Otherwise a power cut could leave a log whose beginning is missing and was
/// never purged, and the replica would not start.
#[test]
fn a_log_file_is_removed_once_its_purge_is_on_disk() {
    const ENTRIES: u64 = 40;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("the runtime starts");
    let large = |index| {
        let payload = EntryPayload::Normal(Proposal::from(Bytes::from(vec![7; 1 << 20])));
        Entry {
            log_id: LogId::new(
                LeaderId {
                    term: 1,
                    node_id: 1,
                },
                index,
            ),
            payload,
        }
    };
    let mut removed = 0;
    for cut_at in 0..6 {
        let root = tempfile::Builder::new()
            .prefix("holdfast-simulation")
            .tempdir_in(crate::fast_dir());
        let root = root.expect("the disk has room");
        let dir = root.path().join("a");
        fs::create_dir(&dir).expect("the disk has room");
        let machine = Machine::new(1, u64::from(cut_at), Some(&dir));
        machine.disk().begin(&dir, true);
        let files = |dir: &Path| {
            fs::read_dir(dir.join("log"))
                .expect("the path exists")
                .count()
        };
        machine.enter(|| {
            let mut log = open(&dir);
            for index in 0..ENTRIES {
                runtime
                    .block_on(log.blocking_append([large(index)]))
                    .expect("the write succeeds");
            }
            let before = files(&dir);
            assert!(before > 1, "there is a whole file to purge");
            machine
                .disk()
                .cause(Trouble::Dies(Death::PowerCut), cut_at, Steps::Disk);
            runtime
                .block_on(log.purge(large(ENTRIES - 2).log_id))
                .expect("the write succeeds");
            // The log's thread works in order, so the purge is complete then.
            runtime
                .block_on(log.blocking_append([large(ENTRIES)]))
                .expect("the write succeeds");
            drop(log);
            let mut disk = machine.disk();
            if disk.died().is_none() {
                disk.die(Death::PowerCut, || 0);
            }
            removed += usize::from(files(&disk.remains()) < before);
            drop(disk);
            restart(machine, &dir);
            let mut log = open(&dir);
            let first = log.purged().map_or(0, |id| id.index + 1);
            let entries = runtime
                .block_on(log.try_get_log_entries(first..ENTRIES))
                .expect("the read succeeds");
            let there: Vec<u64> = entries.iter().map(|entry| entry.log_id.index).collect();
            assert_eq!(
                there,
                (first..ENTRIES).collect::<Vec<_>>(),
                "the power was cut at step {cut_at}"
            );
        });
        crate::machine::forget(&dir);
    }
    assert!(
        (1..6).contains(&removed),
        "{removed} of 6 power cuts came after a file was removed"
    );
}

/// A process that is killed between a write and its sync leaves an entry that only the kernel has.
/// The next process acknowledges that entry without writing it again, so opening the log has to
/// sync it.
#[test]
fn what_the_log_had_when_it_was_opened_survives_a_power_cut() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("the runtime starts");
    let root = tempfile::tempdir_in(crate::fast_dir()).expect("the disk has room");
    let dir = root.path().join("a");
    fs::create_dir(&dir).expect("the disk has room");
    let machine = Machine::new(1, 0, Some(&dir));
    machine.disk().begin(&dir, true);
    machine.enter(|| {
        let mut log = open(&dir);
        runtime
            .block_on(log.blocking_append([entry(1, 0)]))
            .expect("the write succeeds");
        machine
            .disk()
            .cause(Trouble::Dies(Death::Kill), 1, Steps::Disk);
        runtime
            .block_on(log.blocking_append([entry(1, 1)]))
            .expect("the write succeeds");
        drop(log);
        restart(machine, &dir);
        let log = open(&dir);
        machine.disk().die(Death::PowerCut, || 0);
        drop(log);
        restart(machine, &dir);
        let state = runtime
            .block_on(open(&dir).get_log_state())
            .expect("the log state is read");
        assert_eq!(state.last_log_id, Some(entry(1, 1).log_id));
    });
    crate::machine::forget(&dir);
}

/// Puts what the machine's death has left in the place of its files.
fn restart(machine: &Machine, dir: &Path) {
    let mut disk = machine.disk();
    let death = disk.died().expect("the machine has died");
    fs::remove_dir_all(dir).expect("the path exists");
    fs::rename(disk.remains(), dir).expect("what is left of the disk was set aside");
    disk.begin(dir, death == Death::PowerCut);
}
