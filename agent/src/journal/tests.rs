use holdfast_cni::{Address, Pod};
use tempfile::TempDir;

use super::*;

fn open(folder: &TempDir, boot: &str) -> io::Result<Journal> {
    Journal::open(Directory(folder.path().to_owned()), boot.to_owned())
}

fn add(container: &str, uid: &str) -> Add {
    let pod = Pod {
        namespace: "shop".into(),
        name: "db-0".into(),
        uid: uid.into(),
    };
    let id = AttachmentId::new(container, "eth0").expect("is allowed");
    Add {
        id,
        pod,
        network: "pods".into(),
        netns: String::new(),
        pools: Vec::new(),
        requested: Vec::new(),
    }
}

fn attached(addresses: Vec<Address>) -> Attached {
    Attached {
        addresses,
        pod_uid: "pod".into(),
        is_migration_target: false,
    }
}

/// A journal in which the controller has answered one ADD.
fn with_first() -> io::Result<(TempDir, Journal, AttachmentId)> {
    let folder = tempfile::tempdir()?;
    let first = add("first", "pod");
    let journal = open(&folder, "1")?;
    let address = Address {
        address: "10.0.0.2/24".parse().expect("is one"),
        gateway: [10, 0, 0, 1].into(),
    };
    journal
        .begin_add(&first)
        .record_response(&attached(vec![address]))?;
    Ok((folder, journal, first.id))
}

#[test]
fn attachments_are_reported_before_releases() -> io::Result<()> {
    let (folder, journal, first) = with_first()?;
    assert_eq!(journal.end_vanished_sandboxes()?, []);
    let journal = open(&folder, "2")?;
    let second = add("second", "pod");
    assert_eq!(
        journal.end_vanished_sandboxes()?,
        std::slice::from_ref(&first)
    );
    assert!(
        journal
            .begin_add(&add("other", "next pod"))
            .reuse_addresses()?
            .is_none()
    );
    assert!(journal.begin_add(&second).reuse_addresses()?.is_some());
    let journal = open(&folder, "2")?;
    assert_eq!(journal.remove_ended_records(9)?, []);
    journal.mark_recorded(&second.id)?;
    assert_eq!(journal.remove_ended_records(9)?, [first]);
    Ok(())
}

#[test]
fn addresses_are_not_reused_once_their_release_may_be_reported() -> io::Result<()> {
    let (folder, journal, first) = with_first()?;
    let listed = journal.directory.records()?;
    journal.directory.end(&first)?;
    assert_eq!(journal.remove_ended_records(9)?, [first]);
    let journal = open(&folder, "1")?;
    journal.merge_ledger_list(journal.recorded_ids(), listed)?;
    assert!(
        journal
            .begin_add(&add("second", "pod"))
            .reuse_addresses()?
            .is_none()
    );
    Ok(())
}

#[test]
fn a_release_waits_for_the_add_of_its_container() -> io::Result<()> {
    let (_folder, journal, _) = with_first()?;
    let slow = add("slow", "another");
    let adding = journal.begin_add(&slow);
    journal.directory.end(&slow.id)?;
    assert_eq!(journal.remove_ended_records(9)?, []);
    drop(adding);
    assert_eq!(journal.remove_ended_records(9)?, [slow.id]);
    Ok(())
}

#[test]
fn an_add_without_a_uid_is_recorded_with_one_and_inherits_nothing() -> io::Result<()> {
    let (_folder, journal, _) = with_first()?;
    let second = add("second", "");
    let third = add("third", "");
    journal
        .begin_add(&second)
        .record_response(&attached(Vec::new()))?;
    assert!(
        journal
            .directory
            .records()?
            .iter()
            .all(|record| record.add.pod.uid == "pod")
    );
    assert!(journal.begin_add(&third).reuse_addresses()?.is_none());
    Ok(())
}

#[test]
fn an_outdated_attachment_is_detected_by_its_addresses() -> io::Result<()> {
    let (_folder, journal, first) = with_first()?;
    let mut listed = journal.directory.records()?;
    assert_eq!(journal.find_outdated(&listed), []);
    listed[0].addresses[0].address = "10.0.0.3/24".parse().expect("is one");
    assert_eq!(journal.find_outdated(&listed), [first]);
    Ok(())
}

#[test]
fn journal_and_ledger_restore_each_others_lost_records() -> io::Result<()> {
    let (folder, journal, first) = with_first()?;
    let listed = journal.directory.records()?;
    fs::write(
        journal.directory.journal().join(first.to_string()),
        "{\"torn",
    )?;
    let journal = open(&folder, "1")?;
    journal.merge_ledger_list(journal.recorded_ids(), listed)?;
    assert_eq!(journal.recorded_ids(), [first].into());
    journal.merge_ledger_list(journal.recorded_ids(), Vec::new())?;
    assert_eq!(journal.unreported_records()?.len(), 1);
    assert!(
        journal
            .begin_add(&add("second", "pod"))
            .reuse_addresses()?
            .is_none()
    );
    Ok(())
}
