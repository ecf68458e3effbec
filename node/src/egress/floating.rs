//! Ties each floating IP of this Node to its Pod's interface.
//!
//! The CNI gives a Pod's address to the next Pod, whether or not a controller is there to say so. An
//! interface's index is not used again, so a mapping lasts only as long as that interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::desired_state::DesiredState;
use super::faults::{Faults, Scope};
use super::floating_peers::FloatingPeers;
use crate::files;
use crate::netlink::bridge_ports::find_pod_link;
use crate::netlink::network::Network;
use crate::netlink::socket::Netlink;

/// How long a new Pod may take to answer ARP. No notification tells that it has.
const SEARCH_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Tie {
    address: IpAddr,
    uid: String,
    /// As in `FloatingIp`.
    revision: u64,
    link: u32,
}

/// The part of a plan that concerns floating IPs.
#[derive(Clone, Default, PartialEq)]
pub struct FloatingPlan {
    /// The Pod IP of each floating IP in the cluster, and of those with a Pod here.
    pub targets: BTreeMap<IpAddr, IpAddr>,
    pub local: BTreeMap<IpAddr, IpAddr>,
    /// The Pod IPs whose outbound traffic is dropped: the interface is gone although the Pod is
    /// listed, or the reverse.
    pub blocked: BTreeSet<IpAddr>,
    /// Those of `local` whose Pod the kernel can tell from the next one with its address.
    pub guards: BTreeMap<IpAddr, Guard>,
    pub peers: FloatingPeers,
}

impl FloatingPlan {
    /// A warning if a mapping would not be safe without an agent.
    pub fn describe_unguarded(&self) -> Option<String> {
        let address = self
            .local
            .keys()
            .find(|address| !self.guards.contains_key(address))?;
        Some(format!(
            "floating IP {address} has no long lease, because nftables cannot match its Pod's own \
             interface"
        ))
    }
}

/// The only way by which the packets of a mapping may reach or leave its Pod.
#[derive(Clone, Copy, PartialEq)]
pub struct Guard {
    pub pod: IpAddr,
    /// The link of the Pod's route.
    pub link: u32,
    /// The Pod's port, if that link is a bridge.
    pub port: Option<u32>,
}

impl Guard {
    /// `None` if other Pods may be behind the same interface.
    pub fn find(network: &Network, pod: IpAddr, interface: u32) -> Option<Guard> {
        let route = network
            .route_to(pod)
            .filter(|route| route.gateway.is_none())?;
        let link = network.links.get(&interface)?;
        if !matches!(link.kind.as_str(), "veth" | "netkit") {
            return None;
        }

        let is_port =
            link.master == Some(route.link) && !network.outward_veths.contains(&interface);
        let has_host_route = route.link == interface && route.destination == pod.into();
        (is_port || has_host_route).then_some(Guard {
            pod,
            link: route.link,
            port: is_port.then_some(interface),
        })
    }
}

pub struct Ties {
    by_pod_ip: BTreeMap<IpAddr, Tie>,
    /// Since when each other Pod's interface has been looked for.
    searches: BTreeMap<IpAddr, Instant>,
    /// The next agent must not tie a stale mapping to a new interface.
    file: PathBuf,
}

impl Ties {
    pub fn load(run_dir: &Path) -> Ties {
        let file = run_dir.join("routes/floating");
        let saved = fs::read(&file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Ties {
            by_pod_ip: saved.unwrap_or_default(),
            searches: BTreeMap::new(),
            file,
        }
    }

    pub fn remove_file(&self) -> io::Result<()> {
        files::remove_if_exists(&self.file)
    }

    pub fn is_searching(&self, now: Instant) -> bool {
        self.searches
            .values()
            .any(|since| now < *since + SEARCH_TIME)
    }

    /// The floating IPs and Pod IPs whose interface is gone.
    pub fn list_ended<'a>(
        &'a self,
        network: &'a Network,
    ) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let ended = self
            .by_pod_ip
            .iter()
            .filter(|(_, tie)| !network.links.contains_key(&tie.link));
        ended.map(|(pod, tie)| (tie.address, *pod))
    }

    /// Brings the ties into line with the leader's map.
    pub fn reconcile(
        &mut self,
        netlink: &Netlink,
        network: &Network,
        orders: &DesiredState,
        faults: &mut Faults,
    ) -> FloatingPlan {
        let before = self.by_pod_ip.clone();
        let searches = std::mem::take(&mut self.searches);
        let mut plan = FloatingPlan::default();

        let mut listed = BTreeSet::new();
        for (&address, target) in &orders.floating {
            let Some(pod) = target.pod_ip else { continue };
            if target.uid.is_empty() {
                plan.targets.insert(address, pod);
                continue;
            }
            if orders
                .routes
                .get(&pod)
                .is_none_or(|route| route.pod_uid != target.uid)
            {
                continue;
            }

            let known = before
                .get(&pod)
                .filter(|tie| tie.uid == target.uid && tie.revision == target.revision);
            let found = match known {
                Some(tie) => Some(tie.link),
                None => find_pod_link(netlink, network, pod).unwrap_or_else(|error| {
                    faults.record(Scope::Ip(address), error);
                    None
                }),
            };
            let Some(link) = found else {
                self.searches.insert(
                    pod,
                    searches.get(&pod).copied().unwrap_or_else(Instant::now),
                );
                continue;
            };

            if known.is_none() {
                info!(%address, %pod, link, "mapping a floating IP to its Pod");
            }
            listed.insert(pod);
            self.by_pod_ip.insert(
                pod,
                Tie {
                    address,
                    uid: target.uid.clone(),
                    revision: target.revision,
                    link,
                },
            );
            if network.links.contains_key(&link) {
                plan.local.insert(address, pod);
                let guard = Guard::find(network, pod, link);
                plan.guards.extend(guard.map(|guard| (address, guard)));
            } else {
                plan.blocked.insert(pod);
            }
        }
        plan.targets.extend(&plan.local);

        // A Pod that was deleted by force may run on.
        self.by_pod_ip.retain(|pod, tie| {
            let route = orders.routes.get(pod);
            let runs = network.links.contains_key(&tie.link)
                && route.is_none_or(|route| route.pod_uid == tie.uid);
            if runs && route.is_none() {
                plan.blocked.insert(*pod);
            }
            runs || listed.contains(pod)
        });
        if self.by_pod_ip != before
            && let Err(error) = self.save()
        {
            warn!(%error, "cannot save the interfaces of the Pods with floating IPs");
        }
        plan
    }

    fn save(&self) -> io::Result<()> {
        files::write_atomically(&self.file, &serde_json::to_vec(&self.by_pod_ip)?, 0o600)
    }
}
