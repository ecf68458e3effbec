//! Table-driven tests of the Node settings that prevent it from serving a pool.

use netlink_packet_route::link::LinkFlags;

use super::fixture::{Node, UPLINK, cidr, ip};
use crate::egress::advertiser::AdvertisingStatus;
use crate::egress::checks::{Forwarding, Settings};
use crate::egress::desired_state::Pool;
use crate::egress::faults::{Faults, Scope};
use crate::netlink::ip::Family;
use crate::netlink::route::Route;

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn a_pool_is_unserved_if_its_traffic_would_not_pass() {
    for (address, gateway, setting, expected) in [
        ("10.88.200.1", None, ("ipv4/conf/all/rp_filter", 1), None),
        ("172.30.0.9", None, ("ipv4/conf/eth0.30/rp_filter", 2), None),
        (
            "172.30.0.9",
            None,
            ("ipv4/conf/all/rp_filter", 1),
            Some("set net.ipv4.conf.eth0/30.rp_filter=2"),
        ),
        (
            "10.88.200.1",
            None,
            ("ipv4/conf/all/forwarding", 0),
            Some("set net.ipv4.conf.all.forwarding=1"),
        ),
        (
            "10.88.200.1",
            None,
            ("ipv4/conf/eth0/forwarding", 0),
            Some("forwarding is off on eth0"),
        ),
        ("10.88.200.1", None, ("ipv6/conf/all/forwarding", 0), None),
        (
            "fd88::e:1",
            None,
            ("ipv6/conf/all/forwarding", 0),
            Some("forwarding is off"),
        ),
        (
            "fd88::e:1",
            None,
            ("ipv6/conf/eth0/disable_ipv6", 1),
            Some("IPv6 is disabled on eth0"),
        ),
        ("fd88::e:1", None, ("firewalld", 0), Some("rpfilter")),
        ("198.51.100.9", None, ("", 0), Some("no interface")),
        (
            "198.51.100.9",
            Some("198.51.100.1/24"),
            ("", 0),
            Some("198.51.100.1 does not answer on eth0"),
        ),
        ("203.0.113.9", Some("203.0.113.1/24"), ("", 0), None),
        (
            "203.0.113.9",
            Some("203.0.113.1/24"),
            ("ipv4/conf/all/arp_ignore", 2),
            Some("arp_ignore"),
        ),
        (
            "203.0.113.9",
            Some("203.0.113.1/24"),
            ("ipv4/conf/all/arp_ignore", 1),
            None,
        ),
        ("10.88.200.1", None, ("ipv4/conf/all/arp_ignore", 2), None),
        (
            "10.88.200.1",
            None,
            ("ipv4/conf/eth0/arp_ignore", 8),
            Some("arp_ignore"),
        ),
        (
            "172.31.0.9",
            None,
            ("", 0),
            Some("the interface lan has no carrier"),
        ),
    ] {
        let mut node = Node::routed();
        node.link(7, "eth0.30", "", &["172.30.0.2/24"]);
        // The bridge has a carrier, and its only port has none.
        node.link(8, "lan", "bridge", &["172.31.0.2/24"]);
        node.link(9, "port", "", &[]);
        node.network.links.entry(9).and_modify(|port| {
            port.master = Some(8);
            port.flags = LinkFlags::Up;
        });
        let pool = Pool {
            name: "p".to_owned(),
            addresses: vec![ip(address)],
            gateway: gateway.map(cidr),
            vlan: None,
        };
        node.desired.named_pools.push(pool);
        let settings = Settings {
            sysctl: &|name| (name == setting.0).then_some(setting.1),
            forwarding: Some(Forwarding {
                has_strict_firewalld: setting.0 == "firewalld",
            }),
            silent_gateways: &[(ip("198.51.100.1"), UPLINK), (ip("203.0.113.1"), 7)],
            advertising: AdvertisingStatus::default(),
            faults: &Faults::default(),
        };
        let why = node
            .plan()
            .check_health("here", &settings)
            .unserved_pools
            .remove("p");
        assert_eq!(
            why.is_some(),
            expected.is_some(),
            "{address} with {setting:?}: {why:?}"
        );
        assert!(
            why.zip(expected)
                .is_none_or(|(why, expected)| why.contains(expected)),
            "{address} with {setting:?}"
        );
    }
}

