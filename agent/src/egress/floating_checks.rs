//! Finds why clients cannot reach a floating IP that this Node hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1;

use super::plan::Plan;
use super::routing::describe_taken_address;
use crate::netlink::ip::Family;

impl Plan<'_> {
    /// The faults that keep every client from a floating IP, by that IP.
    pub fn check_floating_ips(
        &self,
        sysctl: &dyn Fn(&str) -> Option<u32>,
    ) -> BTreeMap<String, String> {
        let faults = self.list_ordered_mappings().filter_map(|(address, pod)| {
            let call = Family::from_address(pod)
                .pick("bridge-nf-call-iptables", "bridge-nf-call-ip6tables");
            let is_on_bridge = || {
                self.network
                    .route_to(pod)
                    .and_then(|route| self.network.links.get(&route.link))
                    .is_some_and(|link| link.kind == "bridge")
            };

            let why = if !self.floating.local.contains_key(address) {
                format!("the agent finds no interface of the Pod with {pod}")
            } else if is_on_bridge() && sysctl(&format!("bridge/{call}")) != Some(1) {
                format!("replies on the Pod's bridge would bypass NAT: set net.bridge.{call}=1")
            } else {
                return None;
            };
            Some((address.to_string(), why))
        });
        faults.collect()
    }

    /// As in `FloatingMappings.ips_without_interface`.
    pub fn list_ips_without_interface(&self) -> Vec<String> {
        self.list_ordered_mappings()
            .filter(|(address, _)| !self.floating.local.contains_key(address))
            .map(|(address, _)| address.to_string())
            .collect()
    }

    /// The floating IPs that are assigned to this Node, each with its Pod IP.
    fn list_ordered_mappings(&self) -> impl Iterator<Item = (&IpAddr, IpAddr)> {
        let assigned = self.orders.assignments.keys();
        assigned.filter_map(|address| Some((address, self.orders.floating.get(address)?.pod_ip?)))
    }

    /// The faults that may be intended, or that stop only some clients. `filtered` has the floating
    /// IPs whose new inbound connections the Node does not forward.
    pub fn list_floating_warnings(
        &self,
        node: &str,
        filtered: &BTreeSet<IpAddr>,
    ) -> Vec<v1::FloatingWarning> {
        let mut warnings = Vec::new();
        for address in self.floating.local.keys() {
            let firewall = filtered
                .contains(address)
                .then(|| describe_firewall(*address));
            let taken = self.list_taken_addresses(node).find(|ip| ip == address);
            let messages = [
                firewall,
                self.check_hairpin(*address),
                taken.map(describe_taken_address),
            ];

            for message in messages.into_iter().flatten() {
                let warning = v1::FloatingWarning {
                    address: address.to_string(),
                    message,
                };
                warnings.push(warning);
            }
        }
        warnings
    }

    fn check_hairpin(&self, address: IpAddr) -> Option<String> {
        let guard = self.floating.guards.get(&address)?;
        let port = self.network.links.get(&guard.port?)?;
        let bridge = self.network.links.get(&guard.link)?;

        // A promiscuous bridge is no substitute: newer kernels drop the NAT of the Node's copy.
        (!port.has_hairpin_mode).then(|| {
            format!(
                "a Pod cannot reach its own floating IP, because its port of the bridge {} has no hairpin \
                 mode: set hairpinMode to true in the CNI's configuration, and recreate the Pod",
                bridge.name
            )
        })
    }
}

fn describe_firewall(address: IpAddr) -> String {
    let program = Family::from_address(address).pick("iptables", "ip6tables");
    format!(
        "a firewall or a NetworkPolicy drops the inbound connections to {address}: if it is the Node's \
         firewall, run `{program} -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT`"
    )
}
