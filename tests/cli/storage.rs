//! Data directories on tmpfs, on hostPath volumes, and on a full disk.

use std::os::unix::fs::MetadataExt;
use std::process::Command;

use holdfast_api::Client;
use holdfast_test_support::{
    LocalCluster, Process, command, eventually, free_addresses, requests, run,
};

#[test]
fn data_on_tmpfs_is_not_created_if_it_must_persist_and_else_causes_a_warning() {
    let memory = tempfile::tempdir_in("/dev/shm").expect("Linux has it");
    let address = free_addresses(1).remove(0);
    let holdfast = |words: &str| -> Command {
        let mut holdfast = command();
        holdfast
            .args(words.split(' '))
            .current_dir(&memory)
            .env("HOLDFAST_ENDPOINTS", &address);
        holdfast.env("HOLDFAST_REQUIRE_PERSISTENT_STORAGE", "true");
        holdfast
    };
    let serve = format!(
        "serve --name=a --data-dir=new/a --listen={address} --initial-members=a={address} --disk-watermark=1MiB"
    );
    for words in [
        &*serve,
        "snapshot restore backup --data-dir=new/a --replace",
    ] {
        let refused = run(&mut holdfast(words)).expect(1).err;
        assert!(refused.contains("new/a is on tmpfs"), "{refused}");
        assert!(!memory.path().join("new").exists());
    }
    for words in [format!("{serve} --require-persistent-storage=false"), serve] {
        let mut replica = Process::start(&mut holdfast(&words));
        replica.line(|line| line.contains("can erase the data directory"));
        replica.line(|line| line.contains(": ready"));
        run(&mut holdfast("status"))
            .expect(0)
            .line("warning from a: this replica's data is on tmpfs");
        replica.terminate();
        assert_eq!(replica.end(), 0);
    }
}

#[test]
fn init_volume_opens_only_an_empty_directory_or_a_replicas_to_the_group() {
    for (file, code) in [(None, 0), (Some("identity"), 0), (Some("notes.txt"), 2)] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        if let Some(name) = file {
            std::fs::write(directory.path().join(name), "").expect("writes");
        }
        let metadata = || directory.path().metadata().expect("it exists");
        let group = format!("--group={}", metadata().gid());
        run(command()
            .args(["init-volume", &group, "--data-dir"])
            .arg(directory.path()))
        .expect(code);
        assert_eq!(metadata().mode() & 0o7777 == 0o2770, code == 0, "{file:?}");
        let file_mode = file.map(|name| {
            directory
                .path()
                .join(name)
                .metadata()
                .expect("it exists")
                .mode()
                & 0o777
        });
        assert_eq!(file_mode == Some(0o660), file == Some("identity"));
    }
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn the_history_can_be_shortened_on_a_full_disk_and_shrinks_at_rest() {
    let mut cluster = LocalCluster::start(1, &[]);
    let client = Client::new(&cluster.endpoints).expect("endpoints");
    client
        .propose(requests::propose([requests::put_pool("p", "10.0.0.0/16")]))
        .await
        .expect("an answer");
    for batch in 0..20 {
        let grants =
            (0..250).map(|number| requests::grant(&format!("vm-{batch}-{number}"), "p", None));
        client
            .propose(requests::propose(grants))
            .await
            .expect("an answer");
    }
    cluster.kill(0);
    cluster.start_replica_with(0, &["--disk-watermark", &fill_disk(&cluster.data(0))]);
    let refused = cluster.holdfast(&["settings", "set", "--history-rows=1000", "--policy=spread"]);
    assert!(refused.err.contains("disk space"), "{refused:#?}");
    cluster
        .holdfast(&["settings", "set", "--history-rows=1000"])
        .expect(0);
    eventually("the history has 1,000 rows", async || {
        let ran = cluster.holdfast(&["watch", "--after=3900", "--limit=1"]);
        ran.err.contains("compacted").then_some(())
    })
    .await;
}

/// A watermark of twice the free space. Below a quarter of it, nothing would be written.
fn fill_disk(path: &std::path::Path) -> String {
    let free = run(Command::new("df")
        .args(["--output=avail", "--block-size=1"])
        .arg(path))
    .expect(0)
    .out;
    (2 * free
        .lines()
        .nth(1)
        .and_then(|it| it.trim().parse::<u64>().ok())
        .expect("a number"))
    .to_string()
}
