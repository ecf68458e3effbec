//! Checks that the Node can run the configured CNI networks, and that its container runtime will
//! use them.
//!
//! Each problem is one line that names its remedy. The agent never changes the Node to fix one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_cni::Ipam;
use serde_json::Value;

use super::conflist::{Bridge, Conflist};
use super::install::{
    CONFLIST_SUFFIX, Check, Installation, PLUGINS, list_files_with_suffix, list_foreign_networks,
    read_json,
};
use super::plugins::{Plugins, Support};
use crate::netlink::network::{Link, Network};
use crate::netlink::socket::Netlink;

/// The highest version that is installed if a plugin cannot be asked. The reference plugins have
/// supported it since their 1.0, and it has no STATUS, whose failure makes a Node `NotReady`.
const SAFE_VERSION: &str = "1.0.0";
/// A runtime creates a sandbox's network namespace before it calls a plugin, but not this long
/// before.
const SANDBOX_SETUP: Duration = Duration::from_secs(10);

/// The checks' inputs other than the CNI directories.
pub struct Host {
    /// `/proc/sys`.
    pub sysctls: PathBuf,
    /// The directory in which containerd and CRI-O mount the network namespaces of Pods.
    pub netns: PathBuf,
    /// Whether the primary IP family of Services is IPv6.
    pub has_ipv6_services: bool,
    pub links: fn() -> io::Result<BTreeMap<u32, Link>>,
}

impl Default for Host {
    fn default() -> Host {
        Host {
            sysctls: "/proc/sys".into(),
            netns: "/var/run/netns".into(),
            has_ipv6_services: std::env::var("KUBERNETES_SERVICE_HOST")
                .is_ok_and(|host| host.contains(':')),
            links: || Network::links(&Netlink::open_route_read_only()?),
        }
    }
}

#[derive(Default)]
pub struct Inspector {
    host: Host,
    plugins: Plugins,
    /// Whether the runtime is known to call `holdfast-ipam`.
    pub is_called: bool,
}

#[derive(Default)]
pub struct Inspection {
    /// The networks to install, by their names without `.conflist`. With `None` the installed ones
    /// stay as they are.
    pub networks: Option<BTreeMap<String, Conflist>>,
    pub problems: Vec<String>,
}

impl Inspector {
    pub async fn inspect(&mut self, installation: &Installation) -> Inspection {
        let networks = match installation.read_desired_networks() {
            Ok(networks) => networks,
            Err(error) => {
                return Inspection {
                    networks: None,
                    problems: vec![error.to_string()],
                };
            }
        };

        let mut problems = Vec::new();
        let mut is_held_back = false;
        for (name, network) in &networks {
            let is_installed = installation.is_installed(name, network);
            let mut faults = Vec::new();
            if installation.is_check_enabled(Check::Plugins) {
                faults.extend(
                    self.check_plugins(&installation.bin_dir, network, is_installed)
                        .await,
                );
            }
            if installation.is_check_enabled(Check::Uplink) {
                faults.extend(
                    network
                        .bridges()
                        .filter_map(|bridge| self.check_uplink(&bridge)),
                );
            }

            is_held_back |= !is_installed && !faults.is_empty();
            let state = if is_installed {
                ""
            } else {
                " is not installed"
            };
            problems.extend(
                faults
                    .into_iter()
                    .map(|fault| format!("{name}.conflist{state}: {fault}")),
            );
        }

        if installation.is_check_enabled(Check::Directories) {
            problems.extend(check_bin_dir(&installation.bin_dir));
            problems.extend(
                self.check_conf_dir(&installation.conf_dir)
                    .filter(|_| !networks.is_empty()),
            );
        }

        if installation.is_check_enabled(Check::Order) {
            let first = networks
                .keys()
                .map(|name| format!("{name}{CONFLIST_SUFFIX}"))
                .min();
            problems.extend(first.and_then(|first| check_order(&installation.conf_dir, &first)));
        }

        if installation.is_check_enabled(Check::Sysctls) {
            let bridges = networks.values().flat_map(Conflist::bridges);
            problems.extend(
                bridges
                    .flat_map(|bridge| self.check_sysctls(&bridge))
                    .collect::<BTreeSet<_>>(),
            );
        }

        Inspection {
            networks: (!is_held_back).then_some(networks),
            problems,
        }
    }

