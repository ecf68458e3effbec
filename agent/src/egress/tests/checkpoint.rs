//! What a Node knows after a reboot without a leader.

use std::fs;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use holdfast_cni::Directory;
use prost::Message;
use tempfile::TempDir;

use super::fixture::{Node, ip};
use crate::egress::ColdStart;
use crate::egress::checkpoint::{Checkpoint, CheckpointWriter};
use crate::egress::identity::tags::Tag;
use crate::egress::identity::{Tie, Ties};

const POD: &str = "10.244.1.2";

fn boot(disk: &TempDir) -> ColdStart {
    ColdStart::read(
        "here",
        &Node::routed().options,
        Directory(disk.path().into()),
    )
}

fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_mins(1);
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn build_tie(selected: bool) -> Tie {
    Tie {
        uid: "u".into(),
        address: ip(POD),
        tag: Tag(0x7600_0001),
        container: "c".into(),
        reported: Some("1".into()),
        verdict: Some(v1::PodRoute {
            address: POD.into(),
            pod_uid: "u".into(),
            selected,
            ..Default::default()
        }),
    }
}

/// Saves one Pod, in a cluster with an Egress.
fn save(disk: &TempDir, writer: &mut CheckpointWriter, selected: bool) {
    let mut node = Node::routed();
    node.desired.selectors.kinds.has_egresses = true;
    node.desired.selectors.unselected = ["free".to_owned()].into();

    let mut identifier = boot(disk).identifier;
    identifier.ties = Ties::new("here".into(), vec![build_tie(selected)]);
    writer.save_pods(&node.desired, &identifier);
    until("the tie is on the disk", || {
        boot(disk).identifier.ties.list() == [build_tie(selected)]
    });
}

fn start_writer(disk: &TempDir) -> CheckpointWriter {
    CheckpointWriter::start(&Directory(disk.path().into()), Checkpoint::default()).unwrap()
}

#[test]
fn the_verdicts_the_selectors_and_the_epochs_outlast_a_reboot() {
    let disk = tempfile::tempdir().unwrap();
    let mut writer = start_writer(&disk);
    writer.save_epochs([(ip("10.88.200.1"), 7)].into_iter());
    save(&disk, &mut writer, false);
    save(&disk, &mut writer, true);

    let start = boot(&disk);
    assert_eq!(
        start.checkpoint.epochs,
        [("10.88.200.1".to_owned(), 7)].into()
    );
    assert!(start.orders.selectors.unselected.contains("free"));
    assert_eq!(start.orders.networks, Node::routed().desired.networks);
}

#[test]
fn a_checkpoint_that_cannot_be_replaced_closes_for_all_pods() {
    let disk = tempfile::tempdir().unwrap();
    let mut writer = start_writer(&disk);
    save(&disk, &mut writer, false);

    fs::create_dir(disk.path().join("egress/.holdfast-new")).unwrap();
    writer.save_epochs([(ip("10.88.200.1"), 7)].into_iter());
    until("the verdict is gone", || {
        boot(&disk)
            .identifier
            .ties
            .list()
            .first()
            .is_some_and(|tie| tie.verdict.is_none())
    });

    let selectors = boot(&disk).orders.selectors;
    assert!(selectors.has_any() && selectors.unselected.is_empty());
}

#[test]
fn the_last_release_reads_the_verdicts_and_its_own_are_read() {
    let disk = tempfile::tempdir().unwrap();
    let file = disk.path().join("egress/checkpoint");
    save(&disk, &mut start_writer(&disk), false);

    let order = v1::NodeOrder::decode(&*fs::read(&file).unwrap()).unwrap();
    assert_eq!(order.routes, [build_tie(false).verdict.unwrap()]);

    fs::write(&file, order.encode_to_vec()).unwrap();
    let start = boot(&disk);
    assert_eq!(
        start.identifier.ties.list()[0].verdict,
        build_tie(false).verdict
    );
}

#[test]
fn a_damaged_checkpoint_counts_as_none() {
    let disk = tempfile::tempdir().unwrap();
    save(&disk, &mut start_writer(&disk), false);

    fs::write(disk.path().join("egress/checkpoint"), b"\xff\xff").unwrap();
    assert_eq!(boot(&disk).identifier.ties.list(), []);
}
