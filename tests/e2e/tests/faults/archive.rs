//! Restores a Raft cluster from its archive after all disks are lost.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_e2e::tools::tool;
use holdfast_test_support::requests::{grant, propose, put_pool};
use holdfast_test_support::{Process, Ran, command, eventually, run};

/// The files of this kind in an archive, each with its last index, ascending.
fn archived(archive: &Path, suffix: &str) -> Vec<(u64, PathBuf)> {
    let children = |directory: PathBuf| {
        fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|item| item.path())
    };
    let last = |path: &Path| {
        path.file_name()?
            .to_str()?
            .strip_suffix(suffix)?
            .rsplit('-')
            .next()?
            .parse::<u64>()
            .ok()
    };
    let files = children(archive.to_owned())
        .flat_map(children)
        .filter(|path| path.metadata().is_ok_and(|it| it.len() > 0));
    let mut found: Vec<_> = files
        .filter_map(|path| Some((last(&path)?, path)))
        .collect();
    found.sort();
    found
}

/// Waits until a file of this kind in an archive has this entry or a later one.
pub(crate) async fn until_archived(archive: &Path, suffix: &str, index: u64) {
    eventually("it is archived", async || {
        archived(archive, suffix)
            .pop()
            .filter(|(last, _)| *last >= index)
    })
    .await;
}

/// An archive, and the directory in which its objects can be seen.
struct Archive {
    location: String,
    directory: PathBuf,
    environment: Vec<(String, String)>,
}

impl Archive {
    fn restore(&self, data: &Path, options: &[&str]) -> Ran {
        let mut restore = command();
        restore
            .args(["snapshot", "restore", "--archive", &self.location, "--data"])
            .arg(data)
            .args(options);
        run(restore.envs(self.environment.clone()))
    }

    /// Lets a cluster work, loses it and restores it. The last grant is in no snapshot.
    async fn outlives_a_group_of(&self, size: usize) {
        let mut group = FaultCluster::new(
            size,
            &[
                "--archive",
                &self.location,
                "--archive-log",
                "--archive-keep",
                "2",
            ],
        );
        for replica in &mut group.replicas {
            replica.environment.extend(self.environment.clone());
        }
        group.form().await;
        until_archived(&self.directory, ".snapshot", 0).await;
        let client = group.client().with_timeout(Duration::from_mins(1));
        let give = async |owner: &str| {
            let request = propose([put_pool("pods", "10.0.0.0/24"), grant(owner, "pods", None)]);
            client
                .propose_repeatedly(request)
                .await
                .expect("a quorum runs")
                .index
        };
        for owner in ["first", "second"] {
            let index = give(owner).await;
            group.quiescent().await;
            group.holdfast(&["snapshot", "take"]).await.expect(0);
            until_archived(&self.directory, ".snapshot", index).await;
        }
        eventually("the oldest snapshot and its log are removed", async || {
            let snapshots = archived(&self.directory, ".snapshot");
            let log = archived(&self.directory, ".log");
            (snapshots.len() == 2 && log.first()?.0 > snapshots[0].0).then_some(())
        })
        .await;
        if self.environment.is_empty() {
            // The archive's file system is gone for a while, and the cluster serves on.
            let away = self.directory.with_extension("away");
            fs::rename(&self.directory, &away)
                .and_then(|()| fs::write(&self.directory, ""))
                .expect("renames");
            client
                .propose_repeatedly(propose([put_pool("other", "10.0.1.0/24")]))
                .await
                .expect("a quorum runs");
            let is_told = |number| group.log(number).contains("the archive is behind");
            eventually("the leader says so", async || {
                (0..size).any(is_told).then_some(())
            })
            .await;
            fs::remove_file(&self.directory)
                .and_then(|()| fs::rename(&away, &self.directory))
                .expect("renames");
        }
        if size > 1 {
            let leader = group.leader().await;
            group.kill(leader);
        }
        until_archived(&self.directory, ".log", give("last").await).await;
        let before = group
            .holdfast(&["grant", "list", "-o", "json"])
            .await
            .expect(0)
            .json();
        assert_eq!(
            before["items"].as_array().map(Vec::len),
            Some(3),
            "{before}"
        );

        (0..size).for_each(|number| group.kill(number));
        fs::remove_dir_all(&group.replicas[0].data).expect("removes");
        self.restore(&group.replicas[0].data, &[]).expect(0);
        group.replicas[0].options.clear();
        group.start(0);
        group.leader().await;
        assert_eq!(
            group
                .holdfast(&["grant", "list", "-o", "json"])
                .await
                .expect(0)
                .json()["items"],
            before["items"]
        );
        group.assert_equal_digests().await;
    }
}

