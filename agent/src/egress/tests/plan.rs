//! Table-driven tests of the plan.

use super::fixture::{Node, UPLINK, cidr, ip};
use crate::egress::plan::Verdict;
use crate::egress::routing::choose_link;
use crate::netlink::network::Address;
use crate::netlink::route::Route;

#[test]
fn the_verdict_on_a_pod_follows_from_its_egress() {
    for (why, egress, verdict) in [
        ("no Egress selects it", None, Verdict::Bypass),
        ("its egress IP has no Node", Some(("", "")), Verdict::Drop),
        (
            "another Node hosts its egress IP",
            Some(("10.88.200.2", "there")),
            Verdict::Tunnel,
        ),
        (
            "this Node hosts its egress IP",
            Some(("10.88.200.1", "here")),
            Verdict::Snat(ip("10.88.200.1")),
        ),
        (
            "this Node is to host its egress IP, and does not yet",
            Some(("10.88.200.3", "here")),
            Verdict::Drop,
        ),
    ] {
        for (on, is_local) in [("here", true), ("there", false)] {
            let mut node = Node::routed();
            node.host("10.88.200.1", 1);
            node.pod("10.244.1.5", on, egress);
            let plan = node.plan();
            let pod = &plan.pods[&ip("10.244.1.5")];
            assert_eq!(
                (pod.paths.uniform_value().map(|it| it.verdict), pod.is_local),
                (Some(verdict), is_local),
                "{why}, and it is {on}"
            );
        }
    }
}

#[test]
fn an_outdated_route_does_not_use_a_pool_ip_that_another_egress_has_now() {
    for (epoch, verdict) in [(1, Verdict::Drop), (0, Verdict::Snat(ip("10.88.200.1")))] {
        let mut node = Node::routed();
        node.host("10.88.200.1", epoch);
        node.pod("10.244.1.5", "there", Some(("10.88.200.1", "here")));
        node.desired
            .routes
            .values_mut()
            .for_each(|it| it.egress = "deleted".to_owned());
        assert_eq!(
            node.plan().pods[&ip("10.244.1.5")]
                .paths
                .uniform_value()
                .map(|it| it.verdict),
            Some(verdict)
        );
    }
}

#[test]
fn one_pod_takes_several_paths_by_destination() {
    let mut node = Node::routed();
    let pod = "10.244.1.5";
    node.host("10.88.200.1", 1);
    node.pod(pod, "here", None);
    node.destinations(
        pod,
        &["203.0.113.64/26", "::/0", "no CIDR"],
        Some(("10.88.200.1", "here")),
    );
    node.destinations(pod, &["203.0.113.0/24"], Some(("10.88.200.2", "there")));
    node.destinations(pod, &["203.0.113.65/32"], None);
    node.destinations(pod, &["198.51.100.0/24"], Some(("", "")));
    node.destinations(pod, &["192.0.2.0/24"], Some(("10.88.200.3", "third")));
    let plan = node.plan();
    let snat = Verdict::Snat(ip("10.88.200.1"));
    let pod = &plan.pods[&ip(pod)];
    for (destination, verdict) in [
        ("203.0.112.255", Verdict::Bypass),
        ("203.0.113.0", Verdict::Tunnel),
        ("203.0.113.64", snat),
        ("203.0.113.65", Verdict::Bypass),
        ("203.0.113.127", snat),
        ("203.0.113.128", Verdict::Tunnel),
        ("198.51.100.1", Verdict::Drop),
    ] {
        assert_eq!(
            pod.paths.value_at(ip(destination)).verdict,
            verdict,
            "{destination}"
        );
    }
    assert_eq!(
        pod.egress_nodes().collect::<Vec<_>>(),
        ["third", "there", "there"]
    );
}

#[test]
fn traffic_within_the_cluster_bypasses_the_gateway() {
    let mut routed = Node::routed();
    let mut bridged = Node::bridged();
    for node in [&mut routed, &mut bridged] {
        node.options.except = vec![cidr("192.0.2.0/24")];
    }
    // A bridged Pod also reaches its LAN directly.
    for (what, destination, is_internal, is_near_when_bridged) in [
        ("a Service", "10.96.0.10", true, true),
        ("a Node", "10.88.2.1", true, true),
        ("a Node by IPv6", "fd88::2:1", true, true),
        ("an egress IP", "10.88.200.9", true, true),
        ("an exception", "192.0.2.7", true, true),
        ("link-local", "169.254.1.1", true, true),
        ("multicast", "ff02::1", true, true),
        ("another host of the LAN", "10.88.5.1", false, true),
        ("outside", "203.0.113.1", false, false),
        ("outside by IPv6", "2001:db8::1", false, false),
    ] {
        let found = [&routed, &bridged].map(Node::plan).map(|it| {
            let is_exempt = it.internal.contains(ip(destination));
            [
                is_exempt,
                is_exempt || it.lans.iter().any(|lan| lan.contains(&ip(destination))),
            ]
        });
        assert_eq!(
            found,
            [[is_internal; 2], [is_internal, is_near_when_bridged]],
            "{what}"
        );
    }
}

