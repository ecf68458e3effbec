//! The network between the replicas. Any pair can be partitioned while clients still reach all of
//! them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::fault_cluster::{FaultCluster, Replica};

/// The port at which each replica listens behind the network.
const BEHIND: u16 = 7_947;

/// How often a connection is looked for. Reading `/proc/net/tcp` may skip lines while other sockets
/// are closed.
const LOOKS: usize = 3;

/// A proxy in front of each replica.
///
/// The test reaches every replica at any time. Other processes, such as the CLI, must call the
/// `listen` addresses.
///
/// What is sent over a cut link is neither lost nor refused. It arrives once the link is healed, as
/// after a partition that was shorter than TCP's patience.
pub struct Network {
    /// The replicas that no other replica reaches, and that reach no other.
    isolated: watch::Sender<BTreeSet<usize>>,
    /// The process of each replica. A proxy uses it to identify who opened a connection.
    processes: Arc<Mutex<Vec<Option<u32>>>>,
    _proxies: JoinSet<()>,
}

impl Network {
    /// Puts a network between the replicas of a cluster that is not started yet.
    pub async fn of(group: &mut FaultCluster) -> Network {
        let isolated = watch::Sender::new(BTreeSet::new());
        let processes = Arc::new(Mutex::new(vec![None; group.replicas.len()]));
        let mut proxies = JoinSet::new();
        for (number, replica) in group.replicas.iter_mut().enumerate() {
            proxies.spawn(serve(
                number,
                stand_before(replica).await,
                isolated.clone(),
                processes.clone(),
            ));
        }
        Network {
            isolated,
            processes,
            _proxies: proxies,
        }
    }

    /// Starts a replica that is down.
    pub fn start(&self, group: &mut FaultCluster, number: usize) {
        // The lock keeps a proxy from asking before the new process is known.
        let mut processes = self.processes.lock();
        group.start(number);
        processes[number] = Some(group.pid(number));
    }

    /// Cuts every link of these replicas to others, both ways, and heals all other links.
    pub fn isolate(&self, replicas: &[usize]) {
        self.isolated
            .send_replace(replicas.iter().copied().collect());
    }
}

/// Binds the address of a replica, and moves the replica behind it.
async fn stand_before(replica: &mut Replica) -> (TcpListener, String) {
    let listener = TcpListener::bind(&replica.address)
        .await
        .expect("the address is the replica's own");
    let (host, _) = replica.address.rsplit_once(':').expect("a port");
    replica.listen = format!("{host}:{BEHIND}");
    (listener, replica.listen.clone())
}

async fn serve(
    to: usize,
    (listener, replica): (TcpListener, String),
    isolated: watch::Sender<BTreeSet<usize>>,
    processes: Arc<Mutex<Vec<Option<u32>>>>,
) {
    let mut links = JoinSet::new();
    while let Ok((client, from)) = listener.accept().await {
        let Ok(server) = TcpStream::connect(&replica).await else {
            continue;
        };
        let here = listener.local_addr().expect("it is bound");
        let known = processes.lock().clone();
        // A connection of a replica must never pass for one of the test's, which no cut affects.
        let Some(owner) = (0..LOOKS).find_map(|_| owner_of(from, here, &known)) else {
            continue;
        };
        let from = known.iter().position(|process| *process == Some(owner));
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        let is_cut = move |isolated: &BTreeSet<usize>| {
            from.is_some_and(|from| isolated.contains(&from) || isolated.contains(&to))
        };
        let requests = isolated.subscribe();
        let replies = isolated.subscribe();
        links.spawn(async move {
            tokio::select! {
                () = pass(from_client, to_server, requests, is_cut) => {}
                () = pass(from_server, to_client, replies, is_cut) => {}
            }
        });
    }
}

/// Passes bytes on until one side ends. While the link is cut they wait.
async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut isolated: watch::Receiver<BTreeSet<usize>>,
    is_cut: impl Fn(&BTreeSet<usize>) -> bool,
) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let is_healed = isolated
            .wait_for(|isolated| !is_cut(isolated))
            .await
            .is_ok();
        if !is_healed || to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}

/// The process that opened a connection, if that is one of these or this one, and the connection is
/// still open.
pub fn owner_of(client: SocketAddr, server: SocketAddr, processes: &[Option<u32>]) -> Option<u32> {
    // Connections to different servers may have the same local port, so both ends must match.
    let ends = [client, server].map(|end| {
        let SocketAddr::V4(end) = end else {
            panic!("{end} is not on loopback")
        };
        // The kernel writes the address as one number in the order of this machine's bytes.
        format!(
            "{:08X}:{:04X}",
            u32::from_ne_bytes(end.ip().octets()),
            end.port()
        )
    });
    let connections = std::fs::read_to_string("/proc/net/tcp").expect("Linux has it");
    let mut lines = connections
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let socket = format!(
        "socket:[{}]",
        lines.find(|fields| fields[1..3] == ends && fields[9] != "0")?[9]
    );
    processes
        .iter()
        .flatten()
        .copied()
        .chain([std::process::id()])
        .find(|process| {
            let files = std::fs::read_dir(format!("/proc/{process}/fd"))
                .into_iter()
                .flatten()
                .flatten();
            files
                .filter_map(|file| std::fs::read_link(file.path()).ok())
                .any(|target| target.as_os_str() == socket.as_str())
        })
}