#[tokio::test]
async fn a_group_is_restored_from_a_directory() {
    let root = tempfile::tempdir().expect("a directory");
    let directory = root.path().join("archive");
    fs::create_dir(&directory).expect("creates");
    let archive = Archive {
        location: directory.display().to_string(),
        directory,
        environment: Vec::new(),
    };
    archive.outlives_a_group_of(3).await;

    // The snapshot before a damaged one leads to the same entry. Nothing is left out unless the
    // operator says so.
    let newest = |suffix| {
        archived(&archive.directory, suffix)
            .pop()
            .expect("there is one")
    };
    let (last, segment) = newest(".log");
    fs::write(newest(".snapshot").1, "noise").expect("writes");
    let said = archive
        .restore(&root.path().join("older"), &[])
        .expect(0)
        .err;
    assert!(
        said.contains("is damaged") && said.contains(&format!("ends with entry {last} ")),
        "{said}"
    );
    fs::write(segment, "noise").expect("writes");
    let mut group = FaultCluster::new(1, &[]);
    let said = archive.restore(&group.replicas[0].data, &[]).expect(1).err;
    assert!(said.contains("--partial"), "{said}");
    // No replica starts with what a failed restore has left, and the restore may be repeated there.
    group.start(0);
    assert_eq!(group.ended(0).await.code(), Some(1));
    assert!(group.log(0).contains("a restore did not finish"));
    archive
        .restore(&group.replicas[0].data, &["--partial"])
        .expect(0);
    fs::create_dir(archive.directory.join("0123456789abcdef")).expect("creates");
    let said = archive
        .restore(&root.path().join("ambiguous"), &[])
        .expect(2)
        .err;
    assert!(said.contains("--group"), "{said}");
}

#[tokio::test]
async fn a_group_is_restored_from_s3() {
    let mut rclone = Command::new(tool("rclone"));
    let root = tempfile::tempdir().expect("a directory");
    fs::create_dir(root.path().join("bucket")).expect("creates");
    rclone
        .args([
            "serve",
            "s3",
            "--addr",
            "127.0.0.1:0",
            "--auth-key",
            "key,secret",
        ])
        .arg(root.path());
    let mut server = Process::start(&mut rclone);
    let started = server.line(|line| line.contains("Starting s3 server on ["));
    let endpoint = started
        .rsplit('[')
        .next()
        .expect("an address")
        .trim_end_matches([']', '/']);
    let environment = [
        ("AWS_ENDPOINT", endpoint),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("NO_PROXY", "127.0.0.1"),
    ];
    let archive = Archive {
        location: "s3://bucket/of/holdfast".to_owned(),
        directory: root.path().join("bucket/of/holdfast"),
        environment: environment
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .to_vec(),
    };
    archive.outlives_a_group_of(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_of_a_quiet_cluster_is_private_and_repairs_itself() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let location = root.path().to_str().expect("text");
    let options = [
        "--archive",
        location,
        "--archive-log",
        "--archive-period=2s",
    ];
    let mut group = FaultCluster::new(1, &options);
    group.form().await;
    let request = propose([put_pool("pods", "10.0.0.0/24"), grant("vm", "pods", None)]);
    let client = group.client();
    let index = client
        .propose_repeatedly(request)
        .await
        .expect("it runs")
        .index;
    until_archived(root.path(), ".snapshot", index).await;

    let damages: [fn(&Path) -> std::io::Result<()>; 3] = [
        |snapshot| fs::write(snapshot, &fs::read(snapshot)?[..100]),
        |snapshot| fs::remove_file(snapshot),
        |snapshot| fs::remove_dir_all(snapshot.parent().expect("the cluster's folder")),
    ];
    for damage in damages {
        let (_, snapshot) = archived(root.path(), ".snapshot")
            .pop()
            .expect("there is one");
        let whole = fs::read(&snapshot).expect("reads");
        damage(&snapshot).expect("it is damaged");

        let read_mode = |path: &Path| Some(path.metadata().ok()?.mode() & 0o777);
        eventually("a private snapshot is back", async || {
            let (last, newest) = archived(root.path(), ".snapshot").pop()?;
            let modes = [read_mode(&newest)?, read_mode(newest.parent()?)?];
            let is_whole = fs::read(newest).ok()?.len() >= whole.len();
            (last >= index && is_whole && modes == [0o600, 0o700]).then_some(())
        })
        .await;
    }

    // The next process knows nothing of the objects' earlier sizes.
    group.kill(0);
    let (_, snapshot) = archived(root.path(), ".snapshot").pop().expect("one");
    fs::write(snapshot, "").expect("it is emptied");
    group.start(0);
    eventually("a whole snapshot is back", async || {
        let (_, newest) = archived(root.path(), ".snapshot").pop()?;
        (newest.metadata().ok()?.len() > 0).then_some(())
    })
    .await;

    let away = root.path().with_extension("away");
    fs::rename(root.path(), &away).expect("the archive vanishes");
    let warns = async || {
        group
            .holdfast(&["status"])
            .await
            .expect(0)
            .out
            .contains("the archive is behind")
    };
    eventually("the status warns", async || warns().await.then_some(())).await;
    fs::rename(away, root.path()).expect("the archive returns");
    eventually("the warning ends", async || (!warns().await).then_some(())).await;
}
