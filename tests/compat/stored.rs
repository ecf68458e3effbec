//! What a release stored opens whole.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use holdfast_statemachine::snapshot;
use holdfast_test_support::{
    Process, assert_same_answer, command, eventually, free_addresses, run,
};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

/// A copy of what one release stored, and what its subcommands printed about that state.
struct Stored {
    directory: TempDir,
    answers: Map<String, Value>,
}

impl Stored {
    fn unpack(recorded: &Path) -> Stored {
        println!("{}", recorded.display());
        let directory = tempfile::tempdir().expect("a temporary directory");
        let packed = File::open(recorded.join("stored.tar.gz")).expect("it is recorded");
        tar::Archive::new(flate2::read::GzDecoder::new(packed))
            .unpack(&directory)
            .expect("it unpacks");

        let answers = fs::read(recorded.join("answers.json")).expect("it is recorded");
        Stored {
            directory,
            answers: serde_json::from_slice(&answers).expect("JSON"),
        }
    }

    fn of_each_release() -> impl Iterator<Item = Stored> {
        let releases = crate::releases().into_iter();
        releases.map(|release| Stored::unpack(&release))
    }

    /// That of each release, and the ledgers that are held at an older cluster version.
    fn of_each_ledger() -> impl Iterator<Item = Stored> {
        let held = ["1661134/held-at-1", "1661134/held-at-5"].into_iter();
        let held = held.map(|path| Stored::unpack(&crate::locate_release(path)));
        Stored::of_each_release().chain(held)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A restore starts a new Raft cluster, whose history has a gap.
    fn restore(&mut self, source: &[&str]) -> PathBuf {
        let mut restore = command();
        restore
            .args(["snapshot", "restore", "--name=a", "--data-dir=restored"])
            .args(source);
        run(restore.current_dir(&self.directory)).expect(0);
        self.answers
            .values_mut()
            .for_each(forget_what_a_restore_changes);
        for (_, answer) in self
            .answers
            .iter_mut()
            .filter(|(words, _)| words.starts_with("history "))
        {
            answer["coverage"] = json!({"trimmed": false, "gaps": [{}]});
        }
        self.path("restored")
    }

    /// Serves a data directory, and asserts that it has all that the release had.
    fn assert_whole(&self, data: &Path) {
        let listen = free_addresses(1).remove(0);
        let mut serve = command();
        serve.args([
            "serve",
            "--name=a",
            "--listen",
            &listen,
            "--log-format=json",
            "--disk-watermark=0",
        ]);
        let mut replica = Process::start(
            serve
                .arg(format!("--initial-members=a={listen}"))
                .arg("--data-dir")
                .arg(data),
        );
        replica.line(|line| line.contains("\"ready\""));
        let ask = |words: &str| {
            run(command()
                .args(words.split(' '))
                .args(["--endpoints", &listen, "-o", "json"]))
            .expect(0)
        };
        for (words, released) in &self.answers {
            assert_same_answer(words, &ask(words).json(), released);
        }
        ask("check");
        // A store that is set aside is rebuilt from snapshot and log, so the answers alone would
        // not show that.
        let names = data
            .read_dir()
            .expect("a directory")
            .map(|it| it.expect("an entry").file_name());
        let aside: Vec<_> = names
            .filter(|name| name.to_string_lossy().contains(".bad-"))
            .collect();
        assert!(aside.is_empty(), "{aside:?}");
        let complaints: Vec<_> = replica
            .output()
            .iter()
            .filter(|line| line.contains("\"ERROR\"") || line.contains("damaged"))
            .collect();
        assert!(complaints.is_empty(), "{complaints:#?}");
    }
}

/// A restored ledger has another cluster ID and higher epochs, and gives another reason for what
/// waits.
fn forget_what_a_restore_changes(answer: &mut Value) {
    match answer {
        Value::Object(fields) => {
            fields.retain(|name, _| !["cluster", "epoch", "waiting"].contains(&name.as_str()));
            fields.values_mut().for_each(forget_what_a_restore_changes);
        }
        Value::Array(items) => items.iter_mut().for_each(forget_what_a_restore_changes),
        _ => {}
    }
}

/// Its replica was killed with SIGKILL.
#[test]
fn the_last_releases_data_directory_opens() {
    let stored = Stored::unpack(&crate::locate_release(crate::LAST_RELEASE));
    stored.assert_whole(&stored.path("data"));
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_data_directory_opens() {
    for stored in Stored::of_each_ledger() {
        stored.assert_whole(&stored.path("data"));
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_store_is_rebuilt_from_the_snapshot_and_the_log() {
    for stored in Stored::of_each_ledger() {
        fs::remove_dir_all(stored.path("data/ledger")).expect("it is there");
        stored.assert_whole(&stored.path("data"));
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_backup_is_restored() {
    for mut stored in Stored::of_each_ledger() {
        let data = stored.restore(&["backup.snapshot"]);
        stored.assert_whole(&data);
    }
}

/// The last changes are only in the archive's log.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_archive_is_restored() {
    for mut stored in Stored::of_each_ledger() {
        let archive = stored.path("archive");
        let data = stored.restore(&["--archive", archive.to_str().expect("text")]);
        stored.assert_whole(&data);
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_backup_in_an_envelope_is_restored() {
    for commit in ["dfcd73b", "35af071", "8456d74", "1661134"] {
        let release = crate::locate_release(commit);
        let envelope = release.join("envelope.snapshot");

        let mut stored = Stored::unpack(&release);
        let data = stored.restore(&[envelope.to_str().expect("text")]);
        stored.assert_whole(&data);
    }
}

/// The other envelopes fit into one record.
#[test]
fn a_large_envelope_yields_its_snapshot_only_if_it_is_intact() {
    let recorded = crate::locate_release("1661134").join("large-envelope.snapshot");
    let bytes = fs::read(&recorded).expect("it is recorded");
    assert!(bytes.len() > 128 << 10, "it has several records");
    let info = snapshot::verify(&recorded).expect("it is intact");
    assert_eq!(info.meta.rules, 6);

    let directory = tempfile::tempdir().expect("a temporary directory");
    let copy = directory.path().join("damaged");
    let flip = |at: usize| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat();
    let last = bytes.len() - 1;
    for damaged in [
        flip(30),
        flip(last / 2),
        flip(last),
        bytes[..last].to_vec(),
        [&bytes[..], &[0]].concat(),
    ] {
        fs::write(&copy, damaged).expect("it is written");
        assert!(snapshot::verify(&copy).is_err() && snapshot::verify_checksums(&copy).is_err());
    }
}

/// Under today's rules, some of these entries would allocate other IPs.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_whole_log_is_replayed_under_the_rules_that_wrote_it() {
    for mut stored in Stored::of_each_ledger() {
        for derived in ["data/ledger", "data/snapshots"] {
            fs::remove_dir_all(stored.path(derived)).expect("it is there");
        }
        let replica = stored.answers["status"]["items"][0].as_object_mut();
        replica.expect("its status").remove("snapshotIndex");

        stored.assert_whole(&stored.path("data"));
    }
}

/// After a reboot and without a controller, only the journal knows the addresses of the Node's
/// Pods.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_agent_answers_from_its_journal() {
    // Each ADD first waits for the controller, so all releases are tried at once.
    std::thread::scope(|scope| {
        for stored in Stored::of_each_release() {
            scope.spawn(move || expect_answers_from_journal(&stored));
        }
    });
}

#[tokio::main(flavor = "current_thread")]
async fn expect_answers_from_journal(stored: &Stored) {
    let mut agent = command();
    agent.args([
        "agent",
        "--node-name=driven",
        "--endpoints",
        &free_addresses(1)[0],
        "--add-wait=5s",
    ]);
    agent
        .arg("--agent-dir")
        .arg(stored.path("agent"))
        .arg("--run-dir")
        .arg(stored.path("run"));
    let _agent = Process::start(&mut agent);
    let attachments = stored.answers["node attachments driven"]["items"]
        .as_array()
        .expect("a list");
    assert!(!attachments.is_empty());
    for (number, attachment) in attachments.iter().enumerate() {
        let (namespace, name) = attachment["pod"]
            .as_str()
            .and_then(|it| it.split_once('/'))
            .expect("a Pod");
        // This is also the request that the release's plugin sends.
        let add = json!({
            "id": format!("rebooted{number}:eth0"),
            "pod": {"namespace": namespace, "name": name, "uid": attachment["podUid"]},
            "network": attachment["network"],
            "netns": "",
            "pools": [],
            "requested": [],
        });
        let connect = async || UnixStream::connect(stored.path("agent/add.sock")).ok();
        let mut socket = eventually("the agent listens", connect).await;
        let mut answer = String::new();
        writeln!(socket, "{add}")
            .and_then(|()| socket.read_to_string(&mut answer))
            .expect("it answers");
        let answer: Value = serde_json::from_str(&answer).expect("JSON");
        let address = format!(
            "{}/16",
            attachment["addresses"][0].as_str().expect("an address")
        );
        assert_eq!(
            answer,
            json!({"Ok": [{"address": address, "gateway": "10.88.0.1"}]})
        );
    }
}
