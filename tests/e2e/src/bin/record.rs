//! `cargo xtask record`: makes a build store every kind of state, for `tests/compat/releases`.
//!
//! `record replica DIR` writes `stored.tar.gz` and `answers.json`. `record cluster DIR` writes the
//! directory `cluster`.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use holdfast_e2e::cluster::runtime::{GROUP, Runtime};
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::recording::Recording;
use holdfast_e2e::lan::{self, Fixture};
use holdfast_test_support::{Ran, binary, command, eventually, examples, run};
use serde_json::{Map, Value};

const QUESTIONS: [&str; 13] = [
    "status",
    "settings get",
    "pool list",
    "reservation list",
    "grant list",
    "egress list",
    "node list",
    "node attachments driven",
    "export",
    "history --egress web",
    "history --node gateway-1",
    "history --owner vm-1",
    "history --reservation shop/kafka --ordinal 1",
];

fn holdfast(words: &str) -> Ran {
    run(command()
        .args(words.split(' '))
        .env("HOLDFAST_ENDPOINTS", GROUP))
}

fn main() -> ExitCode {
    let out = PathBuf::from(std::env::args_os().nth(2).expect("the directory to write"));
    match std::env::args().nth(1).as_deref() {
        Some("replica") => record_replica(&out),
        Some("cluster") => record_cluster(out),
        other => panic!("{other:?} is neither `replica` nor `cluster`"),
    }
}

fn record_cluster(out: PathBuf) -> ExitCode {
    lan::run(async |directory| {
        let record = move || Recording::of(&out).write(&mut Lab::start(directory));
        tokio::task::spawn_blocking(record).await.expect("records");
    })
}

fn record_replica(out: &Path) -> ExitCode {
    lan::run(async |directory| {
        let stored = directory.join("stored");
        std::fs::create_dir_all(&stored)
            .and_then(|()| std::fs::create_dir_all(out))
            .expect("directories");
        let mut runtime = Runtime::of_build(&binary(), directory.clone()).await;
        fill(&mut runtime, &stored).await;
        let answers = QUESTIONS.map(|words| {
            (
                words.to_owned(),
                holdfast(&format!("{words} -o json")).expect(0).json(),
            )
        });
        let answers = Map::from_iter(answers);
        run(command()
            .args(["snapshot", "save", "--endpoints", GROUP])
            .arg(stored.join("backup.snapshot")))
        .expect(0);
        runtime.replica.kill();
        runtime.replica.end();
        for (from, to) in [
            (directory.join("standalone"), "data"),
            (runtime.files.path().join("disk"), "agent"),
        ] {
            run(Command::new("cp").arg("-a").arg(from).arg(stored.join(to))).expect(0);
        }
        let mut tar = Command::new("tar");
        tar.args(["--create", "--gzip", "--exclude=*.sock", "--file"])
            .arg(out.join("stored.tar.gz"));
        run(tar
            .args(["data", "backup.snapshot", "archive", "agent"])
            .current_dir(&stored))
        .expect(0);
        std::fs::write(
            out.join("answers.json"),
            format!("{:#}\n", Value::Object(answers)),
        )
        .expect("writes");
    })
}

async fn fill(runtime: &mut Runtime, stored: &Path) {
    // The answers must stay the same, however many years later they are compared.
    holdfast("settings set --history-age 36500d").expect(0);
    for pod in 0..4 {
        runtime
            .add(pod, &format!("sandbox{pod}"))
            .expect("the pool has room");
    }
    runtime.del(3, "sandbox3");
    runtime.restart_replica(
        &binary(),
        &[
            "--kubernetes=standalone",
            "--egress-gateway=on",
            "--egress-lease=8s",
        ],
    );
    runtime
        .restart_agent(&binary(), &["--egress-gateway"])
        .await;
    let has_session = async || {
        let state = holdfast("node list -o json").json()["items"][0]["session"]["state"].take();
        (state == "active" || state == "withdrawn").then_some(())
    };
    eventually("the agent has a gateway session", has_session).await;

    // Without the Kubernetes bridge, nothing changes by itself from here on.
    runtime.kill_agent();
    runtime.restart_replica(&binary(), &[]);
    run(command()
        .args(["apply", "--endpoints", GROUP, "-f"])
        .arg(examples()))
    .expect(0);
    for words in [
        "grant vm-1 --pool lan",
        "release vm-1",
        "drain gateway-1",
        "undrain gateway-1",
        "snapshot take",
    ] {
        holdfast(words).expect(0);
    }
    let archive = stored.join("archive");
    std::fs::create_dir(&archive).expect("a directory");
    runtime.restart_replica(
        &binary(),
        &[
            "--archive",
            archive.to_str().expect("text"),
            "--archive-log",
        ],
    );
    let is_archived = |suffix: &str, index: u64| {
        let files = run(Command::new("find").arg(&archive).args(["-type", "f"])).out;
        let last = |file: &str| {
            file.strip_suffix(suffix)?
                .rsplit(['-', '/'])
                .next()?
                .parse::<u64>()
                .ok()
        };
        files
            .lines()
            .filter_map(last)
            .any(|last| last >= index)
            .then_some(())
    };
    eventually("the archive has a snapshot", async || {
        is_archived(".snapshot", 0)
    })
    .await;
    for words in [
        "grant vm-1 --pool pods-v4",
        "grant vm-2 --pool pods-v6",
        "pin web gateway-1",
    ] {
        holdfast(words).expect(0);
    }
    let index = holdfast("settings get -o json").json()["header"]["index"]
        .as_u64()
        .expect("an index");
    eventually("the archive has the whole log", async || {
        is_archived(".log", index)
    })
    .await;
}
