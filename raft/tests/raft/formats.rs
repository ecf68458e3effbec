//! The on-disk formats, byte by byte as in `raft/FORMATS.md`.

use std::collections::BTreeMap;
use std::fs;

use holdfast_raft::log::LogStore;
use holdfast_raft::types::{Entry, LeaderId, LogId, Member, Membership, Proposal, Vote};
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};

use crate::cluster::{Cluster, put_node, soon};

/// A value: kind, version 1, length, checksum, payload.
fn value(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len())
        .expect("the payload is short")
        .to_le_bytes();
    let head = [&[kind, 1][..], &length].concat();
    let checksum = crc32fast::hash(&[&head[..], payload].concat()).to_le_bytes();
    [&head[..], &checksum, payload].concat()
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u64).to_le_bytes()[..], text.as_bytes()].concat()
}

/// A map of members: id → name, address.
fn members(members: &BTreeMap<u64, Member>) -> Vec<u8> {
    let mut bytes = (members.len() as u64).to_le_bytes().to_vec();
    for (node, member) in members {
        bytes.extend(
            [
                &node.to_le_bytes()[..],
                &string(&member.name),
                &string(&member.address),
            ]
            .concat(),
        );
    }
    bytes
}

/// A record of the log: type, fields, checksum.
fn record(kind: u32, fields: &[u8]) -> Vec<u8> {
    let record = [&kind.to_be_bytes()[..], fields].concat();
    let checksum = u64::from(crc32fast::hash(&record)).to_be_bytes();
    [&record[..], &checksum].concat()
}

/// A value in the log: its length, the checksum of that length, the value.
fn block(value: &[u8]) -> Vec<u8> {
    let length = u32::try_from(value.len())
        .expect("the value is short")
        .to_be_bytes();
    [&length[..], &crc32fast::hash(&length).to_be_bytes(), value].concat()
}

fn log_id(term: u64, node: u64, index: u64) -> Vec<u8> {
    [term.to_be_bytes(), node.to_be_bytes(), index.to_be_bytes()].concat()
}

#[tokio::test]
async fn the_log_is_written_as_documented() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut log = LogStore::open(&dir.path().join("log"), &dir.path().join("log-used"), "a")
        .expect("a new log opens");
    let entry = |index, payload| Entry {
        log_id: LogId::new(
            LeaderId {
                term: 3,
                node_id: 7,
            },
            index,
        ),
        payload,
    };
    let member = Member {
        name: "a".to_owned(),
        address: "a:1".to_owned(),
    };
    let nodes = BTreeMap::from([(7, member)]);
    let commands = value(16, &[0; 16]);
    log.save_vote(&Vote::new_committed(3, 7))
        .await
        .expect("the write succeeds");
    let membership = EntryPayload::Membership(Membership::from(nodes.clone()));
    log.blocking_append([entry(0, membership)])
        .await
        .expect("the write succeeds");
    log.blocking_append([entry(1, EntryPayload::Blank)])
        .await
        .expect("the write succeeds");
    let proposal = EntryPayload::Normal(Proposal::from(commands.clone()));
    log.blocking_append([entry(2, proposal)])
        .await
        .expect("the write succeeds");
    log.truncate_after(Some(LogId::new(
        LeaderId {
            term: 3,
            node_id: 7,
        },
        1,
    )))
    .await
    .expect("the write succeeds");
    log.purge(LogId::new(
        LeaderId {
            term: 3,
            node_id: 7,
        },
        0,
    ))
    .await
    .expect("the write succeeds");
    drop(log);

    let one = 1_u64.to_le_bytes();
    let voters = [&one[..], &one, &7_u64.to_le_bytes()].concat();
    let membership = value(16, &[&voters[..], &members(&nodes)].concat());
    let vote = value(
        17,
        &[&3_u64.to_le_bytes()[..], &7_u64.to_le_bytes(), &[1]].concat(),
    );
    let appended = |index, kind: u8, payload: &[u8]| {
        record(
            1,
            &[&log_id(3, 7, index)[..], &[kind], &block(payload)].concat(),
        )
    };
    let expected = [
        record(5, &[1, 0, 0, 0, 0, 0]),
        record(0, &block(&vote)),
        appended(0, 2, &membership),
        appended(1, 0, &[]),
        appended(2, 1, &commands),
        record(3, &[&[1][..], &log_id(3, 7, 1)].concat()),
        record(4, &log_id(3, 7, 0)),
    ];
    let file = dir
        .path()
        .join("log")
        .join("r-00_000_000_000_000_000_000.wal");
    assert_eq!(fs::read(file).expect("the path exists"), expected.concat());
    assert_eq!(
        fs::read(dir.path().join("log-used")).expect("the path exists"),
        b""
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_is_written_as_documented() {
    let cluster = Cluster::formed(3).await;
    let node = cluster.node("a");
    let dir = cluster.data_dir("a");
    let read = |name: &str| fs::read(dir.join(name)).expect("the path exists");
    assert_eq!(
        read("identity"),
        value(19, &[&node.id().to_le_bytes()[..], &string("a")].concat())
    );
    let founders: BTreeMap<u64, Member> = (node.members().await.into_iter())
        .map(|member| {
            (
                member.id.node,
                Member {
                    name: member.id.name,
                    address: member.id.address,
                },
            )
        })
        .collect();
    let group = node.cluster().expect("the group is formed").0.to_le_bytes();
    assert_eq!(
        read("group"),
        value(18, &[&group[..], &members(&founders)].concat())
    );

    node.propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    cluster.agree().await;
    let index = node.applied_index().expect("an entry is applied");
    let leader = cluster.leader().await;
    let term = node.status().await.term;
    let leader = cluster.node(&leader).id();
    let mut position = [
        &[1][..],
        &term.to_le_bytes(),
        &leader.to_le_bytes(),
        &index.to_le_bytes(),
    ]
    .concat();
    // The first member forms the cluster with entry 0, in term 0.
    position.extend([&[1][..], &[0; 8], &node.id().to_le_bytes(), &[0; 8]].concat());
    position.extend([1_u64.to_le_bytes(), 3_u64.to_le_bytes()].concat());
    position.extend(founders.keys().flat_map(|node| node.to_le_bytes()));
    position.extend(members(&founders));
    assert_eq!(node.store().position(), Some(value(20, &position)));
}
