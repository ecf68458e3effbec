//! Gathers the evidence for the ties from the Node, and writes the tags to its links.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use ipnet::IpNet;
use nix::net::if_::if_nametoindex;
use tracing::debug;

use super::local_pods::{Guard, LocalPods};
use super::sandboxes::{Sandbox, Sandboxes};
use super::selectors::Selectors;
use super::tags::Tag;
use super::ties::{Evidence, RECORD_WAIT, Ties};
use crate::egress::faults::Faults;
use crate::egress::options::GatewayOptions;
use crate::netlink::ip::Networks;
use crate::netlink::network::{CILIUM_LINK, Network};
use crate::netlink::socket::Netlink;
use crate::netlink::{bridge_ports, peers};

/// How often a Pod's link is looked for. No notification tells that a CNI has added its route, or
/// that the Pod has answered ARP.
const SEARCH_INTERVAL: Duration = Duration::from_millis(100);
/// How often the Pods are identified while nothing is known to change.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);

/// What the leader has said about the cluster.
pub struct Cluster<'a> {
    pub selectors: &'a Selectors,
    /// The Pod CIDRs that it knows.
    pub pod_ranges: Networks,
    pub node_ips: &'a [IpAddr],
}

pub struct Identifier {
    pub ties: Ties,
    pub sandboxes: Sandboxes,
    /// The ranges in which this Node has had a Pod, although the leader does not know them.
    pub other_ranges: Networks,
    /// The results of the last call of [`Identifier::identify`].
    pub recorded: Vec<v1::sandboxes::Address>,
    pub faults: Faults,
    /// The search for a link ends at this time, unless there is news.
    search_end: Option<Instant>,
    next_search: Option<Instant>,
}

impl Identifier {
    pub fn new(ties: Ties, sandboxes: Sandboxes, other_ranges: Networks) -> Identifier {
        Identifier {
            ties,
            sandboxes,
            other_ranges,
            recorded: Vec::new(),
            faults: Faults::default(),
            search_end: None,
            next_search: None,
        }
    }

    /// Call after a link, a record or a route may have changed.
    pub fn record_news(&mut self, now: Instant) {
        self.search_end = Some(now + RECORD_WAIT + SEARCH_INTERVAL * 2);
    }

    pub fn postpone(&mut self, now: Instant) {
        self.next_search = Some(now + RESYNC_INTERVAL);
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.next_search
    }

    /// Identifies the Pods, and opens the links of those that nothing selects.
    pub fn identify(
        &mut self,
        netlink: &Netlink,
        network: &Network,
        options: &GatewayOptions,
        cluster: &Cluster,
        filters_bridges: bool,
        now: Instant,
    ) -> LocalPods {
        let mut faults = Faults::default();
        faults.tolerate("new Pods are found late", self.sandboxes.watch());
        let sandboxes = faults
            .tolerate(
                "new Pods wait until the kubelet has reported their IPs",
                self.sandboxes.read(),
            )
            .unwrap_or_default();
        let pod_ranges = self.learn_ranges(network, options, &cluster.pod_ranges);

        let ports = LazyCell::new(|| {
            bridge_ports::list_neighbour_ports(netlink, network).unwrap_or_default()
        });
        let find_own_link = |pod| find_own_link(network, &ports, pod);
        let evidence = Evidence {
            options,
            selectors: cluster.selectors,
            pod_ranges: &pod_ranges,
            network,
            uplinks: &list_uplinks(network, cluster.node_ips),
            filters_bridges,
            sandboxes: &sandboxes,
            find_peer: &|sandbox, pod| find_peer(netlink, network, sandbox, || find_own_link(pod)),
            find_own_link: &find_own_link,
            now,
        };

        let mut groups = self.ties.identify(&evidence);
        groups.retain(|index, group| {
            let link = &network.links[index];
            if link.group == *group {
                return true;
            }
            let Err(error) = peers::set_group(netlink, *index, *group) else {
                return true;
            };

            // A link may be deleted at any moment.
            if if_nametoindex(link.name.as_str()).is_ok() {
                faults.tolerate(
                    "a Pod waits, because its link cannot be tagged",
                    Err::<(), _>(error),
                );
            }
            let has_tag = Tag::from_link(link).is_some();
            if !has_tag {
                self.ties.remove_tag(Tag::from_group(*group));
            }
            has_tag
        });

        let pods = self.ties.list_pods(&evidence, &groups);
        self.recorded = self.ties.list_recorded(&evidence, &pods);
        self.faults = faults;

        let is_searching = self.search_end.is_some_and(|end| now < end)
            && self.ties.is_searching(&evidence, &groups);
        self.next_search = Some(
            now + if is_searching {
                SEARCH_INTERVAL
            } else {
                RESYNC_INTERVAL
            },
        );
        pods
    }

