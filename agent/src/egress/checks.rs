//! Checks the sysctls, links and firewall settings that Egress traffic depends on. The agent
//! reports problems, and changes nothing.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_api::v1;
use ipnet::IpNet;

use super::advertiser::AdvertisingStatus;
use super::desired_state::Pool;
use super::faults::{Faults, Scope};
use super::plan::Plan;
use super::routing::{
    ExitError, check_vlan, choose_link, describe_taken_address, is_on_no_lan, leaves_cluster,
};
use crate::netlink::ip::Family;
use crate::netlink::network::CILIUM_LINK;
use crate::netlink::tunnel;

const KEEP_WARNING: &str = "with --lease-without-quorum=keep, two Nodes may use the same routed IP: no ARP probe detects that";

/// The inputs of the checks other than the plan.
pub struct Settings<'a> {
    /// Reads a setting below `/proc/sys/net`.
    pub sysctl: &'a dyn Fn(&str) -> Option<u32>,

    /// The gateways of pools that do not answer probes, each with its link.
    pub silent_gateways: &'a [(IpAddr, u32)],
    pub advertising: AdvertisingStatus,
    /// `None` if the agent only hosts IPs, and Cilium forwards.
    pub forwarding: Option<Forwarding>,
    pub faults: &'a Faults,
}

/// The inputs that matter only if the agent forwards.
pub struct Forwarding {
    pub has_strict_firewalld: bool,
}

/// A setting or state of the Node that breaks Egress traffic.
#[derive(Debug, thiserror::Error)]
enum NodeFault<'a> {
    #[error(transparent)]
    Exit(#[from] ExitError),
    #[error("{0}")]
    Tunnel(&'a str),
    #[error("{0}")]
    AdvertisingStatus(&'a str),
    #[error("the route link {link} is down, or cannot be created")]
    RouteLinkDown { link: &'a str },
    #[error("the interface {link} has no carrier")]
    NoCarrier { link: &'a str },
    #[error("no interface with carrier has an {version} route out of the cluster")]
    NoRoute { version: &'static str },
    #[error("the gateway {gateway} does not answer on {link}: {} in --egress-interface", suggest_gateway_fix(*vlan))]
    GatewayUnreachable {
        gateway: IpAddr,
        link: &'a str,
        vlan: Option<u16>,
    },
    #[error(
        "{link} would not answer ARP for the pool: set net.ipv4.conf.all.arp_ignore and {} to 0 or 1",
        sysctl_key(link, "arp_ignore")
    )]
    ArpIgnored { link: &'a str },
    #[error("IPv6 is disabled on {link}")]
    Ipv6Disabled { link: &'a str },
    #[error("forwarding is off: set net.{key}=1")]
    ForwardingOff { key: String },
    #[error(
        "forwarding is off on {link}: set {}=1",
        sysctl_key(link, "forwarding")
    )]
    LinkForwardingOff { link: &'a str },
    #[error(
        "{link} has no default route, so its strict rp_filter drops replies: set {}=2",
        sysctl_key(link, "rp_filter")
    )]
    StrictRpFilter { link: &'a str },
    #[error(
        "with src_valid_mark, strict rp_filter drops traffic routed through {link}: set net.ipv4.conf.all.rp_filter=2"
    )]
    SrcValidMark { link: &'a str },
    #[error(
        "firewalld's strict IPv6 rpfilter drops packets from the tunnel: set IPv6_rpfilter=no in \
         /etc/firewalld/firewalld.conf (or IPv6_rpfilter=loose from firewalld 2.2), and restart it"
    )]
    StrictFirewalld,
    #[error(
        "the agent runs with --egress-cilium, so it applies no Egress: use a CiliumEgressGatewayPolicy instead"
    )]
    CiliumMode,
}

fn suggest_gateway_fix(vlan: Option<u16>) -> String {
    match vlan {
        Some(id) => format!("allow VLAN {id} on the Node's switch port, or name the trunk"),
        None => {
            "set the pool's subnetInfo.vlan, give the right interface an address there, or name it"
                .to_owned()
        }
    }
}

pub fn read_sysctl(name: &str) -> Option<u32> {
    std::fs::read_to_string(format!("/proc/sys/net/{name}"))
        .ok()?
        .trim()
        .parse()
        .ok()
}

