//! Advertises routed IPs: by the agent's BGP speaker, and on the route link for the Node's own
//! routing daemon.
//!
//! An IP is advertised only while its SNAT rules are programmed and the Node has a valid lease for
//! it. A separate thread tracks the lease, so that a slow data plane update neither lets an address
//! expire nor delays a withdrawal.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use holdfast_api::gateway::LONG_LEASE;
use holdfast_api::v1::{BgpConfig, BgpPeerStatus};
use parking_lot::Mutex;
use prost::Message;
use tracing::warn;

use super::fence::{Epochs, Fence};
use super::lifetimes::{Lifetimes, LinkAddresses};
use super::options::GatewayOptions;
use super::peering::BgpHealth;
use crate::bgp::Speaker;
use crate::files;
use crate::netlink::ip::Family;

/// The route link of a Node that only has the speaker. Calico would autodetect an address on it as
/// the Node's IP, unless the name begins with `veth`.
const OWN_LINK: &str = "veth-holdfast";
/// No daemon reads that link, so its addresses may outlast the lease, and need few renewals.
const LINGER: Duration = Duration::from_secs(45);
/// How often the addresses under the long lease are renewed for a routing daemon.
const LONG_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The wake-up interval while there is nothing to renew.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);

/// The IPs that the fence allows, and the end of their lease.
#[derive(Clone)]
struct Permit {
    carried: Epochs,
    end: Option<Instant>,
    /// Those under the long lease, and the end of both leases.
    long: BTreeSet<IpAddr>,
    long_end: Option<Instant>,
}

impl Permit {
    fn from_fence(fence: &Fence) -> Permit {
        Permit {
            carried: fence.allowed_ips().clone(),
            end: Permit::end(fence),
            long: fence.long_ips().clone(),
            long_end: Permit::long_end(fence),
        }
    }

    fn end_of(&self, address: IpAddr) -> Option<Instant> {
        if self.long.contains(&address) {
            self.long_end
        } else {
            self.end
        }
    }

    fn long_end(fence: &Fence) -> Option<Instant> {
        fence.long_lease_end().max(Permit::end(fence))
    }

    fn end(fence: &Fence) -> Option<Instant> {
        fence
            .lease_end()
            .filter(|_| !fence.allowed_ips().is_empty())
    }
}

/// The session's handle to the advertiser. It never blocks.
pub struct Permits {
    thread: Sender<Option<Permit>>,
    last: Permit,
}

impl Permits {
    /// A handle that discards its updates, for an agent that has no advertiser.
    pub fn disconnected(fence: &Fence) -> Permits {
        Permits {
            thread: channel().0,
            last: Permit::from_fence(fence),
        }
    }

    pub fn update_from_fence(&mut self, fence: &Fence) {
        if self.last.end != Permit::end(fence)
            || self.last.carried != *fence.allowed_ips()
            || self.last.long_end != Permit::long_end(fence)
            || self.last.long != *fence.long_ips()
        {
            self.last = Permit::from_fence(fence);
            drop(self.thread.send(Some(self.last.clone())));
        }
    }
}

/// The advertiser's status, for the health checks.
#[derive(Default)]
pub struct AdvertisingStatus {
    /// The name of the route link. Without one, no IP is routed.
    pub link: Option<String>,
    /// The reason why no router would learn a route, for IPv4 and for IPv6.
    pub faults: [Option<String>; 2],
    pub peers: Vec<BgpPeerStatus>,
    /// Whether a router would drop the routes of hosted IPs while the agent restarts.
    pub has_no_restart_helper: bool,
}

/// The data plane's handle to the advertiser.
pub struct Advertiser {
    routes: Arc<Mutex<Routes>>,
    thread: Sender<Option<Permit>>,
    speaker: Speaker,
    /// The link for the Node's own daemon.
    route_link: Option<String>,
    config: BgpConfig,
    /// The saved configuration, for the next agent in this boot, which may find no leader.
    file: PathBuf,
    peering: BgpHealth,
}