#[test]
fn a_pool_on_no_lan_is_routed_and_needs_a_route_and_a_session() {
    for (address, gateway, link, has_session, is_routed, expected) in [
        ("198.51.100.9", None, "bgp0", true, true, None),
        (
            "198.51.100.9",
            None,
            "bgp0",
            false,
            true,
            Some("no session"),
        ),
        (
            "198.51.100.9",
            None,
            "missing",
            true,
            true,
            Some("the route link missing is down"),
        ),
        (
            "2001:db8:e::9",
            None,
            "bgp0",
            true,
            true,
            Some("IPv6 route out of the cluster"),
        ),
        ("10.88.200.1", None, "bgp0", false, false, None),
        (
            "203.0.113.9",
            Some("203.0.113.1/24"),
            "bgp0",
            false,
            false,
            None,
        ),
    ] {
        let mut node = Node::routed();
        node.link(7, "bgp0", "veth", &[]);
        let pool = Pool {
            name: "p".to_owned(),
            addresses: vec![ip(address)],
            gateway: gateway.map(cidr),
            vlan: None,
        };
        node.desired.named_pools.push(pool);
        let faults = [(!has_session).then(|| "no session".to_owned()), None];
        let advertising = AdvertisingStatus {
            link: Some(link.to_owned()),
            faults,
            ..AdvertisingStatus::default()
        };
        let settings = Settings {
            sysctl: &|_| None,
            forwarding: Some(Forwarding {
                has_strict_firewalld: false,
            }),
            silent_gateways: &[],
            advertising,
            faults: &Faults::default(),
        };
        let mut health = node.plan().check_health("here", &settings);
        let why = health.unserved_pools.remove("p");
        assert_eq!(
            (health.routed_pools == ["p"], why.is_some()),
            (is_routed, expected.is_some()),
            "{address}: {why:?}"
        );
        assert!(
            why.zip(expected)
                .is_none_or(|(why, expected)| why.contains(expected)),
            "{address} on {link}"
        );
    }
}

#[test]
fn cilium_may_prefer_an_egress_ip_below_the_nodes_own() {
    for (address, is_warned) in [
        ("10.88.0.5", true),
        ("10.88.200.1", false),
        ("fd88::e:1", true),
    ] {
        let mut node = Node::routed();
        node.host(address, 1);
        let settings = Settings {
            sysctl: &|_| None,
            forwarding: None,
            silent_gateways: &[],
            advertising: AdvertisingStatus::default(),
            faults: &Faults::default(),
        };

        let warnings = node.plan().check_health("here", &settings).warnings;
        assert_eq!(
            warnings.iter().any(|it| it.contains("NodePort")),
            is_warned,
            "{address}: {warnings:?}"
        );
    }
}

fn build_settings<'a>(sysctl: &'a dyn Fn(&str) -> Option<u32>, faults: &'a Faults) -> Settings<'a> {
    Settings {
        sysctl,
        forwarding: Some(Forwarding {
            has_strict_firewalld: false,
        }),
        silent_gateways: &[],
        advertising: AdvertisingStatus::default(),
        faults,
    }
}

#[test]
fn a_static_ip_needs_the_tunnel_only_for_the_pods_of_other_nodes() {
    let mut faults = Faults::default();
    faults.record(Scope::Family(Family::V6), "IPv6 is disabled on the tunnel");

    for (address, pod, pod_node, has_fault) in [
        ("fd88::1:1", "fd44:2::5", "there", true),
        ("fd88::1:1", "fd44:1::5", "here", false),
        ("10.88.1.1", "10.244.2.5", "there", false),
    ] {
        let mut node = Node::routed();
        node.host(address, 0);
        node.pod(pod, pod_node, Some((address, "here")));

        let settings = build_settings(&|_| None, &faults);
        let scoped = node.plan().list_scoped_faults("here", &settings);
        assert_eq!(scoped.ips.contains_key(address), has_fault, "{pod}");
    }
}

#[test]
fn a_split_default_route_hides_no_strict_rp_filter() {
    let mut node = Node::routed();
    node.link(7, "eth1", "", &["172.30.0.2/24"]);
    node.link(8, "wg0", "wireguard", &[]);
    node.network.main_routes[0].is_backup = true;
    node.network
        .main_routes
        .extend(["0.0.0.0/1", "128.0.0.0/1"].map(|half| Route {
            table: 254,
            destination: cidr(half),
            gateway: None,
            link: 8,
            is_backup: false,
        }));
    node.desired.named_pools.push(Pool {
        name: "p".to_owned(),
        addresses: vec![ip("172.30.0.9")],
        gateway: None,
        vlan: None,
    });

    let faults = Faults::default();
    let sysctl = |name: &str| (name == "ipv4/conf/eth1/rp_filter").then_some(1);
    let health = node
        .plan()
        .check_health("here", &build_settings(&sysctl, &faults));
    assert!(health.unserved_pools["p"].contains("strict rp_filter"));
}
