//! The Nodes' links, routes and addresses besides their uplink.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{Node, Router};
use holdfast_e2e::lab::host::NODES;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::json;

pub struct Site {
    /// The Nodes whose `eth1` is on the network 172.29.0.0/24, which has a pool of its own.
    pub on_second: Vec<u8>,
    /// The Nodes whose `eth2` is on a management network, with backup default routes.
    pub with_backup: Vec<u8>,
    pub has_floating_ips: bool,
    has_unused_range: bool,
}

impl Site {
    pub fn build(lab: &mut Lab, random: &mut StdRng) -> Site {
        let site = Site {
            on_second: choose_nodes(random),
            with_backup: choose_nodes(random),
            has_floating_ips: random.random_ratio(2, 3),
            has_unused_range: random.random(),
        };
        println!(
            "  second network: {:?}, backup routes: {:?}, floating IPs: {}, unused range: {}",
            site.on_second, site.with_backup, site.has_floating_ips, site.has_unused_range
        );

        // Otherwise the router would answer for each of its gateways on every network.
        lab.set_sysctl(Router, "ipv4/conf/all/arp_ignore", 1);
        lab.set_sysctl(Router, "ipv4/conf/all/arp_announce", 2);
        add_switch(lab, "second", 29);
        add_switch(lab, "backup", 28);
        for node in NODES {
            site.equip_node(lab, node, random);
        }

        // As under Canal. The outside servers are in it.
        if site.has_unused_range {
            lab.objects.define_calico_kind("IPPool", "ippools");
            lab.create_calico_object("IPPool", "unused", &json!({"cidr": "203.0.113.0/24"}));
        }
        site
    }

    fn equip_node(&self, lab: &mut Lab, node: u8, random: &mut StdRng) {
        let host = Node(node);
        lab.set_sysctl(host, "ipv4/conf/all/rp_filter", random.random_range(0..=2));
        lab.set_sysctl(
            host,
            "ipv6/conf/default/disable_ipv6",
            random.random_range(0..=1),
        );

        if self.on_second.contains(&node) {
            plug_in(lab, node, "second", "eth1", 29, random);
        }
        if self.with_backup.contains(&node) {
            plug_in(lab, node, "backup", "eth2", 28, random);
            host.shell(
                "ip route add default via 172.28.0.1 metric 200
                 ip route add ::/0 via fd28::1 metric 2000 || grep -q 1 /proc/sys/net/ipv6/conf/eth2/disable_ipv6",
            );
        }
        if random.random() {
            let (script, undo) = choose_vpn(node, "vpn0", random);
            lab.change(Router, &script, &undo);
        }

        let foreign = [
            (
                "ip address add 198.18.0.1/32 dev lo",
                "ip address delete 198.18.0.1/32 dev lo",
            ),
            (
                "ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0",
                "ip link delete docker0",
            ),
            (
                "ip tuntap add tun9 mode tun; ip link set tun9 mtu 1100 up; ip address add 100.64.0.2/10 dev tun9",
                "ip link delete tun9",
            ),
        ];
        add_spare_port(lab, node, random);
        for (script, undo) in foreign {
            if random.random() {
                println!("  node{node}: {script}");
                lab.change(host, script, undo);
            }
        }
    }

    /// Removes what [`Lab::heal`] does not.
    pub fn remove(self, lab: &Lab) {
        if self.has_unused_range {
            lab.objects
                .delete(Kind::Definition, "ippools.crd.projectcalico.org");
        }
    }
}

/// Often all, because then no Node is left to hide what the others do wrong.
fn choose_nodes(random: &mut StdRng) -> Vec<u8> {
    let mut nodes = NODES.to_vec();
    if random.random() {
        nodes.shuffle(random);
        nodes.truncate(random.random_range(2..NODES.len()));
    }
    nodes
}

fn add_switch(lab: &mut Lab, name: &str, subnet: u8) {
    let script = format!(
        "ip link add {name} address 02:{subnet}:00:00:00:00 up type bridge
         ip address add 172.{subnet}.0.1/24 dev {name}; ip address add fd{subnet}::1/64 dev {name} nodad"
    );
    lab.change(Router, &script, &format!("ip link delete {name}"));
}

/// Often gives a Node a further port with an address of the LAN, which the kernel does not use: it
/// has no cable and a worse route, or is down.
fn add_spare_port(lab: &mut Lab, node: u8, random: &mut StdRng) {
    let setups = [
        format!("ip address add 10.88.0.24{node}/16 dev spare0 metric 200; ip link set spare0 up"),
        format!("ip address add 10.88.200.24{node}/24 dev spare0"),
    ];
    if let Some(setup) = setups.get(random.random_range(0..=setups.len())) {
        println!("  node{node}: {setup}");
        let script = format!("ip tuntap add spare0 mode tap; {setup}");
        lab.change(Node(node), &script, "ip link delete spare0");
    }
}

/// Connects a Node to a switch, with or without IPv6.
fn plug_in(lab: &mut Lab, node: u8, switch: &str, link: &str, subnet: u8, random: &mut StdRng) {
    let port = format!("{switch}{node}");
    let cable = format!(
        "ip link add {port} master {switch} up type veth peer name {link} netns node{node}"
    );
    lab.change(Router, &cable, &format!("ip link delete {port}"));

    let mtu = [1500, 1400].choose(random).expect("there are some");
    let lacks_ipv6 = random.random_range(0..=1);
    println!("  node{node}: {link} has the MTU {mtu}, and disable_ipv6={lacks_ipv6}");
    Node(node).shell(&format!(
        "cd /proc/sys/net; echo {lacks_ipv6} > ipv6/conf/{link}/disable_ipv6; echo 2 > ipv4/conf/{link}/rp_filter
         ip link set {link} mtu {mtu} up; ip address add 172.{subnet}.0.10{node}/24 dev {link}
         (({lacks_ipv6})) || ip address add fd{subnet}::10{node}/64 dev {link} nodad"
    ));
}

/// The router's scripts that connect a Node by a link without ARP, and disconnect it. The link's
/// subnet may contain the LAN, and it may have a backup default route.
pub fn choose_vpn(node: u8, link: &str, random: &mut StdRng) -> (String, String) {
    let mtu = [1420, 1280, 1000].choose(random).expect("there are some");
    let subnet = ["10.7.7.7/8", "100.96.0.2/24"]
        .choose(random)
        .expect("there are some");
    let has_default: bool = random.random();
    println!("  node{node}: {link} has the MTU {mtu} and {subnet}; default route: {has_default}");

    // Without ARP, a link sends each frame to its own MAC address.
    let settings = format!("address 02:07:00:00:00:07 mtu {mtu} arp off");
    let end = format!("{link}-{node}");
    let script = format!(
        "ip link add {end} {settings} up type veth peer name {link} {settings} netns node{node}
         ip -netns node{node} link set {link} arp off up; ip -netns node{node} address add {subnet} dev {link}
         ! {has_default} || ip -netns node{node} route append default via 100.96.0.1 dev {link} onlink metric 300"
    );
    (script, format!("ip link delete {end}"))
}
