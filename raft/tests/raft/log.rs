//! Log files, truncated and corrupted at every byte.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_raft::Error;
use holdfast_raft::log::LogStore;
use holdfast_raft::types::{Entry, LeaderId, LogId, Proposal, Vote};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, RaftLogReader};

fn open(dir: &Path) -> Result<LogStore, Error> {
    LogStore::open(&dir.join("log"), &dir.join("log-used"), "a")
}

fn entry(index: u64) -> Entry {
    let text = format!("what entry {index} holds");
    let payload = EntryPayload::Normal(Proposal::from(Bytes::from(text)));
    Entry {
        log_id: LogId::new(
            LeaderId {
                term: 1,
                node_id: 7,
            },
            index,
        ),
        payload,
    }
}

async fn texts(log: &mut LogStore) -> Vec<String> {
    let entries = log
        .try_get_log_entries(0..)
        .await
        .expect("the read succeeds");
    let text = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(proposal) => {
            String::from_utf8(Vec::from(proposal.clone())).expect("the payload is text")
        }
        other => panic!("{other:?}"),
    };
    entries.iter().map(text).collect()
}

/// Writes a log of a vote and four entries. Returns its one file, the file's bytes, and where the
/// last record begins.
async fn four_entries(dir: &Path) -> (PathBuf, Vec<u8>, usize) {
    let mut log = open(dir).expect("a new log opens");
    log.save_vote(&Vote::new_committed(1, 7))
        .await
        .expect("the write succeeds");
    for index in 0..3 {
        log.blocking_append([entry(index)])
            .await
            .expect("the write succeeds");
    }
    let file = the_file(dir);
    let before = fs::read(&file).expect("the read succeeds").len();
    log.blocking_append([entry(3)])
        .await
        .expect("the write succeeds");
    drop(log);
    let bytes = fs::read(&file).expect("the read succeeds");
    (file, bytes, before)
}

fn the_file(dir: &Path) -> PathBuf {
    let items = fs::read_dir(dir.join("log")).expect("the path exists");
    let mut files = items.map(|item| item.expect("the directory can be listed").path());
    files
        .find(|path| path.extension().is_some_and(|extension| extension == "wal"))
        .expect("a log has a file")
}

/// Replaces all files of the log by this one.
fn replace(file: &Path, bytes: &[u8]) {
    for item in
        fs::read_dir(file.parent().expect("the file is in a directory")).expect("the path exists")
    {
        fs::remove_file(item.expect("the directory can be listed").path())
            .expect("the file is removed");
    }
    fs::write(file, bytes).expect("the write succeeds");
}

/// Opens a log that was damaged at a byte. Either all entries are there but a damaged last one, or
/// the log is refused and the error says where. Returns how many entries there are, or `None` if
/// the log is refused. `all` is how many were written.
async fn check(dir: &Path, file: &Path, at: usize, all: usize) -> Option<usize> {
    match open(dir) {
        Ok(mut log) => {
            let texts = texts(&mut log).await;
            for (index, text) in texts.iter().enumerate() {
                assert_eq!(*text, format!("what entry {index} holds"), "damage at {at}");
            }
            assert!(
                texts.len() == all || texts.len() + 1 == all,
                "damage at {at}: {} entries",
                texts.len()
            );
            assert!(
                log.read_vote().await.expect("the read succeeds").is_some(),
                "damage at {at}"
            );
            Some(texts.len())
        }
        Err(Error::Damaged { path, offset, .. }) => {
            assert_eq!(path, file, "damage at {at}");
            assert!(offset <= at as u64, "damage at {at}, found at {offset}");
            None
        }
        Err(other) => panic!("damage at {at}: {other}"),
    }
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn a_last_record_cut_anywhere_is_dropped() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, bytes, before) = four_entries(dir.path()).await;
    assert_eq!(
        check(dir.path(), &file, bytes.len(), 4).await,
        Some(4),
        "undamaged"
    );
    for length in before..bytes.len() {
        replace(&file, &bytes[..length]);
        assert_eq!(
            check(dir.path(), &file, length, 4).await,
            Some(3),
            "cut to {length} of {}",
            bytes.len()
        );
        // A crash may leave a file of the right length whose end is zeros.
        let mut zeros = bytes[..before].to_vec();
        zeros.resize(length, 0);
        replace(&file, &zeros);
        assert_eq!(
            check(dir.path(), &file, length, 4).await,
            Some(3),
            "zeros from {before} to {length}"
        );
        // It may also leave part of the record, followed by zeros.
        for room in [bytes.len(), bytes.len() + 64] {
            let mut part = bytes[..length].to_vec();
            part.resize(room, 0);
            if part != bytes {
                replace(&file, &part);
                assert_eq!(
                    check(dir.path(), &file, length, 4).await,
                    Some(3),
                    "zeros behind {length} to {room}"
                );
            }
        }
    }
}

