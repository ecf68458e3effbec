//! The manual's commands bring all replicas back from a survivor, from a file and from the archive.

use std::path::Path;
use std::process::Command;

use holdfast_api::v1::ListAttachmentsRequest;
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::tools::tool;
use holdfast_test_support::requests::{grant, propose, put_pool};
use holdfast_test_support::{Process, Ran};

use crate::deployment::{documented, follow_section, status};
use crate::wait::eventually;

const PAGE: &str = "docs/operations/backup-and-restore.md";
/// What fits into a ConfigMap.
const SMALL: u64 = 1 << 20;

/// Runs a command that must make a new Raft cluster of three voters.
async fn restore(replicas: &Replicas, directory: &Path, command: &str) {
    let previous = status(replicas).await.remove(0).cluster_id;
    let ran = replicas
        .cluster
        .shell(directory, &format!("timeout 300 {command}"))
        .expect(0);
    println!("{}{}", ran.err, ran.out);
    replicas.rolled_out();
    let after = status(replicas).await.remove(0);
    assert!(
        after.cluster_id != previous && after.members.iter().filter(|it| it.voter).count() == 3,
        "{after:?}"
    );
}

/// Gives an address to each owner, once the replicas have imported what the Kubernetes API shows.
async fn give(replicas: &Replicas, owners: impl IntoIterator<Item = String>) {
    let grants = owners
        .into_iter()
        .map(|owner| grant(&owner, "backup", None));
    let request = propose(
        [put_pool("backup", "10.80.0.0/16")]
            .into_iter()
            .chain(grants),
    );
    replicas
        .client(0..3)
        .propose_repeatedly(request)
        .await
        .expect("there is a quorum");
}

fn holds(replicas: &Replicas, owner: &str) -> bool {
    replicas
        .holdfast(&format!("grant list --owner {owner}"))
        .out
        .contains("10.80.")
}

async fn give_one(replicas: &Replicas, owner: &str) {
    eventually("the address is given", async || {
        give(replicas, [owner.to_owned()]).await;
        holds(replicas, owner).then_some(())
    })
    .await;
}

fn save(replicas: &Replicas, directory: &Path) -> Ran {
    replicas
        .cluster
        .shell(
            directory,
            &format!("{} -o json", documented("Save a snapshot").trim()),
        )
        .expect(0)
}

pub async fn from_one_survivor(replicas: &Replicas) {
    // The Pods still run here, so the command has to be forced.
    let directory = std::env::temp_dir();
    let command = documented("Restore from a survivor").trim();
    assert!(
        replicas
            .cluster
            .shell(&directory, command)
            .expect(1)
            .err
            .contains("it has a quorum")
    );
    let held = || {
        replicas
            .holdfast("reservation list -o json")
            .expect(0)
            .json()["items"]
            .take()
    };
    let before = held();
    restore(replicas, &directory, &format!("{command} --force")).await;
    assert_eq!(held(), before);
    follow_section(replicas, PAGE, "Wait for the import");
    follow_section(replicas, PAGE, "Verify");

    // This is the state after an interruption while the others are added.
    replicas
        .kubectl(&[
            "annotate",
            "statefulset/holdfast",
            "holdfast.dev/restored-replica=holdfast-0",
        ])
        .expect(0);
    let cluster_id = status(replicas).await.remove(0).cluster_id;
    assert!(
        replicas
            .cluster
            .shell(&directory, command)
            .expect(0)
            .err
            .contains("resuming")
    );
    assert_eq!(status(replicas).await.remove(0).cluster_id, cluster_id);
    assert!(
        replicas
            .cluster
            .shell(&directory, command)
            .expect(1)
            .err
            .contains("it has a quorum")
    );
}

pub async fn from_a_large_file_that_is_older_than_a_pod(replicas: &Replicas) {
    give_one(replicas, "saved").await;
    for batch in 0..24 {
        give(
            replicas,
            (0..200).map(|number| format!("{batch}-{number}-{}", "x".repeat(240))),
        )
        .await;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let bytes = save(replicas, directory.path()).json()["bytes"].as_u64();
    assert!(bytes > Some(SMALL), "{bytes:?}");
    give_one(replicas, "unsaved").await;
    // The file has the address of this ordinal in use by the previous Pod.
    let cluster = &replicas.cluster;
    cluster.kube("delete pod db-0");
    cluster.running("db-0").await;

    restore(
        replicas,
        directory.path(),
        &format!("{} --force", documented("Restore from a file").trim()),
    )
    .await;
    assert!(holds(replicas, "saved") && !holds(replicas, "unsaved"));
    follow_section(replicas, PAGE, "Wait for the import");
    let uid = cluster.kube("get pod db-0 --output=jsonpath={.metadata.uid}");
    eventually("the running Pod has its attachment", async || {
        let all = replicas
            .client(0..3)
            .list_attachments(ListAttachmentsRequest::default())
            .await
            .ok()?;
        all.attachments
            .iter()
            .any(|it| it.pod_uid == uid)
            .then_some(())
    })
    .await;
    let logs = replicas
        .kubectl(&[
            "logs",
            "--selector=app.kubernetes.io/name=holdfast-agent",
            "--tail=-1",
        ])
        .expect(0);
    assert!(
        !logs.out.contains("may be allocated to another Pod"),
        "{}",
        logs.out
    );
}

pub async fn from_the_archive(replicas: &Replicas) {
    give_one(replicas, "archived").await;
    let root = tempfile::tempdir().expect("a temporary directory");
    let index = save(replicas, root.path()).json()["index"]
        .as_u64()
        .expect("an index");
    let folder = root
        .path()
        .join("backups/holdfast")
        .join(status(replicas).await.remove(0).cluster_id);
    std::fs::create_dir_all(&folder).expect("a directory");
    std::fs::rename(
        root.path().join("holdfast.snapshot"),
        folder.join(format!("{index:020}.snapshot")),
    )
    .expect("moves");
    give_one(replicas, "unarchived").await;

    let mut rclone = Command::new(tool("rclone"));
    rclone
        .args([
            "serve",
            "s3",
            "--addr",
            "10.88.0.1:9000",
            "--auth-key",
            "key,secret",
        ])
        .arg(root.path());
    let mut server = Process::start(&mut rclone);
    server.line(|line| line.contains("Starting s3 server on"));
    let variables =
        "ENDPOINT=http://10.88.0.1:9000 ALLOW_HTTP=true ACCESS_KEY_ID=key SECRET_ACCESS_KEY=secret";
    let literals: Vec<String> = variables
        .split(' ')
        .map(|it| format!("--from-literal=AWS_{it}"))
        .collect();
    replicas.cluster.kube(&format!(
        "--namespace=holdfast create secret generic archive {}",
        literals.join(" ")
    ));

    restore(
        replicas,
        root.path(),
        &format!("{} --force", documented("Restore from the archive").trim()),
    )
    .await;
    assert!(holds(replicas, "archived") && !holds(replicas, "unarchived"));
    follow_section(replicas, PAGE, "Wait for the import");
}
