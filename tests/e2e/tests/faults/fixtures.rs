//! Tests of the fixtures on whose verdict other tests rely.

use std::net::SocketAddr;
use std::process::Command;

use holdfast_e2e::lab::frame::{Content, Frame};
use holdfast_e2e::lab::host::{ip, mac};
use holdfast_e2e::lab::verdict::verdict;
use holdfast_e2e::network::owner_of;
use holdfast_e2e::server::Server;
use holdfast_test_support::eventually;
use tokio::net::{TcpListener, TcpSocket};

#[test]
fn a_node_that_speaks_out_of_turn_is_found() {
    let passes = |source: &str, seen: &[u8], placed: &[u8]| {
        let at = std::time::UNIX_EPOCH;
        let source = ip(source);
        let frame = |node: &u8| Frame {
            at,
            mac: mac(*node),
            source,
            content: Content::Udp,
        };
        verdict(&seen.iter().map(frame).collect::<Vec<_>>(), |_| {
            placed.to_vec()
        })
        .is_ok()
    };
    assert!(passes("10.88.200.1", &[1, 1, 3, 3, 1], &[1, 2, 3, 1]));
    assert!(!passes("10.88.200.1", &[1, 2, 1, 2], &[1, 2]));
    assert!(!passes("fd88::e:1", &[3], &[1, 2]));
    assert!(!passes("10.88.1.1", &[1], &[1]));
}

#[tokio::test]
async fn a_server_ends_with_its_owner() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut server = Server::start(
        Command::new("sleep").arg("1000"),
        &directory.path().join("log"),
    );
    assert_eq!(server.ended(), None);
    let stat = format!("/proc/{}/stat", server.id());
    // This only closes the input of the guard, as the exit of the test's process would.
    drop(server);
    eventually("it is killed", async || {
        std::fs::read_to_string(&stat)
            .ok()
            .filter(|it| it.contains(") Z "))
    })
    .await;
}

/// Linux gives one local port to connections with different servers. A replica's connection that is
/// taken for somebody else's is not cut, and its leader keeps its quorum.
#[tokio::test]
async fn connections_from_one_port_are_told_apart() {
    let mut client = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut open = Vec::new();
    for _ in 0..2 {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let server = listener.local_addr().expect("it is bound");
        let socket = TcpSocket::new_v4().expect("a socket");
        socket
            .set_reuseaddr(true)
            .and_then(|()| socket.bind(client))
            .expect("the port can be shared");
        let stream = socket
            .connect(server)
            .await
            .and_then(tokio::net::TcpStream::into_std)
            .expect("it listens");
        client = stream.local_addr().expect("it is bound");
        let owner = Command::new("sleep")
            .arg("60")
            .stdin(std::os::fd::OwnedFd::from(stream))
            .spawn()
            .expect("sleep");
        open.push((listener, server, owner));
    }
    let owners: Vec<_> = open.iter().map(|(_, _, owner)| Some(owner.id())).collect();
    for (_, server, owner) in &open {
        eventually("the owner is found", async || {
            owner_of(client, *server, &owners).filter(|it| *it == owner.id())
        })
        .await;
    }
    for (_, _, mut owner) in open {
        owner
            .kill()
            .and_then(|()| owner.wait())
            .expect("our own child");
    }
}
