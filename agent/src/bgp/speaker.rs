//! The handle of the BGP speaker, and the thread that runs its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use holdfast_api::v1::{BgpConfig, BgpPeerStatus};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::peer::{self, Desired, Stop};
use super::status::Statuses;

/// The BGP speaker. It has its own thread, so that no other work delays a KEEPALIVE. Only
/// [`Speaker::stop`] blocks.
#[derive(Clone)]
pub struct Speaker {
    desired: watch::Sender<Desired>,
    statuses: Arc<Statuses>,
    thread: Arc<Mutex<Option<thread::JoinHandle<()>>>>,
}

impl Speaker {
    /// Starts a speaker without peers.
    pub fn start() -> io::Result<Speaker> {
        let (desired, watched) = watch::channel(Desired::default());
        let statuses = Arc::<Statuses>::default();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let running = run(watched, statuses.clone());
        let thread = thread::Builder::new()
            .name("bgp".to_owned())
            .spawn(move || runtime.block_on(running))?;
        Ok(Speaker {
            desired,
            statuses,
            thread: Arc::new(Mutex::new(Some(thread))),
        })
    }

    /// Replaces the configuration. Only the sessions whose settings change are reset.
    pub fn configure(&self, config: BgpConfig) {
        self.desired.send_if_modified(|desired| {
            let before = std::mem::replace(&mut desired.config, config);
            before != desired.config
        });
    }

    /// Replaces the announced IPs. Each comes with the epoch of its placement, and routers prefer
    /// the higher one.
    ///
    /// No session begins before the first call. That call must have all IPs that the Node still
    /// hosts, because it ends the graceful restart of the previous agent.
    pub fn announce_routes(&self, routes: BTreeMap<IpAddr, u64>) {
        self.desired.send_if_modified(|desired| {
            let before = desired.routes.replace(Arc::new(routes));
            before != desired.routes
        });
    }

    /// Sets how long the routers keep the routes after a crash, if that is longer than usual.
    pub fn set_crash_time(&self, time: Duration) {
        self.desired
            .send_if_modified(|desired| std::mem::replace(&mut desired.crash_time, time) != time);
    }

    /// Leaves these routers to another daemon of the Node, which tries to connect to them.
    pub fn yield_routers(&self, routers: BTreeSet<IpAddr>) {
        self.desired.send_if_modified(|desired| {
            std::mem::replace(&mut desired.contested, routers) != desired.contested
        });
    }

    /// The state of each configured peer, in the order of their addresses as text.
    pub fn peer_statuses(&self) -> Vec<BgpPeerStatus> {
        self.statuses.snapshot()
    }

    /// Calls a function on the speaker's thread whenever [`Speaker::peer_statuses`] has changed. It
    /// must not block.
    pub fn on_change(&self, listener: impl Fn() + Send + Sync + 'static) {
        self.statuses.add_listener(Box::new(listener));
    }

    /// Ends all sessions permanently. The routers keep the routes for `restart`, or else drop them
    /// at once.
    ///
    /// A restart takes about half a second, and under 5 s if a router does not answer.
    pub fn stop(&self, restart: Option<Duration>) {
        self.desired.send_modify(|desired| {
            desired
                .stop
                .get_or_insert(restart.map_or(Stop::Withdraw, Stop::Restart));
        });
        if let Some(thread) = self.thread.lock().take() {
            drop(thread.join());
        }
    }
}

/// Runs one task for each peer. A changed peer's new task starts after the old one has closed its
/// session.
async fn run(mut desired: watch::Receiver<Desired>, statuses: Arc<Statuses>) {
    let mut tasks = JoinSet::new();
    let mut running = BTreeSet::new();
    let watched = desired.clone();
    loop {
        {
            let desired = desired.borrow_and_update();
            if desired.stop.is_some() {
                break;
            }
            for peer in desired.peers() {
                let key = peer::peer_key(peer);
                if running.insert(key.clone()) {
                    let task = peer::run(
                        desired.config.clone(),
                        peer.clone(),
                        watched.clone(),
                        statuses.clone(),
                    );
                    tasks.spawn(async move {
                        task.await;
                        key
                    });
                }
            }
        }
        tokio::select! {
            Some(Ok(key)) = tasks.join_next() => {
                running.remove(&key);
            }
            changed = desired.changed() => {
                // The peers end, too, when the last handle is dropped.
                if changed.is_err() {
                    break;
                }
            }
        }
    }
    while tasks.join_next().await.is_some() {}
}
