//! A data directory of commit 19a7e00, which preceded the first release, is recognised and
//! migrated.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_test_support::{Process, Ran, command, free_addresses, run};
use tempfile::TempDir;

fn recorded(file: &str) -> PathBuf {
    crate::locate_release(crate::FIRST_FORMAT).join(file)
}

fn unpacked() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let packed = File::open(recorded("data.tar.gz")).expect("it is recorded");
    tar::Archive::new(flate2::read::GzDecoder::new(packed))
        .unpack(&directory)
        .expect("it unpacks");
    let data = directory.path().join("data");
    (directory, data)
}

/// Every file below a directory, with its bytes.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in directory
        .read_dir()
        .expect("a directory")
        .map(|entry| entry.expect("an entry"))
    {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            all.extend(
                files(&entry.path())
                    .into_iter()
                    .map(|(below, bytes)| (name.join(below), bytes)),
            );
        } else {
            all.insert(name, fs::read(entry.path()).expect("a file"));
        }
    }
    all
}

fn serve(data: &Path, listen: &str) -> Command {
    let mut serve = command();
    serve.args([
        "serve",
        "--name=a",
        "--listen",
        listen,
        "--log-format=json",
        "--disk-watermark=0",
    ]);
    serve.arg("--data-dir").arg(data);
    serve
}

fn migrate(data: &Path) -> Ran {
    run(command().args(["migrate", "--data-dir"]).arg(data))
}

/// The words of each line of a table, without its header, and with times to the second as 19a7e00
/// printed them.
fn rows(table: &str) -> Vec<Vec<String>> {
    let words = |word: &str| match word.split_once('T') {
        Some((date, time)) if date.starts_with("20") => vec![date.to_owned(), time[..8].to_owned()],
        _ => vec![word.to_owned()],
    };
    table
        .trim()
        .lines()
        .skip(1)
        .map(|line| line.split_whitespace().flat_map(words).collect())
        .collect()
}

#[test]
fn it_is_refused_and_left_unchanged() {
    let (_directory, data) = unpacked();
    for missing in ["nothing", "snapshots", "ledger"] {
        let from = data.join(missing);
        let to = data.with_file_name(missing);
        let is_moved = fs::rename(&from, &to).is_ok();
        let before = files(&data);
        let mut recover = command();
        recover
            .args(["recover", "--force-new-group", "--data-dir"])
            .arg(&data);
        for mut refused in [serve(&data, &free_addresses(1)[0]), recover] {
            let said = run(&mut refused).expect(1).err;
            assert!(
                said.contains(&format!("holdfast migrate --data-dir {}", data.display())),
                "{said}"
            );
            assert!(files(&data) == before, "without {missing}");
        }
        assert_eq!(fs::rename(to, from).is_ok(), is_moved);
    }
}

#[test]
fn it_is_migrated_with_its_rows_and_its_history() {
    let (_directory, data) = unpacked();
    let original = files(&data);
    migrate(&data).expect(0);
    let mut paths = data
        .read_dir()
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path());
    let kept = paths
        .find(|path| path.to_string_lossy().contains("/replaced-"))
        .expect("the original is kept");
    assert_eq!(files(&kept), original);
    assert!(migrate(&data).expect(2).err.contains("nothing to migrate"));
    check_migrated_data(&data);
}

/// Serves a migrated directory, and compares its rows and its history with what 19a7e00 answered.
fn check_migrated_data(data: &Path) {
    let listen = free_addresses(1).remove(0);
    let mut replica = Process::start(&mut serve(data, &listen));
    replica.line(|line| line.contains("\"ready\""));
    let ask = |words: &str| {
        run(command()
            .args(words.split(' '))
            .args(["--endpoints", &listen]))
        .expect(0)
        .out
    };
    let answers = fs::read_to_string(recorded("answers.txt")).expect("it is recorded");
    for answer in answers.split("$ holdfast ").skip(1) {
        let (words, table) = answer.split_once('\n').expect("a command and its output");
        let now = rows(&ask(&format!("{words} -o wide")));
        let then = rows(
            &table
                .replace("PutEgress", "Apply Egress")
                .replace("Held", "Allocated")
                .replace("Placed", "Assigned")
                .replace("Unplaced", "Unassigned"),
        );
        assert_eq!(now.len(), then.len(), "{words}: {now:?}");
        for (now, then) in now.iter().zip(&then) {
            // Tables have gained columns, a cool-down has ended since, and reasons are worded
            // differently.
            let is_kept = |column: usize| match words {
                // The size, free IPs and largest free run of a /64 are now shown as `2^53+`.
                "pool list" => {
                    column != 6 && (![2, 4, 5].contains(&column) || then[1] != "pods-v6")
                }
                "egress list" => column < 5,
                _ => true,
            };
            let mut rest = now.iter();
            let mut then = then
                .iter()
                .enumerate()
                .filter(|(column, _)| is_kept(*column))
                .map(|(_, word)| word);
            assert!(
                then.all(|word| rest.any(|it| it == word)),
                "{words}: {now:?}"
            );
        }
    }
    assert_eq!(ask("watch --after 0 --limit 53").lines().count(), 53);
    ask("grant later --pool pods-v4");
    ask("check");
}

#[test]
fn a_store_that_was_set_aside_as_damaged_is_migrated() {
    let (_directory, data) = unpacked();
    fs::rename(data.join("ledger"), data.join("ledger.bad-1-damaged")).expect("it is there");
    migrate(&data).expect(0);
    check_migrated_data(&data);
}

/// As after a crash: the end of sled's file is missing.
#[test]
fn a_store_that_is_behind_its_log_is_not_migrated() {
    let (_directory, data) = unpacked();
    let database = File::options()
        .write(true)
        .open(data.join("ledger/rows-1/db"))
        .expect("it is there");
    database
        .set_len(database.metadata().expect("a file").len() - 5_000)
        .expect("it is cut");
    let before = files(&data);
    let said = migrate(&data).expect(1).err;
    assert!(said.contains("not stopped cleanly"), "{said}");
    let mut after = files(&data);
    after.remove(Path::new("lock"));
    assert_eq!(after, before);
}
