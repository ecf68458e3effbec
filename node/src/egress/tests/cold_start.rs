//! How a Node treats the Pods in its journal after a reboot without a leader.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant, SystemTime};

use holdfast_cni::{Add, Address, AttachmentId, Directory, Pod, Record};
use tempfile::TempDir;
use tokio::time::timeout;

use super::fixture::{Node, ip};
use crate::egress::plan::{Plan, Verdict};
use crate::egress::{ColdStart, State};

const FREE: &str = "10.88.100.1";
const SELECTED: &str = "10.88.100.2";
const EGRESS: Option<(&str, &str)> = Some(("10.88.200.1", "there"));

/// The fixture's Pods have an empty UID.
fn record(address: &str, uid: &str) -> Record {
    let add = Add {
        id: AttachmentId::new("container", "eth0").expect("it is valid"),
        pod: Pod {
            namespace: "default".into(),
            name: "pod".into(),
            uid: uid.into(),
        },
        network: "pods".into(),
        netns: String::new(),
        pools: Vec::new(),
        requested: Vec::new(),
    };
    let addresses = vec![Address {
        address: ip(address).into(),
        gateway: ip("10.88.0.1"),
    }];
    Record {
        add,
        addresses,
        boot: "earlier".into(),
        began: SystemTime::now(),
        recorded: true,
        unseen_netns: None,
        is_migration_target: false,
    }
}

fn boot(disk: &TempDir) -> ColdStart {
    ColdStart::open("here".into(), Directory(disk.path().into())).expect("a thread")
}

/// The verdict on a Pod after a reboot, or `None` if it has to wait for a leader.
fn verdict(disk: &TempDir, node: &Node, journal: &[Record]) -> Option<Verdict> {
    verdict_to(disk, node, journal, "203.0.113.1")
}

fn verdict_to(
    disk: &TempDir,
    node: &Node,
    journal: &[Record],
    destination: &str,
) -> Option<Verdict> {
    let orders = boot(disk).build_desired_state(journal, &node.options)?;
    let plan = Plan::new(
        "here",
        &node.options,
        &orders,
        &node.network,
        BTreeMap::new(),
    );
    assert!(plan.internal.contains(ip("10.96.0.10")) && plan.internal.contains(ip("10.88.2.1")));
    Some(
        plan.pods[&journal[0].addresses[0].address.addr()]
            .paths
            .value_at(ip(destination))
            .verdict,
    )
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(1);
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A Node with one Pod of each kind, whose agent has written its checkpoint.
fn running() -> (TempDir, Node, ColdStart) {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::bridged();
    fs::create_dir_all(disk.path().join("journal/record")).expect("a journal that is not empty");
    node.pod(FREE, "here", None);
    node.pod(SELECTED, "here", EGRESS);
    let mut agent = boot(&disk);
    agent.save_checkpoint(&node.desired);
    until("there is a checkpoint", || {
        disk.path().join("egress/checkpoint").exists()
    });
    (disk, node, agent)
}

#[test]
fn only_a_pod_that_no_egress_selected_leaves_the_cluster() {
    let (disk, mut node, _) = running();
    assert_eq!(
        verdict(&disk, &node, &[record(FREE, "")]),
        Some(Verdict::Bypass)
    );
    for journal in [
        vec![record(SELECTED, "")],
        vec![record("10.88.100.3", "")],
        vec![record(FREE, "another")],
        vec![record(FREE, "another"), record(FREE, "")],
    ] {
        assert_eq!(
            verdict(&disk, &node, &journal),
            Some(Verdict::Drop),
            "{journal:?}"
        );
    }
    node.options.drops_unknown_pods = true;
    assert_eq!(
        verdict(&disk, &node, &[record(FREE, "")]),
        Some(Verdict::Drop)
    );
}

#[test]
fn a_pod_that_becomes_selected_leaves_the_checkpoint() {
    let (disk, mut node, mut agent) = running();
    node.pod(FREE, "here", EGRESS);
    agent.save_checkpoint(&node.desired);
    until("it is dropped", || {
        verdict(&disk, &node, &[record(FREE, "")]) == Some(Verdict::Drop)
    });
}

#[test]
fn only_the_destinations_of_an_egress_are_dropped() {
    let (disk, mut node, mut agent) = running();
    node.destinations(FREE, &["192.0.2.0/24"], EGRESS);
    node.destinations(SELECTED, &["203.0.113.0/24"], None);
    agent.save_checkpoint(&node.desired);
    for pod in [FREE, SELECTED] {
        let verdicts = || {
            ["192.0.2.1", "203.0.113.1"].map(|to| verdict_to(&disk, &node, &[record(pod, "")], to))
        };
        until(pod, || {
            verdicts() == [Some(Verdict::Drop), Some(Verdict::Bypass)]
        });
    }
}

#[test]
fn without_a_readable_checkpoint_pods_wait_for_the_leader() {
    let (disk, node, _) = running();
    for damaged in [&b""[..], b"\xff\xff"] {
        fs::write(disk.path().join("egress/checkpoint"), damaged).expect("writes");
        assert_eq!(verdict(&disk, &node, &[record(FREE, "")]), None);
    }
    ColdStart::remove_checkpoint(&Directory(disk.path().into())).expect("it can be removed");
    assert!(!disk.path().join("egress/checkpoint").exists());
}

#[tokio::test]
async fn restored_tables_count_only_for_the_journals_answers() {
    let state = State::default();
    state.readings().restored = [(ip(FREE), "uid".to_owned())].into();
    let knows = async |uid, had_them| {
        timeout(
            Duration::ZERO,
            state.wait_for_pod(uid, &[ip(FREE)], had_them),
        )
        .await
        .is_ok()
    };
    assert_eq!(
        [
            knows("uid", true).await,
            knows("uid", false).await,
            knows("other", true).await
        ],
        [true, false, false]
    );
}

#[test]
fn the_epochs_outlast_a_reboot_without_a_journal_and_start_no_pod() {
    let disk = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::bridged();
    node.host("10.88.200.1", 7);
    node.host("10.88.1.1", 0);

    let mut agent = boot(&disk);
    agent.save_checkpoint(&node.desired);
    until("the epoch is on the disk", || {
        boot(&disk)
            .list_epochs()
            .eq([("10.88.200.1".to_owned(), 7)])
    });
    assert_eq!(verdict(&disk, &node, &[record(FREE, "")]), None);
}