/// A log that was never used has no vote to lose, so a damaged first record leaves an empty log.
#[tokio::test]
async fn a_first_record_cut_anywhere_leaves_an_empty_log() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    drop(open(dir.path()).expect("a new log opens"));
    let first = fs::read(the_file(dir.path()))
        .expect("the read succeeds")
        .len();
    let (file, bytes, _) = four_entries(dir.path()).await;
    fs::remove_file(dir.path().join("log-used")).expect("the path exists");
    assert!(first > 0 && first < bytes.len(), "{first}");
    for length in 0..first {
        for room in [length, first, first + 64] {
            let mut part = bytes[..length].to_vec();
            part.resize(room, 0);
            if part != bytes[..first] {
                replace(&file, &part);
                let log = open(dir.path())
                    .unwrap_or_else(|error| panic!("{length} bytes, and zeros to {room}: {error}"));
                assert!(log.is_unused());
            }
        }
    }
}

#[tokio::test]
async fn a_last_record_with_a_byte_flipped_is_dropped_or_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, bytes, before) = four_entries(dir.path()).await;
    let mut refused = 0;
    for at in before..bytes.len() {
        let mut bad = bytes.clone();
        bad[at] ^= 0x55;
        replace(&file, &bad);
        match check(dir.path(), &file, at, 4).await {
            None => refused += 1,
            Some(entries) => assert_eq!(entries, 3, "flipped at {at}"),
        }
    }
    assert!(refused > 0, "some of these cannot be torn writes");
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn damage_before_the_last_record_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, bytes, before) = four_entries(dir.path()).await;
    for at in 0..before {
        for flip in [0x01, 0x80, 0xff] {
            let mut bad = bytes.clone();
            bad[at] ^= flip;
            replace(&file, &bad);
            assert_eq!(
                check(dir.path(), &file, at, 4).await,
                None,
                "byte {at} flipped by {flip:02x} went unseen"
            );
        }
    }
}

#[tokio::test]
async fn reads_for_a_peer_are_bounded() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut log = open(dir.path()).expect("a new log opens");
    let megabyte = |index| {
        let payload = EntryPayload::Normal(Proposal::from(Bytes::from(vec![1; 1 << 20])));
        Entry {
            log_id: LogId::new(
                LeaderId {
                    term: 1,
                    node_id: 7,
                },
                index,
            ),
            payload,
        }
    };
    log.blocking_append((0..8).map(megabyte))
        .await
        .expect("the write succeeds");
    let some = log
        .limited_get_log_entries(0, 8)
        .await
        .expect("the read succeeds");
    assert_eq!(some.len(), 2, "three would exceed 3 MiB");
    let all = log
        .try_get_log_entries(0..8)
        .await
        .expect("the read succeeds");
    assert_eq!(all.len(), 8);
}

/// A crash while a new file is begun leaves the last record of the previous one cut short, and the
/// new one empty or zeros.
#[tokio::test]
async fn a_crash_between_two_files_is_not_damage() {
    for next in [&[][..], &[0; 64]] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (file, bytes, before) = four_entries(dir.path()).await;
        replace(&file, &bytes[..before + 3]);
        let name = file
            .file_name()
            .and_then(|name| name.to_str())
            .expect("the file has a name");
        let digits: String = name.chars().filter(char::is_ascii_digit).collect();
        let offset = digits.parse::<usize>().expect("the name has an offset") + bytes.len();
        let digits = format!("{offset:020}");
        let groups: Vec<&str> = std::iter::once(&digits[..2])
            .chain((0..6).map(|n| &digits[2 + 3 * n..5 + 3 * n]))
            .collect();
        fs::write(
            file.with_file_name(format!("r-{}.wal", groups.join("_"))),
            next,
        )
        .expect("the write succeeds");
        let mut log = open(dir.path()).expect("the log opens");
        assert_eq!(
            texts(&mut log).await.len(),
            3,
            "all but the entry that was cut short are there"
        );
    }
}
