//! Backups through pipes and links, output that nobody reads, and the advice for a lost log.

use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
use std::process::{Command, Stdio};

use holdfast_test_support::{LocalCluster, Process, Ran, command, run};

#[test]
fn a_backup_arrives_where_it_is_sent_or_the_command_fails() {
    let (group, directory) = (LocalCluster::start(1, &[]), tempfile::tempdir().expect("a directory"));
    let path = |name: &str| directory.path().join(name);
    let holdfast = |line: &str| {
        let mut holdfast = command();
        holdfast.args(line.split(' ')).env("HOLDFAST_ENDPOINTS", &group.endpoints[0]).current_dir(&directory);
        holdfast
    };
    for name in ["-", "/dev/stdout"] {
        let mut save = holdfast(&format!("snapshot save {name}")).stdout(Stdio::piped()).spawn().expect("starts");
        run(holdfast("snapshot inspect -").stdin(save.stdout.take().expect("a pipe"))).expect(0);
        assert!(save.wait().expect("ends").success() && !path("-").exists());
    }

    run(Command::new("mkfifo").arg(path("pipe"))).expect(0);
    let mut save = holdfast("snapshot save pipe").stdout(Stdio::null()).spawn().expect("starts");
    run(&mut holdfast("snapshot restore pipe --data-dir restored")).expect(0);
    assert!(save.wait().expect("ends").success() && path("pipe").metadata().expect("stays").file_type().is_fifo());

    symlink("target", path("link")).expect("links");
    run(&mut holdfast("snapshot save link")).expect(0);
    run(&mut holdfast("snapshot inspect target")).expect(0);
    assert!(path("link").is_symlink());
    for private in [path("target"), group.data(0)] {
        assert_eq!(private.metadata().expect("is there").permissions().mode() & 0o007, 0, "{}", private.display());
    }

    for (line, code) in [("snapshot save -", 1), ("settings get", 0), ("drain nowhere -o json", 1)] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let ended = holdfast(line).stderr(writer.try_clone().expect("clones")).stdout(writer).status();
        assert_eq!(ended.expect("runs").code(), Some(code), "{line}, with nobody to read");
    }
}

#[test]
fn the_advice_for_a_missing_log_keeps_the_data_of_an_only_member() {
    let mut group = LocalCluster::start(1, &[]);
    let (data, elsewhere) = (group.data(0), group.data(1));
    let unmount = |group: &mut LocalCluster| {
        assert!(group.holdfast(&["settings", "get"]).expect(0).out.contains("spread"));
        group.kill(0);
        fs::rename(data.join("log"), &elsewhere).expect("moves");
    };
    group.holdfast(&["settings", "set", "--policy", "spread"]).expect(0);
    group.holdfast(&["snapshot", "take"]).expect(0);
    unmount(&mut group);
    let said = run(command().args(["serve", "--name=a", "--listen", &group.endpoints[0], "--data-dir"]).arg(&data));
    let said = said.expect(1).err;
    assert!(said.contains("mount that and restart") && said.contains("snapshot restore FILE --replace"), "{said}");
    fs::rename(&elsewhere, data.join("log")).expect("the failed start has put nothing there");
    group.start_replica(0);

    unmount(&mut group);
    let snapshot = data.join("snapshots").read_dir().expect("reads").flatten().map(|it| it.path()).max();
    run(command().args(["snapshot", "restore", "--replace", "--data-dir"]).arg(&data).args(snapshot)).expect(0);
    group.start_replica(0);
    assert!(group.holdfast(&["settings", "get"]).expect(0).out.contains("spread"));
}

fn restore(file: &std::path::Path, data_dir: &std::path::Path, name: &str) -> Ran {
    run(command().args(["snapshot", "restore", "--replace", "--name", name]).arg(file).arg("--data-dir").arg(data_dir))
}

#[test]
fn a_mistyped_path_deletes_and_moves_nothing() {
    let (mut group, directory) = (LocalCluster::start(1, &[]), tempfile::tempdir().expect("a directory"));
    let (backup, leftover) = (directory.path().join("backup"), directory.path().join(".holdfast-partial-killed"));
    fs::write(&leftover, "a part").expect("writes");
    group.holdfast(&["snapshot", "save", backup.to_str().expect("text")]).expect(0);
    assert!(!leftover.exists());
    group.kill(0);
    for (number, files) in
        [&["staging/notes"][..], &["a/identity", "a/lock"], &["lock", "notes"], &["identity", "id_rsa"]]
            .iter()
            .enumerate()
    {
        let wrong = directory.path().join(number.to_string());
        for file in files.iter().map(|it| wrong.join(it)) {
            fs::create_dir_all(file.with_file_name("")).and_then(|()| fs::write(file, "mine")).expect("writes");
        }
        assert!(restore(&backup, &wrong, "a").expect(2).err.contains("not the data directory"));
        run(command().args(["snapshot", "set-aside", "--data-dir"]).arg(&wrong)).expect(2);
        assert!(files.iter().all(|it| wrong.join(it).exists()));
    }
    let notes = group.data(0).join("staging/snapshots");
    fs::create_dir(notes.with_file_name("")).and_then(|()| fs::write(&notes, "mine")).expect("writes");
    assert!(restore(&backup, &group.data(0), "a").expect(2).err.contains("staging/snapshots") && notes.exists());

    let certs = || {
        run(command()
            .args(["certs", "--rotate-authority", "--replica=a=localhost", "--dir"])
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
fn if_all_replicas_were_restored_the_first_to_start_serves() {
    let (mut group, directory) = (LocalCluster::start(3, &[]), tempfile::tempdir().expect("a directory"));
    let backup = directory.path().join("backup");
    group.holdfast(&["snapshot", "save", backup.to_str().expect("text")]).expect(0);
    group.holdfast(&["settings", "set", "--default-capacity", "9"]).expect(0);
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
        assert!(restore(&backup, &group.data(at), LocalCluster::name(at)).expect(0).err.contains("member add"));
    }
    group.start_replica(1);
    group.holdfast(&["settings", "set", "--policy", "spread"]).expect(0);
    for at in [0, 2] {
        group.start_replica(at);
        let replica = group.replicas[at].as_mut().expect("it was started");
        replica.line(|line| line.contains("b was restored too") && line.contains("member add"));
        assert_eq!(replica.end(), 1);
    }
    assert!(group.holdfast(&["settings", "get"]).expect(0).out.contains("spread"));
    watch.line(|line| line.contains("as by a restore"));
}
