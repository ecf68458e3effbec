//! Exhaustion of queues, an entry's budget, disk space and file descriptors.

use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use futures::future::join_all;
use holdfast_api::v1::command::Action;
use holdfast_api::v1::{
    Drain, PutNode, Reference, Reserve, ReserveSpec, SnapshotRequest, StatusRequest, WatchRequest,
};
use holdfast_api::{Client, ClientError};
use holdfast_e2e::disk::Disk;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_test_support::eventually;
use holdfast_test_support::requests::{
    grant, holder, large_node, named, only, propose, put_pool, release,
};
use rustix::process::Signal;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};

/// The queue is bounded. Commands beyond it are refused and succeed when retried.
#[tokio::test]
async fn commands_beyond_the_queue_are_refused_at_once() {
    let waiting = 8;
    let entry = 4;
    let clients = 100;
    let group =
        FaultCluster::formed(3, &["--waiting-commands", "8", "--entry-commands", "4"]).await;
    let pool = propose([put_pool("pods", "10.0.0.0/16")]);
    group
        .client()
        .propose_repeatedly(pool)
        .await
        .expect("a group that is formed");
    let leader = group.leader().await;
    let followers: Vec<_> = (0..3).filter(|number| *number != leader).collect();
    // Nothing is committed while the followers are stopped, so every command waits.
    for number in &followers {
        group.signal(*number, Signal::STOP);
    }
    let client = group.client_of(leader);
    let (answers, mut first) = tokio::sync::mpsc::unbounded_channel();
    let asked: Vec<_> = (0..clients)
        .map(|number| {
            let client = client.clone();
            let answers = answers.clone();
            tokio::spawn(async move {
                let answer = client
                    .propose(propose([grant(&format!("owner-{number}"), "pods", None)]))
                    .await;
                // Sending fails once the test has all the answers that it needs.
                drop(answers.send(answer.clone()));
                answer
            })
        })
        .collect();
    for _ in 0..clients - waiting - entry {
        let answer = first.recv().await.expect("each client says what it heard");
        let refused = answer.expect_err("nothing can be committed");
        assert!(
            matches!(refused, ClientError::Overloaded { .. }),
            "{refused:?}"
        );
    }
    for number in &followers {
        group.signal(*number, Signal::CONT);
    }
    let answers = join_all(asked)
        .await
        .into_iter()
        .map(|answer| answer.expect("no client panics"));
    let refused = answers
        .filter(|answer| matches!(answer, Err(ClientError::Overloaded { .. })))
        .count();
    assert!(refused >= clients - waiting - entry, "{refused}");
    eventually("it goes on by itself", async || {
        group
            .client()
            .propose(propose([grant("later", "pods", None)]))
            .await
            .ok()
    })
    .await;
    group.assert_equal_digests().await;
    println!(
        "{refused} of {clients} at once were refused, with room for {waiting} and {entry} in flight"
    );
}

const SIZE: u64 = 160 << 20;
const WATERMARK: u64 = 64 << 20;
/// The size of a disk reserve. A replica removes it when less than half of that is free.
const RESERVE: u64 = 4 << 20;

/// Repeats a command until it is refused, and returns the error.
async fn refused(client: &Client, action: impl Fn() -> Action) -> ClientError {
    eventually("the leader learns that the disks are full", async || {
        client.propose(propose([action()])).await.err()
    })
    .await
}

fn put_node(name: &str) -> Action {
    Action::PutNode(PutNode {
        name: name.to_owned(),
        uid: "u".to_owned(),
        ready: true,
        ..PutNode::default()
    })
}

fn drain(node: &str) -> Action {
    Action::Drain(Drain {
        node: node.to_owned(),
        force: true,
    })
}