    /// An installed network passes unless a plugin reports an error, because the runtime may search
    /// several directories.
    async fn check_plugins(
        &mut self,
        bin_dir: &Path,
        network: &Conflist,
        is_installed: bool,
    ) -> Option<String> {
        for name in network.binaries() {
            let path = bin_dir.join(name);
            let support = self.plugins.query_versions(&path).await;
            let path = path.display();
            let mut selected = network.versions.iter();
            let fault = match support {
                Support::Versions(supported) => selected.find(|(_, it)| !supported.contains(it)).map(|(field, it)| {
                    let supported = supported.join(", ");
                    format!("{field} is {it}, but {path} supports only {supported}: use one of these, or upgrade it")
                }),
                Support::Broken(why) => Some(format!("{path} is not a working CNI plugin: {why}")),
                _ if is_installed => None,
                Support::Missing => {
                    Some(format!("{path} is missing: install this plugin, or correct the CNI bin directory"))
                }
                Support::TimedOut => Some(format!("{path} does not answer VERSION")),
                Support::Unknown(why) => selected.find(|(_, it)| it.as_str() > SAFE_VERSION).map(|(field, it)| {
                    format!(
                        "{field} is {it}, and the agent cannot query {path} for its versions ({why}): use \
                         {SAFE_VERSION}"
                    )
                }),
            };
            if fault.is_some() {
                return fault;
            }
        }
        None
    }

    fn check_uplink(&self, bridge: &Bridge) -> Option<String> {
        if bridge.is_gateway {
            return None;
        }
        let name = bridge.name;
        let remedy = "add the Node's LAN interface to it, or set isGateway for routed Pods";
        let links = match (self.host.links)() {
            Ok(links) => links,
            Err(error) => return Some(format!("cannot look up the bridge {name}: {error}")),
        };
        let Some((index, link)) = links.iter().find(|(_, link)| link.name == name) else {
            return Some(format!(
                "the bridge {name} does not exist, so it would have no uplink: create it and {remedy}"
            ));
        };
        if link.kind != "bridge" {
            return Some(format!(
                "bridge is {name}, but that interface is not a Linux bridge: name a bridge instead"
            ));
        }
        // The uplink of a Node in a container is a veth too, but the bridge plugin has not named
        // it.
        let is_of_pod = |port: &Link| port.kind == "veth" && port.name.starts_with("veth");
        let has_uplink = links
            .values()
            .any(|port| port.master == Some(*index) && !is_of_pod(port));
        (!has_uplink).then(|| format!("the bridge {name} has no uplink: {remedy}"))
    }

    fn check_sysctls(&self, bridge: &Bridge) -> Vec<String> {
        let (forwarding, bridge_netfilter) = if self.host.has_ipv6_services {
            (
                "net.ipv6.conf.all.forwarding",
                "net.bridge.bridge-nf-call-ip6tables",
            )
        } else {
            ("net.ipv4.ip_forward", "net.bridge.bridge-nf-call-iptables")
        };
        let forwarding = (!bridge.is_gateway).then_some(forwarding);
        let check = |name: &str| {
            let (value, first) =
                match fs::read_to_string(self.host.sysctls.join(name.replace('.', "/"))) {
                    Ok(value) if value.trim() != "0" => return None,
                    Ok(_) => ("0", ""),
                    Err(_) => ("missing", "load the module br_netfilter, and "),
                };
            Some(format!(
                "the sysctl {name} is {value}, so Pods on a bridge cannot reach Services: {first}set it to 1"
            ))
        };
        forwarding
            .into_iter()
            .chain([bridge_netfilter])
            .filter_map(check)
            .collect()
    }