    /// Returns all ranges from which this Node's Pods may get their IPs.
    fn learn_ranges(
        &mut self,
        network: &Network,
        options: &GatewayOptions,
        known: &Networks,
    ) -> Networks {
        let find_range = |pod: IpAddr| {
            let on_bridge = network.route_to(pod).filter(|route| {
                route.gateway.is_none()
                    && network
                        .links
                        .get(&route.link)
                        .is_some_and(|link| link.kind == "bridge")
            });
            let mut exempt = options.except.iter().copied();
            on_bridge
                .map(|route| route.destination)
                .or_else(|| exempt.find(|range| range.contains(&pod)))
                .or_else(|| find_neighbourhood(network, pod))
        };
        let unknown = self
            .ties
            .list_addresses()
            .filter(|pod| !known.contains(*pod));
        let of_pods: Vec<IpNet> = unknown.filter_map(find_range).collect();

        // Cilium's default range is too large to be known as a whole.
        let cilium = network.link_named(CILIUM_LINK);
        let of_cilium = network.main_routes.iter().filter(|route| {
            Some(route.link) == cilium
                && route.destination.prefix_len() > 0
                && !known.contains(route.destination.addr())
        });

        let learnt = of_cilium.map(|route| route.destination).chain(of_pods);
        self.other_ranges = self.other_ranges.cidrs().chain(learnt).collect();
        known.cidrs().chain(self.other_ranges.cidrs()).collect()
    }
}

/// The usual size of a Node's range, around a Pod that has a host route to a link of its own. Only
/// such links are closed, so a range that is too large holds nobody else back.
fn find_neighbourhood(network: &Network, pod: IpAddr) -> Option<IpNet> {
    let route = network.route_to(pod)?;
    Guard::find(network, pod, route.link)?;
    Some(
        IpNet::new(pod, if pod.is_ipv4() { 24 } else { 64 })
            .ok()?
            .trunc(),
    )
}

fn list_uplinks(network: &Network, node_ips: &[IpAddr]) -> BTreeSet<u32> {
    let numbered = network
        .node_addresses()
        .filter(|address| node_ips.contains(&address.network.addr()));
    let defaults = network
        .main_routes
        .iter()
        .filter(|route| route.destination.prefix_len() == 0);

    let links = numbered.map(|address| address.link);
    links.chain(defaults.map(|route| route.link)).collect()
}

/// The Pod's own link, or behind a bridge its port. If the bridge does not know the Pod, the kernel
/// is made to resolve it.
fn find_own_link(
    network: &Network,
    ports: &LazyCell<BTreeMap<(u32, IpAddr), u32>, impl FnOnce() -> BTreeMap<(u32, IpAddr), u32>>,
    pod: IpAddr,
) -> Option<u32> {
    let route = network
        .route_to(pod)
        .filter(|route| route.gateway.is_none())?;
    let mut link = route.link;

    if network.links.get(&link)?.kind == "bridge" {
        let port = ports.get(&(link, pod));
        if port.is_none()
            && let Err(error) = bridge_ports::resolve_neighbour(link, pod)
        {
            debug!(%error, %pod, "failed to resolve a Pod");
        }
        link = *port?;
    }
    Guard::find(network, pod, link).map(|_| link)
}

/// A record counts only while a link leads into its namespace: it may be of an earlier boot, and
/// Calico gives the next Pod of a name the same link name.
fn find_peer(
    netlink: &Netlink,
    network: &Network,
    sandbox: &Sandbox,
    find_own_link: impl FnOnce() -> Option<u32>,
) -> Option<u32> {
    let Some(path) = &sandbox.netns else {
        return find_own_link();
    };
    let namespace = peers::read_namespace_id(netlink, path).ok()??;

    let peers: Vec<_> = network
        .links
        .iter()
        .filter(|(_, link)| link.is_pair() && link.peer_namespace == Some(namespace))
        .collect();
    let named = peers
        .iter()
        .find(|(_, link)| sandbox.links.contains(&link.name));

    match (named, &peers[..]) {
        (Some((index, _)), _) | (None, [(index, _)]) => Some(**index),
        (None, []) => None,
        (None, _) => find_own_link().filter(|own| peers.iter().any(|(index, _)| *index == own)),
    }
}