/// As disks fill, the leader first refuses new grants, then every command. No replica stops, and
/// the others can still elect a new leader. Once there is room, the cluster accepts commands again
/// by itself.
///
/// Failure mode: "Most replicas' disks are full".
#[tokio::test]
async fn full_disks_refuse_grants_first_and_stop_no_replica() {
    let options = ["--disk-watermark", &WATERMARK.to_string()];
    let mut group = FaultCluster::new(3, &options);
    let places: Vec<_> = group
        .replicas
        .iter()
        .map(|replica| replica.data.clone())
        .collect();
    let disks: Vec<_> = places
        .iter()
        .map(|place| Disk::in_memory(place, SIZE))
        .collect();
    (0..3).for_each(|number| group.start(number));
    group.leader().await;
    let client = group.client();
    let setup = propose([
        put_pool("pods", "10.0.0.0/24"),
        grant("a", "pods", None),
        grant("b", "pods", Some("10.0.0.9")),
        put_node("node"),
    ]);
    client
        .propose_repeatedly(setup)
        .await
        .expect("a group that is formed");
    let reserve = |number: usize| places[number].join("disk-reserve").exists();
    eventually("each has its disk reserve", async || {
        (0..3).all(reserve).then_some(())
    })
    .await;

    // Two of three disks are below the watermark. The leader refuses to grant or move addresses.
    for number in [1, 2] {
        disks[number].leave(WATERMARK - 1);
    }
    let full = ClientError::DiskFull {
        voters_with_room: 1,
        quorum: 2,
    };
    assert_eq!(
        refused(&client, || grant("c", "pods", Some("10.0.0.10"))).await,
        full
    );
    assert_eq!(
        client.propose(propose([drain("node")])).await,
        Err(full.clone())
    );
    // A call that both frees and grants is refused as a whole.
    let both = client
        .propose(propose([release("a"), grant("d", "pods", None)]))
        .await;
    assert!(
        matches!(both, Err(ClientError::DiskFull { .. })),
        "{both:?}"
    );
    let freed = client
        .propose(propose([release("b")]))
        .await
        .expect("what frees goes on");
    assert!(only(freed).expect("a release is never refused").changed);
    let read = client
        .list_addresses(holder("10.0.0.9", false))
        .await
        .expect("what reads goes on");
    assert_eq!(read.items, []);

    // Below a quarter of the watermark every command is refused. On a full disk, a replica removes
    // its disk reserve, so that votes can still be written.
    (0..3).for_each(|number| disks[number].leave(WATERMARK / 4 - 1));
    eventually("nothing is taken at all", async || {
        client.propose(propose([release("e")])).await.err()
    })
    .await;
    // The last release may not be flushed yet, and a write that fails is fatal. So leave a little,
    // and take it away once the reserves are gone.
    (0..3).for_each(|number| disks[number].leave(RESERVE / 4));
    eventually("each removes its disk reserve", async || {
        (!(0..3).any(reserve)).then_some(())
    })
    .await;
    (0..3).for_each(|number| disks[number].leave(RESERVE));
    let backup = client.snapshot(SnapshotRequest {}).await;
    assert!(
        matches!(&backup, Err(ClientError::Refused { why }) if why.contains("no disk space")),
        "{backup:?}"
    );
    let leader = group.leader().await;
    group.kill(leader);
    let next = group.leader().await;
    assert_ne!(
        next, leader,
        "the others elect one with the space of the disk reserve"
    );
    group.start(leader);
    let read = client
        .list_addresses(holder("10.0.0.9", false))
        .await
        .expect("what reads goes on");
    assert_eq!(read.items, []);
    let still = client.propose(propose([release("a")])).await;
    assert!(
        matches!(still, Err(ClientError::DiskFull { .. })),
        "{still:?}"
    );

    (0..3).for_each(|number| disks[number].empty());
    eventually("it takes again by itself", async || {
        client
            .propose(propose([grant("c", "pods", Some("10.0.0.10"))]))
            .await
            .ok()
    })
    .await;
    assert!((0..3).all(|number| group.runs(number)), "no replica ended");
    group.assert_equal_digests().await;
    drop(group);
    drop(disks);
}

/// However much is written, the log's files and the snapshots before the newest two are removed.
#[tokio::test]
async fn the_log_and_the_snapshots_stay_bounded() {
    let group = FaultCluster::formed(
        1,
        &[
            "--snapshot-log-bytes",
            "3MiB",
            "--snapshot-keep-entries",
            "0",
        ],
    )
    .await;
    let data = &group.replicas[0].data;
    let first = data.join("log/r-00_000_000_000_000_000_000.wal");
    assert!(first.exists());
    let client = group
        .client()
        .with_timeout(std::time::Duration::from_mins(1));
    // Each entry has 0.6 MB, and a file of the log has 32 MiB.
    let mut entries = 0;
    while first.exists() {
        client
            .propose_repeatedly(propose((0..100).map(large_node)))
            .await
            .expect("a group that is formed");
        entries += 1;
        assert!(entries < 500, "the log is not purged");
    }
    let snapshots = || {
        std::fs::read_dir(data.join("snapshots"))
            .expect("it is there")
            .count()
    };
    eventually("two snapshots are kept", async || {
        (snapshots() == 2).then_some(())
    })
    .await;
}

/// Opens this many connections from a loopback address to a replica. They never make a call.
async fn hold_open(from: Ipv4Addr, to: &str, count: usize) -> Vec<TcpStream> {
    let to = to.parse().expect("an address");
    let mut open = Vec::new();
    for _ in 0..count {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((from, 0).into()).expect("a loopback address");
        let mut stream = socket.connect(to).await.expect("it listens");
        stream
            .read_u8()
            .await
            .expect("the replica sends its HTTP/2 settings");
        open.push(stream);
    }
    open
}

