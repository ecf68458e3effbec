//! Bootstrap, interrupted by a crash after each of its steps.

use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio_stream::wrappers::TcpListenerStream;

use super::*;
use crate::config::NodeConfig;
use crate::node::peer_service::PeerService;
use holdfast_api::raft::v1::peer_server::PeerServer;

/// A replica that serves peer RPCs, but does not bootstrap by itself.
struct Passive {
    replica: Arc<Replica>,
    runtime: Runtime,
}

fn start(config: NodeConfig) -> Passive {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("threads");
    let replica = runtime.block_on(async { open(&config) });
    let service = PeerServer::new(PeerService::new(&replica));
    runtime.spawn(async move {
        let listener = bind(&config.address).await;
        let server = tonic::transport::Server::builder().add_service(service);
        server
            .serve_with_incoming(TcpListenerStream::new(listener))
            .await
    });
    Passive { replica, runtime }
}

/// An address that no other call and no other process uses: each has a loopback address of its own.
fn free_address() -> String {
    static CALLS: AtomicU16 = AtomicU16::new(0);
    let call = CALLS.fetch_add(1, Ordering::Relaxed);
    let [.., high, low] = std::process::id().to_be_bytes();
    format!("127.{}.{high}.{low}:{}", 10 + call % 240, 7701 + call / 240)
}

/// Binds an address. That of a replica that was just stopped is free a moment later.
async fn bind(address: &str) -> TcpListener {
    let give_up = Instant::now() + Duration::from_secs(30);
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < give_up, "{address}: {error}"),
        }
        tokio::task::yield_now().await;
    }
}

/// Removes a replica's files. A replica that was just stopped may still write there for a moment.
fn wipe(dir: &std::path::Path) {
    let give_up = Instant::now() + Duration::from_secs(30);
    while let Err(error) = std::fs::remove_dir_all(dir) {
        assert!(Instant::now() < give_up, "{}: {error}", dir.display());
        std::thread::yield_now();
    }
}

/// Opens a replica. The files of one that was just stopped are free a moment later.
fn open(config: &NodeConfig) -> Arc<Replica> {
    let give_up = Instant::now() + Duration::from_secs(30);
    loop {
        match Replica::open(config.clone()) {
            Ok((replica, _)) => return Arc::new(replica),
            Err(error) => assert!(Instant::now() < give_up, "{error}"),
        }
        std::thread::yield_now();
    }
}

impl Passive {
    fn crash(self) {
        let Passive { replica, runtime } = self;
        drop(replica);
        runtime.shutdown_background();
    }

    /// Runs bootstrap up to the step `last`, once the others respond.
    fn form(&self, last: BootstrapStep) {
        let replica = self.replica.clone();
        let give_up = Instant::now() + Duration::from_secs(30);
        self.runtime.block_on(async move {
            loop {
                match coordinate_bootstrap(&replica, last).await {
                    Ok(()) => return,
                    Err(BootstrapError::Retry(why)) => assert!(Instant::now() < give_up, "{why}"),
                    Err(other) => panic!("{other:?}"),
                }
                tokio::task::yield_now().await;
            }
        });
    }

    /// Waits until the cluster has a leader and committed an entry.
    fn wait_led(&self) {
        let replica = self.replica.clone();
        self.runtime.block_on(async move {
            let deadline = Instant::now() + Duration::from_secs(30);
            let is_led = async || match replica.running() {
                Some(running) => running
                    .reads
                    .wait_until_linearizable(deadline)
                    .await
                    .is_ok(),
                None => false,
            };
            while !is_led().await {
                assert!(Instant::now() < deadline, "{}", replica.not_ready_reason());
                tokio::task::yield_now().await;
            }
        });
    }
}

fn configs(dir: &std::path::Path) -> Vec<NodeConfig> {
    let members: Vec<_> = ["a", "b", "c"]
        .into_iter()
        .map(|name| (name.to_owned(), free_address()))
        .collect();
    let config = |(name, address): &(String, String)| {
        let mut config = NodeConfig::new(name.as_str(), dir.join(name), address.as_str());
        config.initial_members.clone_from(&members);
        config.timings.heartbeat = Duration::from_millis(50);
        config.timings.election_min = Duration::from_millis(200);
        config.timings.election_max = Duration::from_millis(500);
        config
    };
    members.iter().map(config).collect()
}

