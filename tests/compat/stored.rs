//! What a release stored opens whole.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use holdfast_test_support::{Process, command, eventually, free_addresses, run};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

/// A copy of what one release stored, and what its subcommands printed about that state.
struct Stored {
    directory: TempDir,
    answers: Map<String, Value>,
}

impl Stored {
    fn of_each_release() -> impl Iterator<Item = Stored> {
        crate::releases().into_iter().map(|release| {
            println!("{}", release.display());
            let directory = tempfile::tempdir().expect("a temporary directory");
            let packed = File::open(release.join("stored.tar.gz")).expect("each release has one");
            tar::Archive::new(flate2::read::GzDecoder::new(packed))
                .unpack(&directory)
                .expect("it unpacks");
            let answers = fs::read(release.join("answers.json")).expect("each release has one");
            Stored {
                directory,
                answers: serde_json::from_slice(&answers).expect("JSON"),
            }
        })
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
            assert_has(&ask(words).json(), released, words, words != "status");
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

/// Asserts that `now` has every field of `released`, which may have fewer. With `values`, these
/// must be equal too.
pub fn assert_has(now: &Value, released: &Value, path: &str, values: bool) {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            for (name, released) in released {
                let now = now
                    .get(name)
                    .unwrap_or_else(|| panic!("{path}: the field {name} is gone"));
                // The header names the replica and the time of the response. A message is for
                // people.
                let is_stable = !["header", "message"].contains(&name.as_str());
                assert_has(
                    now,
                    released,
                    &format!("{path} .{name}"),
                    values && is_stable,
                );
            }
        }
        (Value::Array(now), Value::Array(released)) => {
            assert!(
                !values || now.len() == released.len(),
                "{path}: {now:#?} was {released:#?}"
            );
            for (at, (now, released)) in now.iter().zip(released).enumerate() {
                assert_has(now, released, &format!("{path}[{at}]"), values);
            }
        }
        _ if values => assert_eq!(now, released, "{path}"),
        _ => assert_eq!(
            std::mem::discriminant(now),
            std::mem::discriminant(released),
            "the type of {path}"
        ),
    }
}

/// Its replica was killed with SIGKILL.
#[test]
fn a_data_directory_opens() {
    for stored in Stored::of_each_release() {
        stored.assert_whole(&stored.path("data"));
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_store_is_rebuilt_from_the_snapshot_and_the_log() {
    for stored in Stored::of_each_release() {
        fs::remove_dir_all(stored.path("data/ledger")).expect("it is there");
        stored.assert_whole(&stored.path("data"));
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_backup_is_restored() {
    for mut stored in Stored::of_each_release() {
        let data = stored.restore(&["backup.snapshot"]);
        stored.assert_whole(&data);
    }
}

/// The last changes are only in the archive's log.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_archive_is_restored() {
    for mut stored in Stored::of_each_release() {
        let archive = stored.path("archive");
        let data = stored.restore(&["--archive", archive.to_str().expect("text")]);
        stored.assert_whole(&data);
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