/// Clients cannot use up a replica's open files. It can still open its own files, and serves those
/// who are connected and those who come later.
#[tokio::test]
async fn connections_do_not_use_up_the_open_files() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let few = dir.path().join("few-files");
    let script = format!(
        "#!/bin/sh\nulimit -n 128\nulimit -S -n 64\nexec '{}' \"$@\"\n",
        holdfast_test_support::binary().display()
    );
    std::fs::write(&few, script).expect("writes");
    std::fs::set_permissions(&few, std::fs::Permissions::from_mode(0o755)).expect("it is ours");
    let mut group = FaultCluster::new(3, &[]);
    group.replicas[0].program = few;
    (0..3).for_each(|number| group.start(number));
    group.leader().await;
    let client = group.client_of(0);
    let to = group.replicas[0].address.clone();
    client
        .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/24")]))
        .await
        .expect("a group that is formed");

    let mut all = Vec::new();
    for last in 1..8 {
        all.extend(hold_open(Ipv4Addr::new(127, 9, 9, last), &to, 40).await);
    }
    let other = group
        .client_of(0)
        .propose(propose([grant("a", "pods", None)]))
        .await;
    assert!(only(other.expect("a new client takes the place of an idle one")).is_ok());
    client
        .propose(propose([grant("b", "pods", None)]))
        .await
        .expect("what is connected goes on");
    client
        .snapshot(SnapshotRequest::default())
        .await
        .expect("it has files left");
    eventually("the snapshot is there", async || {
        group.status(1).await.ok().and(
            client
                .status(StatusRequest {})
                .await
                .ok()?
                .snapshot_index
                .is_some()
                .then_some(()),
        )
    })
    .await;
    assert!(group.runs(0));
    drop(all);
    group.assert_equal_digests().await;
}

/// No client repeats the command: the work that is left is in the ledger.
#[tokio::test]
async fn the_next_leader_continues_a_large_reservation() {
    const REPLICAS: u32 = 1000;
    const BUDGET: usize = 2;
    let mut group = FaultCluster::formed(3, &[]).await;
    group
        .client()
        .propose_repeatedly(propose([put_pool("pods", "10.0.0.0/16")]))
        .await
        .expect("a quorum");
    group
        .holdfast(&["settings", "set", "--entry-changes", &BUDGET.to_string()])
        .await
        .expect(0);
    let spec = ReserveSpec {
        replicas: REPLICAS,
        pools: vec!["pods".to_owned()],
        contiguity: "required".to_owned(),
        when_scaled: "retain".to_owned(),
        when_deleted: "release".to_owned(),
        ..ReserveSpec::default()
    };
    let id = Reference {
        namespace: "shop".to_owned(),
        ..named("StatefulSet", "db")
    };
    let reserve = Action::Reserve(Reserve {
        id: Some(id),
        uid: "uid".to_owned(),
        spec: Some(spec),
    });

    let leader = group.leader().await;
    only(
        group
            .client()
            .propose(propose([reserve]))
            .await
            .expect("a quorum"),
    )
    .expect("there is room");
    group.kill(leader);
    let survivors = join_all([1, 2].map(|offset| group.status((leader + offset) % 3))).await;
    let killed_at = survivors
        .into_iter()
        .map(|status| status.expect("it runs").last_log_index)
        .max()
        .expect("two");

    let mut watch = group.client().watch(WatchRequest {
        after_revision: Some(0),
        ..WatchRequest::default()
    });
    let mut grants = Vec::new();
    while grants.len() < REPLICAS as usize {
        let next = tokio::time::timeout(Duration::from_mins(1), watch.next())
            .await
            .expect("the work continues");
        grants.extend(
            next.expect("two replicas run")
                .changes
                .into_iter()
                .filter(|change| change.event == "Granted"),
        );
    }
    assert!(
        grants.iter().any(|grant| grant.index > killed_at),
        "the first leader has done all the work"
    );
    assert_eq!(
        grants
            .chunk_by(|a, b| a.index == b.index)
            .map(<[_]>::len)
            .max(),
        Some(BUDGET)
    );
    let ips: Vec<Ipv4Addr> = grants
        .iter()
        .map(|grant| grant.address().parse().expect("an IP"))
        .collect();
    assert!(
        ips.is_sorted_by(|a, b| a.to_bits() + 1 == b.to_bits()),
        "not one block: {ips:?}"
    );

    group.start(leader);
    group.assert_equal_digests().await;
}
