//! The things that break.

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Node, Router};
use holdfast_e2e::lab::host::{MAIN, NODES, V4};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::site::{Site, choose_vpn};
use super::subject::BANK;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    SecondSwitchDown,
    SecondCableCut,
    SecondLinkDown,
    SecondGatewayDead,
    SecondStrictRpFilter,
    BackupCableCut,
    /// The Node keeps its carrier, and its way to the replicas.
    GatewayLost,
    DefaultRouteRemoved,
    /// As `disable_ipv6=1` for all links leaves it, once a network manager has set up its own.
    TunnelsWithoutIpv6,
    UplinkWithoutIpv6,
    TunnelPortClosed,
    ForwardingOff,
    VpnConnects,
}

pub const FAULTS: [Fault; 13] = [
    Fault::SecondSwitchDown,
    Fault::SecondCableCut,
    Fault::SecondLinkDown,
    Fault::SecondGatewayDead,
    Fault::SecondStrictRpFilter,
    Fault::BackupCableCut,
    Fault::GatewayLost,
    Fault::DefaultRouteRemoved,
    Fault::TunnelsWithoutIpv6,
    Fault::UplinkWithoutIpv6,
    Fault::TunnelPortClosed,
    Fault::ForwardingOff,
    Fault::VpnConnects,
];

/// Where the scripts run, the one that injects the fault, and the one that undoes it.
type Scripts = (Host, String, String);

impl Fault {
    pub fn choose_scripts(self, lab: &Lab, site: &Site, random: &mut StdRng) -> Scripts {
        let node = self.choose_node(lab, site, random);
        println!("  {self:?} on node{node}");

        let unplug = |ports: &str| {
            let set = |state| format!("for port in {ports}; do ip link set $port {state}; done");
            (Router, set("down"), set("up"))
        };
        let set_sysctls = |names: &str, broken: u8, mended: u8| {
            let set = |value| format!("cd /proc/sys/net; echo {value} | tee {names}");
            (Node(node), set(broken), set(mended))
        };
        let run = |host, script: &str, undo: &str| (host, script.to_owned(), undo.to_owned());

        match self {
            Fault::SecondSwitchDown => {
                let ports = site.on_second.iter().map(|node| format!("second{node}"));
                unplug(&ports.collect::<Vec<_>>().join(" "))
            }
            Fault::SecondCableCut => unplug(&format!("second{node}")),
            Fault::BackupCableCut => unplug(&format!("backup{node}")),
            Fault::SecondLinkDown => {
                run(Node(node), "ip link set eth1 down", "ip link set eth1 up")
            }
            Fault::SecondGatewayDead => run(
                Router,
                "nft 'table bridge fault { chain input { type filter hook input priority 0; iifname \"second*\" drop; }; }'",
                "nft delete table bridge fault",
            ),
            Fault::SecondStrictRpFilter => set_sysctls("ipv4/conf/eth1/rp_filter", 1, 2),
            Fault::GatewayLost => lose_gateway(node),
            Fault::DefaultRouteRemoved => run(
                Node(node),
                "ip route delete default via 10.88.0.1",
                "ip route add default via 10.88.0.1",
            ),
            Fault::TunnelsWithoutIpv6 => {
                set_sysctls("ipv6/conf/{holdfast0,plain}/disable_ipv6", 1, 0)
            }
            Fault::UplinkWithoutIpv6 => disable_uplink_ipv6(node),
            Fault::TunnelPortClosed => run(
                Node(node),
                "nft 'table inet fault { chain input { type filter hook input priority 0; udp dport 8479 drop; }; }'",
                "nft delete table inet fault",
            ),
            Fault::ForwardingOff => {
                let family = if random.random() { "ipv4" } else { "ipv6" };
                set_sysctls(&format!("{family}/conf/all/forwarding"), 0, 1)
            }
            Fault::VpnConnects => {
                let (script, undo) = choose_vpn(node, "vpn1", random);
                (Router, script, undo)
            }
        }
    }

    /// Mostly the Node that hosts the IP which the fault could harm.
    fn choose_node(self, lab: &Lab, site: &Site, random: &mut StdRng) -> u8 {
        let (address, candidates) = match self {
            Fault::SecondSwitchDown
            | Fault::SecondCableCut
            | Fault::SecondLinkDown
            | Fault::SecondGatewayDead
            | Fault::SecondStrictRpFilter => (BANK, &site.on_second[..]),
            Fault::BackupCableCut => (MAIN[V4], &site.with_backup[..]),
            // The other Nodes' Pods are bridged to their uplink.
            Fault::UplinkWithoutIpv6 => (MAIN[V4], &NODES[..2]),
            _ => (MAIN[V4], &NODES[..]),
        };

        let any = *candidates.choose(random).expect("there are some");
        let host = lab.replicas.carriers()[&address];
        if random.random_ratio(2, 3) && candidates.contains(&host) {
            host
        } else {
            any
        }
    }
}

fn lose_gateway(node: u8) -> Scripts {
    let link = if node > 2 { "pods" } else { "eth0" };
    let script = format!(
        "ip -netns node{node} neighbour replace 10.88.0.1 dev {link} lladdr 02:88:00:00:00:00 nud permanent
         nft 'table bridge fault {{ chain input {{
             type filter hook input priority 0
             ether saddr != 02:88:00:00:00:0{node} accept
             arp operation request arp daddr ip 10.88.0.1 drop
             icmpv6 type nd-neighbor-solicit drop
             ip daddr 203.0.113.0/24 drop
             ip6 daddr 2001:db8::/64 drop
         }}; }}'"
    );
    let undo = format!(
        "nft delete table bridge fault; ip -netns node{node} neighbour delete 10.88.0.1 dev {link}"
    );
    (Router, script, undo)
}

/// The kernel drops the link's addresses and routes, so the undo restores those of `lan/hosts`.
fn disable_uplink_ipv6(node: u8) -> Scripts {
    let setting = "/proc/sys/net/ipv6/conf/eth0/disable_ipv6";
    let other = 3 - node;
    let undo = format!(
        "echo 0 > {setting}; ip address add fd88::{node}:1/64 dev eth0 nodad
         ip route add ::/0 via fd88::1; ip route add fd44:{other}::/64 via fd88::{other}:1"
    );
    (Node(node), format!("echo 1 > {setting}"), undo)
}