#[test]
fn egress_ips_need_a_lease_and_no_other_address_does() {
    let mut node = Node::routed();
    // These pools are mistakes: one has a Node's address, and the other lies in the Pod network.
    node.desired
        .pools
        .extend([cidr("10.88.2.0/30"), cidr("10.244.9.0/24")]);
    node.host("198.51.100.1", 7);
    node.host("198.51.100.2", 0);
    let left = Address {
        link: UPLINK,
        network: cidr("198.51.100.3/32"),
        is_global: true,
        is_ours: true,
        seconds_left: 3,
    };
    node.network.addresses.push(left);
    let fenced = node.plan().fenced_networks();
    for (what, address, is_fenced) in [
        ("a free address of a pool", "10.88.200.9", true),
        ("the same by IPv6", "fd88::e:9", true),
        ("a hosted address whose pool is gone", "198.51.100.1", true),
        ("a static egress IP", "198.51.100.2", false),
        ("an address that is still on the link", "198.51.100.3", true),
        ("a Node's address in a pool", "10.88.2.1", false),
        ("its neighbour in that pool", "10.88.2.2", true),
        ("a Pod's address in a pool", "10.244.9.1", false),
    ] {
        assert_eq!(fenced.contains(ip(address)), is_fenced, "{what}");
    }
}

#[test]
fn every_link_that_leads_out_of_the_node_is_an_uplink() {
    for (kind, addresses, is_uplink) in [
        ("", &["172.30.0.2/24"][..], true),
        ("bond", &["172.30.0.2/24"], true),
        ("", &[], false),
        ("veth", &["172.30.0.2/24"], false),
        ("bridge", &["172.30.0.2/24"], false),
        ("dummy", &["172.30.0.2/24"], false),
    ] {
        let mut node = Node::routed();
        node.link(9, "other", kind, addresses);
        let expected = if is_uplink {
            &["eth0", "other"][..]
        } else {
            &["eth0"]
        };
        assert_eq!(
            node.plan().uplinks.into_values().collect::<Vec<_>>(),
            expected,
            "{kind:?} with {addresses:?}"
        );
    }
}

#[test]
fn an_unnumbered_link_is_an_uplink_by_its_routes() {
    for (kind, destination, gateway, is_uplink) in [
        ("veth", "::/0", None, true),
        ("veth", "203.0.113.0/24", Some("fe80::1"), true),
        ("", "203.0.113.1/32", Some("fe80::1"), true),
        ("wireguard", "203.0.113.0/24", None, true),
        ("", "fe80::/64", None, false),
        ("veth", "10.244.4.0/22", Some("10.244.1.5"), false),
        ("netkit", "192.168.0.5/32", None, false),
        ("bridge", "203.0.113.0/24", Some("10.244.1.5"), false),
    ] {
        let mut node = Node::routed();
        node.link(9, "other", kind, &[]);
        let route = Route {
            table: 254,
            destination: cidr(destination),
            gateway: gateway.map(ip),
            link: 9,
            // The fence covers even a route that the kernel does not use.
            is_backup: true,
        };
        node.network.main_routes.push(route);
        assert_eq!(
            node.plan().uplinks.len(),
            1 + usize::from(is_uplink),
            "{kind:?} with {route:?}"
        );
    }
}

#[test]
fn only_a_local_pod_on_the_uplink_is_bridged() {
    for (mut node, address, on, is_bridged) in [
        (Node::bridged(), "10.88.1.5", "here", true),
        (Node::bridged(), "10.88.2.5", "there", false),
        (Node::routed(), "10.244.1.5", "here", false),
    ] {
        node.pod(address, on, None);
        assert_eq!(node.plan().is_bridged(ip(address)), is_bridged, "{address}");
    }
}

#[test]
fn of_two_ports_on_a_lan_the_named_one_wins_and_then_the_kernels() {
    let address = ip("172.20.0.77");
    for (used, named, expected) in [(7, None, 7), (8, None, 8), (8, Some("spare"), 7)] {
        let mut node = Node::routed();
        node.link(7, "spare", "", &["172.20.0.21/16"]);
        node.link(8, "fast", "", &["172.20.0.11/16"]);
        for route in &mut node.network.main_routes {
            route.is_backup |= route.destination == cidr("172.20.0.0/16") && route.link != used;
        }
        node.options.interface = named.map(str::to_owned);

        let chosen = choose_link(&node.network, &node.options, address, None, None);
        assert_eq!(chosen.ok(), Some(expected), "{used} {named:?}");
    }
}

#[test]
fn a_bridge_is_a_lan_only_with_an_outward_port() {
    for (kind, is_learnt, is_lan) in [
        ("", false, true),
        ("veth", true, true),
        ("veth", false, false),
        ("tun", false, false),
    ] {
        let mut node = Node::routed();
        node.link(7, "docker0", "bridge", &["172.17.0.1/16"]);
        node.port(8, "port", kind, 7);
        node.network.outward_veths.extend(is_learnt.then_some(8));
        assert_eq!(
            node.network.find_lan_address(ip("172.17.200.10")).is_some(),
            is_lan,
            "{kind:?}"
        );
    }
}
