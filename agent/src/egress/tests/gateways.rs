//! Tests of what proves a pool's gateway.

use super::fixture::{Node, UPLINK, cidr, ip};
use crate::egress::desired_state::Pool;
use crate::egress::gateways::Gateways;

#[test]
fn a_reply_proves_a_gateway_only_for_its_own_link() {
    const OTHER_VLAN: u32 = 7;
    for (address, subnet) in [("10.88.200.1", "10.88.0.9/16"), ("fd88::e:1", "fd88::9/64")] {
        let mut node = Node::routed();
        node.link(OTHER_VLAN, "eth0.31", "vlan", &[]);
        node.desired.named_pools.push(Pool {
            name: "p".to_owned(),
            addresses: vec![ip(address)],
            gateway: Some(cidr(subnet)),
            vlan: None,
        });
        let mut gateways = Gateways::default();
        gateways.choose_targets("here", &node.plan());

        let verdicts = [OTHER_VLAN, UPLINK].map(|link| {
            gateways.handle_claim(cidr(subnet).addr(), link, true);
            gateways.list_findings().faults.remove("p")
        });
        assert_eq!(verdicts, [None, Some(String::new())], "{subnet}");
    }
}

#[test]
fn an_answer_from_before_a_mapping_does_not_count_for_it() {
    let gateway = cidr("10.88.0.9/16");
    let mut node = Node::routed();
    node.desired.named_pools.push(Pool {
        name: "p".to_owned(),
        addresses: vec![ip("10.88.200.1")],
        gateway: Some(gateway),
        vlan: None,
    });
    let mut gateways = Gateways::default();
    gateways.choose_targets("here", &node.plan());
    assert_eq!(gateways.list_findings().pools_in_probing, ["p"]);

    let is_probing = [&[1][..], &[1], &[], &[2]].map(|digests| {
        gateways.handle_claim(gateway.addr(), UPLINK, true);
        gateways.follow_mappings(digests);
        !gateways.list_findings().pools_in_probing.is_empty()
    });
    assert_eq!(is_probing, [true, false, false, true]);
    assert_eq!(gateways.list_findings().faults["p"], "");
}

#[test]
fn a_node_of_a_large_cluster_probes_only_at_the_leaders_request() {
    let mut node = Node::routed();
    node.desired.named_pools.push(Pool {
        name: "p".to_owned(),
        addresses: vec![ip("10.88.200.1")],
        gateway: Some(cidr("10.88.0.9/16")),
        vlan: None,
    });
    for number in 0..64 {
        node.desired.nodes.insert(format!("a{number}"), Vec::new());
    }

    let is_probing = [false, true].map(|is_observer| {
        node.desired.is_gateway_observer = is_observer;
        let mut gateways = Gateways::default();
        gateways.choose_targets("here", &node.plan());
        !gateways.list_findings().pools_in_probing.is_empty()
    });
    assert_eq!(is_probing, [false, true]);
}