impl Plan<'_> {
    pub fn check_health(&self, node: &str, settings: &Settings) -> v1::NodeHealth {
        let unserved = self.checked_pools(node).filter_map(|pool| {
            let why = self
                .check_pool(pool, settings)
                .and_then(|()| check_pool_tunnel(pool, settings))
                .err()?;
            Some((pool.name.clone(), why.to_string()))
        });

        let [ipv4_fault, ipv6_fault] = Family::BOTH.map(|family| {
            let pods = self.local_pods().filter(|(address, pod)| {
                pod.is_selected() && Family::from_address(*address) == family
            });
            let uses_tunnel = pods
                .map(|(_, pod)| pod.egress_nodes().next().is_some())
                .max();
            uses_tunnel
                .and_then(|is_tunnelled| match settings.forwarding {
                    Some(_) if is_tunnelled => check_forwarding(family, settings)
                        .and_then(|()| check_tunnel(family, settings))
                        .err(),
                    Some(_) => check_forwarding(family, settings).err(),
                    None => Some(NodeFault::CiliumMode),
                })
                .map_or_default(|fault| fault.to_string())
        });

        // Without another address, the tunnel's fault says so.
        let taken = self.list_taken_addresses(node).next();
        let warning = taken
            .filter(|_| settings.faults.find(Scope::Tunnel).is_none())
            .map(describe_taken_address);

        let bridged = self
            .local_pods()
            .filter(|(address, pod)| pod.is_selected() && self.is_bridged(*address));

        let is_routed = |pool: &&Pool| {
            pool.addresses
                .iter()
                .any(|address| self.route_link(*address, pool, settings).is_some())
        };
        let routed_pools: Vec<_> = self
            .orders
            .named_pools
            .iter()
            .filter(is_routed)
            .map(|pool| pool.name.clone())
            .collect();

        let is_on_uplink = |address: &IpAddr| {
            self.network
                .find_lan_address(*address)
                .is_some_and(|own| self.uplinks.contains_key(&own.link))
        };
        let is_on_lan = |pool: &&Pool| pool.addresses.iter().all(is_on_uplink);
        let lan_pools = self
            .orders
            .named_pools
            .iter()
            .filter(is_on_lan)
            .map(|pool| pool.name.clone())
            .collect();

        let unfenced = (self.options.keeps_without_quorum && !routed_pools.is_empty())
            .then(|| KEEP_WARNING.to_owned());
        let of_mode = self.check_mode(settings);

        v1::NodeHealth {
            routed_pools,
            lan_pools,
            bgp_peers: settings.advertising.peers.clone(),
            unserved_pools: unserved.collect(),
            ipv4_fault,
            ipv6_fault,
            warnings: warning
                .into_iter()
                .chain(unfenced)
                .chain(of_mode.into_iter().flatten())
                .collect(),
            unknown_pod_range: settings
                .forwarding
                .as_ref()
                .and_then(|_| self.check_pod_cidrs())
                .unwrap_or_default(),
            floating_faults: self.check_floating_ips(settings.sysctl),
            tunnel_port: self.options.tunnel_port.into(),
            except: self.options.except.iter().map(IpNet::to_string).collect(),
            bridged_pods: bridged.map(|(address, _)| address.to_string()).collect(),
            bridged_lans: self.lans.iter().map(IpNet::to_string).collect(),
            keeps_source_ports: self.options.keeps_source_ports,
            ..v1::NodeHealth::default()
        }
    }

    /// The faults that affect only some families or pools.
    pub fn list_scoped_faults(&self, node: &str, settings: &Settings) -> v1::ScopedFaults {
        let faults = settings.faults;
        let without_tunnel = self.checked_pools(node).filter(|pool| {
            check_pool_tunnel(pool, settings).is_err() && self.check_pool(pool, settings).is_ok()
        });

        let mut scoped = v1::ScopedFaults {
            pools_without_tunnel: without_tunnel.map(|pool| pool.name.clone()).collect(),
            tunnel: faults.find(Scope::Tunnel).map_or_default(String::from),
            ips: faults
                .list_ips()
                .map(|(address, why)| (address.to_string(), why.to_owned()))
                .collect(),
        };

        // A static IP has no pool, whose check would report this.
        let guests = self
            .orders
            .routes
            .values()
            .filter(|route| route.node != node);
        let sources: BTreeSet<&str> = guests
            .flat_map(|route| {
                let others = route.by_destination.iter().map(|path| path.source.as_str());
                others.chain([route.source.as_str()])
            })
            .collect();
        for (address, assignment) in &self.orders.assignments {
            if assignment.epoch == 0
                && sources.contains(assignment.address.as_str())
                && let Err(fault) = check_tunnel(Family::from_address(*address), settings)
            {
                let entry = scoped.ips.entry(address.to_string());
                entry.or_insert_with(|| fault.to_string());
            }
        }
        scoped
    }

    /// The hosted IPs that the Node's `status.addresses` has.
    pub fn list_taken_addresses(&self, node: &str) -> impl Iterator<Item = IpAddr> {
        let listed = self.orders.nodes.get(node).into_iter().flatten().copied();
        listed.filter(|address| self.held_ips().any(|held| held == *address))
    }

    /// Checks all that a pool needs but the tunnel, and so all that its floating IPs need.
    fn check_pool<'a>(&'a self, pool: &Pool, settings: &'a Settings) -> Result<(), NodeFault<'a>> {
        let mut addresses = pool.addresses.iter();
        addresses.try_for_each(|address| self.check_address(*address, pool, settings))
    }

    /// The warnings that depend on whether the agent or Cilium forwards the traffic.
    fn check_mode(&self, settings: &Settings) -> Vec<Option<String>> {
        match settings.forwarding {
            Some(_) => vec![
                self.check_pod_cidrs(),
                check_tcp_pickup(settings),
                self.check_cilium_masquerading()
                    .filter(|_| self.network.link_named(CILIUM_LINK).is_some())
                    .map(|warning| format!("with Cilium's bpf.masquerade: {warning}")),
            ],
            None => vec![
                self.check_cilium_masquerading(),
                self.check_cilium_node_port(),
            ],
        }
    }

    /// All pools, except those in a VLAN for which this Node needs no link.
    fn checked_pools(&self, node: &str) -> impl Iterator<Item = &Pool> {
        let vlans = self.orders.vlans.get(node);
        self.orders.named_pools.iter().filter(move |pool| {
            pool.vlan
                .is_none_or(|id| vlans.is_some_and(|all| all.contains(&id)))
        })
    }

    /// Warns of a bridge on which the rules would drop some of its Pods' traffic.
    pub fn check_bridge_uplinks(&self) -> Option<String> {
        let selected = self.local_pods().filter(|(_, pod)| pod.is_selected());
        let mut links =
            selected.filter_map(|(address, _)| Some(self.network.route_to(address)?.link));
        let bridge = links.find_map(|link| {
            self.bridge_at(link)
                .filter(|_| self.network.outward_ports(link).next().is_none())
        })?;
        Some(format!(
            "no port of the bridge {} is known as its uplink, so selected Pods may not reach Services: check that a \
             gateway or another Node answers there",
            bridge.name
        ))
    }

    /// Warns of a Pod whose IP is from a pool of the CNI that the agent does not know.
    fn check_pod_cidrs(&self) -> Option<String> {
        let is_exempt = |pod: IpAddr| {
            self.internal.contains(pod) || self.lans.iter().any(|lan| lan.contains(&pod))
        };
        let (pod, _) = self.local_pods().find(|(pod, _)| !is_exempt(*pod))?;
        Some(format!(
            "Pod IP {pod} is not exempt, so selected Pods reach it from their egress IP: add the CNI's Pod CIDR to the \
             agents' --egress-except"
        ))
    }

    /// Cilium masquerades to one address of each link, and may prefer an egress IP to the link's
    /// own: a public one to a private one, and on a link without the Node's IP the lowest
    /// (`getAddressesFromDevice`).
    fn check_cilium_masquerading(&self) -> Option<String> {
        let is_beside_node_ip = |address: IpAddr| {
            self.network.node_addresses().any(|own| {
                own.network.contains(&address) && self.own_ips.contains(&own.network.addr())
            })
        };
        let (address, exit) = self
            .exits
            .iter()
            .find(|(address, exit)| !exit.is_routed && !is_beside_node_ip(**address))?;
        Some(format!(
            "{address} is not in the subnet of the Node's IP, so check that the Node routes its traffic \
             through {}, and that Cilium does not masquerade other Pods to it (`cilium-dbg shell -- db/show node-addresses`)",
            self.network.links.get(&exit.link)?.name
        ))
    }

    /// Cilium takes one address of a link as the source of the Service connections that it
    /// forwards: the lowest of IPv4, and the first of IPv6, which is the newest.
    fn check_cilium_node_port(&self) -> Option<String> {
        let is_preferred = |address: &IpAddr, link: u32| {
            let mut own = self
                .network
                .node_addresses()
                .filter(|own| own.link == link)
                .map(|own| own.network.addr());
            address.is_ipv6() || own.all(|ip| ip.is_ipv6() || *address < ip)
        };

        let leased = |address: &IpAddr| self.orders.assignments[address].epoch != 0;
        let (address, _) = self.exits.iter().find(|(address, exit)| {
            leased(address) && !exit.is_routed && is_preferred(address, exit.link)
        })?;
        let remedy = if address.is_ipv4() {
            "use a pool above the Nodes' IPs"
        } else {
            "use a routed pool"
        };
        Some(format!(
            "Cilium may take {address} as the source of NodePort and LoadBalancer connections, which break when \
             it moves: {remedy}"
        ))
    }

    /// The name of the route link, if the address would be routed.
    fn route_link<'s>(
        &self,
        address: IpAddr,
        pool: &Pool,
        settings: &'s Settings,
    ) -> Option<&'s str> {
        settings
            .advertising
            .link
            .as_deref()
            .filter(|_| is_on_no_lan(self.network, address, pool.gateway))
    }

    fn check_routed<'a>(
        &'a self,
        family: Family,
        route_link: &'a str,
        settings: &'a Settings,
    ) -> Result<(), NodeFault<'a>> {
        let network = self.network;
        let version = family.pick("IPv4", "IPv6");
        let of_link = |link: &str, setting| {
            (settings.sysctl)(&format!(
                "{}/conf/{link}/{setting}",
                sysctl_directory(family)
            ))
        };

        if !network
            .link_named(route_link)
            .is_some_and(|link| network.has_carrier(link))
        {
            return Err(NodeFault::RouteLinkDown { link: route_link });
        }
        if family == Family::V6 && of_link(route_link, "disable_ipv6") == Some(1) {
            return Err(NodeFault::Ipv6Disabled { link: route_link });
        }
        check_forwarding(family, settings)?;

        let routes = network
            .used_routes()
            .filter(|route| Family::from_address(route.destination.addr()) == family);
        let routes = routes.filter(|route| route.gateway.is_some() || route.is_default());
        let links: BTreeSet<_> = routes
            .filter(|route| leaves_cluster(route, &self.internal))
            .map(|route| route.link)
            .collect();
        let working = links
            .iter()
            .filter(|link| network.has_carrier(**link))
            .map(|link| network.links[link].name.as_str());
        let working: Vec<_> = working.collect();
        if working.is_empty() {
            return Err(NodeFault::NoRoute { version });
        }

        // A reply may come in by any of them.
        let forwards_ipv4 = family == Family::V4 && settings.forwarding.is_some();
        if let Some(name) = working
            .into_iter()
            .find(|name| forwards_ipv4 && of_link(name, "forwarding") == Some(0))
        {
            return Err(NodeFault::LinkForwardingOff { link: name });
        }

        settings.advertising.faults[family.pick(0, 1)]
            .as_deref()
            .map_or(Ok(()), |fault| Err(NodeFault::AdvertisingStatus(fault)))
    }

    fn check_address<'a>(
        &'a self,
        address: IpAddr,
        pool: &Pool,
        settings: &'a Settings,
    ) -> Result<(), NodeFault<'a>> {
        if let Some(route_link) = self.route_link(address, pool, settings) {
            return self.check_routed(Family::from_address(address), route_link, settings);
        }
        check_vlan(settings.faults, pool.vlan)?;
        let link = choose_link(self.network, self.options, address, pool.gateway, pool.vlan)?;
        let Some(name) = self.network.links.get(&link).map(|link| &link.name) else {
            return Ok(());
        };
        let family = Family::from_address(address);
        let of_link = |link: &str, setting| {
            (settings.sysctl)(&format!(
                "{}/conf/{link}/{setting}",
                sysctl_directory(family)
            ))
        };
        if !self.network.has_carrier(link) {
            return Err(NodeFault::NoCarrier { link: name });
        }
        if let Some(gateway) = pool
            .gateway
            .filter(|gateway| settings.silent_gateways.contains(&(gateway.addr(), link)))
        {
            return Err(NodeFault::GatewayUnreachable {
                gateway: gateway.addr(),
                link: name,
                vlan: pool.vlan,
            });
        }
        check_forwarding(family, settings)?;
        let defaults = self.network.used_routes().filter(|route| {
            route.is_default() && Family::from_address(route.destination.addr()) == family
        });
        let is_second = defaults.map(|route| route.link != link).min() == Some(true);
        // The IP is added as a /32, so with 2 only a Node IP can put the asker into its subnet.
        let ignores_arp = match of_link(name, "arp_ignore").max(of_link("all", "arp_ignore")) {
            Some(2) => !self.network.is_on_lan_of(link, address),
            setting => setting == Some(8),
        };

        match family {
            Family::V4 if ignores_arp => Err(NodeFault::ArpIgnored { link: name }),
            Family::V4 if settings.forwarding.is_none() => Ok(()),
            Family::V4 if of_link(name, "forwarding") == Some(0) => {
                Err(NodeFault::LinkForwardingOff { link: name })
            }
            Family::V4
                if is_second
                    && of_link(name, "rp_filter").max(of_link("all", "rp_filter")) == Some(1) =>
            {
                Err(NodeFault::StrictRpFilter { link: name })
            }
            // The routing rules have no exception for a bridge.
            Family::V4
                if pool.gateway.is_some()
                    && self.bridge_at(link).is_some()
                    && ["src_valid_mark", "rp_filter"]
                        .iter()
                        .all(|setting| of_link("all", setting) == Some(1)) =>
            {
                Err(NodeFault::SrcValidMark { link: name })
            }
            Family::V6 if of_link(name, "disable_ipv6") == Some(1) => {
                Err(NodeFault::Ipv6Disabled { link: name })
            }
            _ => Ok(()),
        }
    }
}

