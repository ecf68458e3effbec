//! The nftables tables that carry out a plan. docs/egress.md follows a packet through them.

use std::net::IpAddr;

use netlink_packet_netfilter::NetfilterProtoFamily;
use netlink_packet_netfilter::nftables::InetHookNumber::{Forward, LocalIn, LocalOut, PostRouting, PreRouting};
use netlink_packet_netfilter::nftables::MetaKey;

use super::options::RouteClass;
use super::plan::{Plan, Verdict};
use crate::netlink::conntrack::{TCP, UDP};
use crate::netlink::ip::{Family, octets};
use crate::netlink::nft::Field::{self, Destination, Initiator, Source, Translated};
use crate::netlink::nft::{Hook, Rule, SetKind, Table, TableId, Value};
use crate::netlink::tunnel;

pub const INET: TableId = TableId(NetfilterProtoFamily::Inet, "holdfast");
pub const BRIDGE: TableId = TableId(NetfilterProtoFamily::Bridge, "holdfast");
pub const TUNNEL: TableId = TableId(NetfilterProtoFamily::NetDev, "holdfast");
/// The chains that count and drop. Each is named for its reason.
pub const DROPS: [&str; 3] = ["unplaced", "unknown", "stray"];
/// The set of all Pods that an Egress selects, as far as they concern this Node.
pub const SELECTED: &str = "selected";

/// Bits of `ct state`: established or related, and invalid or untracked.
const KNOWN: [u8; 4] = 0b110u32.to_ne_bytes();
const UNTRACKED: [u8; 4] = 0b100_0001u32.to_ne_bytes();
/// Values of `ct direction`.
const ORIGINAL: [u8; 1] = [0];
const REPLY: [u8; 1] = [1];
/// Values of `fib daddr type`: local, and broadcast.
const FOR_THIS_HOST: [[u8; 4]; 2] = [2u32.to_ne_bytes(), 3u32.to_ne_bytes()];

/// The chain that counts what leaves from an address.
pub fn chain_of(address: IpAddr) -> String {
    format!("from-{address}").replace(':', ".")
}

/// A rule for each family.
fn both(rule: impl Fn(Rule) -> Rule) -> [Rule; 2] {
    Family::BOTH.map(|family| rule(Rule::ip(family)))
}

fn icmp(family: Family, kind: u8) -> Rule {
    Rule::ip(family).l4proto(family.pick(1, 58)).is(Field::Transport(0, 1), [kind])
}

