//! Data directories on tmpfs, and on hostPath volumes.

use std::os::unix::fs::MetadataExt;
use std::process::Command;

use holdfast_test_support::{Process, command, free_addresses, run};

#[test]
fn data_on_tmpfs_is_not_created_if_it_must_persist_and_else_causes_a_warning() {
    let (memory, address) = (tempfile::tempdir_in("/dev/shm").expect("Linux has it"), free_addresses(1).remove(0));
    let holdfast = |words: &str| -> Command {
        let mut holdfast = command();
        holdfast.args(words.split(' ')).current_dir(&memory).env("HOLDFAST_ENDPOINTS", &address);
        holdfast.env("HOLDFAST_REQUIRE_PERSISTENT_STORAGE", "true");
        holdfast
    };
    let serve = format!(
        "serve --name=a --data-dir=new/a --listen={address} --initial-members=a={address} --disk-watermark=1MiB"
    );
    for words in [&*serve, "snapshot restore backup --data-dir=new/a --replace"] {
        let refused = run(&mut holdfast(words)).expect(1).err;
        assert!(refused.contains("new/a is on tmpfs"), "{refused}");
        assert!(!memory.path().join("new").exists());
    }
    for words in [format!("{serve} --require-persistent-storage=false"), serve] {
        let mut replica = Process::start(&mut holdfast(&words));
        replica.line(|line| line.contains("can erase the data directory"));
        replica.line(|line| line.contains(": ready"));
        run(&mut holdfast("status")).expect(0).line("warning from a: this replica's data is on tmpfs");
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
        run(command().args(["init-volume", &group, "--data-dir"]).arg(directory.path())).expect(code);
        assert_eq!(metadata().mode() & 0o7777 == 0o2770, code == 0, "{file:?}");
        let file_mode = file.map(|name| directory.path().join(name).metadata().expect("it exists").mode() & 0o777);
        assert_eq!(file_mode == Some(0o660), file == Some("identity"));
    }
}