/// Warns that a Node would not take over TCP connections after a failure.
fn check_tcp_pickup(settings: &Settings) -> Option<String> {
    let is_off = (settings.sysctl)("netfilter/nf_conntrack_tcp_loose") == Some(0);
    is_off.then(|| "no TCP connection survives a failover to this Node: set net.netfilter.nf_conntrack_tcp_loose=1".to_owned())
}

/// Checks that the Node forwards a family, unless that is left to Cilium.
fn check_forwarding(family: Family, settings: &Settings) -> Result<(), NodeFault<'static>> {
    if settings.forwarding.is_none() {
        return Ok(());
    }
    check_link_forwarding(family, "all", settings)
}

fn check_link_forwarding(
    family: Family,
    link: &str,
    settings: &Settings,
) -> Result<(), NodeFault<'static>> {
    let name = format!("{}/conf/{link}/forwarding", sysctl_directory(family));
    if (settings.sysctl)(&name) == Some(0) {
        let key = name.replace('/', ".");
        return Err(NodeFault::ForwardingOff { key });
    }
    Ok(())
}

/// An egress IP needs the tunnel for the Pods of other Nodes.
fn check_pool_tunnel<'a>(pool: &Pool, settings: &Settings<'a>) -> Result<(), NodeFault<'a>> {
    let mut addresses = pool.addresses.iter();
    addresses.try_for_each(|address| check_tunnel(Family::from_address(*address), settings))
}

fn check_tunnel<'a>(family: Family, settings: &Settings<'a>) -> Result<(), NodeFault<'a>> {
    let Some(forwarding) = &settings.forwarding else {
        return Ok(());
    };
    for scope in [Scope::Tunnel, Scope::Family(family)] {
        if let Some(why) = settings.faults.find(scope) {
            return Err(NodeFault::Tunnel(why));
        }
    }

    // IPv4 forwards by the setting of the incoming link, and IPv6 by the global one.
    match family {
        Family::V4 => check_link_forwarding(family, tunnel::NAME, settings),
        Family::V6 if forwarding.has_strict_firewalld => Err(NodeFault::StrictFirewalld),
        Family::V6 => Ok(()),
    }
}

/// The name of a link's IPv4 setting for sysctl(8), where a slash stands for a dot.
fn sysctl_key(link: &str, setting: &str) -> String {
    format!("net.ipv4.conf.{}.{setting}", link.replace('.', "/"))
}

fn sysctl_directory(family: Family) -> &'static str {
    family.pick("ipv4", "ipv6")
}