impl Advertiser {
    /// `changed` is called when a BGP session changes. The thread stops the speaker once both
    /// handles are dropped.
    pub fn start(
        options: &GatewayOptions,
        run_dir: &Path,
        fence: &Fence,
        changed: impl Fn() + Send + Sync + 'static,
    ) -> io::Result<(Advertiser, Permits, JoinHandle<()>)> {
        let speaker = Speaker::start()?;
        let permit = Permit::from_fence(fence);
        let file = config_path(run_dir);
        speaker.on_change(changed);

        if permit.carried.is_empty() {
            files::remove_if_exists(&file)?;
        }
        let config = fs::read(&file)
            .ok()
            .and_then(|bytes| BgpConfig::decode(&*bytes).ok())
            .unwrap_or_default();
        speaker.configure(config.clone());

        let (linger, long_interval) = match options.route_link {
            Some(_) => (Duration::ZERO, LONG_RENEWAL_INTERVAL),
            None => (LINGER, LINGER / 2),
        };
        let routes = Arc::new(Mutex::new(Routes {
            speaker: speaker.clone(),
            lifetimes: Lifetimes::open(Duration::MAX)?,
            long_lifetimes: Lifetimes::open(long_interval)?,
            linger,
            has_egress_ips: false,
            permit: permit.clone(),
            hosted: None,
            announced: None,
        }));

        let shared = routes.clone();
        let (thread, permits) = channel();
        let handle = thread::Builder::new()
            .name("advertiser".to_owned())
            .spawn(move || run(&shared, &permits))?;
        let permits = Permits {
            thread: thread.clone(),
            last: permit,
        };

        let route_link = options.route_link.clone();
        let peering = BgpHealth::new(Instant::now());
        Ok((
            Advertiser {
                routes,
                thread,
                speaker,
                route_link,
                config,
                file,
                peering,
            },
            permits,
            handle,
        ))
    }

    /// Removes the saved configuration, which has the peers' passwords.
    pub fn remove_saved_config(run_dir: &Path) -> io::Result<()> {
        files::remove_if_exists(&config_path(run_dir))
    }

    /// The name of the link for routed IPs, if the Node advertises any.
    pub fn link_name(&self) -> Option<&str> {
        self.route_link
            .as_deref()
            .or((!self.config.policy.is_empty()).then_some(OWN_LINK))
    }

    pub fn configure(&mut self, config: BgpConfig) {
        if config == self.config {
            return;
        }
        if let Err(error) = files::write_atomically(&self.file, &config.encode_to_vec(), 0o600) {
            warn!(%error, "cannot save the BGP configuration; after a restart, the speaker will wait for the leader");
            drop(files::remove_if_exists(&self.file));
        }
        self.speaker.configure(config.clone());
        self.config = config;
        self.peering = BgpHealth::new(Instant::now());
    }

    /// Sets the routed IPs whose SNAT rules are programmed. Returns the IPs that the kernel
    /// rejects, which are not advertised.
    pub fn set_hosted_ips(
        &self,
        hosted: LinkAddresses,
        floating: &BTreeSet<IpAddr>,
        is_any_missing: bool,
    ) -> Vec<(IpAddr, io::Error)> {
        let mut routes = self.routes.lock();
        routes.has_egress_ips = hosted.iter().any(|(ip, _)| !floating.contains(ip));
        routes.hosted = Some(hosted);
        let refused = routes.update(is_any_missing);
        if let Some(hosted) = &mut routes.hosted {
            hosted.retain(|(address, _)| refused.iter().all(|(other, _)| other != address));
        }
        drop(self.thread.send(None));
        refused
    }

    pub fn status(&mut self, now: Instant) -> AdvertisingStatus {
        let peers = self.speaker.peer_statuses();
        let hosted = self.routes.lock().hosted.clone().unwrap_or_default();
        // The Node's own daemon may have the only session that the router takes.
        let needs_session = self.route_link.is_none() && !self.config.policy.is_empty();
        let faults = Family::BOTH.map(|family| {
            let hosts = hosted
                .iter()
                .any(|(address, _)| Family::from_address(*address) == family);
            needs_session
                .then(|| self.peering.check_family(family, &peers, hosts, now))
                .flatten()
        });
        let has_routes = |peer: &BgpPeerStatus| {
            hosted
                .iter()
                .any(|(address, _)| Family::from_address(*address).pick(peer.ipv4, peer.ipv6))
        };
        let has_no_restart_helper = peers
            .iter()
            .any(|peer| peer.has_no_restart_helper && has_routes(peer));
        AdvertisingStatus {
            link: self.link_name().map(str::to_owned),
            faults,
            peers,
            has_no_restart_helper,
        }
    }

