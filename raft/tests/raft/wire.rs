//! Messages that a replica rejects: misrouted ones, corrupt snapshots, and unreadable entries.

use holdfast_api::raft::v1 as pb;
use holdfast_api::raft::v1::peer_client::PeerClient;
use holdfast_raft::{ClusterId, Error, NodeConfig, NodeId};
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::command::RaiseRules;
use holdfast_statemachine::rules::NEWEST;
use holdfast_statemachine::{Action, Command, Rejection, Source};
use holdfast_test_size::choose_size;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cluster::{Cluster, Replica, put_node, soon};

/// A client of a replica that sends messages as its leader would.
struct Peer {
    client: PeerClient<Channel>,
    cluster: ClusterId,
    node: NodeId,
    ballot: pb::Ballot,
}

impl Peer {
    async fn of(cluster: &Cluster, name: &str) -> Peer {
        let node = cluster.node(name);
        let status = node.status().await;
        let address = status.address.clone();
        let client = PeerClient::connect(format!("http://{address}"))
            .await
            .expect("the replica answers");
        let leader = status.leader.expect("a replica leads").node;
        let ballot = pb::Ballot {
            term: status.term,
            node: leader,
            committed: true,
        };
        Peer {
            client,
            cluster: node.cluster().expect("the group is formed"),
            node: node.id(),
            ballot,
        }
    }

    fn route(&self) -> pb::Route {
        pb::Route {
            cluster: self.cluster.0,
            target: self.node,
        }
    }

    async fn append(&mut self, request: pb::AppendRequest) -> Result<pb::AppendResponse, Status> {
        self.client
            .append(request)
            .await
            .map(tonic::Response::into_inner)
    }

    async fn send(
        &mut self,
        head: pb::SnapshotHead,
        bytes: Vec<u8>,
    ) -> Result<pb::SnapshotResponse, Status> {
        let part = |part| pb::SnapshotPart { part: Some(part) };
        let mut parts = vec![part(pb::snapshot_part::Part::Head(head))];
        parts.extend(
            bytes
                .chunks(64)
                .map(|data| part(pb::snapshot_part::Part::Data(data.to_vec().into()))),
        );
        self.client
            .snapshot(tokio_stream::iter(parts))
            .await
            .map(tonic::Response::into_inner)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_other_clusters_and_replicas_are_refused() {
    let cluster = Cluster::formed(3).await;
    let follower = cluster.follower().await;
    let mut peer = Peer::of(&cluster, &follower).await;
    let routes = [
        pb::Route {
            cluster: peer.cluster.0 ^ 1,
            target: peer.node,
        },
        pb::Route {
            cluster: peer.cluster.0,
            target: peer.node ^ 1,
        },
    ];
    for route in routes {
        let append = pb::AppendRequest {
            route: Some(route),
            ballot: Some(peer.ballot),
            ..Default::default()
        };
        assert_eq!(
            peer.append(append)
                .await
                .expect_err("the replica refuses it")
                .code(),
            Code::FailedPrecondition
        );
        let ballot = pb::Ballot {
            term: 99,
            node: 1,
            committed: false,
        };
        let vote = pb::VoteRequest {
            route: Some(route),
            ballot: Some(ballot),
            last_log: None,
        };
        assert_eq!(
            peer.client
                .vote(vote)
                .await
                .expect_err("the replica refuses it")
                .code(),
            Code::FailedPrecondition
        );
        let propose = pb::ProposeRequest {
            route: Some(route),
            ..Default::default()
        };
        assert_eq!(
            peer.client
                .propose(propose)
                .await
                .expect_err("the replica refuses it")
                .code(),
            Code::FailedPrecondition
        );
    }
    let none = pb::AppendRequest {
        ballot: Some(peer.ballot),
        ..Default::default()
    };
    assert_eq!(
        peer.append(none)
            .await
            .expect_err("the replica refuses it")
            .code(),
        Code::InvalidArgument
    );
    assert!(cluster.node(&follower).status().await.term < 99);
}

/// Otherwise one message could take all memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_beyond_8_mib_is_refused() {
    let (cluster, follower, index) = quiescent().await;
    let refused = append(&cluster, &follower, index, vec![0; 8 << 20])
        .await
        .expect_err("the replica refuses it");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
    assert_eq!(cluster.node(&follower).status().await.last_log, Some(index));
}

fn patient(config: &mut NodeConfig) {
    config.timings.election_max = std::time::Duration::from_mins(1);
}

/// A leader lease that it acknowledged before its restart may still be valid.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_just_started_refuses_its_vote() {
    let mut cluster = Cluster::formed(3).await;
    cluster.retune(patient);
    let follower = cluster.follower().await;
    cluster.kill(&follower);
    cluster.start(&follower).await;
    cluster
        .node(&follower)
        .ready(soon())
        .await
        .expect("the replica catches up");
    let mut peer = Peer::of(&cluster, &follower).await;
    let route = Some(peer.route());
    let ballot = Some(pb::Ballot {
        term: 99,
        node: 1,
        committed: false,
    });
    let last_log = Some(pb::LogId {
        term: 98,
        node: 1,
        index: 1 << 40,
    });
    let vote = pb::VoteRequest {
        route,
        ballot,
        last_log,
    };
    assert_eq!(
        peer.client
            .vote(vote)
            .await
            .expect_err("the replica refuses it")
            .code(),
        Code::Unavailable
    );
    let question = pb::WouldVoteRequest {
        route,
        last_log,
        vitals: None,
    };
    assert_ne!(
        peer.client
            .would_vote(question)
            .await
            .expect("the replica answers")
            .into_inner()
            .why_not,
        ""
    );
    assert!(cluster.node(&follower).status().await.term < 99);
}