/// Crashes the first member after the step `last`, and the others too if `all_crash` is set. Then
/// bootstrap starts again.
fn crash_after(last: BootstrapStep, all_crash: bool) {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = configs(dir.path());
    let first = start(configs[0].clone());
    let mut rest: Vec<_> = configs[1..].iter().cloned().map(start).collect();
    first.form(last);
    let recorded = ClusterRecord::load(&configs[0].data_dir)
        .expect("the file is sound")
        .map(|group| group.cluster);
    assert_eq!(recorded.is_some(), last >= BootstrapStep::Recorded);
    first.crash();
    if all_crash {
        rest.into_iter().for_each(Passive::crash);
        rest = configs[1..].iter().cloned().map(start).collect();
    }
    let again = start(configs[0].clone());
    again.form(BootstrapStep::Started);
    again.wait_led();
    let cluster = again.replica.peers.cluster();
    assert!(
        cluster.is_some() && (recorded.is_none() || recorded == cluster),
        "{recorded:?}, then {cluster:?}"
    );
    for config in &configs {
        let group = ClusterRecord::load(&config.data_dir)
            .expect("the file is sound")
            .expect("each replica has the group");
        assert_eq!(
            (Some(group.cluster), group.founders.len()),
            (cluster, 3),
            "{}",
            config.name
        );
    }
    again.crash();
    rest.into_iter().for_each(Passive::crash);
}

#[test]
fn a_crash_at_any_step_is_harmless() {
    for last in [
        BootstrapStep::Identified,
        BootstrapStep::Recorded,
        BootstrapStep::Joined(0),
        BootstrapStep::Joined(1),
        BootstrapStep::Joined(2),
    ] {
        crash_after(last, false);
    }
}

#[test]
fn a_crash_of_all_replicas_at_any_step_is_harmless() {
    for last in [
        BootstrapStep::Recorded,
        BootstrapStep::Joined(1),
        BootstrapStep::Joined(2),
    ] {
        crash_after(last, true);
    }
}

#[test]
fn a_member_that_loses_its_data_before_the_start_joins_under_a_new_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = configs(dir.path());
    let mut all: Vec<_> = configs.iter().cloned().map(start).collect();
    all[0].form(BootstrapStep::Joined(2));
    let former = all[2].replica.node_id();
    all.pop().expect("three").crash();
    wipe(&configs[2].data_dir);
    all.push(start(configs[2].clone()));
    assert_ne!(all[2].replica.node_id(), former);
    all[0].form(BootstrapStep::Started);
    all[0].wait_led();
    all[2].wait_led();
    all.into_iter().for_each(Passive::crash);
}

#[test]
fn replicas_with_different_initial_members_do_not_bootstrap() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path());
    let usual = configs[1].initial_members.clone();
    configs[1].initial_members[2].1 = free_address();
    let first = start(configs[0].clone());
    let second = start(configs[1].clone());
    let third = start(configs[2].clone());
    let why = first.runtime.block_on(async {
        let give_up = Instant::now() + Duration::from_secs(30);
        loop {
            match coordinate_bootstrap(&first.replica, BootstrapStep::Started).await {
                Err(BootstrapError::Retry(why))
                    if why.contains("need the same --initial-members") =>
                {
                    return why;
                }
                other => assert!(Instant::now() < give_up, "{other:?}"),
            }
            tokio::task::yield_now().await;
        }
    });
    for (name, address) in usual.iter().chain(&configs[1].initial_members) {
        assert!(why.contains(&format!("{name}={address}")), "{why}");
    }
    second.crash();
    configs[1].initial_members = usual;
    let second = start(configs[1].clone());
    first.form(BootstrapStep::Started);
    first.wait_led();
    [first, second, third].into_iter().for_each(Passive::crash);
}

#[test]
fn a_join_request_for_another_replica_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = configs(dir.path()).remove(0);
    let passive = start(config.clone());
    let route = Some(pb::Route {
        cluster: 7,
        target: passive.replica.node_id() ^ 1,
    });
    let request = pb::JoinRequest {
        token: String::new(),
        route,
        members: Vec::new(),
    };
    let refused = passive
        .runtime
        .block_on(handle_join_request(&passive.replica, &request))
        .expect_err("the invitation is for another replica");
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert_eq!(
        ClusterRecord::load(&config.data_dir).expect("the file is sound"),
        None
    );
    passive.crash();
}

#[test]
fn a_first_member_that_is_added_to_a_cluster_stops_bootstrapping() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = start(configs(dir.path()).remove(0));
    let route = Some(pb::Route {
        cluster: 7,
        target: first.replica.node_id(),
    });
    let request = pb::JoinRequest {
        token: String::new(),
        route,
        members: Vec::new(),
    };
    first.runtime.block_on(async {
        let forming = tokio::spawn(run(first.replica.clone(), None));
        handle_join_request(&first.replica, &request)
            .await
            .expect("it is empty");
        tokio::time::timeout(Duration::from_secs(30), forming)
            .await
            .expect("the formation ends")
            .expect("no panic");
    });
    first.crash();
}