    /// The agent cannot read the runtime's settings, but it can detect Pods that no network in this
    /// directory created.
    fn check_conf_dir(&self, conf_dir: &Path) -> Option<String> {
        if self.is_called || !list_foreign_networks(conf_dir).is_empty() {
            return None;
        }
        // containerd names a namespace `cni-UUID`, and CRI-O `UUID`.
        let is_of_pod = |name: &str| {
            name.trim_start_matches("cni-")
                .split('-')
                .map(str::len)
                .eq([8, 4, 4, 4, 12])
        };
        let age = |path: &Path| fs::metadata(path).ok()?.modified().ok()?.elapsed().ok();
        let all = list_files_with_suffix(&self.host.netns, "").ok()?;
        all.iter().any(|(name, path)| is_of_pod(name) && age(path) > Some(SANDBOX_SETUP)).then(|| {
            format!(
                "Pods run with a network that is not in {}: if the container runtime reads another directory, as \
                 with k3s and MicroK8s, correct the CNI conf directory; otherwise restart these Pods",
                conf_dir.display()
            )
        })
    }
}

/// `holdfast-ipam` is of no use without a main plugin. The kubelet creates a directory that is
/// missing.
fn check_bin_dir(bin_dir: &Path) -> Option<String> {
    let is_foreign = |name: &str| !PLUGINS.contains(&name) && !name.starts_with('.');
    let has_others = list_files_with_suffix(bin_dir, "")
        .ok()?
        .iter()
        .any(|(name, _)| is_foreign(name));
    (!has_others).then(|| {
        format!(
            "{} has no plugins but Holdfast's: if the container runtime uses another directory, as with k3s and \
             MicroK8s, correct the CNI bin directory; otherwise install the reference plugins",
            bin_dir.display()
        )
    })
}

/// The runtime takes the first file by name. Multus in turn delegates to the next one, unless it
/// names another.
fn check_order(conf_dir: &Path, ours: &str) -> Option<String> {
    let renamed = conf_dir.join(format!("{ours}.cilium_bak"));
    if renamed.exists() {
        let renamed = renamed.display();
        return Some(format!(
            "Cilium disables other networks: set cni.exclusive=false in its chart, and remove {renamed}"
        ));
    }

    for (name, path) in list_foreign_networks(conf_dir)
        .into_iter()
        .take_while(|(name, _)| name.as_str() < ours)
    {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let network: Value = serde_json::from_str(&text).unwrap_or_default();
        let is_multus = |plugin: &&Value| {
            plugin["type"]
                .as_str()
                .is_some_and(|it| it.starts_with("multus"))
        };
        let multus = [&network, &network["plugins"][0]]
            .into_iter()
            .find(is_multus);

        let path = path.display();
        if text.contains(Ipam::TYPE) || text.contains(ours) {
            // Thin Multus copies the default network when its Pod starts.
            let copy = &multus?["delegates"][0];
            let installed = read_json(&conf_dir.join(ours));
            let is_copy = copy.is_object()
                && (copy["name"] == installed["name"] || name.starts_with("00-multus."));
            let is_stale = is_copy && installed.is_object() && *copy != installed;
            return is_stale.then(|| {
                format!("{path} has an outdated copy of {ours}: restart this Node's Multus Pod")
            });
        }

        let Some(multus) = multus else {
            return Some(format!(
                "{path} sorts before {ours}, so new Pods get their IPs from that network: give yours a name that \
                 sorts before {name}, or remove that file"
            ));
        };
        if !multus["delegates"].is_null() || !multus["clusterNetwork"].is_null() {
            return Some(format!(
                "{path} makes Multus use another default network than {ours}: restart this Node's Multus Pod if it \
                 has generated that file, or else name {ours} in its clusterNetwork"
            ));
        }
    }
    None
}