fn one_file(config: &mut NodeConfig) {
    config.snapshots.keep_files = 1;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_with_any_byte_flipped_is_refused() {
    let cluster = Cluster::formed_tuned(3, one_file).await;
    for i in 0..3 {
        cluster
            .node("a")
            .propose(vec![put_node(&format!("n{i}"))], soon())
            .await
            .expect("the proposal is applied");
    }
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster
        .node(&leader)
        .take_snapshot()
        .await
        .expect("the snapshot is requested");
    let bytes = loop {
        if cluster.node(&leader).status().await.snapshot.is_some() {
            let files = std::fs::read_dir(cluster.data_dir(&leader).join("snapshots"))
                .expect("the path exists");
            let file = files
                .map(|item| item.expect("the directory can be listed").path())
                .next()
                .expect("there is a snapshot");
            break std::fs::read(file).expect("the read succeeds");
        }
        tokio::task::yield_now().await;
    };
    let mut peer = Peer::of(&cluster, &follower).await;
    let head = pb::SnapshotHead {
        route: Some(peer.route()),
        ballot: Some(peer.ballot),
        size: bytes.len() as u64,
        ..Default::default()
    };
    for at in (0..bytes.len()).step_by(choose_size(31, 1)) {
        let mut bad = bytes.clone();
        bad[at] ^= 0x40;
        let refused = peer
            .send(head.clone(), bad)
            .await
            .expect_err("a flipped byte");
        assert_eq!(refused.code(), Code::DataLoss, "byte {at}: {refused}");
    }
    let refused = peer
        .send(head.clone(), bytes[1..].to_vec())
        .await
        .expect_err("a snapshot that is cut short");
    assert_eq!(refused.code(), Code::DataLoss);
    cluster.agree().await;
    let left = std::fs::read_dir(cluster.data_dir(&follower).join("snapshots"))
        .expect("the path exists")
        .count();
    assert_eq!(left, 0, "refused snapshots are removed");
}

/// A cluster that is at rest, the name of a follower, and the last index in its log.
async fn quiescent() -> (Cluster, String, u64) {
    let cluster = Cluster::formed(3).await;
    cluster
        .node("a")
        .propose(vec![put_node("n")], soon())
        .await
        .expect("the proposal is applied");
    cluster.agree().await;
    let follower = cluster.follower().await;
    let index = cluster
        .node(&follower)
        .status()
        .await
        .last_log
        .expect("the log has entries");
    (cluster, follower, index)
}

/// Sends a follower the next entry, as its leader would, and says that it is committed.
async fn append(
    cluster: &Cluster,
    follower: &str,
    index: u64,
    payload: Vec<u8>,
) -> Result<Option<pb::append_response::Result>, Status> {
    let mut peer = Peer::of(cluster, follower).await;
    let id = |index| pb::LogId {
        term: peer.ballot.term,
        node: peer.ballot.node,
        index,
    };
    let kind = pb::log_entry::Kind::Proposal.into();
    let entry = pb::LogEntry {
        id: Some(id(index + 1)),
        kind,
        payload: payload.into(),
    };
    let append = pb::AppendRequest {
        is_keep_alive: false,
        route: Some(peer.route()),
        ballot: Some(peer.ballot),
        previous: Some(id(index)),
        entries: vec![entry],
        committed: Some(id(index + 1)),
        leader_ms: 0,
        progress: None,
    };
    peer.append(append).await.map(|response| response.result)
}

/// Waits until a replica stops, and returns why. It has applied everything up to `index`, and the
/// others go on.
async fn stopped(cluster: &Cluster, follower: &str, index: u64) -> String {
    let fatal = tokio::time::timeout_at(soon().into(), cluster.node(follower).fatal())
        .await
        .expect("the replica stops");
    let Error::Raft(why) = fatal else {
        panic!("{fatal}")
    };
    assert_eq!(
        cluster.node(follower).applied_index(),
        Some(index),
        "the entry is not skipped"
    );
    let leader = cluster.leader().await;
    cluster
        .node(&leader)
        .propose(vec![put_node("m")], soon())
        .await
        .expect("the others go on");
    why
}

/// Appends an entry that the replica stores and cannot apply. An entry is acknowledged and applied
/// after the same sync, so the replica may stop first, and then answers with the cause.
async fn append_fatal(cluster: &Cluster, follower: &str, index: u64, entry: Vec<u8>, cause: &str) {
    match append(cluster, follower, index, entry).await {
        Ok(answer) => assert!(
            matches!(answer, Some(pb::append_response::Result::Done(_))),
            "the entry is in the log: {answer:?}"
        ),
        Err(status) => assert!(status.message().contains(cause), "{status}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_cannot_be_read_stops_the_replica() {
    let (cluster, follower, index) = quiescent().await;
    let entry = b"from a later release".to_vec();
    append_fatal(&cluster, &follower, index, entry, "cannot be read").await;

    let why = stopped(&cluster, &follower, index).await;
    assert!(
        why.contains(&format!("entry {} cannot be read", index + 1)),
        "{why}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_a_newer_format_stops_the_replica_before_it_is_in_the_log() {
    let (cluster, follower, index) = quiescent().await;
    let mut frame =
        codec::encode(Kind::LogEntry, &(0_u64, Vec::<Command>::new())).expect("the value is short");
    frame[1] += 1;
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&frame[..6]);
    checksum.update(&frame[codec::HEADER_BYTES..]);
    frame[6..codec::HEADER_BYTES].copy_from_slice(&checksum.finalize().to_le_bytes());
    let refused = append(&cluster, &follower, index, frame)
        .await
        .expect_err("the replica refuses it");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let why = stopped(&cluster, &follower, index).await;
    let text = format!(
        "entry {}: LogEntry has format version 2; this build reads versions up to 1",
        index + 1
    );
    assert!(why.contains(&text), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unsupported_cluster_version_stops_the_replica_and_prevents_a_restart() {
    let (mut cluster, follower, index) = quiescent().await;
    let raise = |only_in_term, to| {
        let command = Command {
            source: Source::Api,
            only_in_term,
            action: Action::RaiseRules(RaiseRules { to }),
        };
        codec::encode(Kind::LogEntry, &(0_u64, vec![command])).expect("the value is short")
    };
    let entry = raise(None, NEWEST + 1);
    append_fatal(&cluster, &follower, index, entry, "run a newer build").await;
    let why = stopped(&cluster, &follower, index).await;
    let at = format!(
        "the Raft cluster from entry {} on is at cluster version {}",
        index + 1,
        NEWEST + 1
    );
    let text = format!("this build supports cluster version {NEWEST}, but {at}: run a newer build");
    assert!(why.contains(&text), "{why}");
    cluster.kill(&follower);
    let refused = Replica::start(cluster.config(&follower))
        .await
        .err()
        .expect("the entry is in the log");
    assert!(
        matches!(refused, Error::NewerRules { found, .. } if found == NEWEST + 1),
        "{refused}"
    );
    assert_eq!(refused.to_string(), text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_raise_for_another_term_is_ignored_and_stops_no_replica() {
    let cluster = Cluster::formed(3).await;
    let leader = cluster.leader().await;
    let action = Action::RaiseRules(RaiseRules { to: NEWEST + 1 });
    let late = Command {
        source: Source::Api,
        only_in_term: Some(0),
        action,
    };
    let proposed = cluster
        .node(&leader)
        .propose(vec![late], soon())
        .await
        .expect("the proposal is applied");
    assert!(
        matches!(
            proposed.outcomes[..],
            [Err(Rejection::StaleTerm { meant: 0, .. })]
        ),
        "{proposed:?}"
    );
    cluster.agree().await;
    let rules = cluster.node(&leader).status().await.rules;
    assert_eq!((rules.in_force, rules.known), (NEWEST, NEWEST));
}
