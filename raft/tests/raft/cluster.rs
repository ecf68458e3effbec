//! An in-process Raft cluster. Each replica has its own server and directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use futures::future::pending;
use futures::{Stream, StreamExt, stream};
use holdfast_raft::{Error, Node, NodeConfig, Phase, Role, Timings};
use holdfast_statemachine::command::{Kubelet, PutNode};
use holdfast_statemachine::rules::NEWEST;
use holdfast_statemachine::{Action, Command, Source};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;

use crate::link::Link;

/// A deadline for anything that a test waits for, even on a loaded machine. A test that reaches it
/// has failed.
pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

pub fn put_node(name: &str) -> Command {
    let put = PutNode {
        name: name.into(),
        uid: name.into(),
        labels: BTreeMap::new(),
        ready: true,
        capacity: None,
        kubelet: Kubelet::Ready,
    };
    Command {
        source: Source::Api,
        only_in_term: None,
        action: Action::from(put),
    }
}

/// A running replica on threads of its own. Dropping them cuts its connections, as the end of its
/// process would.
pub struct Replica {
    pub node: Node,
    runtime: Runtime,
    /// Dropping this makes the server drain its connections.
    keep_serving: oneshot::Sender<()>,
    server: JoinHandle<Result<(), tonic::transport::Error>>,
}

