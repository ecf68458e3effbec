//! Backups through pipes and links, output that nobody reads, and the advice for a lost log.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::rules::NEWEST;
use holdfast_statemachine::snapshot::SnapshotInfo;
use holdfast_test_support::{LocalCluster, Process, Ran, binary, command, command_of, run};

#[test]
fn a_stream_that_is_no_snapshot_is_refused_by_its_own_name_before_its_end() {
    let directory = tempfile::tempdir().expect("a directory");
    for line in [
        "snapshot inspect -",
        "snapshot restore - --data-dir restored",
    ] {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let writing = std::thread::spawn(move || writer.write_all(&vec![0; 8 << 20]));
        let words = line.split(' ');
        let ran = run(command().args(words).current_dir(&directory).stdin(reader));

        assert!(
            ran.code != 0 && ran.err.contains("not a snapshot"),
            "{ran:#?}"
        );
        assert!(!ran.err.contains("holdfast-partial"), "{ran:#?}");
        let written = writing.join().expect("no panic");
        assert!(written.is_err(), "`{line}` read the whole stream");
    }
}

#[test]
fn a_backup_arrives_where_it_is_sent_or_the_command_fails() {
    let group = LocalCluster::start(1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let holdfast = |line: &str| {
        let mut holdfast = command();
        holdfast
            .args(line.split(' '))
            .env("HOLDFAST_ENDPOINTS", &group.endpoints[0])
            .current_dir(&directory);
        holdfast
    };
    for name in ["-", "/dev/stdout"] {
        let mut save = holdfast(&format!("snapshot save {name}"))
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        run(holdfast("snapshot inspect -").stdin(save.stdout.take().expect("a pipe"))).expect(0);
        assert!(save.wait().expect("ends").success() && !path("-").exists());
    }

    run(Command::new("mkfifo").arg(path("pipe"))).expect(0);
    let mut save = holdfast("snapshot save pipe")
        .stdout(Stdio::null())
        .spawn()
        .expect("starts");
    run(&mut holdfast("snapshot restore pipe --data-dir restored")).expect(0);
    assert!(
        save.wait().expect("ends").success()
            && path("pipe")
                .metadata()
                .expect("stays")
                .file_type()
                .is_fifo()
    );

    symlink("target", path("link")).expect("links");
    run(&mut holdfast("snapshot save link")).expect(0);
    run(&mut holdfast("snapshot inspect target")).expect(0);
    assert!(path("link").is_symlink());
    for private in [path("target"), group.data(0)] {
        assert_eq!(
            private.metadata().expect("is there").permissions().mode() & 0o007,
            0,
            "{}",
            private.display()
        );
    }

    for (line, code) in [
        ("snapshot save -", 1),
        ("settings get", 0),
        ("drain nowhere -o json", 1),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let ended = holdfast(line)
            .stderr(writer.try_clone().expect("clones"))
            .stdout(writer)
            .status();
        assert_eq!(
            ended.expect("runs").code(),
            Some(code),
            "{line}, with nobody to read"
        );
    }
}

#[test]
fn the_advice_for_a_missing_log_keeps_the_data_of_an_only_member() {
    let mut group = LocalCluster::start(1, &[]);
    let data = group.data(0);
    let elsewhere = group.data(1);
    let unmount = |group: &mut LocalCluster| {
        assert!(
            group
                .holdfast(&["settings", "get"])
                .expect(0)
                .out
                .contains("spread")
        );
        group.kill(0);
        fs::rename(data.join("log"), &elsewhere).expect("moves");
    };
    group
        .holdfast(&["settings", "set", "--policy", "spread"])
        .expect(0);
    group.holdfast(&["snapshot", "take"]).expect(0);
    unmount(&mut group);
    let said = run(command()
        .args([
            "serve",
            "--name=a",
            "--listen",
            &group.endpoints[0],
            "--data-dir",
        ])
        .arg(&data));
    let said = said.expect(1).err;
    assert!(
        said.contains("mount that and restart") && said.contains("snapshot restore FILE --replace"),
        "{said}"
    );
    fs::rename(&elsewhere, data.join("log")).expect("the failed start has put nothing there");
    group.start_replica(0);

    unmount(&mut group);
    let snapshot = data
        .join("snapshots")
        .read_dir()
        .expect("reads")
        .flatten()
        .map(|it| it.path())
        .max();
    run(command()
        .args(["snapshot", "restore", "--replace", "--data-dir"])
        .arg(&data)
        .args(snapshot))
    .expect(0);
    group.start_replica(0);
    assert!(
        group
            .holdfast(&["settings", "get"])
            .expect(0)
            .out
            .contains("spread")
    );
}

fn restore(file: &Path, data_dir: &Path, name: &str) -> Ran {
    run(command()
        .args(["snapshot", "restore", "--replace", "--name", name])
        .arg(file)
        .arg("--data-dir")
        .arg(data_dir))
}

#[test]
fn a_mistyped_path_deletes_and_moves_nothing() {
    let mut group = LocalCluster::start(1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup");
    let leftover = directory.path().join(".holdfast-partial-killed");
    fs::write(&leftover, "a part").expect("writes");
    group
        .holdfast(&["snapshot", "save", backup.to_str().expect("text")])
        .expect(0);
    assert!(!leftover.exists());
    group.kill(0);
    for (number, files) in [
        &["staging/notes"][..],
        &["a/identity", "a/lock"],
        &["lock", "notes"],
        &["identity", "id_rsa"],
    ]
    .iter()
    .enumerate()
    {
        let wrong = directory.path().join(number.to_string());
        for file in files.iter().map(|it| wrong.join(it)) {
            fs::create_dir_all(file.with_file_name(""))
                .and_then(|()| fs::write(file, "mine"))
                .expect("writes");
        }
        assert!(
            restore(&backup, &wrong, "a")
                .expect(2)
                .err
                .contains("not the data directory")
        );
        run(command()
            .args(["snapshot", "set-aside", "--data-dir"])
            .arg(&wrong))
        .expect(2);
        assert!(files.iter().all(|it| wrong.join(it).exists()));
    }
    let notes = group.data(0).join("staging/snapshots");
    fs::create_dir(notes.with_file_name(""))
        .and_then(|()| fs::write(&notes, "mine"))
        .expect("writes");
    assert!(
        restore(&backup, &group.data(0), "a")
            .expect(2)
            .err
            .contains("staging/snapshots")
            && notes.exists()
    );

    let certs = || {
        run(command()
            .args([
                "certs",
                "--rotate-authority",
                "--replica=a=localhost",
                "--dir",
            ])
            .arg(directory.path().join("certs")))
        .expect(0)
    };
    certs();
    let notes = directory.path().join("certs/ca/notes");
    fs::write(&notes, "mine").expect("writes");
    certs();
    assert!(notes.exists());
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn if_all_replicas_were_restored_the_first_to_start_serves() {
    let mut group = LocalCluster::start(3, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup");
    group
        .holdfast(&["snapshot", "save", backup.to_str().expect("text")])
        .expect(0);
    group
        .holdfast(&["settings", "set", "--default-capacity", "9"])
        .expect(0);
    let mut watch = Process::start(command().args([
        "watch",
        "--after=0",
        "--timeout=5m",
        "--endpoints",
        &group.endpoints.join(","),
    ]));
    watch.line(|line| line.contains("settings"));
    for at in 0..3 {
        group.kill(at);
        assert!(
            restore(&backup, &group.data(at), LocalCluster::name(at))
                .expect(0)
                .err
                .contains("member add")
        );
    }
    group.start_replica(1);
    group
        .holdfast(&["settings", "set", "--policy", "spread"])
        .expect(0);
    for at in [0, 2] {
        group.start_replica(at);
        let replica = group.replicas[at].as_mut().expect("it was started");
        replica.line(|line| line.contains("b was restored too") && line.contains("member add"));
        assert_eq!(replica.end(), 1);
    }
    assert!(
        group
            .holdfast(&["settings", "get"])
            .expect(0)
            .out
            .contains("spread")
    );
    watch.line(|line| line.contains("as by a restore"));
}

/// Replaces the header of a snapshot file, and corrects the checksums.
fn rewrite_header(snapshot: &[u8], change: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    const MAGIC_BYTES: usize = 12;
    const BLOCK_HEADER_BYTES: usize = 9;
    const TRAILER_BYTES: usize = codec::HEADER_BYTES + 24;
    let make_block = |tag: u8, payload: &[u8]| {
        let start = [
            &[tag][..],
            &u32::try_from(payload.len())
                .expect("is short")
                .to_le_bytes(),
        ]
        .concat();
        let checksum = crc32fast::hash(&[&start, payload].concat());
        [&start[..], &checksum.to_le_bytes(), payload].concat()
    };

    let blocks = &snapshot[MAGIC_BYTES + BLOCK_HEADER_BYTES..];
    let (header, rest) = blocks.split_at(codec::frame_bytes(blocks).expect("has a header"));
    let records = &rest[..rest.len() - TRAILER_BYTES - BLOCK_HEADER_BYTES];
    let trailer = &rest[rest.len() - TRAILER_BYTES..];
    let (count, _): (u64, u128) =
        codec::decode(Kind::SnapshotTrailer, trailer).expect("is a trailer");

    let body = [
        &snapshot[..MAGIC_BYTES],
        &make_block(b'H', &change(header)),
        records,
    ]
    .concat();
    let trailer = codec::encode(
        Kind::SnapshotTrailer,
        &(count, xxhash_rust::xxh3::xxh3_128(&body)),
    )
    .expect("encodes");
    [body, make_block(b'T', &trailer)].concat()
}

#[test]
fn a_snapshot_of_a_later_release_is_saved_if_its_checksums_are_right() {
    let group = LocalCluster::start(1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let backup = directory.path().join("backup");
    group
        .holdfast(&["settings", "set", "--policy", "spread"])
        .expect(0);

    let deadline = Instant::now() + Duration::from_mins(1);

    // An idle replica sends its newest snapshot again, so that file stands in for a later
    // release's.
    let save_changed = |change: &dyn Fn(&[u8]) -> Vec<u8>| loop {
        let find_newest = || {
            group
                .data(0)
                .join("snapshots")
                .read_dir()
                .expect("reads")
                .flatten()
                .map(|it| it.path())
                .max()
        };
        group
            .holdfast(&["settings", "set", "--default-capacity", "9"])
            .expect(0);
        group.holdfast(&["snapshot", "take"]).expect(0);
        let file = find_newest().expect("a snapshot");
        let original = fs::read(&file).expect("reads");
        let changed = change(&original);
        fs::write(&file, &changed).expect("writes");

        drop(fs::remove_file(&backup));
        let saved = group.holdfast(&[
            "snapshot",
            "save",
            backup.to_str().expect("text"),
            "-o",
            "json",
        ]);
        // A save also makes the replica write that snapshot again, under the same name. If that is
        // done before the file is sent, the CLI has not seen the stand-in.
        let received = fs::read(&backup).ok();
        if find_newest() == Some(file) && received != Some(original) {
            assert_eq!(received, (saved.code == 0).then_some(changed));
            break saved;
        }
        assert!(Instant::now() < deadline, "the stand-in is never sent");
    };
    let raise_version = |snapshot: &[u8]| {
        rewrite_header(snapshot, |header| {
            let mut info: SnapshotInfo =
                codec::decode(Kind::SnapshotHeader, header).expect("is a header");
            info.meta.rules = NEWEST + 1;
            codec::encode(Kind::SnapshotHeader, &info).expect("encodes")
        })
    };

    let saved = save_changed(&raise_version).expect(0);
    assert!(
        saved.err.contains("its contents were not inspected"),
        "{saved:#?}"
    );
    assert_eq!(saved.json()["rules"], NEWEST + 1);
    assert!(
        restore(&backup, &directory.path().join("data"), "a")
            .expect(1)
            .err
            .contains("run a newer build")
    );

    let raise_format = |header: &[u8]| {
        let start = [&[header[0], header[1] + 1][..], &header[2..6]].concat();
        let payload = &header[codec::HEADER_BYTES..];
        [
            &start[..],
            &crc32fast::hash(&[&start, payload].concat()).to_le_bytes(),
            payload,
        ]
        .concat()
    };
    let saved = save_changed(&|snapshot| rewrite_header(snapshot, raise_format)).expect(0);
    assert_eq!(
        saved.json()["bytes"],
        backup.metadata().expect("is kept").len()
    );

    let truncate = |snapshot: &[u8]| raise_version(snapshot)[..snapshot.len() - 1].to_vec();
    assert!(save_changed(&truncate).expect(1).err.contains("truncated"));
}

/// The user of the replicas in the image.
const REPLICA_USER: u32 = 65_532;

/// Gives a data directory to the replicas' user. Only root can, so other users keep it.
fn give_to_replica_user(data: &Path) -> Option<u32> {
    let is_root = data.metadata().expect("exists").uid() == 0;
    is_root.then(|| {
        run(Command::new("chown")
            .args(["-R", &format!("{REPLICA_USER}:{REPLICA_USER}")])
            .arg(data))
        .expect(0);
        REPLICA_USER
    })
}

#[test]
fn a_file_without_permission_is_not_called_damaged() {
    let mut group = LocalCluster::start(1, &[]);
    let data = group.data(0);
    group
        .holdfast(&["settings", "set", "--policy", "spread"])
        .expect(0);
    group.holdfast(&["snapshot", "take"]).expect(0);
    group.kill(0);

    // Root ignores permissions, and another user may not reach the binary where it is.
    let user = give_to_replica_user(&data);
    let program = data.with_file_name("holdfast");
    fs::hard_link(binary(), &program)
        .or_else(|_| fs::copy(binary(), &program).map(drop))
        .expect("copies");
    fs::set_permissions(data.with_file_name(""), fs::Permissions::from_mode(0o755))
        .expect("changes");

    let list_files = || run(Command::new("find").arg(&data)).expect(0).out;
    let files = list_files();
    let is_unread = |file: &&str| {
        ["bootstrap-version", "log-used", "layout-1"]
            .iter()
            .any(|it| file.ends_with(it))
    };
    for file in files.lines().skip(1).filter(|file| !is_unread(file)) {
        // sled replaces some of its files at each start.
        let Ok(permissions) = fs::metadata(file).map(|found| found.permissions()) else {
            continue;
        };
        fs::set_permissions(file, fs::Permissions::from_mode(0o000)).expect("changes");
        let mut serve = command_of(&program);
        serve
            .args([
                "serve",
                "--name=a",
                "--listen",
                &group.endpoints[0],
                "--data-dir",
            ])
            .arg(&data);
        if let Some(user) = user {
            serve.uid(user).gid(user);
        }

        let said = Process::start(&mut serve)
            .line(|line| line.contains("Permission denied") || line.contains("started"));
        assert!(
            !said.contains("damaged") && !said.contains("corrupt"),
            "{file}: {said}"
        );
        fs::set_permissions(file, permissions).expect("it is still there");
    }
    assert!(!list_files().contains(".bad"));
}