    /// A warning if the speaker's route to a floating IP would end before its long lease.
    pub fn describe_short_routes(&self) -> Option<String> {
        let routes = self.routes.lock();
        if self.route_link.is_some() || !routes.has_egress_ips {
            return None;
        }

        let mut announced = routes.announced.iter().flat_map(Epochs::keys);
        let address = announced.find(|address| routes.permit.long.contains(address))?;
        Some(format!(
            "the route of floating IP {address} outlasts the agent only as long as those of this \
             Node's egress IPs: give their pools different Nodes"
        ))
    }

    pub fn yield_routers(&self, routers: BTreeSet<IpAddr>) {
        self.speaker.yield_routers(routers);
    }

    /// The next time at which [`Advertiser::status`] may change without an event.
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        self.peering.next_deadline(now)
    }
}

/// The file has its own directory, because [`files::write_atomically`] allows one writer per
/// directory.
fn config_path(run_dir: &Path) -> PathBuf {
    run_dir.join("bgp/config")
}

struct Routes {
    speaker: Speaker,
    lifetimes: Lifetimes,
    long_lifetimes: Lifetimes,
    linger: Duration,
    /// A BGP session has one restart time for all its routes. The stale route of an egress IP would
    /// delay its failover, so a session with one keeps the times of the normal lease.
    has_egress_ips: bool,
    permit: Permit,
    /// `None` until the data plane has read the previous agent's state. An earlier announcement
    /// would end the graceful restart without those routes.
    hosted: Option<LinkAddresses>,
    announced: Option<Epochs>,
}

impl Routes {
    fn update(&mut self, is_forced: bool) -> Vec<(IpAddr, io::Error)> {
        let Some(hosted) = &self.hosted else {
            return Vec::new();
        };
        let now = Instant::now();
        let carried = &self.permit.carried;
        let wanted: LinkAddresses = hosted
            .iter()
            .copied()
            .filter(|(address, _)| {
                Some(now) < self.permit.end_of(*address) && carried.contains_key(address)
            })
            .collect();
        let epochs: Epochs = wanted
            .iter()
            .map(|(address, _)| (*address, carried[address]))
            .collect();
        let (long, normal): (LinkAddresses, LinkAddresses) = wanted
            .iter()
            .partition(|(address, _)| self.permit.long.contains(address));

        // Each change costs a new session, so the time stays while a floating IP awaits its lease.
        if self.has_egress_ips {
            self.speaker.set_crash_time(Duration::ZERO);
        } else if !long.is_empty() {
            self.speaker.set_crash_time(LONG_LEASE);
        }
        if self.announced.as_ref() != Some(&epochs) {
            self.speaker
                .announce_routes(self.announced.insert(epochs).clone());
        }

        self.lifetimes.forget_addresses(&long);
        self.long_lifetimes.forget_addresses(&normal);

        let [end, long_end] =
            [self.permit.end, self.permit.long_end].map(|end| end.unwrap_or(now) + self.linger);
        let mut refused = self.lifetimes.reconcile_addresses(normal, end, is_forced);
        refused.extend(
            self.long_lifetimes
                .reconcile_addresses(long, long_end, is_forced),
        );
        refused
    }

    /// When the lease of each announced route ends.
    fn list_lease_ends(&self) -> impl Iterator<Item = Instant> {
        let announced = self.announced.iter().flat_map(Epochs::keys);
        announced.filter_map(|address| self.permit.end_of(*address))
    }
}

/// `None` on the channel signals that the hosted IPs have changed.
fn run(shared: &Mutex<Routes>, permits: &Receiver<Option<Permit>>) {
    let mut due = Instant::now() + IDLE_INTERVAL;
    loop {
        let first = match permits.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Err(RecvTimeoutError::Disconnected) => break,
            first => first.ok(),
        };
        let mut routes = shared.lock();
        if let Some(permit) = first.into_iter().chain(permits.try_iter()).flatten().last() {
            routes.permit = permit;
        }
        // The data plane's next pass reports an address that is missing.
        routes.update(false);
        let now = Instant::now();
        due = [
            routes.list_lease_ends().min(),
            routes.lifetimes.next_deadline(now),
            routes.long_lifetimes.next_deadline(now),
        ]
        .into_iter()
        .flatten()
        .fold(now + IDLE_INTERVAL, Instant::min);
    }
    // The kernel keeps forwarding for the rest of the last lease, which may be the restart lease.
    let mut routes = shared.lock();
    routes.update(true);
    let ends = routes.list_lease_ends();
    let end = if routes.has_egress_ips {
        ends.min()
    } else {
        ends.max()
    };
    routes
        .speaker
        .stop(end.map(|end| end.saturating_duration_since(Instant::now())));
}