impl Replica {
    /// Starts a replica that listens at this address. That is the configured address unless a
    /// [`Link`] lies in between.
    pub async fn start_at(config: NodeConfig, address: String) -> Result<Replica, Error> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("the runtime starts");
        let (keep_serving, stop) = oneshot::channel();
        let started = runtime.spawn(async move {
            // A replica that was just stopped holds its files for a moment.
            let give_up = soon();
            let node = loop {
                match Node::start(config.clone()).await {
                    Ok(node) => break node,
                    Err(error) if Instant::now() < give_up && is_in_use(&error) => {
                        tokio::task::yield_now().await;
                    }
                    Err(error) => return Err(error),
                }
            };
            let listener = bind(&address).await;
            let server = tonic::transport::Server::builder()
                .tcp_nodelay(true)
                .add_service(node.peer_service());
            // tonic drains when the connections end, provided that it has a signal.
            let serving =
                server.serve_with_incoming_shutdown(accept_until(listener, stop), pending());
            Ok((node, tokio::spawn(serving)))
        });
        match started.await.expect("no panic") {
            Ok((node, server)) => Ok(Replica {
                node,
                runtime,
                keep_serving,
                server,
            }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    pub async fn start(config: NodeConfig) -> Result<Replica, Error> {
        let address = config.address.clone();
        Replica::start_at(config, address).await
    }

    /// Ends the replica as kill -9 would. Only the page cache is the same process's.
    pub fn kill(self) {
        self.runtime.shutdown_background();
    }

    /// Ends the replica as `holdfast serve` does after SIGTERM: its server answers the calls that
    /// have reached it, whose outcome would otherwise be unknown.
    pub async fn shutdown(self) {
        let node = self.node.clone();
        self.runtime
            .spawn(async move { node.shutdown(soon()).await })
            .await
            .expect("no panic");

        drop(self.keep_serving);
        // A connection over a cut link never ends.
        tokio::time::timeout(Duration::from_secs(2), self.server)
            .await
            .ok();
        self.runtime.shutdown_background();
    }
}

/// Closes the listener at `stop`, so that a peer is refused and does not wait in the backlog.
fn accept_until(
    listener: TcpListener,
    stop: oneshot::Receiver<()>,
) -> impl Stream<Item = std::io::Result<TcpStream>> {
    // `flatten` drops a stream that has ended, which `take_until` alone does not.
    stream::iter([TcpListenerStream::new(listener).take_until(stop)]).flatten()
}

/// Removes a directory. A replica that was just stopped may still write there for a moment.
pub fn wipe(dir: &Path) {
    let give_up = soon();
    while let Err(error) = std::fs::remove_dir_all(dir) {
        assert!(Instant::now() < give_up, "{}: {error}", dir.display());
        std::thread::yield_now();
    }
}

fn is_in_use(error: &Error) -> bool {
    let text = error.to_string().to_lowercase();
    text.contains("in use")
        || text
            .split(|c: char| !c.is_alphabetic())
            .any(|word| word == "lock" || word == "locked")
}

/// A cluster of replicas, of which some are running.
pub struct Cluster {
    dir: tempfile::TempDir,
    pub members: Vec<(String, String)>,
    pub replicas: BTreeMap<String, Replica>,
    /// The links before the replicas, by name, and the address that each leads to.
    pub links: BTreeMap<String, (Link, String)>,
    tune: fn(&mut NodeConfig),
}

impl Cluster {
    /// A cluster of this many replicas, named `a`, `b` and so on. None is running.
    pub fn new(count: usize) -> Cluster {
        Cluster::tuned(count, |_| {})
    }

    pub fn tuned(count: usize, tune: fn(&mut NodeConfig)) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut members = Vec::new();
        for i in 0..count {
            let name = char::from(b'a' + u8::try_from(i).expect("the number is small")).to_string();
            members.push((name, free_address()));
        }
        Cluster {
            dir,
            members,
            replicas: BTreeMap::new(),
            links: BTreeMap::new(),
            tune,
        }
    }

    /// A bootstrapped cluster with a leader. All replicas are running.
    pub async fn formed(count: usize) -> Cluster {
        Cluster::formed_tuned(count, |_| {}).await
    }

    pub async fn formed_tuned(count: usize, tune: fn(&mut NodeConfig)) -> Cluster {
        let mut cluster = Cluster::tuned(count, tune);
        cluster.start_all().await;
        cluster.ready().await;
        cluster.at_newest_version().await;
        cluster
    }

    /// As `formed_tuned`, with a link in front of each replica.
    pub async fn linked(count: usize, tune: fn(&mut NodeConfig)) -> Cluster {
        let mut cluster = Cluster::tuned(count, tune);
        for (name, address) in &cluster.members {
            let behind = free_address();
            cluster
                .links
                .insert(name.clone(), (Link::new(address, &behind).await, behind));
        }
        cluster.start_all().await;
        cluster.ready().await;
        cluster.at_newest_version().await;
        cluster
    }

    /// Changes the configuration of the replicas that start from now on.
    pub fn retune(&mut self, tune: fn(&mut NodeConfig)) {
        self.tune = tune;
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn config(&self, name: &str) -> NodeConfig {
        let address = self
            .members
            .iter()
            .find(|(other, _)| other == name)
            .expect("a member")
            .1
            .clone();
        let mut config = NodeConfig::new(name, self.data_dir(name), address);
        config.initial_members.clone_from(&self.members);
        "token".clone_into(&mut config.cluster_token);
        config.disk_watermark = 0;
        let ms = Duration::from_millis;
        config.timings = Timings {
            heartbeat: ms(100),
            election_min: ms(700),
            election_max: ms(1_200),
            connect: ms(100),
            snapshot: Duration::from_mins(1),
            housekeeping: ms(20),
            file_check: Duration::from_hours(1),
            row_check: Duration::from_hours(1),
        };
        (self.tune)(&mut config);
        config
    }

    pub async fn start(&mut self, name: &str) -> &Node {
        let config = self.config(name);
        let address = self
            .links
            .get(name)
            .map_or(config.address.clone(), |(_, address)| address.clone());
        let replica = Replica::start_at(config, address)
            .await
            .expect("the replica starts");
        self.replicas.insert(name.to_owned(), replica);
        self.node(name)
    }

    pub async fn start_all(&mut self) {
        for (name, _) in self.members.clone() {
            if !self.replicas.contains_key(&name) {
                self.start(&name).await;
            }
        }
    }

    pub async fn ready(&self) {
        for replica in self.replicas.values() {
            replica
                .node
                .ready(soon())
                .await
                .expect("the replica gets ready");
        }
    }

    /// Waits for the entry with which a new cluster raises its version, so that it does not come in
    /// the middle of a test.
    pub async fn at_newest_version(&self) {
        for replica in self.replicas.values() {
            let mut revision = replica.node.subscribe();
            let raised = revision.wait_for(|_| replica.node.store().meta().rules == NEWEST);
            tokio::time::timeout_at(soon().into(), raised)
                .await
                .expect("it is raised in time")
                .expect("the replica is running");
        }
    }

    pub fn node(&self, name: &str) -> &Node {
        &self.replicas[name].node
    }

    pub fn kill(&mut self, name: &str) {
        self.replicas
            .remove(name)
            .expect("the replica is running")
            .kill();
    }

    /// Waits until a replica leads, and returns its name.
    pub async fn leader(&self) -> String {
        let give_up = soon();
        loop {
            for (name, replica) in &self.replicas {
                let status = replica.node.status().await;
                if status.role == Role::Leader && replica.node.leadership().borrow().is_some() {
                    return name.clone();
                }
            }
            assert!(Instant::now() < give_up, "no replica leads");
            tokio::task::yield_now().await;
        }
    }

    pub async fn follower(&self) -> String {
        let leader = self.leader().await;
        self.replicas
            .keys()
            .find(|name| **name != leader)
            .expect("another replica is running")
            .clone()
    }

    /// Waits until all running replicas have applied the same entries, and compares their digests.
    pub async fn agree(&self) {
        let leader = self.leader().await;
        self.node(&leader)
            .read_index(soon())
            .await
            .expect("the leader confirms reads");
        let give_up = soon();
        let indices = || {
            self.replicas
                .values()
                .map(|replica| replica.node.applied_index())
                .collect::<Vec<_>>()
        };
        // An entry that leaves work over is followed by others. So the indexes must not change
        // while the digests are read.
        let digests = loop {
            let before = indices();
            let digests: Vec<_> = self
                .replicas
                .values()
                .map(|replica| replica.node.store().digest())
                .collect();
            if before.iter().all(|index| *index == before[0]) && indices() == before {
                break digests;
            }
            assert!(
                Instant::now() < give_up,
                "the replicas do not come to rest: {before:?}"
            );
            tokio::task::yield_now().await;
        };
        assert!(
            digests.iter().all(|digest| *digest == digests[0]),
            "digests differ: {digests:?}"
        );
    }

    /// Waits until a replica reaches this phase.
    pub async fn wait_phase(&self, name: &str, wanted: impl Fn(&Phase) -> bool) {
        let mut phase = self.node(name).phase();
        let there = phase.wait_for(|phase| wanted(phase));
        tokio::time::timeout_at(soon().into(), there)
            .await
            .expect("the phase is reached in time")
            .expect("the replica is running");
    }
}

/// An address that no other call and no other process uses: each has a loopback address of its own.
/// A free port of 127.0.0.1 could be taken by another process before it is used.
pub fn free_address() -> String {
    static CALLS: AtomicU16 = AtomicU16::new(0);
    let call = CALLS.fetch_add(1, Ordering::Relaxed);
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{}.{high}.{low}:{}", 10 + call % 240, 7701 + call / 240)
}

/// Binds an address. That of a replica that was just stopped is free a moment later.
async fn bind(address: &str) -> TcpListener {
    let give_up = soon();
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < give_up, "{address}: {error}"),
        }
        tokio::task::yield_now().await;
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // tokio panics if a runtime is dropped in an async context.
        std::mem::take(&mut self.replicas)
            .into_values()
            .for_each(Replica::kill);
    }
}
