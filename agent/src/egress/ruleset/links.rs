//! The layer 2 tables, for the tunnel and for Linux bridges with a LAN uplink.

use netlink_packet_netfilter::nftables::InetHookNumber::{Forward, PreRouting};
use netlink_packet_netfilter::nftables::MetaKey;

use super::dispatch::{BYPASS_CHAIN, add_dispatch_map};
use super::families::for_both_families;
use super::floating_peers::match_peer_traffic;
use super::{BRIDGE, SelectedTraffic, TUNNEL};
use crate::egress::fence;
use crate::egress::plan::{Path, Plan, Verdict};
use crate::netlink::frames::ETHER_TYPE;
use crate::netlink::ip::Mac;
use crate::netlink::nft::Field::{self, Destination, Source};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, Value};
use crate::netlink::tunnel;

/// Adds a chain that sets a frame's destination MAC address and then applies `rest`. Returns its
/// name.
fn add_set_mac_chain(table: &mut Table, mac: Mac, rest: fn(Rule) -> Rule) -> String {
    let name = format!(
        "to-{:012x}",
        mac.into_iter()
            .fold(0u64, |sum, byte| (sum << 8) | u64::from(byte))
    );
    table.add_chain(&name, None, [rest(Rule::any().set_ether_daddr(mac))]);
    name
}

impl Plan<'_> {
    /// The table that addresses each frame in the tunnel to its Node.
    pub fn build_tunnel_table(&self) -> Table {
        let mut table = Table::new(TUNNEL);
        table.add_chain("nowhere", None, [Rule::any().discard()]);
        let mut chain = |path: &Path| match path.verdict {
            Verdict::Tunnel => add_set_mac_chain(
                &mut table,
                tunnel::mac_for_node(path.egress_node),
                Rule::accept,
            ),
            _ => "nowhere".to_owned(),
        };
        let tunnelled = self
            .local_pods()
            .filter(|(_, pod)| pod.egress_nodes().next().is_some());
        let tunnelled: Vec<_> = tunnelled
            .map(|(address, pod)| (address, pod.paths.map(&mut chain)))
            .collect();
        add_dispatch_map(&mut table, "tunnelled", Destination, tunnelled);
        let homeward = self.remote_pods().map(|(address, pod)| {
            (
                address,
                Value::Data(tunnel::mac_for_node(&pod.route.node).into()),
            )
        });
        table.add_map("homeward", SetKind::ToMac, homeward);
        // The outer packet inherits the mark, and would be routed as the inner one was.
        let mut rules = vec![Rule::any().set_mark(u32::MAX, 0)];
        rules.extend(for_both_families(|rule| rule.vmap(Source, "tunnelled")));
        rules.extend(for_both_families(|rule| {
            rule.set_destination_mac(Destination, "homeward").accept()
        }));
        rules.push(
            Rule::any()
                .equals(Field::Meta(MetaKey::EtherTypeProtocol), ETHER_TYPE)
                .accept(),
        );
        rules.push(Rule::any().discard());
        table.add_chain(
            "address",
            Some(Hook::Egress(tunnel::NAME.to_owned())),
            rules,
        );

        table.remove_unmatchable_rules();
        table
    }

    /// `None` if no bridge needs rules.
    pub fn build_bridge_table(&self, deselected: &SelectedTraffic) -> Option<Table> {
        let has_lan_bridge = self.bridges().next().is_some();
        if !has_lan_bridge && !self.checks_ports() {
            return None;
        }
        let mut table = Table::new(BRIDGE);

        // A flush removes the hooks one by one, so the hook that flags a frame also steers it.
        let mut rules = Vec::new();
        if self.checks_ports() {
            rules.extend(self.add_port_chains(&mut table));
        }
        if has_lan_bridge {
            rules.extend(self.add_lan_steering(&mut table, deselected));
            self.restrict_bridge_ports(&mut table);
        }
        table.add_chain("steer", Some(Hook::Filter(PreRouting, -300)), rules);

        table.remove_unmatchable_rules();
        Some(table)
    }

    /// Hands the packets of selected Pods to the Node's routing, where the Node only bridges them
    /// to its LAN. The `deselected` traffic is still handed over, so that its connections can be
    /// reset. Returns the rules for the chain `steer`.
    fn add_lan_steering(&self, table: &mut Table, deselected: &SelectedTraffic) -> Vec<Rule> {
        let network = self.network;
        self.add_exempt_sets(table);
        table.add_chain(BYPASS_CHAIN, None, []);
        let mut outward = Vec::new();
        let mut inward = Vec::new();
        for (address, pod) in self
            .local_pods()
            .filter(|(it, pod)| pod.is_selected() || deselected.contains_key(it))
        {
            let Some(route) = network.route_to(address) else {
                continue;
            };
            let Some(mac) = self.bridge_at(route.link).and_then(|bridge| bridge.mac) else {
                continue;
            };
            let to_host = add_set_mac_chain(table, mac, |rule| rule.set_pkttype_host().accept());
            let claimed = pod.paths.map(|path| path.verdict != Verdict::Bypass);
            let before = deselected.get(&address).unwrap_or(&claimed);
            let chains = claimed.zip(before, |now, then| {
                if *now || *then {
                    to_host.clone()
                } else {
                    BYPASS_CHAIN.to_owned()
                }
            });
            // Conntrack must see a Pod's inbound packets, to distinguish its replies from its own
            // connections.
            inward.extend(route.gateway.is_none().then(|| (address, chains.clone())));
            outward.push((address, chains));
        }
        table.add_set("named", self.local_pods().map(|(address, _)| address));
        table.add_set("steered", outward.iter().map(|(address, _)| *address));

        let is_far = |rule: Rule, end| rule.not_in_set(end, "internal").not_in_set(end, "lans");
        let mut rules = vec![Rule::any().for_host().accept()];
        rules.extend(match_peer_traffic(Source).map(|rule| rule.vmap(Source, "from-pods")));
        for (far, pod, map, pods) in [
            (Destination, Source, "from-pods", outward),
            (Source, Destination, "to-pods", inward),
        ] {
            add_dispatch_map(table, map, far, pods);
            rules.extend(for_both_families(|rule| is_far(rule, far).vmap(pod, map)));
        }

        // While a flush commits, the maps are empty before the rules are gone.
        let outbound = for_both_families(|rule| is_far(rule, Destination));
        let missed = outbound.into_iter().chain(match_peer_traffic(Source));
        rules.extend(missed.map(|rule| rule.in_set(Source, "steered").goto("stray")));
        rules
    }

    /// A packet that `br_netfilter` forwards gets its SNAT after the last bridge hook, and never
    /// passes the bridge's own egress hook. So it may only take a port that has the fence, or go to
    /// a Pod of this Node.
    fn restrict_bridge_ports(&self, table: &mut Table) {
        table.add_chain(
            "ports",
            Some(Hook::Filter(Forward, -300)),
            self.match_snat_marks().map(|rule| rule.goto("by-port")),
        );
        let mut rules: Vec<_> = fence::match_hooked_links(&self.ports).collect();
        rules.extend(for_both_families(|rule| rule.in_set(Destination, "named")));
        // Without `br_netfilter`, nothing keeps another program's mark from looking like ours.
        rules.extend(for_both_families(|rule| rule.not_in_set(Source, "named")));
        table.add_chain(
            "by-port",
            None,
            rules
                .into_iter()
                .map(Rule::accept)
                .chain([Rule::any().goto("stray")]),
        );
        table.add_chain("stray", None, [Rule::any().counter().discard()]);
    }
}