impl Plan<'_> {
    /// Whose traffic goes where, and under which source.
    pub fn inet(&self, tunnel_mtu: Option<u32>) -> Table {
        let mut table = Table::new(INET);
        table.networks("internal", &self.internal);
        table.set("carried", self.exits.keys().copied());
        table.set(SELECTED, self.pods.iter().filter(|(_, pod)| pod.route.selected).map(|(address, _)| *address));
        for reason in DROPS {
            table.chain(reason, None, [Rule::any().counter().discard()]);
        }
        // Also connections that leave from their Pod's Node get small segments, because the address may move.
        let clamp = |family: Family| {
            let size = u16::try_from(tunnel_mtu?.checked_sub(family.pick(40, 60))?).ok()?;
            Some(Rule::ip(family).l4proto(TCP).has_any_of(Field::Transport(13, 1), [2]).clamp_segment(size))
        };
        table.chain("clamp", None, Family::BOTH.into_iter().filter_map(clamp));
        self.steer(&mut table);
        self.translate(&mut table);
        self.guard(&mut table);
        table
    }

    fn steer(&self, table: &mut Table) {
        let chain = |verdict| match verdict {
            Verdict::Bypass => Value::Goto("left-alone".to_owned()),
            Verdict::Drop => Value::Goto("unplaced".to_owned()),
            Verdict::Tunnel => Value::Goto("to-tunnel".to_owned()),
            Verdict::Snat(source) => Value::Goto(chain_of(source)),
        };
        table.map("pods", SetKind::ToChain, self.local_pods().map(|(address, pod)| (address, chain(pod.verdict))));
        let guests = || self.translated().filter(|(_, pod, _)| !pod.is_local);
        table.map("guests", SetKind::ToChain, guests().map(|(address, pod, _)| (address, chain(pod.verdict))));
        table.set("remote", guests().map(|(address, ..)| address));
        let for_this_host = FOR_THIS_HOST.map(|kind| Rule::any().is(Field::DestinationType, kind));

        let mut rules = vec![Rule::any().iifname(tunnel::NAME).goto("from-tunnel")];
        rules.extend([
            Rule::any().is(Field::Direction, REPLY).goto("replies"),
            self.marked(RouteClass::BRIDGED).accept(),
        ]);
        rules.extend(both(|rule| rule.within(Destination, "internal").accept()));
        rules.extend(for_this_host.clone().map(Rule::accept));
        rules.extend(both(|rule| rule.vmap(Source, "pods")));
        if self.options.drops_unknown_pods {
            table.networks("near", &self.near);
            let bridges: Vec<_> = self.network.links.keys().filter_map(|link| self.bridge_at(*link)).collect();
            for uplink in &self.uplinks {
                if bridges.iter().any(|bridge| bridge.name == *uplink) {
                    // The packets of this Node's own Pods come in by such an uplink, too.
                    rules.extend(both(|rule| rule.iifname(uplink).within(Destination, "near").accept()));
                    rules.extend(both(|rule| rule.iifname(uplink).within(Source, "nodes").accept()));
                } else {
                    rules.push(Rule::any().iifname(uplink).accept());
                }
            }
            rules.extend(both(|rule| rule.within(Source, "internal").goto("unknown")));
        }
        table.chain("steer", Some(Hook::Filter(PreRouting, self.options.hook_priority)), rules);
        table.chain("left-alone", None, []);
        table.chain("to-tunnel", None, [self.mark(Rule::any(), RouteClass::TUNNEL).goto("clamp")]);

        let remote = both(|rule| rule.within(Translated, "carried").within(Destination, "remote").goto("to-tunnel"));
        let local = both(|rule| rule.within(Translated, "carried").within(Destination, SELECTED).goto("clamp"));
        // A reply to an address that has moved on would reach the Pod's Node beside the tunnel, and count there as the
        // start of a connection to the Pod.
        let former = both(|rule| rule.within(Translated, "fenced").outside(Initiator, "fenced").goto("stray"));
        table.chain("replies", None, [remote, local, former].concat());

        let mut rules = vec![Rule::any().is(Field::Direction, REPLY).accept()];
        rules.extend(for_this_host.map(|rule| rule.goto("stray")));
        rules.extend(both(|rule| rule.vmap(Source, "guests")));
        table.chain("from-tunnel", None, rules.into_iter().chain([Rule::any().goto("stray")]));

        for (address, exit) in &self.exits {
            // Without a connection there is no NAT.
            let mut rules = vec![Rule::any().has_any_of(Field::State, UNTRACKED).discard()];
            if let Some(it) = self.orders.assignments.get(address).filter(|it| it.rate_bits_per_second > 0) {
                // The kernel counts in nanoseconds, and refuses what overflows them.
                let rate = it.rate_bits_per_second.div_ceil(8).min(12_500_000_000);
                rules.push(Rule::any().exceeds(rate, u32::try_from(it.burst_bits / 8).unwrap_or(u32::MAX)).discard());
            }
            rules.push(self.mark(Rule::any().counter(), exit.way).goto("clamp"));
            table.chain(&chain_of(*address), None, rules);
        }
    }

    fn translate(&self, table: &mut Table) {
        let sources = self.translated().map(|(address, _, source)| (address, Value::Data(octets(source))));
        table.map("sources", SetKind::ToAddress, sources);
        let others =
            [Rule::any().has_mark(self.options.mark_mask, 0), self.marked(RouteClass::BRIDGED)].map(Rule::accept);
        // The first NAT of a connection counts. One that changes nothing keeps the CNI's masquerade, at 100, away.
        let unchanged = both(|rule| rule.oifname(tunnel::NAME).snat(None));
        let translated = both(|rule| rule.snat(Some("sources")));
        table.chain("translate", Some(Hook::Snat(99)), [others.clone(), unchanged, translated].concat());

        // A missing route or an old connection must not let a packet out under another source, or past the fence.
        let steered = both(|rule| rule.is(Field::Direction, ORIGINAL).within(Initiator, SELECTED).goto("leaving"));
        let tunnelled = [Rule::any().oifname(tunnel::NAME).accept(), self.marked(RouteClass::TUNNEL).goto("stray")];
        table.chain("verify", Some(Hook::Filter(PostRouting, 110)), [others, tunnelled, steered].concat());
        let mut rules = both(|rule| rule.outside(Source, "carried").goto("stray")).to_vec();
        rules.extend(self.uplinks.iter().map(|uplink| Rule::any().oifname(uplink).accept()));
        table.chain("leaving", None, rules.into_iter().chain([Rule::any().goto("stray")]));
    }

    fn guard(&self, table: &mut Table) {
        // An Egress address answers echo requests and neighbour discovery. This comes before a NodePort's DNAT.
        table.set("held", self.held());
        let held = both(|rule| rule.within(Destination, "held").goto("inbound"));
        // What still comes from outside for an address that has moved on is not forwarded.
        table.networks("fenced", &self.fenced());
        let former = both(|rule| rule.within(Destination, "fenced").outside(Source, "internal").goto("inbound"));
        table.chain("guard", Some(Hook::Filter(PreRouting, -110)), [held, former].concat());
        let mut allowed = vec![Rule::any().has_any_of(Field::State, KNOWN), icmp(Family::V4, 8)];
        allowed.extend([128, 135, 136].map(|kind| icmp(Family::V6, kind)));
        table.chain("inbound", None, allowed.into_iter().map(Rule::accept).chain([Rule::any().discard()]));

        // Only Nodes may send into the tunnel, and not their Pods, which a masquerade would make look like them.
        table.set("nodes", self.orders.nodes.values().flatten().copied());
        let vxlan = |rule: Rule| {
            let rule = rule.l4proto(UDP).is(Field::Transport(2, 2), self.options.tunnel_port.to_be_bytes());
            rule.is(Field::Transport(12, 3), &self.options.tunnel_vni.to_be_bytes()[1..])
        };
        let foreign = both(|rule| vxlan(rule).outside(Source, "nodes").goto("stray"));
        table.chain("tunnel-input", Some(Hook::Filter(LocalIn, 0)), foreign);
        table.chain("tunnel-forward", Some(Hook::Filter(Forward, 0)), [vxlan(Rule::any()).goto("stray")]);

        // The Node routes a bridged Pod's packets back onto the link that they came from, and would tell both ends.
        let to_pod = Family::BOTH.map(|family| icmp(family, family.pick(5, 137)).within(Destination, SELECTED));
        let about_pod = Family::BOTH
            .map(|family| icmp(family, family.pick(5, 137)).within(Field::Transport(24, family.width()), SELECTED));
        let redirects = [to_pod, about_pod].concat().into_iter().map(Rule::discard);
        table.chain("redirects", Some(Hook::Filter(LocalOut, 0)), redirects);

        // Conntrack would take a tickle for a new connection, and NAT would give it another port.
        let tickles = both(|rule| rule.l4proto(TCP).is(Field::Transport(4, 8), [0; 8]).within(Destination, SELECTED));
        table.chain("tickles", Some(Hook::Filter(LocalOut, -300)), tickles.map(Rule::notrack));
    }

    /// To which Node each frame in the tunnel goes.
    pub fn tunnel(&self) -> Table {
        let mut table = Table::new(TUNNEL);
        let mac = |node: &str| Value::Data(tunnel::mac(node).into());
        let outward = self.local_pods().filter(|(_, pod)| pod.verdict == Verdict::Tunnel);
        table.map("outward", SetKind::ToMac, outward.map(|(address, pod)| (address, mac(&pod.route.egress_node))));
        let homeward = self.translated().filter(|(_, pod, _)| !pod.is_local);
        table.map("homeward", SetKind::ToMac, homeward.map(|(address, pod, _)| (address, mac(&pod.route.node))));
        // The outer packet inherits the mark, and would be routed into the tunnel again.
        let mut rules = vec![Rule::any().set_mark(u32::MAX, 0)];
        rules.extend(both(|rule| rule.set_destination_mac(Source, "outward").accept()));
        rules.extend(both(|rule| rule.set_destination_mac(Destination, "homeward").accept()));
        rules.push(Rule::any().discard());
        table.chain("address", Some(Hook::Egress(tunnel::NAME.to_owned())), rules);
        table
    }

    /// Hands the packets of selected Pods to the Node's routing, where the Node only bridges them to its LAN.
    pub fn bridge(&self) -> Option<Table> {
        let network = self.network;
        network.links.keys().find_map(|link| self.bridge_at(*link))?;
        let mut table = Table::new(BRIDGE);
        table.networks("near", &self.near);
        let bridged = |only_on_link: bool| {
            self.local_pods().filter(|(_, pod)| pod.route.selected).filter_map(move |(address, _)| {
                let route = network.route_to(address).filter(|route| !only_on_link || route.gateway.is_none())?;
                Some((address, Value::Data(self.bridge_at(route.link)?.mac?.into())))
            })
        };
        table.map("outward", SetKind::ToMac, bridged(false));
        // Conntrack must see what comes to a Pod, to know the Pod's answers from its own connections.
        table.map("inward", SetKind::ToMac, bridged(true));
        table.set("named", self.local_pods().map(|(address, _)| address));

        let mut rules = vec![Rule::any().is(Field::Meta(MetaKey::PacketType), [0]).accept()];
        for (far, pod, map) in [(Destination, Source, "outward"), (Source, Destination, "inward")] {
            rules.extend(both(|rule| rule.outside(far, "near").set_destination_mac(pod, map).set_for_host().accept()));
        }
        // With br_netfilter, what stays bridged passes the IP hooks all the same.
        rules.extend(both(|rule| self.mark(rule.within(Source, "named"), RouteClass::BRIDGED).accept()));
        if self.options.drops_unknown_pods {
            rules.extend(both(|rule| rule.within(Source, "near").outside(Destination, "near").goto("unknown")));
        }
        table.chain("unknown", None, [Rule::any().counter().discard()]);
        table.chain("steer", Some(Hook::Filter(PreRouting, -300)), rules);
        Some(table)
    }

    fn marked(&self, way: RouteClass) -> Rule {
        Rule::any().has_mark(self.options.mark_mask, self.options.mark(way))
    }

    fn mark(&self, rule: Rule, way: RouteClass) -> Rule {
        rule.set_mark(self.options.mark_mask, self.options.mark(way))
    }
}
